"""Writes the seed corpora, one directory per target, from the test vectors in ../cmtp-spec/vectors.

    python3 seeds.py [--out DIRECTORY] [TARGET ...]      DIRECTORY is corpus/ beside it, TARGETs are all

The files depend only on the vectors, samples/ and this script; `tests/tests/fuzz_replay.rs` replays the same ones. Needs Python 3.11 and nothing else.
"""
from __future__ import annotations

import argparse
import base64
import contextlib
import gzip
import hashlib
import json
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
VECTORS = HERE.parent / "cmtp-spec" / "vectors"
MAGIC = bytes.fromhex("89434d54500d0a1a") + b"\x00"
LAYER, SEAL, INTERIM, MASKED = 0x02, 0x08, 0x0a, 0x1a
BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"

Seed = tuple[str, bytes]


def cases(name: str) -> Iterator[tuple[str, dict, dict]]:
    """Each case of a file of vectors: its name, its group, itself."""
    for group in json.loads((VECTORS / f"{name}.json").read_text("utf-8"))["testGroups"]:
        for case in group["tests"]:
            yield f"{name}-{case['tcId']}", group, case


def varint(value: int) -> bytes:
    length, prefix = next((n, p) for n, p in ((1, 0), (2, 1), (4, 2), (8, 3)) if value < 1 << (8 * n - 2))
    return (value | prefix << (8 * length - 2)).to_bytes(length, "big")


def frame(number: int, payload: bytes) -> bytes:
    return varint(number) + varint(len(payload)) + payload


def interim_ends(data: bytes) -> Iterator[int]:
    """The offset after each INTERIM frame."""
    at = 0
    while at + 1 < len(data):
        number, size = data[at], 1 << (data[at + 1] >> 6)
        at += 1 + size + int.from_bytes(data[at + 1:at + 1 + size], "big") % (1 << (8 * size - 2))
        if number == INTERIM:
            yield at


def streams() -> Iterator[Seed]:
    """Bytes as they come over a stream."""
    for file in "frame", "layer", "message":
        for name, _, case in cases(file):
            yield name, bytes.fromhex(case["input"])
    for name, group, case in cases("body"):
        if group["type"] == "body-frames":
            # An open layer in front of them, so that they have a place.
            head = bytes([6, 2 | bool(group.get("signed", case.get("signed"))), 0]) + bytes(32) + b"\0\0" + bytes(16) + b"\0"
            yield name, frame(LAYER, head) + bytes.fromhex(case["input"])
    for name, group, case in cases("field"):
        fields, count = bytes.fromhex(case["input"]), varint(len(case.get("fields") or "1"))
        public, private = (count, b"\0") if group["class"] == "public" else (b"\0", b"\1\0" + bytes(16))
        lists = public + bytes(16) + (fields + private if group["class"] == "public" else private + fields)
        yield name, frame(LAYER, bytes([6, 0, 0]) + bytes(32) + b"\0" + lists)
    for name, _, case in cases("chain"):
        yield name, bytes.fromhex("".join(case["layers"]))
    for name, group, case in cases("seal"):
        yield name, frame(SEAL if group["frame"] == "seal" else INTERIM, bytes.fromhex(case["input"]))
    for name, _, case in cases("stored"):
        yield name, bytes.fromhex(case["input"])[len(MAGIC):]
    for name, _, case in cases("input"):
        yield name, bytes.fromhex("".join(piece["frame"] for piece in case["pieces"]))


def message() -> Iterator[Seed]:
    for name, data in streams():
        # The first four bytes are the sizes of the pieces in which the stream comes.
        yield name, hashlib.sha256(data).digest()[:4] + data


def round_trip() -> Iterator[Seed]:
    yield from streams()
    for file in "receipt", "key-list":
        for name, group, case in cases(file):
            if group["type"] == file:
                yield name, bytes.fromhex(case["input"])
    for name, _, case in cases("did"):
        yield name, case["did"].encode()


def chain() -> Iterator[Seed]:
    """Plans have no form of their own: any bytes are one, and those of a real message are as good as others."""
    for name, _, case in cases("stored"):
        data = bytes.fromhex(case["input"])
        yield name, data
        for size in 64, 512, 4096:
            yield f"{name}-{size}", hashlib.shake_256(data).digest(size)


