"""The test service on grpcio:  server.py PORT

`Crash` appends a line to the file CRASH_LOG and exits. `Count` returns the number of these lines,
and how many calls of `StreamingInputCall` this process has read to their end.
"""

import json
import os
import threading
from pathlib import Path

import grpc
from common import SERVICE, decode, payload, serve

CODES = {code.value[0]: code for code in grpc.StatusCode}
SERVING = b"\x08\x01"
uploads = []


def respond(requests, context):
    ended = threading.Event()
    if not context.add_callback(ended.set):
        return
    metadata = context.invocation_metadata()
    trailers = [item for item in metadata if item.key == "x-grpc-test-echo-trailing-bin"]
    if initial := [item for item in metadata if item.key == "x-grpc-test-echo-initial"]:
        context.send_initial_metadata(initial)
    for plan in map(decode, requests):
        if plan.get("compress"):
            context.set_compression(grpc.Compression.Gzip)
        for index, size in enumerate(plan.get("sizes", [])):
            # A compressed stream may also hold plain messages.
            if index > 0:
                context.disable_next_message_compression()
            yield payload(size)
        ended.wait(plan.get("pause", 0))
        context.set_trailing_metadata([*trailers, *plan.get("trailers", {}).items()])
        if plan.get("code"):
            context.abort(CODES[plan["code"]], plan["details"])


def unary(request, context):
    return b"".join(respond([request], context))


def streaming_input(requests, context):
    total = sum(decode(request)["padding"] for request in requests)
    # grpcio may end the requests of a cancelled call as if they were complete. A further read raises the error.
    next(requests, None)
    uploads.append(total)
    return str(total).encode()


def deadline(request, context):
    remaining = context.time_remaining()
    # grpcio gives a call without a deadline one in the far future.
    if remaining is None or remaining > 1e12:
        return b"none"
    return b"within the limit" if remaining <= decode(request)["limit"] else f"{remaining} s".encode()


def count(request, context):
    log = Path(os.environ.get("CRASH_LOG", os.devnull))
    crashes = log.read_text().count("\n") if log.exists() else 0
    return json.dumps({"crashes": crashes, "uploads": len(uploads)}, separators=(",", ":")).encode()


def crash(request, context):
    with open(os.environ.get("CRASH_LOG", os.devnull), "a") as log:
        log.write("crash\n")
    os._exit(1)


METHODS = {
    "EmptyCall": grpc.unary_unary_rpc_method_handler(unary),
    "UnaryCall": grpc.unary_unary_rpc_method_handler(unary),
    "StreamingInputCall": grpc.stream_unary_rpc_method_handler(streaming_input),
    "StreamingOutputCall": grpc.unary_stream_rpc_method_handler(lambda request, context: respond([request], context)),
    "HalfDuplexCall": grpc.stream_stream_rpc_method_handler(lambda requests, context: respond(list(requests), context)),
    "FullDuplexCall": grpc.stream_stream_rpc_method_handler(respond),
    "Deadline": grpc.unary_unary_rpc_method_handler(deadline),
    "Count": grpc.unary_unary_rpc_method_handler(count),
    "Crash": grpc.unary_unary_rpc_method_handler(crash),
}
HEALTH = {"Check": grpc.unary_unary_rpc_method_handler(lambda request, context: SERVING)}
HANDLERS = [
    grpc.method_handlers_generic_handler(SERVICE, METHODS),
    grpc.method_handlers_generic_handler("grpc.health.v1.Health", HEALTH),
]
serve(lambda server: server.add_generic_rpc_handlers(HANDLERS))
