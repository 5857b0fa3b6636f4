"""The cases of chapter 35: input.json, and those at the end of frame.json, process.json, message.json and stored.json."""
from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from base import (
    BODY,
    COMPLETE,
    CUT,
    ENTRY_FLAG,
    ENTRY_TYPE,
    FRAME,
    ITEM,
    LIMIT,
    MODE,
    OPCODE,
    STEP,
    ZERO,
    H,
    u,
    varint,
)
from duplex import (
    HTTP_INPUT,
    INPUT_SIGNATURE,
    INPUT_TOTAL,
    Json,
    Piece,
    Total,
    input_hash,
    input_layers,
)
from ed25519 import public_key, sign
from log import leaf_hash, origin_of
from mesh_cases import ID, SEALED, T0, Node, key, seed, withheld
from process import message_status
from reader import (
    Field,
    Frame,
    Layer,
    Message,
    Private,
    Receipt,
    Seal,
    chain,
    encode_secrets,
    entry,
    frame,
    seal_hash,
)

NODE = Node("depot")
NODE_KEY = "depot layer"
CHUNKS = (b"one ", b"two ", b"three")
LENGTH = b"13"
DIGEST = H(*CHUNKS).hex().encode()
SECRETS = frame("secrets", encode_secrets([(b"cookie", b"id=7")]))
CREDIT = frame("credit", varint(65536))
UNKNOWN = Frame(0x21, b"later").encode()

# --- building blocks ----------------------------------------------------------------------------------------------------


def salt(label: str) -> bytes:
    return H(b"salt ", label.encode())[:16]


def step(name: str, status: int = 0, body: bytes | None = None, flags: int = 0, **fields: bytes) -> Layer:
    """A layer of the node. `_` in the name of a field is `-`."""
    public = [Field(field.replace("_", "-"), value) for field, value in fields.items()]
    label, has_body = f"{name} {body!r}", body is not None
    return Layer(STEP[name], flags | BODY * has_body, status, key(NODE_KEY), T0, salt(label), public, [], body, salt(f"body {label}") if has_body else None)


def origin(length: bytes | None = LENGTH, method: bytes = b"PUT", path: str = "report", more: Sequence[Field] = (), hidden: Sequence[Field] = ()) -> Layer:
    """A signed origin for the API `files`. `length` is its `http-input`, if it has one."""
    target = f"{'0xS' if method == b'QUERY' else '0xSW'}:files:{path}".encode()
    layer = step("origin", message_id=ID, audience=NODE.root, target=target, not_after=u(T0 + 60_000_000, 64), http_method=method)
    public = [*layer.public, *([] if length is None else [Field(HTTP_INPUT, length)]), *more]
    private = [Private(salt(field.name), field) for field in (Field("http-path", f"/{path}".encode()), *hidden)]
    return replace(layer, public=public, private=private).sign(seed("caller"), 0, ZERO)


def pieces(first: Layer, chunks: Sequence[bytes] = CHUNKS, ends: bool = True, total: Total | None = None) -> list[Piece]:
    """The signed input of the origin `first`. `total` replaces the true one."""
    head, signed = first.hash(0, ZERO), []
    total = total or Total(salt("total"), sum(map(len, chunks)), H(*chunks))
    for number, chunk in enumerate(chunks, 1):
        piece = Piece(b"", salt(f"piece {number}"), total if ends and number == len(chunks) else None, chunk)
        signed.append(piece.sign(seed("caller"), head))
        head = piece.hash(head)
    return signed


def inputs(first: Layer, chunks: Sequence[bytes] = CHUNKS, ends: bool = True) -> list[Layer]:
    """The input layers in which the node records these pieces."""
    layers = []
    for piece in pieces(first, chunks, ends):
        private = [Private(piece.total.salt, Field(INPUT_TOTAL, piece.total.value()))] if piece.total else []
        layer = step("input", 0, piece.data, COMPLETE if piece.total else 0, input_signature=piece.signature)
        layers.append(replace(layer, public_salt=H(piece.signature)[:16], private=private, body_salt=piece.salt))
    return layers


def signed_again(first: Layer, layers: list[Layer], signer: str = "caller", use: str = "input") -> list[Layer]:
    """Input layers with new signatures over what they now hold, so that a case breaks one rule only."""
    head, signed = first.hash(0, ZERO), []
    for layer in layers:
        head = input_hash(head, layer.body_hash(), layer.private[0].leaf() if layer.private and layer.flags & COMPLETE else ZERO)
        signed.append(replace(layer, public=[Field(INPUT_SIGNATURE, sign(seed(signer), use, head))]))
    return signed


def call(first: Layer, *layers: Layer) -> list[Layer]:
    """A call that was admitted and dispatched."""
    admit = step("admit", connection_kind=b"\0", exporter_digest=H(b"exporter"), token_digest=H(b"token"), policy_digest=H(), policies=b"0xSW:files:**")
    return [first, admit, step("dispatch"), *layers]


def upload(first: Layer, layers: list[Layer]) -> list[Layer]:
    """A write that succeeded after these input layers."""
    return call(first, *layers, step("serve", 201, b"stored"), step("commit"))