def answer() -> Iterator[Seed]:
    for name, group, case in cases("message"):
        if group["type"] == "answer":
            data = bytes.fromhex(case["origin"] + case["input"])
            for kind in range(5):
                # Six bytes say what is changed, and where.
                yield f"{name}-{kind}", bytes([kind]) + hashlib.sha256(data).digest()[kind:][:5] + data


def fqmn() -> Iterator[Seed]:
    for name, group, case in cases("fqmn"):
        if group["type"] == "sugar":
            yield name, "\n".join([case["text"], *case["words"]]).encode()
        else:
            yield name, bytes.fromhex(case["input"])
    for name, _, case in cases("subject"):
        yield name, case["target"].encode()
    for name, _, case in cases("pattern"):
        yield name, f"{case['pattern']}\n{case['target']}".encode()


def token() -> Iterator[Seed]:
    for name, _, case in cases("token"):
        yield name, case["token"].encode()
        with contextlib.suppress(ValueError):
            yield f"{name}-json", b"\n".join(base64.urlsafe_b64decode(part + "==") for part in case["token"].split(".")[:2])
    # An identity provider's tokens: further members of the header, and of the claims.
    headers = ['"typ":"JWT"', '"typ":"application/AT+jwt","kid":"a"', '"typ":1', '"kid":null', '"alg":"none"', '"jwk":{}', '"crit":[]', '"b64":false', f'"x5c":{[0] * 126}']
    claims = ['"aud":["a",null,true],"exp":1.8e9,"nbf":-1', r'"\u0069ss":"b"', '"a":[{"b":1,"b":2}]', r'"a":{"iss":"\":\\"}']
    for row, header in enumerate(headers):
        for column, more in enumerate(claims):
            yield f"outside-{row}-{column}", f'{{"alg":"RS256",{header}}}\n{{"iss":"https://id.example",{more}}}'.encode()
    yield "outside-too-long", b'{"alg":"RS256"}\n{}' + b" " * 16_384


def stored() -> Iterator[Seed]:
    for name, _, case in cases("stored"):
        yield name, bytes.fromhex(case["input"])
    for name, group, case in cases("message"):
        if group["type"] == "answer":
            version = b"\1" if b"http-input" in bytes.fromhex(case["origin"]) else b"\0"  # DUP-12
            data = bytes.fromhex(case["origin"] + case["input"])
            yield name, MAGIC[:-1] + version + data
            for end in interim_ends(data):
                yield f"{name}-partial-{end}", MAGIC[:-1] + version + data[:end]


def audit() -> Iterator[Seed]:
    for name, data in stored():
        # Four bytes say what is changed: which piece, which side of it, where, which bit.
        yield name, hashlib.sha256(data).digest()[:4] + data
    for count in 1, 3, 256:
        yield f"bundle-{count}", b"".join(b"\x00\x44" + hashlib.shake_256(bytes([number])).digest(68) for number in range(count))


def envelope() -> Iterator[Seed]:
    for name, _, case in cases("envelope"):
        data = bytes.fromhex(case["input"])
        # Two bytes say what is changed.
        yield name, hashlib.sha256(data).digest()[:2] + data


def api() -> Iterator[Seed]:
    for name, _, case in cases("api"):
        if "value" not in case:
            yield name, (case["path"] if "path" in case else f"{case['header']}:1").encode()
    yield "link", b'<http://a/?q="x">; title="\\"<no>", </b>; rel=next'
    yield "many-secrets", b"cookie:a=1\nx-key:\xff\n" * 65
    yield "large-secrets", (b"cookie:" + b"a" * 16_384 + b"\n") * 4


def mesh() -> Iterator[Seed]:
    for name, group, case in cases("mesh"):
        if group["type"] == "forwarded-target":
            yield name, bytes(6) + case["text"].encode()
        elif group["type"] == "peers":
            yield name, bytes(6) + case["input"].encode()
        elif "input" in case:
            data = bytes.fromhex(case["input"])
            for kind in range(5 if case.get("vouched") else 1):
                # Six bytes say what is changed, and where.
                yield f"{name}-{kind}", bytes([kind]) + hashlib.sha256(data).digest()[kind:][:5] + data


