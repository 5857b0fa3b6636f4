"""The cases of mesh.json (chapter 34). Keys, salts and times come from labels."""
from __future__ import annotations

import base64
import json
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from base import (
    BODY,
    COMPLETE,
    CUT,
    ENTRY_FLAG,
    ENTRY_TYPE,
    ITEM,
    KEY_USE,
    MODE,
    OPCODE,
    STEP,
    TIME_END,
    ZERO,
    H,
    u,
)
from ed25519 import did_of, public_key, sign
from log import leaf_hash, origin_of
from mesh import link_proof
from process import message_status
from reader import (
    Auth,
    Field,
    KeyList,
    Layer,
    ListedKey,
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

NOTES = {
    "Target": ("BASIC", "the server and the inner target", "MSH-1"),
    "OtherTarget": ("CONFUSION", "a second spelling, a second hop, or a service that is not forwarded", "MSH-1"),
    "Link": ("BASIC", "a forwarder proves its TLS key for one connection and one server", "MSH-4"),
    "OtherLink": ("FORGERY", "a proof for another link, or by a key that may not open one", "MSH-4"),
    "Request": ("BASIC", "a request on a link has three layers and nothing else", "QUI-15 MSH-9"),
    "Peers": ("BASIC", "the content of a peers entry", "MSH-3"),
    "Forwarded": ("BASIC", "the forwarder's copy of each shape of message", "MSH-7 MSH-18 MSH-20 MSH-27"),
    "Unproved": ("FALSE_AUDIT", "a valid message in which the server's seal proves nothing", "MSH-8 MSH-19 MSH-20 MSH-27"),
    "Served": ("BASIC", "the server's copy, and its process", "MSH-15 MSH-16 MSH-26 RCP-4"),
    "Invented": ("FORGERY", "the forwarder attributes something to the server and seals it", "MSH-27"),
    "Pin": ("FORGERY", "sealed by a node that is not the message's forwarder or server", "MSH-26 RCP-4"),
}

T0 = 1_760_000_000_000_000  # microseconds
SEALED = T0 + 5_000
ID = u(T0 // 1000, 48) + bytes.fromhex("7abc8def0123456789ab")


def seed(label: str) -> bytes:
    return H(b"seed ", label.encode())


@cache
def key(label: str) -> bytes:
    return public_key(seed(label))


def multibase(root: bytes) -> str:
    return did_of(root).removeprefix("did:key:")


@dataclass(frozen=True)
class Node:
    """A node with a TLS key, a layer key, and one retired key of each use."""

    name: str

    @property
    def root(self) -> bytes:
        return key(self.name)

    def keys(self, *more: ListedKey, until: int = TIME_END - 1) -> KeyList:
        listed = [ListedKey(KEY_USE[use], key(f"{self.name} {use}"), 0, until) for use in ("tls", "layer")]
        listed += [ListedKey(KEY_USE[use], key(f"{self.name} old {use}"), 0, T0) for use in ("tls", "layer")]
        return KeyList(self.root, 2, sorted([*listed, *more])).sign(seed(self.name))

    def layer(self, step: str, status: int = 0, body: bytes | None = None, flags: int = 0, **fields: bytes) -> Layer:
        """`_` in the name of a field is `-`."""
        public = [Field(name.replace("_", "-"), value) for name, value in fields.items()]
        salt, body_salt = H(step.encode())[:16], None if body is None else H(b"body", body)[:16]
        flags |= 0 if body is None else BODY
        return Layer(STEP[step], flags, status, key(f"{self.name} layer"), T0, salt, public, [], body, body_salt)

    def seal(self, layers: list[Layer], opcode: str, kind: str = "exchange", flags: int = 0, by: str = "layer", message_id: bytes = ID) -> Seal:
        """A SEAL, or an INTERIM if `kind` is `segment`. Its commit has one entry."""
        name, signer = "interim" if kind == "segment" else "seal", f"{self.name} {by}"
        digest = seal_hash(name, key(signer), len(layers), chain(layers)[-1])
        parts = ENTRY_TYPE[kind], OPCODE[opcode], flags
        root = leaf_hash(entry(*parts, message_status(layers), len(layers), SEALED, message_id, digest))
        receipt = Receipt(origin_of(self.root, 0), 7, 1, root, MODE["wal"], SEALED, 60, b"", *parts, message_id, 0, [])
        return Seal(name, key(signer), digest, {ITEM["r0"]: receipt.sign(seed(signer)).encode()})

    def file(self, layers: list[Layer], opcode: str, kind: str = "exchange", flags: int = 0, interim: int = 0) -> bytes:
        """A stored message. `interim` is the number of layers under its interim seal, if it has one."""
        seal = self.seal(layers, opcode, kind, flags)
        seal.items[ITEM["keys"]] = self.keys().encode()
        interims = [(interim, self.seal(layers[:interim], opcode, "segment"))] if interim else []
        return Message(layers, interims, seal).encode()


SHOP, BANK, OTHER = Node("shop"), Node("bank"), Node("other")
AT_BANK = multibase(BANK.root)


def request(target: str, body: bytes | None = None, peer: Node = BANK, forwarder: Node = SHOP) -> list[Layer]:
    """The three layers that a forwarder sends."""
    fields = {"message_id": ID, "audience": forwarder.root, "target": target.encode(), "not_after": u(T0 + 60_000_000, 64)}
    layers = [forwarder.layer("origin", 0, body, 0, **fields).sign(seed("caller"), 0, ZERO), admit(forwarder)]
    vouched = Private(H(b"vouched")[:16], Field("vouched", b'{"groups":["buyers"],"attributes":{}}'))
    forward = replace(forwarder.layer("forward", peer=peer.root), private=[vouched])
    return [*layers, forward.sign(seed(f"{forwarder.name} layer"), 2, chain(layers)[-1])]


def admit(node: Node, status: int = 0) -> Layer:
    fields = {"connection_kind": b"\0", "exporter_digest": H(b"exporter"), "token_digest": H(b"token"), "policy_digest": H()}
    if node == BANK:
        fields |= {"connection_kind": b"\1", "token_digest": ZERO, "peer_policy_digest": H(b"peer's set")}
    fields |= {"remedy": b"ask-operator" if status >= 500 else b"ask-access"} if status else {"policies": b"0xS:**" if node == BANK else b"0xP:**"}
    return node.layer("admit", status, None, 0, **fields)


def check(seal: Seal, status: int = 0, keys: KeyList | None = None, drop: str = "", **more: bytes) -> Layer:
    """The shop's check layer with the server's seal."""
    fields = {"peer_seal": seal.hash, "peer_receipt": seal.items[ITEM["r0"]], "peer_key": seal.key, "peer_keys": (keys or BANK.keys()).encode()}
    return SHOP.layer("check", status, None, 0, **{name: value for name, value in (fields | more).items() if name != drop})


def withheld(layers: list[Layer], *numbers: int) -> list[Layer]:
    before = [ZERO, *chain(layers)]
    return [layer.withhold(number, before[number]) if number in numbers else layer for number, layer in enumerate(layers)]


ASK, PAY = request(f"0xP:{AT_BANK}:0xS:rates:chf"), request(f"0xPW:{AT_BANK}:0xS:pay:order", b'{"amount":12}')
READ = [*ASK, admit(BANK), BANK.layer("serve", 200, b"0.93")]
WRITE = [*PAY, admit(BANK), BANK.layer("dispatch"), BANK.layer("serve", 201, b"paid"), BANK.layer("commit")]
DENIED = [*PAY, admit(BANK, 403)]
STREAM = [*request(f"0xP:{AT_BANK}:0xE:rates"), admit(BANK), BANK.layer("serve", 200), BANK.layer("segment", 0, b"0.93\n")]
READ_SEAL, WRITE_SEAL, INTERIM = BANK.seal(READ, "0xS"), BANK.seal(WRITE, "0xSW", "outcome"), BANK.seal(STREAM, "0xE", "segment")
DENIED_SEAL = BANK.seal(DENIED, "0xSW", "refusal", ENTRY_FLAG["claims-id"])
CUT_OFF = SHOP.layer("segment", flags=CUT)


def make(new_file: Callable[..., Any]) -> Any:
    file = new_file("mesh", **NOTES)
    for add in (_targets, _links, _requests, _peers, _forwarded, _served, _invented):
        add(file)
    return file


def _targets(file: Any) -> None:
    file.group("forwarded-target")

    def case(text: str, flag: str, expect: str) -> None:
        file.case(text, flag, expect, text=text.replace("KEY", AT_BANK))

    for inner in ("0xS:echo", "0xE:rates", "0xA:0x0123:balance", "0xR:bank.mcom", "0xE:0xR:bank.mcom", "0xS:a%3Ab", "0xS:a:0xSW:b"):
        case(f"0xP:KEY:{inner}", "Target", "valid")
        case(f"0xPW:KEY:{inner}", "Target", "valid")
    for inner in ("0xSW:pay", "0xEW:rates", "0xI:status", "0xIW:team:add", "0xC:status", f"0xP:{multibase(OTHER.root)}:0xS:echo", "echo", "a:0xS:echo"):
        case(f"0xP:KEY:{inner}", "OtherTarget", "MSH-1")
        case(f"0xPW:KEY:{inner}", "OtherTarget", "MSH-1")
    for text in ("0xP", "0xP:KEY", "0xP:KEY:0xS", "0xP:bank:0xS:echo", "0xP:did:key:KEY:0xS:echo", "0xP:KEYa:0xS:echo", "0xS:KEY:0xS:echo",
                 "0xP:KEY:0xS:echo:[]", "0xP:KEY:0xS:*", "0xP:KEY:0xE:0xR:a:0xS:b"):
        case(text, "OtherTarget", "MSH-1")


def _links(file: Any) -> None:
    exporter = H(b"exporter")
    file.group("link-sign")
    usual = {"seed": seed("shop tls"), "exporter": exporter, "server": BANK.root, "forwarder": SHOP.root}
    file.case("a proof", "Link", **usual)
    file.case("the nodes in each other's place", "Link", **usual | {"server": SHOP.root, "forwarder": BANK.root})

    def case(comment: str, expect: str = "MSH-4", auth: Auth | None = None, keys: KeyList | None = None, at: int = T0, **change: bytes) -> None:
        proof = auth or link_proof(**usual | change)
        flag = "Link" if expect == "valid" else "OtherLink"
        file.case(comment, flag, expect, keys=(keys or SHOP.keys()).encode(), auth=proof.encode(), exporter=exporter, server=BANK.root, at=at)

    file.group("link")
    case("a link", "valid")
    case("a retired key, just before its end", "valid", seed=seed("shop old tls"), at=T0 - 1)
    case("a retired key", seed=seed("shop old tls"))
    case("a layer key", seed=seed("shop layer"))
    case("another node's key", seed=seed("other tls"))
    case("for another connection", exporter=H(b"another exporter"))
    case("for another server", server=OTHER.root)
    case("for another forwarder", forwarder=OTHER.root)
    case("a signature with the use auth", auth=Auth(key("shop tls"), sign(seed("shop tls"), "auth", exporter + BANK.root + SHOP.root)))
    case("form 0", auth=Auth(digest=H(key("shop tls"))))
    case("a list that the root key did not sign", keys=replace(SHOP.keys(), number=3))


def _requests(file: Any) -> None:
    def case(comment: str, expect: str, *parts: Layer | bytes) -> None:
        file.case(comment, "Request", expect, input=b"".join(part if isinstance(part, bytes) else part.encode() for part in parts))

    file.group("link-request")
    case("a read", "valid", *ASK)
    case("a write with a body", "valid", *PAY)
    case("the origin alone", "QUI-18?", ASK[0])
    case("no forward layer", "QUI-18?", *ASK[:2])
    case("a byte is missing", "QUI-18?", *ASK[:2], ASK[2].encode()[:-1])
    case("a fourth layer", "QUI-15?", *READ[:4])
    case("AUTH", "QUI-15?", frame("auth", Auth(digest=ZERO).encode()), *ASK)
    case("SECRETS", "QUI-15?", ASK[0], frame("secrets", encode_secrets([(b"cookie", b"id=7")])), *ASK[1:])
    case("a seal", "QUI-15?", *ASK, SHOP.seal(ASK, "0xP").encode())
    case("vouched is withheld", "FRM-6?", *ASK[:2], ASK[2].withhold_field(0))
    case("the admit layer is withheld", "FRM-5?", *withheld(ASK, 1))
    case("the forward layer of another request", "LAY-9?", *ASK[:2], PAY[2])


def _peers(file: Any) -> None:
    def case(comment: str, expect: str, *peers: dict[str, Any]) -> None:
        file.case(comment, "Peers", expect, input=json.dumps(peers, separators=(",", ":")))

    def listed(keys: KeyList) -> dict[str, str]:
        return {"keys": base64.b64encode(keys.encode()).decode()}

    bank, shop = ({"name": node.name, "did": did_of(node.root)} for node in (BANK, SHOP))
    calls = {"address": "a.example:4433,b.example:4433", "callers": ["buyers", did_of(key("caller"))], "vouch": ["buyers"], "vouch-attributes": ["country"]}
    serves = {"read": ["0xS:rates:**", "0xE:rates"], "write": ["0xS:pay:*"], "journal-max": 1_000_000, "policies": {"default.cedar": "permit(principal, action, resource);"}}
    file.group("peers")
    case("no peer", "valid")
    case("a peer without rights", "valid", bank)
    case("every member", "valid", bank | calls | listed(BANK.keys()), shop | serves)
    case("a name of 63 bytes", "valid", bank | {"name": "a-0" * 21})
    for name in ("", "a" * 64, "Bank", "a.b", "../a"):
        case(f"the name {name!r}", "invalid", bank | {"name": name})
    case("no DID", "invalid", {"name": "bank"})
    case("a key that is not a DID", "invalid", bank | {"did": AT_BANK})
    case("one name twice", "invalid", bank, shop | {"name": "bank"})
    case("one DID twice", "invalid", bank, bank | {"name": "shop"})
    for pattern in ("0xSW:pay", "0xI:status", "0xP:**", "pay"):
        case(f"the pattern {pattern}", "invalid", bank | {"write": [pattern]})
    case("the key list of another node", "invalid", bank | listed(SHOP.keys()))
    case("a key list that the root key did not sign", "invalid", bank | listed(replace(BANK.keys(), number=3)))
    file.case("an object", "Peers", "invalid", input=json.dumps(bank))


def _forwarded(file: Any) -> None:
    def case(comment: str, flag: str, data: bytes, pin: Node | None = SHOP) -> None:
        file.case(comment, flag, input=data, pin=pin and pin.root)

    file.group("forwarded")
    read = [*READ, check(READ_SEAL)]
    case("a read", "Forwarded", SHOP.file(read, "0xP"))
    case("a read, no root is trusted", "Forwarded", SHOP.file(read, "0xP"), None)
    case("a write", "Forwarded", SHOP.file([*WRITE, check(WRITE_SEAL)], "0xPW", "outcome"))
    case("the server's rejection", "Forwarded", SHOP.file([*DENIED, check(DENIED_SEAL)], "0xPW", "outcome"))
    late = [*PAY, admit(BANK), BANK.layer("dispatch"), BANK.layer("serve", 504, remedy=b"look-before-retry", outcome_unknown=b"")]
    unknown = ENTRY_FLAG["outcome-unknown"]
    late.append(check(BANK.seal(late, "0xSW", "outcome", unknown), outcome_unknown=b""))
    case("the server does not know the outcome", "Forwarded", SHOP.file(late, "0xPW", "outcome", unknown))
    named = [*request(f"0xP:{AT_BANK}:0xR:rates.mcom"), admit(BANK), BANK.layer("resolve", resolved=b"0xS:rates:chf"), READ[4]]
    case("a name that the server resolves", "Forwarded", SHOP.file([*named, check(BANK.seal(named, "0xR"))], "0xP"))
    whole = [*STREAM, BANK.layer("segment", flags=COMPLETE)]
    case("a complete stream", "Forwarded", SHOP.file([*whole, check(BANK.seal(whole, "0xE"))], "0xP", interim=6))
    cut = ENTRY_FLAG["cut"]
    case("a cut stream, with the server's interim seal", "Forwarded", SHOP.file([*STREAM, CUT_OFF, check(INTERIM)], "0xP", flags=cut, interim=6))
    streamed = [*WRITE[:6], STREAM[5]]
    streamed += [SHOP.layer("segment", 502, None, CUT, outcome_unknown=b""), check(BANK.seal(streamed, "0xSW", "segment"), outcome_unknown=b"")]
    case("a streamed write that was cut", "Forwarded", SHOP.file(streamed, "0xPW", "outcome", cut | unknown, interim=7))
    case("the server's body is withheld", "Forwarded", SHOP.file([*read[:4], read[4].withhold_body(), read[5]], "0xP"))
    case("all but the check layer is withheld", "Forwarded", SHOP.file(withheld(read, 0, 1, 2, 3, 4), "0xP"))

    stand_in = [*PAY, admit(SHOP, 504), SHOP.layer("check", 504, remedy=b"look-before-retry", outcome_unknown=b"")]
    case("no response to a write", "Unproved", SHOP.file(stand_in, "0xPW", "outcome", unknown))
    unusable = [*ASK, admit(SHOP, 502), SHOP.layer("check", 502, READ[4].encode(), remedy=b"ask-operator")]
    case("an unusable response is the check layer's body", "Unproved", SHOP.file(unusable, "0xP", "refusal"))
    down = [*PAY[:2], SHOP.layer("forward", 503, peer=BANK.root, remedy=b"wait", no_effect=b"")]
    case("the link is down", "Unproved", SHOP.file(down, "0xPW", "refusal", ENTRY_FLAG["no-effect"]))
    crashed = [*STREAM, CUT_OFF, SHOP.layer("check", 502, remedy=b"ask-operator")]
    case("a stream that a crash cut", "Unproved", SHOP.file(crashed, "0xP", flags=cut, interim=6))
    case("the check layer is withheld", "Unproved", SHOP.file(withheld(read, 5), "0xP"))
    case("invented layers and a withheld check layer", "Unproved", SHOP.file(withheld([*READ, SHOP.layer("check")], 5), "0xP"))
    case("invented layers and no check layer", "Unproved", SHOP.file(READ, "0xP"))
    case("a layer after the check layer", "Unproved", SHOP.file([*DENIED, check(DENIED_SEAL), SHOP.layer("serve", 200)], "0xPW", "outcome"))
    marked = BANK.keys(ListedKey(KEY_USE["mark"], H(b"tree"), 9, SEALED + 1), until=SEALED + 1)
    case("the server's key is marked", "Unproved", SHOP.file([*READ, check(READ_SEAL, keys=marked)], "0xP"))


def _served(file: Any) -> None:
    def case(comment: str, data: bytes, expect: str = "valid", pin: Node = BANK) -> None:
        file.case(comment, "Served" if expect == "valid" else "Pin", expect, input=data, pin=pin.root)

    case("a served read", BANK.file(READ, "0xS"))
    case("a served write", BANK.file(WRITE, "0xSW", "outcome"))
    case("a served rejection that claims the id", BANK.file(DENIED, "0xSW", "refusal", ENTRY_FLAG["claims-id"]))
    case("a served stream", BANK.file([*STREAM, BANK.layer("segment", flags=COMPLETE)], "0xE", interim=6))
    case("served, the origin is withheld", BANK.file(withheld(WRITE, 0), "0xSW", "outcome"))
    case("a served write without commit", BANK.file(WRITE[:-1], "0xSW", "outcome"))
    case("a served read with commit", BANK.file([*READ, BANK.layer("commit")], "0xS"))
    case("a dispatched write that states no effect", BANK.file([*WRITE[:5], BANK.layer("serve", 504)], "0xSW", "outcome"))
    case("served, the forward layer is unsigned", BANK.file([*ASK[:2], SHOP.layer("forward", peer=BANK.root), *READ[3:]], "0xS"))
    to_write = [*request(f"0xP:{AT_BANK}:0xR:pay.mcom"), admit(BANK), BANK.layer("resolve", resolved=b"0xSW:pay"), READ[4]]
    case("a served read that resolves to a write", BANK.file(to_write, "0xR"))

    case("served by a node that the target does not name", OTHER.file(READ, "0xS"), "MSH-26", OTHER)
    case("served by the forwarder", SHOP.file(READ, "0xS"), "MSH-26", SHOP)
    case("served by the forwarder, the origin is withheld", SHOP.file(withheld(READ, 0), "0xS"), "MSH-26", SHOP)
    case("a served message under the forwarder's root", BANK.file(READ, "0xS"), "MSH-26?", SHOP)
    case("forwarded by a node that is not the audience", OTHER.file([*READ, check(READ_SEAL)], "0xP"), "MSH-26", OTHER)
    case("the forwarder's copy, sealed by the server", BANK.file([*READ, check(READ_SEAL)], "0xP"), "MSH-26")
    case("another audience, and status 421 after a forward layer", OTHER.file([*ASK, admit(OTHER, 421)], "0xP", "refusal"), "MSH-26", OTHER)
    case("a served write with the opcode of a read", BANK.file(WRITE, "0xS", "outcome"), "RCP-4")
    case("served, and the target is not forwarded", BANK.file([*request("0xS:rates:chf", forwarder=BANK), *READ[3:]], "0xS"), "RCP-4")


def _invented(file: Any) -> None:
    def case(comment: str, *layers: Layer) -> None:
        opcode = (layers[0].get("target") or b"").decode().partition(":")[0]
        file.case(comment, "Invented", "MSH-27", input=SHOP.file(list(layers), opcode), pin=SHOP.root)

    lie = [*READ[:4], BANK.layer("serve", 200, b"1.93")]
    case("another body under the server's seal", *lie, check(READ_SEAL))
    case("another body, with a new seal hash", *lie, check(READ_SEAL, peer_seal=BANK.seal(lie, "0xS").hash))
    case("a success under the seal of a rejection", *WRITE, check(DENIED_SEAL))
    case("a layer after those that the server sealed", *READ, BANK.layer("segment", 0, b"1", COMPLETE), check(READ_SEAL))
    case("a layer is left out", *WRITE[:-1], check(WRITE_SEAL))
    case("check:200 after a rejection", *DENIED, check(DENIED_SEAL, 200))
    case("check:399", *READ, check(READ_SEAL, 399))
    case("a withheld check:200", *withheld([*DENIED, check(DENIED_SEAL, 200)], 4))
    case("a check layer without a seal", *READ, SHOP.layer("check"))
    case("check:502 with a wrong seal", *lie, check(READ_SEAL, 502))
    for name in ("peer_seal", "peer_receipt", "peer_key", "peer_keys"):
        case(f"no {name.replace('_', '-')}", *READ, check(READ_SEAL, drop=name))
    case("a seal by another root", *READ, check(OTHER.seal(READ, "0xS"), keys=OTHER.keys()))
    case("a seal by the forwarder", *READ, check(SHOP.seal(READ, "0xS"), keys=SHOP.keys()))
    to_other = [*request(f"0xP:{AT_BANK}:0xS:rates:chf", peer=OTHER), *READ[3:]]
    case("a seal by the root in peer, which the target does not name", *to_other, check(OTHER.seal(to_other, "0xS"), keys=OTHER.keys()))
    case("a seal by the root in the target, which peer does not name", *to_other, check(BANK.seal(to_other, "0xS")))
    case("a key that the server's list lacks", *READ, check(OTHER.seal(READ, "0xS")))
    case("a list that the server did not sign", *READ, check(OTHER.seal(READ, "0xS"), keys=replace(OTHER.keys(), root=BANK.root)))
    case("a retired key", *READ, check(BANK.seal(READ, "0xS", by="old layer")))
    case("a TLS key", *READ, check(BANK.seal(READ, "0xS", by="tls")))
    case("the receipt of another message", *READ, check(READ_SEAL, peer_receipt=BANK.seal(lie, "0xS").items[ITEM["r0"]]))
    case("a receipt with another id", *READ, check(BANK.seal(READ, "0xS", message_id=ID[:-1] + b"\0")))
    case("a receipt with the outer opcode", *READ, check(BANK.seal(READ, "0xP")))
    case("a receipt with another opcode", *READ, check(BANK.seal(READ, "0xSW")))
    case("a seal over the request alone", *ASK, check(BANK.seal(ASK, "0xS")))
    case("an interim seal without a cut", *STREAM, check(INTERIM))
    case("an interim seal, and the stream ends as complete", *STREAM, SHOP.layer("segment", flags=COMPLETE), check(INTERIM))
    case("invented bytes in the segment with cut", *STREAM, SHOP.layer("segment", 0, b"1.93\n", CUT), check(INTERIM))
    case("status 201 in the segment with cut", *STREAM, SHOP.layer("segment", 201, flags=CUT), check(INTERIM))
    case("an invented segment before the cut", *STREAM, BANK.layer("segment", 0, b"1.93\n"), CUT_OFF, check(INTERIM))