def seal(layers: list[Layer], name: str = "seal") -> Seal:
    """The SEAL or an INTERIM, with a commit of one entry."""
    last, is_read = layers[-1], Field("http-method", b"QUERY") in layers[0].public
    is_dispatched = any(layer.step == STEP["dispatch"] for layer in layers)
    kind = "segment" if name == "interim" else "exchange" if is_read else "outcome" if is_dispatched else "refusal"
    flags = ENTRY_FLAG["cut"] * bool(last.flags & CUT) | sum(ENTRY_FLAG[effect] for effect in last.effect or ())
    parts = ENTRY_TYPE[kind], OPCODE["0xS" if is_read else "0xSW"], flags
    digest = seal_hash(name, key(NODE_KEY), len(layers), chain(layers)[-1])
    root = leaf_hash(entry(*parts, message_status(layers), len(layers), SEALED, ID, digest))
    receipt = Receipt(origin_of(NODE.root, 0), 100 + len(layers), 1, root, MODE["wal"], SEALED, 60, b"", *parts, ID, 0, [])
    return Seal(name, key(NODE_KEY), digest, {ITEM["r0"]: receipt.sign(seed(NODE_KEY)).encode()})


def stored(layers: list[Layer], interims: Sequence[int] = (), version: int | None = None) -> bytes:
    """A file that the node has sealed. `interims` has the number of layers under each interim seal."""
    final = seal(layers)
    final.items[ITEM["keys"]] = NODE.keys().encode()
    return Message(layers, [(count, seal(layers[:count], "interim")) for count in interims], final, version).encode()


def without_bodies(layers: list[Layer], *numbers: int) -> list[Layer]:
    return [layer.withhold_body() if number in numbers else layer for number, layer in enumerate(layers)]


ORIGIN, OPEN, PLAIN = origin(), origin(b""), origin(None)
INPUTS, OPEN_INPUTS = inputs(ORIGIN), inputs(OPEN)
UPLOAD = upload(ORIGIN, INPUTS)  # The input layers have the numbers 3 to 5.
LOST = step("serve", 502, remedy=b"look-before-retry", outcome_unknown=b"")

# The client's messages are "hi" and Close, masked with zeros. The service echoes them.
HANDSHAKE = origin(b"", b"WEBSOCKET", "chat")
_SAID = inputs(HANDSHAKE, [b"\x81\x82\0\0\0\0hi", b"\x88\x80\0\0\0\0", b""])
WEBSOCKET = call(HANDSHAKE, step("serve", 101), _SAID[0], step("segment", 0, b"\x81\x02hi"), _SAID[1], step("segment", 0, b"\x88\0"), _SAID[2],
                 step("segment", flags=COMPLETE), step("commit"))
CUT_WEBSOCKET = [*WEBSOCKET[:6], step("segment", 502, None, CUT, remedy=b"look-before-retry", outcome_unknown=b"")]

# --- input.json ---------------------------------------------------------------------------------------------------------


def run_input(_group: Json, case: Json) -> Json:
    head, data, results = case["origin"], b"".join(given["bytes"] for given in case["pieces"]), []
    for given in case["pieces"]:
        total = Total(given["totalSalt"], len(data), H(data)) if given["last"] else None
        piece = Piece(b"", given["salt"], total, given["bytes"]).sign(case["seed"], head)
        assert Piece.decode(piece.encode()) == piece, "CNV-5"
        head = piece.hash(head)
        results.append({
            "salt": piece.salt.hex(),
            "bytes": piece.data.hex(),
            "last": given["last"],
            "totalSalt": total.salt.hex() if total else None,
            "total": total.value().decode() if total else None,
            "bodyHash": piece.body_hash().hex(),
            "totalLeaf": piece.total_leaf().hex(),
            "hash": head.hex(),
            "signature": piece.signature.hex(),
            "frame": frame("input", piece.encode()).hex(),
        })
    return {"pieces": results, "key": public_key(case["seed"]).hex()}


def make(new_file: Callable[..., Any]) -> Any:
    file = new_file(
        "input",
        Chain=("BASIC", "the caller's chain, its signatures and its frames", "DUP-4 DUP-7 SIG-4"),
        Empty=("EDGE", "an empty last piece has a body hash and a total like any other", "DUP-4 HSH-4"),
        Bound=("WRONG_PREIMAGE", "U depends on the origin, the earlier pieces and the end, and not on the signer", "DUP-7 DUP-9"),
    )
    file.group("input")

    def case(comment: str, flag: str, chunks: Sequence[bytes], first: Layer = OPEN, ends: bool = True, signer: str = "caller") -> None:
        given = [{"salt": it.salt, "bytes": it.data, "last": it.total is not None, "totalSalt": it.total.salt if it.total else None}
                 for it in pieces(first, chunks, ends)]
        file.case(comment, flag, seed=seed(signer), origin=first.hash(0, ZERO), pieces=given)

    case("three pieces", "Chain", CHUNKS)
    case("the same bytes in one piece: the same total", "Chain", [b"".join(CHUNKS)])
    case("a piece of 300 bytes", "Chain", [bytes(range(150)) * 2, b"\0"])
    case("an empty last piece", "Empty", [*CHUNKS, b""])
    case("no input", "Empty", [b""])
    case("three pieces, and none is the last", "Bound", CHUNKS, ends=False)
    case("three pieces after another origin", "Bound", CHUNKS, ORIGIN)
    case("three pieces by another caller", "Bound", CHUNKS, signer="other")
    case("the same bytes twice", "Bound", [b"a", b"a", b""])
    return file