def signature() -> Iterator[Seed]:
    for name, _, case in cases("signature"):
        yield name, bytes.fromhex(case["key"] + case["signature"] + case["payload"])
    # The 65th byte selects the small-order component of the key.
    for number in range(32):
        yield f"torsion-{number}", hashlib.sha512(bytes([number])).digest() + bytes([number]) + hashlib.sha512(bytes([number, 1])).digest()


def pieces() -> Iterator[Seed]:
    for name, _, case in cases("input"):
        data = b"\0".join(bytes.fromhex(piece["bytes"]) for piece in case["pieces"])
        for kind in range(10):
            # Four bytes say what is changed, and where.
            yield f"{name}-{kind}", bytes([kind]) + hashlib.sha256(bytes([kind]) + data).digest()[:3] + data


def timestamp() -> Iterator[Seed]:
    # The first byte selects the format.
    for kind, patterns in enumerate((["*.tsr"], ["*.info"], ["*.cer"], ["*.cer", "*.crl", "*.pem"])):
        for file in (file for pattern in patterns for file in (HERE / "samples").glob(pattern)):
            yield f"{file.name}-{kind}", bytes([kind]) + file.read_bytes()
    for name, _, case in cases("stamp"):
        if "input" in case:
            yield name, b"\4" + case["input"].encode()


def claim() -> Iterator[Seed]:
    for name, group, case in cases("claim"):
        if group["type"] == "claim":
            yield name, bytes.fromhex(case["input"])


def inline() -> Iterator[Seed]:
    for name, group, case in cases("inline"):
        if group["type"] == "inline-response":
            body = bytes.fromhex(case["body"])
            call = bytes([case["pin"].startswith("fleet:")]) + key_of(case["pin"]) + bytes.fromhex(case["salt"]) + bytes([len(body)]) + body
            data = call + bytes.fromhex(case["input"])
            for kind in range(5 if case["result"] == "valid" else 1):
                # Six bytes say what is changed, and where.
                yield f"{name}-{kind}", bytes([kind]) + hashlib.sha256(data).digest()[kind:][:5] + data


def mcp() -> Iterator[Seed]:
    for name, group, case in cases("mcp"):
        if group["type"] == "mcp-request" and case["body"]:
            yield name, bytes.fromhex(case["body"])


