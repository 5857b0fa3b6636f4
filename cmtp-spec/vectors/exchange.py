"""exchange.md: one exchange with every byte and every hash on the way, worked out by the reader."""
from __future__ import annotations

import json

import ed25519
from reader import *
from tokens import b64, read_token

T0 = 1_760_000_000_000_000           # microseconds
E = b"\xee" * 32
SEEDS = {name: bytes([number]) * 32 for number, name in enumerate(("root", "tls", "token", "layer", "caller"), 1)}
KEYS = {name: public_key(seed) for name, seed in SEEDS.items()}

TEXT = """\
# One exchange, byte for byte

A caller sends `hello` to `0xS:echo`, and a node without a journal answers. Names are those of the chapters, bytes are
hexadecimal. Keys, salts and E are such that you can type them; yours are random. `make.py` makes this page, and
`make.py --check` says when it is out of date.

## Given

{given}

The public keys of these seeds (chapter 5); `root` is the node's identity, `tls` its certificate's key:

{keys}

The token (chapter 10), signed by `token`, in one line:

    {token}

## What the node sends at once, on its control stream (chapters 9, 13)

{control}

## AUTH (chapter 9)

The proof is a signature over

{proof}

and the frame is this, and then the token as it stands above:

{auth}

## Layer 0, the origin (chapters 2, 3, 4)

The public leaf P is H of

{public_leaf}

the private leaf H of

{private_leaf}

the fields root R H of

{root}

and the body's hash B H of

{body}

They stand in the core, and L_0 is H of

{core_0}

The caller signs L_0 = `{hash_0}`, and sends

{layer_0}

The request ends here (FIN).

## Layer 1, admit (chapter 10)

The public leaf is `{public_leaf_1}`. L_1 is H of

{core_1}

The node sends

{layer_1}

## Layer 2, serve

The public leaf is `{public_leaf_2}`. L_2 is H of

{core_2}

The node sends

{layer_2}

## SEAL (chapters 4, 13)

F is H of

{seal_hash}

With F the entry is complete. Its leaf hash is H of 00 and the entry:

{entry}

The root of a commit of one is that leaf hash. The node signs the statement, which is `log origin` to `merge delay`, and sends

{seal}

The answer ends here (FIN). It is authentic for who trusts `root`.
"""

Part = tuple[str, list[bytes]]       # a name, and its bytes in the pieces that a blank parts


def page() -> str:
    """The whole page. What stands in it was read again, and verified."""
    root, token = KEYS["root"], make_token().encode()
    listed = [ListedKey(KEY_USE[use], KEYS[use], 0, TIME_END - 1) for use in ("tls", "token", "layer")]
    keys = KeyList(root, 0, sorted(listed)).sign(SEEDS["root"])
    auth = Auth(token=token, signature=sign(SEEDS["caller"], "auth", E + root + H(token)))
    layers = make_layers(H(token))
    hashes, seal = chain(layers), make_seal(layers)
    check(keys, frame("auth", auth.encode()) + layers[0].encode(), layers[1].encode() + layers[2].encode() + seal.encode())

    origin, entry = layers[0], seal.receipt.entry(200, len(layers), seal.hash)
    private, body = origin.private[0], origin.body
    blocks = {
        "given": block([("E", [E]), *((f"seed of {name}", [seed]) for name, seed in SEEDS.items())]),
        "keys": block([(name, [key]) for name, key in KEYS.items()]),
        "token": token.decode(),
        "control": block([("stream type", [b"\0"]), head("settings", b""), head("keys", keys.encode()), *key_list_parts(keys)],
                         b"\0" + frame("settings", b"") + frame("keys", keys.encode())),
        "proof": block([('"cmtp/0 auth", 00', [signed_bytes("auth", b"")]), ("E", [E]), ("root key", [root]), ("token digest", [H(token)])],
                       signed_bytes("auth", E + root + H(token))),
        "auth": block([head("auth", auth.encode()), ("form, signature", [b"\1", auth.signature])], frame("auth", auth.encode()).removesuffix(token)),
        "public_leaf": hashed(origin.public_leaf(), [("tag, salt, count", [TAG["public-leaf"], origin.public_salt, u(len(origin.public), 16)]), *map(hashed_field, origin.public)]),
        "private_leaf": hashed(private.leaf(), [("tag, salt", [TAG["private-leaf"], private.salt]), hashed_field(private.field)]),
        "root": hashed(origin.root(), [("tag, n", [TAG["fields-root"], u(2, 32)]), ("P", [origin.public_leaf()]), ("private leaf", [private.leaf()])]),
        "body": hashed(origin.body_hash(), [("tag, salt, length", [TAG["body"], origin.body_salt, u(len(body), 64)]), ("H(body)", [H(body)])]),
        "hash_0": hashes[0].hex(),
        "seal_hash": hashed(seal.hash, [("tag", [TAG["final-seal"]]), ("sealing key", [seal.key]), ("number of layers", [u(len(layers), 32)]), ("L_2", [hashes[2]])]),
        "entry": hashed(leaf_hash(entry), [("00", [b"\0"]), ("version, type, opcode", cut(entry[:4], 1, 1, 2)), ("flags, status, layers", cut(entry[4:12], 2, 2, 4)),
                                           ("time", [entry[12:20]]), ("message id", [entry[20:36]]), ("F", [entry[36:]])]),
        "seal": block([head("seal", seal.encode_payload()), ("key", [seal.key]), ("F", [seal.hash]), ("item r0, length", [varint(ITEM["r0"]), varint(len(seal.get("r0")))]),
                       *receipt_parts(seal.receipt)], seal.encode()),
    }
    for number, layer in enumerate(layers):
        prev = hashes[number - 1] if number else ZERO
        blocks |= {f"public_leaf_{number}": layer.public_leaf().hex(), f"core_{number}": hashed(hashes[number], core(layer, number, prev)), f"layer_{number}": frames(layer)}
    return TEXT.format(**blocks)