# --- frame.json ---------------------------------------------------------------------------------------------------------


def add_frames(file: Any) -> Any:
    file.note(Input=("BASIC", "a piece of a duplex call's input", "DUP-4 FRM-1"), Credit=("BASIC", "a credit allows 1 to piece-max bytes", "DUP-5 FRM-1"))
    first, _, last = pieces(ORIGIN)

    def case(comment: str, flags: str, data: bytes, expect: str = "valid") -> None:
        file.case(comment, flags, expect, input=data)

    def piece(comment: str, flags: str, payload: bytes, expect: str = "valid") -> None:
        case(comment, f"Input {flags}", frame("input", payload), expect)

    def credit(comment: str, flags: str, payload: bytes, expect: str = "valid") -> None:
        case(comment, f"Credit {flags}", frame("credit", payload), expect)

    file.group("frame", stream="request")
    piece("INPUT", "Payload", first.encode())
    piece("INPUT of one byte", "", replace(first, data=b"\0").encode())
    piece("INPUT, the last", "Payload", last.encode())
    piece("INPUT, the last, empty", "", replace(last, data=b"").encode())
    piece("INPUT, the last, with the largest length", "", replace(last, total=Total(salt("total"), 2**64 - 1, H())).encode())
    piece("INPUT, not the last, with bytes that look like a total", "", replace(first, data=last.encode()[81:]).encode())
    piece("INPUT, empty and not the last", "Missing", replace(first, data=b"").encode(), "DUP-4")
    for value in (2, 255):
        piece(f"INPUT, last is {value}", "Form", last.encode()[:80] + bytes([value]) + last.encode()[81:], "DUP-4")
    piece("INPUT without a payload", "Missing", b"", "FRM-1")
    piece("INPUT that ends after its salt", "Missing", first.encode()[:80], "FRM-1")
    piece("INPUT, the last, without a total", "Missing", last.encode()[:81], "FRM-1")
    piece("INPUT, the last, with a total that is cut", "Missing", last.encode()[:136], "FRM-1")
    case("INPUT, the longest: the length alone has come", "Input Truncated", varint(FRAME["input"]) + varint(LIMIT["input-frame-max"]), "incomplete")
    case("INPUT, too long", "Input Limit", varint(FRAME["input"]) + varint(LIMIT["input-frame-max"] + 1), "LIM-2")
    case("INPUT without its last byte", "Input Truncated", frame("input", first.encode())[:-1], "incomplete")
    credit("CREDIT", "Payload", varint(65536))
    credit("CREDIT of one byte", "", varint(1))
    credit("CREDIT of piece-max bytes", "", varint(LIMIT["piece-max"]))
    credit("CREDIT of no bytes", "", varint(0), "FRM-1?")
    credit("CREDIT above piece-max", "Limit", varint(LIMIT["piece-max"] + 1), "LIM-2?")
    credit("CREDIT of 2^32 + 1 bytes", "Limit", varint(2**32 + 1), "LIM-2?")
    credit("CREDIT, empty", "Missing", b"", "FRM-1")
    credit("CREDIT, a byte left over", "Trailing", b"\1\0", "FRM-1")
    credit("CREDIT, the size in two bytes", "Form", b"\x40\1", "CNV-1")
    case("CREDIT, too long", "Credit Limit", varint(FRAME["credit"]) + varint(LIMIT["credit-frame-max"] + 1), "LIM-2")
    case("CREDIT without its last byte", "Credit Truncated", CREDIT[:-1], "incomplete")
    for stream, place in (("stored", "in a file"), ("control", "on a control stream")):
        file.group("frame", stream=stream)
        case(f"INPUT {place}", "WrongStream", frame("input", first.encode()), "FRM-5")
        case(f"CREDIT {place}", "WrongStream", CREDIT, "FRM-5")
    return file

# --- process.json -------------------------------------------------------------------------------------------------------


def add_processes(file: Any, case: Callable[[str, str, str, str], None]) -> Any:
    """`case` takes an opcode, the steps in the notation of make.py, a flag and the result."""
    file.note(Duplex=("FALSE_AUDIT", "input follows a dispatch layer, and precedes the last segment", "PRC-1 PRC-5 PRC-6 PRC-10 DUP-8"))
    for steps, expect in (
        ("input input+complete serve=201 commit", "valid"),
        ("input serve=200 commit", "valid"),
        ("input serve=200 input segment input+complete segment segment+complete commit", "valid"),
        ("input+complete serve=200 segment+complete commit", "valid"),
        ("serve=101 input segment input+complete segment+complete commit", "valid"),
        ("serve=101 segment input segment+complete commit", "valid"),
        ("serve=101 input+complete commit", "valid"),
        ("serve=101 input segment=502+cut?", "valid"),
        ("input input serve=502?", "valid"),
        ("input* input+complete* serve=201 commit", "valid"),
        ("input input+complete", "PRC-1"),
        ("input+complete commit", "PRC-1"),
        ("input segment+complete commit", "PRC-1"),
        ("input serve=200 input serve=200 commit", "PRC-1"),
        ("serve=200 commit input+complete", "PRC-1"),
        ("serve=101 segment+complete input+complete commit", "PRC-5"),
        ("serve=101 segment+cut input commit", "PRC-5"),
        ("serve=101 segment input+complete commit", "PRC-5"),
        ("input serve=502", "PRC-6"),
        ("input? serve=502?", "PRC-6"),
        ("serve=500 input commit", "PRC-10"),
    ):
        case("0xSW", f"origin! admit dispatch {steps}", "Duplex", expect)
    for opcode, steps, expect in (
        ("0xS", "origin! admit dispatch input+complete serve=200", "valid"),
        ("0xS", "origin! admit dispatch serve=200 input segment+cut", "valid"),
        ("0xR", "origin! admit resolve dispatch input+complete serve=200", "valid"),
        ("0xS", "origin! admit dispatch serve=200 segment+complete input+complete", "PRC-5"),
        ("0xS", "origin! input+complete admit dispatch serve=200", "PRC-1"),
        ("0xS", "origin! admit input+complete dispatch serve=200", "PRC-1"),
        ("0xS", "origin! admit input+complete serve=200", "PRC-1"),
        ("0xS", "origin! admit serve=200 input+complete segment+complete", "PRC-1"),
        ("0xA", "origin! admit input+complete assemble=200", "PRC-1"),
    ):
        case(opcode, steps, "Duplex", expect)
    return file