def body() -> Iterator[Seed]:
    text = r'{"order": "ORD-10441", "name": "M\u00fcller", "next": "\/find?to=zoe%2540example.com+x"}'.encode()
    packed = gzip.compress(text, mtime=0)
    # The reference encoders made these from a text with ORD-10441.
    brotli = "1b3100482c0eec666ec7e8544c97e8c07cd01244642f6344681a46e7494ab1f4550b116cc0817b61683b9f1b4ca8cb9beaf0029a8709"
    zstd = "28b52ffd24323d0100f07b226f72646572223a20224f52442d3130343431222c2020616761696e7d02003f6599d86c021825ad0e"

    def events(shape: str) -> bytes:
        return "".join(f"event: e\r\ndata: {shape % part}\n\n" for part in ("Mü", "ller")).encode() + b"data: [DONE]"

    def grpc(flag: int, content: bytes) -> bytes:
        return bytes([flag]) + len(content).to_bytes(4, "big") + content

    def websocket(first: int, content: bytes, mask: bytes) -> bytes:
        masked = bytes(byte ^ mask[at % 4] for at, byte in enumerate(content)) if mask else content
        length = bytes([len(content)]) if len(content) < 126 else b"\x7e" + len(content).to_bytes(2, "big")
        return bytes([first, length[0] | (0x80 if mask else 0)]) + length[1:] + mask + masked

    shapes = [
        '%s',
        '{"id":"a","choices":[{"index":0,"delta":{"content":"%s","tool_calls":[{"index":0,"function":{"arguments":"{"}}]}}]}',
        '{"type":"response.output_text.delta","output_index":1,"delta":"%s"}',
        '{"type":"content_block_delta","index":1,"delta":{"type":"text_delta","text":"%s"}}',
        '{"candidates":[{"content":{"parts":[{"text":"%s","thought":true}]}}]}',
        '{"jsonrpc":"2.0","id":1,"result":{"content":[{"type":"text","text":"%s"}],"isError":false}}',
    ]
    messages = grpc(0, b"\x08\xff\0") + grpc(1, packed) + grpc(0, b"ORD-10441")
    part = b"--b\r\nContent-Type: text/plain; charset=utf-16le\r\n\r\n" + "Müller".encode("utf-16le") + b"\r\n"
    # The flags that fuzz/src/body.rs lists, the content type, the coding, and the body.
    bodies = [
        (0, "application/json", "", text),
        (0, "application/json", "gzip", packed),
        (0, "application/json", "gzip", packed[:-20]),
        (0, "", "", packed),
        (0, "", "identity, GZIP, gzip", gzip.compress(packed, mtime=0)),
        (0, "", "deflate", zlib.compress(text)),
        (0, "", "deflate", zlib.compress(text, wbits=-15)),
        (0, "", "br", bytes.fromhex(brotli)),
        (0, "", "zstd", bytes.fromhex("502a4d1802000000ffff" + zstd)),
        (0, "", "dcb\x1b", text),
        *((0, f"text/plain; charset={name}", "", "Müller".encode(name)) for name in ("latin1", "utf-16", "gb18030", "euc-jp", "cp037")),
        *((0, f'text/plain; charset="{name}"', "", "東京 ORD-10441".encode(name)) for name in ("shift_jis", "iso-2022-jp", "big5")),
        (0, "text/csv", "", b"name\nM\xfcller\n"),
        (0, "application/x-www-form-urlencoded; charset=latin1", "", b"name=Zoe+M%FCller&to=%5Cud83d%5Cude00"),
        *((0, "text/event-stream", "", events(shape)) for shape in shapes),
        (0, "application/json", "", f"[{shapes[4] % 'Mü'},\n{shapes[4] % 'ller'}]".encode()),
        (0, "multipart/form-data; boundary=b", "", part + b"--b\r\nContent-Transfer-Encoding: base64\r\n\r\nPK\x03\x04\r\n--b--"),
        *((0x10, f"application/{name}", "gzip", messages) for name in ("grpc", "grpc-web+proto", "connect+json")),
    ]
    bodies += [(flags | 1, *rest) for flags, *rest in bodies]
    for flags, mask in (2, b"\1\2\3\4"), (3, b""):
        frames = [(0x01, text[:15]), (0x89, b"ping"), (0x80, text[15:]), (0x82, packed + bytes(126)), (0x88, b"\x03\xe8bye")]
        for first in [], [(0xc1, b"\xff")]:
            bodies.append((flags, "", "", b"".join(websocket(*it, mask) for it in first + frames)))
    for number, (flags, content_type, coding, content) in enumerate(bodies):
        for mode, size, wanted in (0, 0, "Müller"), (0x04, 6, "MÜLLER"), (0x08, 2, "ORD-10441"):
            yield f"body-{number}-{mode}", bytes([flags | mode, size]) + f"{content_type}\n{coding}\n{wanted}\n".encode() + content
    yield "overlapping-word", b"\x08\0\n\nli li\nmali li li"


def summary() -> Iterator[Seed]:
    """Rows in the encoding of postcard. The names of valid ones begin with their number of calls."""
    def number(value: int) -> bytes:
        return bytes([value]) if value < 0x80 else bytes([value & 0x7f | 0x80]) + number(value >> 7)

    def string(text: str) -> bytes:
        return number(len(text.encode())) + text.encode()

    def progress(index: int, has_ended: bool) -> bytes:
        sizes = number(20) + b"\0" + number(70_000) + b"\1" + number(900)
        last = number(index) + number(now + 900) + number(200) + number(0) + bytes([has_ended])
        return number(1) + number(index) + sizes + last + (b"\1" + number(201) + b"\1" + string("api/acme") if has_ended else b"\0\0")

    def call(index: int, start: bytes) -> bytes:
        return number(index) + number(now) + bytes(range(16)) + bytes([index % 2, 1]) + start + b"\0" + progress(index, index % 3 > 0)

    now = 1_772_366_400_000_000
    calls = [call(7, b"\0")]
    for sender, user in enumerate(["api_key/ada", "anonymous", "corp/ada corp/bob", "did:key:z6Mk"]):
        for path in "/v1/orders/7?full=1", "/V1%2Forders;a//7", "/ö…":
            start = b"\1" + string("shop") + number(sender) + string(user) + string("GET") + string(path) + b"\1" + number(now)
            start += b"\1" + string("0xS:shop") + b"\1" + bytes(range(16)) if sender else b"\0\0"
            start += bytes([1, sender % 2])
            calls.append(call(7 + len(calls), start))
    for at, rows in enumerate([[], calls, *([it] for it in calls)]):
        yield f"{len(rows)}-calls-{at}", number(len(rows)) + b"".join(rows) + number(1) + number(3) + progress(30, True)
    yield "endless-calls", number(2**64 - 1) + calls[0]
    yield "endless-continued", b"\0" + number(2**64 - 1) + number(3) + progress(30, True)
    yield "endless-entries", b"\0\1\3" + number(2**62)


