"""Makes the same calls with grpcio directly and through a door:  client.py DIRECT_PORT DOOR_PORT REPORT_FILE

The report lists the calls through the door. For these, DOOR_CA names a PEM file for TLS, and DOOR_TOKEN is a bearer token.

A case in cases.json sends `requests` and `metadata`, with gzip if `compress`. It expects `code`, `details`, the metadata
`initial` and `trailing`, and `responses`, which are sizes or texts. Binary metadata are in hex. With `abort`,
the client ends the call itself, so only the code and the messages are compared.
"""

import hashlib
import json
import queue
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from common import SERVICE, TIMEOUT_SECONDS, connect, connect_door, encode, payload

STREAMED_REQUESTS = {"StreamingInputCall", "HalfDuplexCall", "FullDuplexCall"}
STREAMED_RESPONSES = {"StreamingOutputCall", "HalfDuplexCall", "FullDuplexCall"}
TRANSPORT = {"date", "content-length", "via"}


def status_case(code, late):
    """A status alone, or after a message and a pause in which a proxy begins to stream."""
    status = {"code": code, "details": f"status {code}"} if code else {}
    sizes, trailers = [9] if late else [], {"x-status": str(code)}
    return {
        "case": f"{'late' if late else 'early'}_status_{code}",
        # A unary call cannot succeed without a message.
        "method": "StreamingOutputCall" if late or not code else "UnaryCall",
        "requests": [{"sizes": sizes, "pause": 0.12 if late else 0, "trailers": trailers, **status}],
        "responses": sizes,
        "trailing": trailers,
        **status,
    }


def path(case):
    return f"/{case.get('service', SERVICE)}/{case['method']}"


def call(channel, credentials, case):
    method, abort = case["method"], case.get("abort")
    metadata = [(name, bytes.fromhex(it) if name.endswith("-bin") else it) for name, it in case.get("metadata", {}).items()]
    options = {
        "metadata": metadata + credentials,
        "timeout": case.get("timeout", TIMEOUT_SECONDS),
        "compression": grpc.Compression.Gzip if case.get("compress") else None,
    }
    requests, held = map(encode, case["requests"]), queue.SimpleQueue()
    if abort == "begin":
        requests = iter(held.get, None)
    if method in STREAMED_REQUESTS:
        start = channel.stream_stream(path(case)) if method in STREAMED_RESPONSES else channel.stream_unary(path(case)).future
    else:
        start = channel.unary_stream(path(case)) if method in STREAMED_RESPONSES else channel.unary_unary(path(case)).future
        requests = next(requests)
    running, messages = start(requests, **options), []
    if abort == "begin":
        # The pause lets the headers leave first.
        time.sleep(0.1)
        running.cancel()
        held.put(None)
    try:
        for message in running if method in STREAMED_RESPONSES else [running.result()]:
            messages.append(message)
            if abort == "response":
                running.cancel()
    except (grpc.RpcError, grpc.FutureCancelledError):
        pass
    return {
        "code": running.code().value[0],
        "details": running.details() or "",
        "messages": messages,
        "initial": list(running.initial_metadata() or []),
        "trailing": list(running.trailing_metadata() or []),
    }


def describe(messages):
    return [repr(it) if len(it) < 40 else f"{len(it)} bytes, {hashlib.sha256(it).hexdigest()[:16]}" for it in messages]


def outline(case, result):
    """Returns the parts that must be equal."""
    parts = {"code": result["code"], "messages": describe(result["messages"])}
    if "abort" in case and result["code"] == case["code"]:
        return parts
    parts["details"] = result["details"]
    for place in ("initial", "trailing"):
        for name, value in result[place]:
            if name not in TRANSPORT and not name.startswith("cmtp-"):
                parts.setdefault(f"{place} {name}", []).append(value.hex() if name.endswith("-bin") else value)
    return parts


def expectation(case):
    messages = [it.encode() if isinstance(it, str) else payload(it) for it in case.get("responses", [])]
    parts = {"code": case.get("code", 0), "messages": describe(messages)}
    if "details" in case:
        parts["details"] = case["details"]
    for place in ("initial", "trailing"):
        parts |= {f"{place} {name}": [value] for name, value in case.get(place, {}).items()}
    return parts


def differences(case, direct, door):
    expected, direct, door = expectation(case), outline(case, direct), outline(case, door)
    for part in sorted(expected.keys() | direct.keys() | door.keys()):
        wanted = expected.get(part, direct.get(part))
        if not wanted == direct.get(part) == door.get(part):
            yield f"{case['case']}: {part}\n  expected: {wanted!r}\n  direct:   {direct.get(part)!r}\n  door:     {door.get(part)!r}"


def digest(messages):
    return hashlib.sha256(b"".join(b"\0" + len(it).to_bytes(4, "big") + it for it in messages)).hexdigest()


def for_proof(case, result):
    compressed_response = any(plan and plan.get("compress") for plan in case["requests"])
    return {
        "case": case["case"],
        "method": path(case),
        "code": result["code"],
        "id": dict(result["initial"] + result["trailing"]).get("cmtp-message-id"),
        "request_sha256": None if "abort" in case or case.get("compress") else digest(map(encode, case["requests"])),
        "response_sha256": None if "abort" in case or compressed_response else digest(result["messages"]),
    }


def main():
    serial = json.loads(Path(__file__).with_name("cases.json").read_bytes()) + [status_case(code, False) for code in range(17)]
    concurrent = [status_case(code, True) for code in range(17)]

    def run(channel, credentials):
        with channel, ThreadPoolExecutor(len(concurrent)) as pool:
            results = [call(channel, credentials, case) for case in serial]
            return results + list(pool.map(lambda case: call(channel, credentials, case), concurrent))

    cases, direct, door = serial + concurrent, run(connect(sys.argv[1]), []), run(*connect_door(sys.argv[2]))
    Path(sys.argv[3]).write_text(json.dumps(list(map(for_proof, cases, door))))
    if found := [line for lines in map(differences, cases, direct, door) for line in lines]:
        sys.exit("\n".join(found))


main()