# --- message.json -------------------------------------------------------------------------------------------------------


def add_messages(file: Any) -> Any:
    file.note(
        Duplex=("SMUGGLING", "INPUT follows the origin of a duplex call, and CREDIT is between the layers of its response", "DUP-2 DUP-3 DUP-11 FRM-5 QUI-19"),
        BadInput=("FORGERY", "the frames are in order, but the input is not signed, not whole, or not what the origin states", "DUP-6 DUP-7 DUP-8 DUP-9 DUP-10"),
        Credits=("DENIAL_OF_SERVICE", "a node has at most credits-max open credits", "DUP-5 LIM-2"),
    )
    _add_requests(file)
    _add_responses(file)
    return file


def _add_requests(file: Any) -> None:
    def case(comment: str, flags: str, *parts: bytes | Layer | Piece, expect: str = "valid", assumes: str | None = None) -> None:
        frames = [frame("input", it.encode()) if isinstance(it, Piece) else it.encode() if isinstance(it, Layer) else it for it in parts]
        file.case(f"duplex: {comment}", flags, expect, assumes, input=b"".join(frames))

    one, two, last = whole = pieces(ORIGIN)
    empty, named = origin(b"0"), origin(hidden=[Field("http-secrets", b"cookie")])
    private = origin(None, hidden=[Field(HTTP_INPUT, LENGTH)])
    file.group("request")
    case("three pieces", "Duplex", ORIGIN, *whole)
    case("an unknown length, and an empty last piece", "Duplex", OPEN, *pieces(OPEN, [*CHUNKS, b""]))
    case("the length 0", "Duplex", empty, *pieces(empty, [b""]))
    case("AUTH, FIRST, the origin, SECRETS, input", "Duplex Secrets", frame("auth", b"\0" + H(b"token")), frame("first", b""), named, SECRETS, *pieces(named))
    case("unknown odd frames before, between and after the pieces", "Duplex Unknown", ORIGIN, UNKNOWN, one, UNKNOWN, two, last, UNKNOWN,
         assumes="FRM-2 takes precedence over DUP-2")
    case("INPUT without http-input", "Duplex", PLAIN, *pieces(PLAIN), expect="QUI-19")
    case("INPUT, and http-input is private", "Duplex", private, *pieces(private), expect="QUI-19")
    case("INPUT before the origin", "Duplex", one, ORIGIN, two, last, expect="DUP-2?")
    case("INPUT after the last piece", "Duplex", ORIGIN, *whole, one, expect="DUP-2")
    case("the last piece twice", "Duplex", ORIGIN, *whole, last, expect="DUP-2")
    case("SECRETS after a piece", "Duplex Secrets", ORIGIN, one, SECRETS, two, last, expect="DUP-2?")
    case("SECRETS after the last piece", "Duplex Secrets", ORIGIN, *whole, SECRETS, expect="DUP-2?")
    case("CREDIT in a request", "Duplex", ORIGIN, CREDIT, *whole, expect="FRM-5")
    case("CREDIT before the origin", "Duplex", CREDIT, ORIGIN, *whole, expect="FRM-5")
    case("BODY between the pieces", "Duplex OnlyOrigin", ORIGIN, one, frame("body", b"x"), two, last, expect="QUI-19?")
    case("an input layer from the client", "Duplex OnlyOrigin", ORIGIN, INPUTS[0], *whole, expect="QUI-19?")
    case("the last piece is cut", "Duplex Cut", ORIGIN, one, two, frame("input", last.encode())[:-1], expect="QUI-18")
    case("no last piece", "BadInput", ORIGIN, one, two, expect="DUP-8", assumes="a request that the node must cut counts as invalid")
    case("a changed piece", "BadInput", ORIGIN, one, replace(two, data=b"too "), last, expect="DUP-7")
    case("two pieces swapped", "BadInput", ORIGIN, two, one, last, expect="DUP-7")
    case("the pieces of another origin", "BadInput", OPEN, *whole, expect="DUP-7")
    case("a signed total with another length", "BadInput", OPEN, *pieces(OPEN, total=Total(salt("total"), 12, H(*CHUNKS))), expect="DUP-7")
    case("a signed total with another digest", "BadInput", OPEN, *pieces(OPEN, total=Total(salt("total"), 13, H())), expect="DUP-7")
    case("less input than stated", "BadInput", ORIGIN, *pieces(ORIGIN, CHUNKS[:2]), expect="DUP-6")
    case("more input than stated", "BadInput", ORIGIN, *pieces(ORIGIN, [b"".join(CHUNKS) + b"!"]), expect="DUP-6")
    case("the stated length is reached before the last piece", "BadInput", ORIGIN, *pieces(ORIGIN, [*CHUNKS, b""]), expect="DUP-6")