def filters() -> Iterator[Seed]:
    link = "/.cmtp/0199c1d27a527b319d0e5a4f6f7c2b11000000010000000000000007" + "5d41402a" * 4
    values = {
        "since": ["2026-03", "2026-03-01", "2026-03-01 12:00", "2026-03-01T13:00:00.5-01:00[America/Scoresbysund]", "2h", "1.5 days ago", "PT5M"],
        "until": ["2026-04-01T00:00Z", "9999-12-30T22:00Z", "1900-01-01"],
        "method": ["get", "PUT,PATCH"],
        "status": ["404", "5xx", "400-599", "599-400"],
        "user": ["api_key/billing", "anonymous", "“corp/josé b”", "corp/jos%25c3%25a9"],
        "id": ["0199C1D2-7a52", link],
        "path": ["/", "/v1/orders/*/refunds", "/V1%252Forders;a//7/", "/0xSW/~a/**", "shop/v1/**", "0xSW:shop:orders:*"],
        "text": ["zoe+smith%40example.com", link],
        "ignore-case": ["true", ""],
    }
    for name, texts in values.items():
        for at, text in enumerate(texts):
            yield f"{name}-{at}", text.encode()
            yield f"{name}-{at}-query", f"{name}={text}".encode()
    yield "all", "&".join(f"{name}={texts[0]}" for name, texts in values.items()).encode()


def listed() -> Iterator[Seed]:
    for name, _, case in cases("api"):
        if "path" in case and "value" not in case:
            # The path's first letters and digits are items that many of its readings match.
            words = "".join(it if it.isalnum() else " " for it in case["path"][:200]).split() or ["a"]
            items = [f"/{words[0]}/*", f"/{words[0][:2].upper()}*", f"/*/{words[-1]}", case["path"]]
            yield name, "\n".join([case["path"], *items]).encode()
    yield "long-s", b"/%C5%BFign-in;a=1\n/Sign-In/"
    yield "capital-sharp-s", b"/STRA%E1%BA%9EE\n/stra%C3%9Fe"


def tunnel() -> Iterator[Seed]:
    for name, _, case in cases("tunnel"):
        yield name, bytes.fromhex(case["input"]) * case["repeat"]
    # As sizes, these fill a message exactly, and then try one more byte.
    yield "full", b"".join(size.to_bytes(2, "big") for size in [4000] * 16 + [1503, 1502, 1])