def make_token() -> str:
    node, caller = did_of(KEYS["root"]), KEYS["caller"]
    header = {"alg": BINDING["token-algorithm"], "typ": BINDING["token-type"], "kid": did_of(KEYS["token"]).removeprefix("did:key:")}
    now = T0 // 1_000_000
    claims = {"iss": node, "aud": node, "sub": did_of(caller), "cnf": {"jwk": {"kty": "OKP", "crv": "Ed25519", "x": b64(caller)}},
              "iat": now, "nbf": now, "exp": now + LIMIT["token-lifetime-max"], "jti": "op.1", "scope": {"read": ["0xS:**"], "write": []}}
    signed = ".".join(b64(json.dumps(part, separators=(",", ":")).encode()) for part in (header, claims))
    return f"{signed}.{b64(ed25519.sign_bytes(SEEDS['token'], signed.encode()))}"


def make_layers(token_digest: bytes) -> list[Layer]:
    message_id = u(T0 // 1000, 48) + bytes.fromhex("70008000000000000001")
    asked = [Field("message-id", message_id), Field("audience", KEYS["root"]), Field("target", b"0xS:echo"), Field("not-after", u(T0 + 60_000_000, 64))]
    admitted = [Field("connection-kind", b"\0"), Field("exporter-digest", H(E)), Field("token-digest", token_digest), Field("policy-digest", H(b"")), Field("policies", b"0xS:**")]
    origin = Layer(STEP["origin"], BODY, 0, KEYS["caller"], T0, b"\xa0" * 16, asked, [Private(b"\xa1" * 16, Field("note", b"hi"))], b"hello", b"\xa2" * 16)
    admit = Layer(STEP["admit"], 0, 0, KEYS["layer"], T0 + 1000, b"\xb0" * 16, admitted)
    serve = Layer(STEP["serve"], BODY, 200, KEYS["layer"], T0 + 2000, b"\xc0" * 16, body=b"hello", body_salt=b"\xc2" * 16)
    return [origin.sign(SEEDS["caller"], 0, ZERO), admit, serve]


def make_seal(layers: list[Layer]) -> Seal:
    key = KEYS["layer"]
    hash = seal_hash("seal", key, len(layers), chain(layers)[-1])
    receipt = Receipt(origin_of(KEYS["root"], 0), NO_INDEX, 1, ZERO, MODE["none"], T0 + 3000, 0, b"", ENTRY_TYPE["exchange"], OPCODE["0xS"], 0, layers[0].get("message-id"), 0, [])
    receipt = replace(receipt, root=leaf_hash(receipt.entry(200, len(layers), hash))).sign(SEEDS["layer"])
    return Seal.decode(key + hash + varint(ITEM["r0"]) + varint(len(receipt.encode())) + receipt.encode(), "seal", "request", len(layers))


def check(keys: KeyList, request: bytes, answer: bytes) -> None:
    """What node and client check of all this."""
    KeyList.decode(keys.encode()).check(KEYS["root"])
    auth, origin, _ = read_request(request)
    taken = read_token(auth.token.decode(), KEYS["root"], keys.valid("token", T0), T0 // 1_000_000)
    assert taken["holder"] == origin.actor.hex()
    verify_signature(origin.actor, "auth", E + KEYS["root"] + H(auth.token), auth.signature)
    message = read_answer(origin, answer)
    verdict = verify(message, KEYS["root"], keys)
    assert (verdict.verdict, process_findings(message)) == ("authentic", None), verdict.why

# --- how it is shown ----------------------------------------------------------------------------------------------------


def block(parts: list[Part], whole: bytes | None = None) -> str:
    """Names on the left, bytes on the right, up to 38 in a line; `whole` is what they have to be together."""
    assert whole in (None, b"".join(piece for _, pieces in parts for piece in pieces)), parts[0]
    lines = []
    for name, pieces in parts:
        row = ""
        for text in (piece.hex()[at:at + 64] for piece in pieces for at in range(0, 2 * len(piece), 64)):
            if len(row) + len(text) > 76:
                lines.append(f"    {name:24}  {row}")
                name, row = "", ""
            row += " " * bool(row) + text
        lines.append(f"    {name:24}  {row}".rstrip())
    return "\n".join(lines)


def hashed(hash: bytes, parts: list[Part]) -> str:
    """What this is the hash of."""
    assert H(*(piece for _, pieces in parts for piece in pieces)) == hash, parts[0]
    return block(parts)


def cut(data: bytes, *sizes: int) -> list[bytes]:
    cursor = Cursor(data)
    return [cursor.take(size) for size in sizes]


def head(name: str, payload: bytes) -> Part:
    return f"{name.upper()}, length", [varint(FRAME[name]), varint(len(payload))]


def hashed_field(field: Field) -> Part:
    """As it stands in a leaf."""
    return field.name, cut(field.hashed(), 2, len(field.name), 4, len(field.value))


def sent_field(field: Field) -> list[bytes]:
    """As it travels: index or literal name, length, value."""
    name = [varint(FIELD[field.name])] if field.name in FIELD else [varint(0), varint(len(field.name)), field.name.encode()]
    return [*name, varint(len(field.value)), field.value]


def core(layer: Layer, number: int, prev: bytes) -> list[Part]:
    numbers = cut(layer.core(number, prev)[:24], 2, 2, 2, 2, 4, 2, 2, 8)
    return [("tag", [TAG["layer"]]), ("version … time", numbers), ("actor", [layer.actor]), ("R", [layer.root()]), ("B", [layer.body_hash()]), ("prev", [prev])]


def frames(layer: Layer) -> str:
    """The frames of a layer, as they are sent."""
    payload = read_frame(Cursor(layer.encode()), "request").payload
    parts = [head("layer", payload), ("step, flags, status", [varint(layer.step), varint(layer.flags), varint(layer.status)]), ("actor", [layer.actor]), ("time", [varint(layer.time)]),
             ("public count, salt", [varint(len(layer.public)), layer.public_salt]), *((field.name, sent_field(field)) for field in layer.public),
             ("private count", [varint(len(layer.private))]), *((private.field.name, [b"\0", private.salt, *sent_field(private.field)]) for private in layer.private)]
    if layer.has_body:
        signature = [layer.signature] if layer.signature else []
        end = [b"\0", layer.body_salt, *signature]
        parts += [head("body", layer.body), ("the body", [layer.body]), head("end", b"".join(end)), ("form, salt" + ", signature" * layer.is_signed, end)]
    return block(parts, layer.encode())


def key_list_parts(keys: KeyList) -> list[Part]:
    parts: list[Part] = [("root key", [keys.root]), ("number, count", [u(keys.number, 64), u(len(keys.keys), 8)])]
    for key in keys.keys:
        parts += [("use, key", [u(key.use, 8), key.key]), ("not-before, not-after", [u(key.not_before, 64), u(key.not_after, 64)])]
    return [*parts, ("signature", [keys.signature])]


def receipt_parts(receipt: Receipt) -> list[Part]:
    name = receipt.log_origin.encode()
    return [("length, log origin", [u(len(name), 8), name]), ("first index, count", [u(receipt.first_index, 64), u(receipt.count, 32)]), ("root", [receipt.root]),
            ("mode, time, merge delay", [u(receipt.mode, 8), u(receipt.time, 64), u(receipt.merge_delay, 32)]), ("signature", [receipt.signature]),
            ("type, opcode, flags", [u(receipt.type, 8), u(receipt.opcode, 16), u(receipt.flags, 16)]), ("message id", [receipt.message_id]),
            ("offset, no path", [u(receipt.offset, 32), u(len(receipt.path), 8)])]