def response(layers: list[Layer], extra: dict[int, bytes] | None = None) -> bytes:
    """What a node sends, with a CREDIT before each input layer and an INTERIM after it. `extra` has frames to put before a layer, by its number."""
    parts = []
    for number, layer in enumerate(layers[1:], 1):
        parts.append((extra or {}).get(number, b""))
        if layer.step == STEP["input"]:
            parts += [CREDIT, layer.withhold_body().encode(), seal(layers[:number + 1], "interim").encode()]
        else:
            parts.append(layer.encode())
    return b"".join([*parts, (extra or {}).get(len(layers), b""), seal(layers).encode()])


def _add_responses(file: Any) -> None:
    def case(comment: str, flags: str, first: Layer, data: bytes, expect: str = "valid", assumes: str | None = None) -> None:
        file.case(f"duplex: {comment}", flags, expect, assumes, origin=first.encode(), input=data)

    def swap(data: bytes, old: bytes, new: bytes) -> bytes:
        assert data.count(old) == 1
        return data.replace(old, new)

    (piece,) = inputs(ORIGIN, [b"".join(CHUNKS)])
    short = upload(ORIGIN, [piece])  # Layer 3 is the input, and 4 the serve layer.
    good, chat = response(short), response(WEBSOCKET)
    end, body = frame("end", b"\1" + piece.body_hash()), frame("body", b"stored")
    file.group("answer")
    case("an upload of three pieces", "Duplex", ORIGIN, response(UPLOAD))
    case("an upload of one piece", "Duplex", ORIGIN, good)
    case("a WebSocket", "Duplex", HANDSHAKE, chat)
    case("a WebSocket that was cut", "Duplex", HANDSHAKE, response(CUT_WEBSOCKET))
    case("an upload that was cut", "Duplex", ORIGIN, response(call(ORIGIN, INPUTS[0], LOST)))
    case("a response before any input", "Duplex", ORIGIN, response(upload(ORIGIN, []), {3: CREDIT}))
    case("CREDIT before layer 1 and before SEAL", "Duplex", ORIGIN, response(short, {1: CREDIT, 6: CREDIT}))
    case("CREDIT between an input layer and its INTERIM", "Duplex", ORIGIN, swap(good, end, end + CREDIT))
    case("CREDIT within an input layer", "Duplex", ORIGIN, swap(good, end, CREDIT + end), "DUP-3")
    case("CREDIT within the body of the serve layer", "Duplex", ORIGIN, swap(good, body, body + CREDIT), "DUP-3")
    case("CREDIT after SEAL", "Duplex After", ORIGIN, good + CREDIT, "QUI-19")
    case("CREDIT without http-input", "Duplex", PLAIN, response(upload(PLAIN, []), {3: CREDIT}), "DUP-3?", "DUP-3 allows CREDIT only in a duplex call")
    case("INPUT in a response", "Duplex", ORIGIN, response(short, {3: frame("input", pieces(ORIGIN)[0].encode())}), "FRM-5")
    most = LIMIT["credits-max"]
    case("16 open credits, and one more after an input layer", "Credits", ORIGIN, response(UPLOAD, {3: CREDIT * (most - 1)}))
    case("17 open credits", "Credits", ORIGIN, response(short, {3: CREDIT * most}), "DUP-5?", "a client enforces credits-max (LIM-2)")

    case("SECRETS first", "Duplex Secrets", HANDSHAKE, SECRETS + chat)
    case("CREDIT, then SECRETS, before layer 1", "Duplex Secrets", ORIGIN, response(upload(ORIGIN, []), {1: CREDIT + SECRETS}))
    case("SECRETS after the last input layer and its INTERIM", "Duplex Secrets", ORIGIN, response(short, {4: SECRETS}))
    case("SECRETS after an input layer, its INTERIM and a CREDIT", "Duplex Secrets", ORIGIN, response(upload(ORIGIN, INPUTS[:1]), {4: CREDIT + SECRETS}))
    case("SECRETS between two input layers", "Duplex Secrets", ORIGIN, response(UPLOAD, {4: SECRETS}))
    case("SECRETS after the dispatch layer", "Duplex Secrets", ORIGIN, response(short, {3: SECRETS}), "FRM-22")
    case("SECRETS within an input layer", "Duplex Secrets", ORIGIN, swap(good, end, SECRETS + end), "FRM-22")
    case("SECRETS after the serve layer", "Duplex Secrets", ORIGIN, response(short, {5: SECRETS}), "FRM-22")
    case("SECRETS after an input layer that follows the serve layer", "Duplex Secrets", HANDSHAKE, response(WEBSOCKET, {5: SECRETS}), "FRM-22")
    case("SECRETS first, and again after an input layer", "Duplex Secrets", ORIGIN, response(short, {1: SECRETS, 4: SECRETS}), "FRM-22",
         "DUP-3 adds a place for SECRETS, not a second frame")

    case("a segment's body withheld", "Duplex Withheld", HANDSHAKE, response(without_bodies(WEBSOCKET, 5)), "FRM-9")
    case("the serve layer's body withheld", "Duplex Withheld", ORIGIN, response(without_bodies(short, 4)), "FRM-9")
    case("an input layer's body withheld after a BODY frame", "Duplex Withheld", ORIGIN, swap(good, end, frame("body", b"one ") + end), "FRM-9")
    case("the total withheld", "Duplex Withheld", ORIGIN, response(upload(ORIGIN, [piece.withhold_field(0)])), "FRM-6")
    case("an input layer as CORE", "Duplex Withheld", ORIGIN, swap(good, piece.withhold_body().encode(), withheld(short, 3)[3].encode()), "FRM-5")
    case("an input layer with cut", "Duplex", ORIGIN, response(upload(ORIGIN, [replace(INPUTS[0], flags=BODY | CUT)])), "LAY-3")
    case("a changed piece, sealed by the node", "BadInput", ORIGIN, response(upload(ORIGIN, [replace(piece, body=b"one two threw")])), "DUP-9")
    case("an input layer without http-input", "BadInput", PLAIN, response(upload(PLAIN, inputs(PLAIN, [b"one"]))).replace(CREDIT, b""), "DUP-9")
    case("a total that is not the stated length", "BadInput", ORIGIN, response(upload(ORIGIN, inputs(ORIGIN, [b"one"]))), "DUP-10")