def mask() -> Iterator[Seed]:
    secret = "s3cr3t-0123456789abcdef"
    json_text = f'{{"user": "ada", "password": "{secret}"}}'
    deltas = "".join(f'data: {{"delta":{{"content":"{part}"}}}}\n\n' for part in ("api_", "key=s3cr3t", "-0123456789 "))
    jwt = ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in (b'{"alg":"HS256"}', b'{"sub":"ada"}', bytes(range(32))))
    texts = [
        ("application/json", json_text),
        ("application/json", json.dumps({"body": json_text, "env": [{"name": "DB_PASS", "value": secret}]})),
        ("application/x-www-form-urlencoded", f"grant_type=authorization_code&code={secret}&next=%2F%3Fpwd%3D{secret}"),
        ("multipart/form-data; boundary=b", f'--b\r\nContent-Disposition: form-data; name="password"\r\n\r\n{secret}\r\n--b--'),
        ("application/xml", f'<a pwd="{secret}"><password>{secret}</password>&quot;passwd&quot;:&quot;{secret}&quot;</a>'),
        ("application/yaml", f"password: |\n  {secret}\n  more\nflow: {{api_key: [{secret}, b]}}\n- DB_PASS={secret}\n"),
        ("text/plain", f"postgres://ada:{secret}@db/shop {jwt} {base64.b64encode(json_text.encode()).decode()}"),
        ("text/plain", f"-----BEGIN PRIVATE KEY-----\n{base64.b64encode(bytes(48)).decode()}\n-----END PRIVATE KEY-----\n"),
        ("text/plain", f"the service repeats {secret}"),
        ("text/event-stream", deltas),
    ]
    # The flags that fuzz/src/mask.rs lists, the content type, the coding, and the body.
    bodies = [(flags, kind, "", text.encode()) for flags in (0, 1, 5) for kind, text in texts]
    for flags in 0, 1:
        bodies.append((flags, "application/json", "", json_text.encode("utf-16")))
        bodies.append((flags, "application/json", "gzip", gzip.compress(json_text.encode(), mtime=0)))
    payload = json_text.encode()
    bodies.append((2, "", "", bytes([0x81, 0x80 | len(payload), 1, 1, 1, 1]) + bytes(byte ^ 1 for byte in payload)))
    bodies.append((3, "", "", bytes([0x81, len(payload)]) + payload))
    for number, (flags, content_type, coding, content) in enumerate(bodies):
        for size in 0, 7, 255:
            for at, query in enumerate([f"token={secret}", "Basic " + base64.b64encode(f"ada:{secret}".encode()).decode()]):
                yield f"mask-{number}-{size}-{at}", bytes([flags, size]) + f"{content_type}\n{coding}\n{query}\n".encode() + content


def record() -> Iterator[Seed]:
    for name, _, case in cases("masked"):
        yield name, bytes.fromhex(case["input"])
    for name, _, case in cases("chain"):
        # A MASKED frame with a text for the body and the first private field of layer 0.
        yield name, frame(MASKED, b"\0\2" + b"\0\0\1\1*" + b"\1\4etag\1\1*") + bytes.fromhex("".join(case["layers"]))
    for name, _, case in cases("difference"):
        earlier = bytes.fromhex(case["earlier"])
        yield name, bytes([len(earlier)]) + earlier + bytes.fromhex(case["input"])
    for count in 1, 8, 9:
        yield f"parents-{count}", " ".join([f"shop:{'0a' * 16}:{'1b' * 32}"] * count).encode()
    for count in 0, 2, 128, 129:
        yield f"children-{count}", " ".join(f"{index}:{'2c' * 32}" for index in range(count)).encode()
    signer = "did:key:z6MkvDqGT54cXesYGvABpF1UapVNwjCqRcafi4Px6Thv5T3Z"
    yield "report", f"cmtp audit report v1\nverdict sound\n\n\N{EM DASH} {signer} {base64.b64encode(bytes(68)).decode()}\n".encode()


def key_of(pin: str) -> bytes:
    """The key in a DID or a fleet's ID."""
    number = 0
    for digit in pin.rpartition(":")[2].removeprefix("z"):
        number = number * 58 + BASE58.index(digit)
    return number.to_bytes(34, "big")[2:]


TARGETS = {target.__name__: target for target in (message, round_trip, chain, answer, fqmn, stored, audit, envelope, api, mesh, signature, timestamp, claim, inline, mcp, body, summary, listed, token, tunnel, mask, record)}
TARGETS["input"] = pieces
TARGETS["filter"] = filters


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--out", type=Path, default=HERE / "corpus")
    parser.add_argument("target", nargs="*", help=", ".join(TARGETS))
    arguments = parser.parse_args()
    unknown = set(arguments.target) - set(TARGETS)
    if unknown:
        parser.error(f"no such target: {', '.join(sorted(unknown))}")
    for target in arguments.target or TARGETS:
        directory = arguments.out / target
        directory.mkdir(parents=True, exist_ok=True)
        count = 0
        for name, data in TARGETS[target]():
            (directory / name).write_bytes(data)
            count += 1
        print(f"{target}: {count} seeds")
    return 0


if __name__ == "__main__":
    sys.exit(main())