# --- stored.json --------------------------------------------------------------------------------------------------------


def add_stored(file: Any) -> Any:
    file.note(
        Duplex=("BASIC", "duplex calls of each shape, whole and with parts withheld", "DUP-9 DUP-10 DUP-11 LAY-3 LAY-7 STO-8"),
        ForgedInput=("FORGERY", "the node seals input that the caller did not sign in this order", "DUP-9"),
        InputLayer=("CONFUSION", "an input layer with other parts than chapter 35 lists", "DUP-9 LAY-3"),
        Total=("FORGERY", "the caller signs a total that is malformed, or not that of the input", "DUP-10"),
        Version=("FALSE_AUDIT", "duplex calls have version 1, and no other message has", "DUP-12 STO-6"),
    )

    def case(comment: str, flags: str, what: list[Layer] | bytes, expect: str = "valid", assumes: str | None = None) -> None:
        file.case(f"duplex: {comment}", flags, expect, assumes, input=what if isinstance(what, bytes) else stored(what), pin=NODE.root)

    for add in (_add_authentic, _add_forged, _add_layers, _add_totals, _add_versions):
        add(case)
    return file


def _add_authentic(case: Callable[..., None]) -> None:
    empty, query = origin(b"0"), origin(method=b"QUERY")
    case("an upload", "Duplex", stored(UPLOAD, [4, 5, 6]))
    case("an upload of unknown length, with an empty last piece", "Duplex", upload(OPEN, inputs(OPEN, [*CHUNKS, b""])))
    case("an upload of no bytes", "Duplex", upload(empty, inputs(empty, [b""])))
    case("a read with input", "Duplex", call(query, *inputs(query), step("serve", 200, b"found")))
    case("an upload that was cut", "Duplex", stored(call(ORIGIN, *INPUTS[:2], LOST), [4, 5]))
    case("a response before the last piece", "Duplex", upload(ORIGIN, INPUTS[:1]))
    case("input before and after the serve layer", "Duplex",
         call(OPEN, OPEN_INPUTS[0], step("serve", 200), OPEN_INPUTS[1], step("segment", 0, b"1"), OPEN_INPUTS[2], step("segment", flags=COMPLETE), step("commit")))
    case("a WebSocket", "Duplex", stored(WEBSOCKET, [5, 7, 9]))
    case("a WebSocket that was cut", "Duplex", stored(CUT_WEBSOCKET, [5]))
    case("an input layer after the last segment", "Duplex Process", [*WEBSOCKET[:8], WEBSOCKET[9], WEBSOCKET[8], WEBSOCKET[10]])
    many = upload(OPEN, inputs(OPEN, [bytes([number]) for number in range(LIMIT["layers-max"] + 1)]))
    case("65 input layers", "Duplex Limit", many)
    case("one piece's body withheld", "Duplex Redacted", without_bodies(UPLOAD, 4))
    case("the body of each piece withheld, as the caller gets it", "Duplex Redacted", stored(without_bodies(UPLOAD, 3, 4, 5), [4, 5, 6]))
    case("the total withheld", "Duplex Redacted", upload(ORIGIN, [*INPUTS[:2], INPUTS[2].withhold_field(0)]))
    case("the total and the bodies withheld", "Duplex Redacted", without_bodies(upload(ORIGIN, [*INPUTS[:2], INPUTS[2].withhold_field(0)]), 3, 4, 5))
    case("the first piece as CORE", "Duplex Redacted", withheld(UPLOAD, 3))
    case("the last piece as CORE", "Duplex Redacted", withheld(UPLOAD, 5))
    case("each piece as CORE", "Duplex Redacted", withheld(UPLOAD, 3, 4, 5))
    case("the origin withheld", "Duplex Redacted", withheld(UPLOAD, 0))
    case("everything withheld", "Duplex Redacted", withheld(UPLOAD, *range(len(UPLOAD))))
    case("a WebSocket with a piece and a segment as CORE", "Duplex Redacted", withheld(WEBSOCKET, 4, 5))


def _add_forged(case: Callable[..., None]) -> None:
    """The node seals each of these. The origin states no length, so only the signatures can show the change."""
    def forged(comment: str, *layers: Layer, cores: Sequence[int] = (), assumes: str | None = None) -> None:
        case(comment, "ForgedInput", withheld(upload(OPEN, list(layers)), *cores), "DUP-9", assumes)

    one, two, last = OPEN_INPUTS
    changed, total = replace(two, body=b"too "), last.private[0]
    forged("a changed piece", one, changed, last)
    forged("a changed piece, its body withheld", one, changed.withhold_body(), last)
    forged("a changed piece as CORE: the next signature fails", one, changed, last, cores=[4])
    forged("a changed piece, the origin withheld", one, changed, last, cores=[0])
    forged("a changed last piece", one, two, replace(last, body=b"threw").withhold_field(0))
    forged("a piece under another salt", one, replace(two, body_salt=salt("other")), last)
    forged("a byte moved to the next piece: the same total", replace(one, body=b"one"), replace(two, body=b" two "), last)
    forged("a repeated piece", one, one, two)
    forged("two pieces swapped", two, one)
    forged("the first piece dropped", two)
    forged("a middle piece dropped", one, last.withhold_field(0))
    forged("an invented piece as CORE between two others", one, changed, two, cores=[4])
    forged("a wrong signature before a right one", replace(one, public=two.public), two, last)
    forged("signed by another key", *signed_again(OPEN, OPEN_INPUTS, "other"))
    forged("signed by the node", *signed_again(OPEN, OPEN_INPUTS, NODE_KEY))
    forged("signed by the node, the origin withheld", *signed_again(OPEN, OPEN_INPUTS, NODE_KEY), cores=[0])
    forged("signed for the use layer", *signed_again(OPEN, OPEN_INPUTS, use="layer"))
    forged("the pieces of another origin", *INPUTS)
    forged("the total under another salt", one, two, replace(last, private=[replace(total, salt=salt("other"))]))
    forged("another leaf as the withheld total", one, two, replace(last, private=[Private(withheld=H(b"leaf"))]))
    forged("the last piece presented as a middle one", one, two, replace(last, flags=BODY, private=[]))
    early = Private(salt("total"), Field(INPUT_TOTAL, Total(b"", 8, H(*CHUNKS[:2])).value()))
    forged("a middle piece presented as the last, with a total that fits", one, replace(two, flags=BODY | COMPLETE, private=[early]))
    forged("a middle piece presented as the last, with a withheld total of zeros", one, replace(two, flags=BODY | COMPLETE, private=[Private(withheld=ZERO)]),
           assumes="32 zero bytes are not the leaf of input-total")


def _add_layers(case: Callable[..., None]) -> None:
    def bad(comment: str, *layers: Layer, first: Layer = OPEN, cores: Sequence[int] = (), expect: str = "DUP-9") -> None:
        case(comment, "InputLayer", withheld(upload(first, list(layers)), *cores), expect)

    def again(*layers: Layer) -> list[Layer]:
        return signed_again(OPEN, list(layers))

    one, (last,) = OPEN_INPUTS[0], inputs(OPEN, [b"one "])
    signature, total = one.public[0], last.private[0]
    note = Private(salt("note"), Field("x-note", b"1"))
    bodiless = replace(one, flags=0, body=None, body_salt=None)
    private = origin(None, hidden=[Field(HTTP_INPUT, b"")])
    bad("an input layer with the status 200", replace(one, status=200))
    bad("an input layer with the status 200, as CORE", replace(one, status=200), cores=[3])
    case("an input layer with the status 502 ends the message", "InputLayer", call(OPEN, replace(one, status=502)), "DUP-9")
    bad("an input layer without a body", *again(bodiless))
    bad("an input layer without a body, as CORE", *again(bodiless), cores=[3])
    bad("a signed piece after the last", *again(last, one))
    bad("a second last piece", *again(last, last))
    bad("a piece as CORE after the last", *again(last, one), cores=[4])
    bad("a piece after the last, both as CORE", *again(last, one), cores=[3, 4])
    bad("the origin lacks http-input", *inputs(PLAIN, [b"one "]), first=PLAIN)
    bad("the origin lacks http-input, the piece as CORE", *inputs(PLAIN, [b"one "]), first=PLAIN, cores=[3])
    bad("http-input is private", *inputs(private, [b"one "]), first=private)
    case("the origin lacks http-input, and is withheld", "Duplex Redacted", withheld(upload(PLAIN, inputs(PLAIN, [b"one "])), 0))
    bad("no input-signature", replace(one, public=[]))
    bad("the signature under another name", replace(one, public=[replace(signature, name="x-signature")]))
    bad("input-signature is private", replace(one, public=[], private=[Private(salt("signature"), signature)]))
    bad("input-signature twice", replace(one, public=[signature, signature]))
    bad("a second public field", replace(one, public=[signature, Field("content-type", b"text/plain")]))
    bad("a signature of 63 bytes", replace(one, public=[replace(signature, value=signature.value[:-1])]))
    bad("a signature of 65 bytes", replace(one, public=[replace(signature, value=signature.value + b"\0")]))
    bad("a private field without complete", replace(one, private=[note]))
    bad("a withheld private field without complete", replace(one, private=[note]).withhold_field(0))
    bad("input-total without complete", replace(last, flags=BODY))
    bad("complete without a private field", replace(one, flags=BODY | COMPLETE))
    bad("a second private field after the total", replace(last, private=[total, note]))
    bad("a withheld private field after the total", replace(last, private=[total, note]).withhold_field(1))
    assert total.field
    bad("the total under another name", *again(replace(last, private=[replace(total, field=replace(total.field, name="x-total"))])))
    bad("an input layer with cut", replace(one, flags=BODY | CUT), expect="LAY-3")
    bad("an input layer with complete and cut", replace(last, flags=BODY | COMPLETE | CUT), expect="LAY-3")
    bad("an input layer with cut, as CORE", replace(one, flags=BODY | CUT), cores=[3], expect="FRM-11")


def _add_totals(case: Callable[..., None]) -> None:
    def claiming(value: bytes, first: Layer = OPEN) -> list[Layer]:
        """An upload of two pieces, the layers 3 and 4, whose caller signs this total."""
        one, last = inputs(first, [CHUNKS[0], b"".join(CHUNKS[1:])])
        return upload(first, signed_again(first, [one, replace(last, private=[Private(salt("total"), Field(INPUT_TOTAL, value))])]))

    right, other = LENGTH + b" " + DIGEST, LENGTH + b" " + H().hex().encode()
    # A body is withheld, so that only the form is left to check.
    for comment, value, assumes in (
        ("is empty", b"", None),
        ("has no digest", LENGTH, None),
        ("has no length", b" " + DIGEST, None),
        ("has two spaces", LENGTH + b"  " + DIGEST, None),
        ("has a plus sign", b"+" + right, None),
        ("has an upper-case digest", right.upper(), None),
        ("has a digest of 31 bytes", right[:-2], None),
        ("ends with a line feed", right + b"\n", None),
        ("has a leading zero", b"0" + right, "the length has no leading zeros, as in http-input"),
        ("has the length 2^64", b"%d " % 2**64 + DIGEST, "the length fits a u64, as in INPUT"),
    ):
        case(f"the total {comment}", "Total", without_bodies(claiming(value), 3), "DUP-10", assumes)
    case("a total with another length", "Total", claiming(b"12 " + DIGEST), "DUP-10")
    case("a total with another digest", "Total", claiming(other), "DUP-10")
    case("a total with another digest, the origin withheld", "Total", withheld(claiming(other), 0), "DUP-10")
    case("a total with another digest, a body withheld", "Total Redacted", without_bodies(claiming(other), 3))
    case("a total with another digest, a piece as CORE", "Total Redacted", withheld(claiming(other), 3))
    chat = [replace(layer, private=[Private(salt("total"), Field(INPUT_TOTAL, other))]) if layer.private else layer for layer in input_layers(WEBSOCKET)]
    case("a WebSocket with a wrong total, a segment's body withheld", "Total",
         without_bodies([*WEBSOCKET[:8], signed_again(HANDSHAKE, chat)[-1], *WEBSOCKET[9:]], 5), "DUP-10")
    longer = claiming(right, origin(b"14"))
    case("a true total that is not the stated length", "Total", longer, "DUP-10")
    case("the same, the bodies withheld", "Total", without_bodies(longer, 3, 4), "DUP-10")
    case("the same, the origin withheld", "Total Redacted", withheld(longer, 0))
    case("a total with the stated length, which the input lacks", "Total", claiming(b"14 " + DIGEST, origin(b"14")), "DUP-10")
    case("http-input is not a number", "Total", claiming(right, origin(b"many")), "DUP-9")
    case("http-input twice, and the second is another length", "Total", claiming(right, origin(more=[Field(HTTP_INPUT, b"14")])), "DUP-9")


def _add_versions(case: Callable[..., None]) -> None:
    rejected = [ORIGIN, step("admit", 501, remedy=b"ask-operator")]
    private = origin(None, hidden=[Field(HTTP_INPUT, LENGTH)])
    case("input layers in version 0", "Version", stored(UPLOAD, version=0), "DUP-12")
    case("input layers in version 0, everything withheld", "Version", stored(withheld(UPLOAD, *range(len(UPLOAD))), version=0), "DUP-12")
    case("input layers in version 2", "Version", stored(UPLOAD, version=2), "STO-6")
    case("a rejection without input, in version 1", "Version", stored(rejected, version=1))
    case("a rejection without input, in version 0", "Version", stored(rejected, version=0))
    case("a rejection without input, the origin withheld, in version 0", "Version", stored(withheld(rejected, 0), version=0))
    case("a rejection without input, the origin withheld, in version 1", "Version", stored(withheld(rejected, 0), version=1),
         assumes="a withheld origin may have had http-input")
    case("version 1 without http-input", "Version", stored(upload(PLAIN, []), version=1), "DUP-12")
    case("version 1, and http-input is private", "Version", stored(upload(private, []), version=1), "DUP-12")
