"""What a plain service is told of who calls: chapter 11."""
from __future__ import annotations

import base64

from base import _table
from reader import *

HEADERS = list(_table("service-headers", "name"))
TOLD, KEYS, SIGNATURE = HEADERS[:6], "cmtp-keys", "cmtp-signature"
CALLER, USER, PEER = "cmtp-caller", "cmtp-user", "cmtp-peer"
FURTHER = {"cmtp-for": "corp/ada", "cmtp-groups": '["b\\u00fccher","staff"]', "cmtp-method": "DELETE",
           "cmtp-query": "status=open&q=a%20b", "cmtp-via": f"cmtp.bus.call.{'0' * 16}.shop.{'1' * 32}."}
NOTES = {
    "Told": ("BASIC", "what a node tells, and what a service takes from it", "NAT-23"),
    "Text": ("AMBIGUITY", "targets, bodies and subjects that look like others", "NAT-23"),
    "Forged": ("FORGERY", "a request that the node did not make so", "NAT-23"),
    "OtherNode": ("CONFUSION", "another node's request, or by a key that the node does not have for this", "NAT-23 NKY-10"),
    "Late": ("REPLAY", "a request after its time", "NAT-23"),
    "Forwarded": ("CONFUSION", "a request from a peer, which must not pass as a direct one or as another peer's", "NAT-23 MSH-14"),
    "Further": ("FORGERY", "the headers that only some requests have", "NAT-50"),
    "User": ("CONFUSION", "a request for a door's user, which must not pass as a caller's, or the reverse", "NAT-24"),
}


def told(node: bytes, caller: bytes, message_id: bytes, target: str, write: bool, deadline: int) -> dict[str, str]:
    shown = "".join(letter if letter.isascii() else "".join(f"%{byte:02X}" for byte in letter.encode()) for letter in target)
    return dict(zip(TOLD, (did_of(node), did_of(caller), message_id.hex(), shown, "write" if write else "read", str(deadline))))


def for_user(headers: dict[str, str], user: str) -> dict[str, str]:
    return dict((USER, user) if name == CALLER else (name, value) for name, value in headers.items())


def signed_names(headers: dict[str, str]) -> list[str]:
    return [USER if name == CALLER and USER in headers else name for name in TOLD] + [PEER] * (PEER in headers)


def use_of(headers: dict[str, str]) -> str:
    return "user" if USER in headers else "caller"


def signed_text(subject: str, headers: dict[str, str], payload: bytes) -> bytes:
    names = sorted(name for name in headers if name not in (KEYS, SIGNATURE) and not name.startswith("Nats-"))
    lines = [subject, H(payload).hex(), *(f"{name}: {headers[name]}" for name in names)]
    require(not any("\n" in line for line in lines), "NAT-23", "a line feed in a header")
    return "".join(f"{line}\n" for line in lines).encode()


def signature_header(key: bytes, use: str, subject: str, headers: dict[str, str], payload: bytes) -> dict[str, str]:
    return {SIGNATURE: base64.b64encode(sign(key, use, signed_text(subject, headers, payload))).decode()}


def base64_of(text: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        raise Malformed("NAT-23", "no base64") from None


def check(node: bytes, subject: str, headers: dict[str, str], payload: bytes, at: int) -> dict[str, str]:
    """The caller's DID or the user's id, by the checks of a service that pins `node`."""
    require(CALLER not in headers or USER not in headers, "NAT-24", "both a caller and a user")
    require(all(name in headers for name in [*signed_names(headers), KEYS, SIGNATURE]), "NAT-23", "a header is missing")
    require(headers["cmtp-node"] == did_of(node), "NAT-23", "another node")
    try:
        keys = KeyList.decode(base64_of(headers[KEYS]))
        keys.check(node)
    except Malformed as error:
        raise Malformed("NAT-23", str(error)) from None
    text, signature = signed_text(subject, headers, payload), base64_of(headers[SIGNATURE])
    require(any(_holds(key, use_of(headers), text, signature) for key in keys.valid("layer", at)), "NAT-23", "not signed by a layer key that is valid")
    require(at < int(headers["cmtp-deadline"]), "NAT-23", "its time is over")
    further = {name: headers[name] for name in FURTHER if name in headers}
    return ({"user": headers[USER]} if USER in headers else {"caller": headers[CALLER]}) | ({"further": further} if further else {})


def _holds(key: bytes, use: str, text: bytes, signature: bytes) -> bool:
    try:
        verify_signature(key, use, text, signature)
    except Malformed:
        return False
    return True


def run_sign(case: dict) -> dict:
    headers = told(*(case[name] for name in ("node", "caller", "messageId", "target", "write", "deadline")))
    if "user" in case:
        headers = for_user(headers, case["user"])
    if "peer" in case:
        headers[PEER] = did_of(case["peer"])
    headers |= case.get("further", {})
    text = signed_text(case["subject"], headers, case["payload"])
    return {"text": text.decode(), "headers": headers | signature_header(case["seed"], use_of(headers), case["subject"], headers, case["payload"])}


def run_check(case: dict) -> dict:
    return check(case["node"], case["subject"], case["headers"], case["payload"], case["at"])


def make(File, key_list, seed, at: int):
    """`key_list`: makes the lists of the node whose root key is of the seed `root`, and its layer key of `node`."""
    f = File("caller", **NOTES)
    node, caller, id = public_key(seed("root")), public_key(seed("caller")), H(b"message id")[:16]
    deadline = at + 30_000_000
    f.group("caller-sign")

    def case(comment, flag, subject="orders.create", payload=b'["Dexter"]', target="0xSW:orders:create", write=True, **more):
        f.case(comment, flag, seed=seed("node"), subject=subject, payload=payload, node=node, caller=caller, messageId=id, target=target, write=write, deadline=deadline, **more)
    case("a write", "Told")
    case("a read", "Told", target="0xS:orders:create", write=False)
    case("an empty payload", "Told", payload=b"")
    case("a payload that looks like a line", "Text", payload=b"\n")
    case("a target with an encoded line feed", "Text", target="0xSW:orders:a%0Ab")
    case("a target with letters outside of ASCII", "Text", target="0xSW:b\u00fccher:\u732b")
    case("a target that ends with a space of Unicode", "Text", target="0xSW:orders:x\u2003")
    case("a forwarded write", "Forwarded", peer=public_key(seed("other")))
    case("a write for a user", "User", user="corp/ada")
    case("a read for the anonymous user", "User", target="0xS:orders:list", write=False, user="anonymous")
    case("a write with a query", "Further", further={"cmtp-query": FURTHER["cmtp-query"]})
    case("an inner call with all further headers", "Further", user="service/shop", further=FURTHER)

    f.group("caller")
    signed = key_list().encode()

    def made(subject="orders.create", payload=b"{}", key="node", keys=signed, use="caller", node=node, until=deadline, peer=None, user=None, passed=None, **change) -> dict[str, str]:
        headers = told(node, caller, id, "0xSW:orders:create", True, until) | ({PEER: peer} if peer else {}) | (passed or {})
        if user:
            headers = for_user(headers, user)
        return headers | {KEYS: base64.b64encode(keys).decode()} | signature_header(seed(key), use, subject, headers, payload) | {
            name.replace("_", "-"): value for name, value in change.items()}

    def case(comment, flag, expect="valid", headers=None, subject="orders.create", payload=b"{}", at=at, node=node):
        f.case(comment, flag, expect, node=node, subject=subject, payload=payload, at=at, headers=made() if headers is None else headers)
    case("a write", "Told")
    case("in the last microsecond", "Told", at=deadline - 1)
    case("after its deadline", "Late", "NAT-23", at=deadline)
    case("with a later deadline", "Forged", "NAT-23", made(cmtp_deadline=str(deadline + 1)))
    case("another body", "Forged", "NAT-23", payload=b"{ }")
    case("on another subject", "Forged", "NAT-23", subject="orders.delete")
    case("in another caller's name", "Forged", "NAT-23", made(cmtp_caller=did_of(public_key(seed("other")))))
    case("for another target", "Forged", "NAT-23", made(cmtp_target="0xSW:orders:delete"))
    case("a write as a read", "Forged", "NAT-23", made(cmtp_action="read"))
    case("under another message id", "Forged", "NAT-23", made(cmtp_message_id="00" * 16))
    case("two values that changed places", "Forged", "NAT-23", made(cmtp_target="write", cmtp_action="0xSW:orders:create"))
    case("another signature", "Forged", "NAT-23", made(cmtp_signature=base64.b64encode(bytes(64)).decode()))
    case("no signature", "Forged", "NAT-23", {name: value for name, value in made().items() if name != SIGNATURE})
    passed = made(passed={"X-Tenant": "acme", "x-a": "1", "x-a-b": "", "x-b": "b\u00fccher"})
    case("with the caller's headers", "Told", headers=passed)
    case("with a header from the server", "Told", headers=passed | {"Nats-Request-Info": "{}"})
    case("with a changed header", "Forged", "NAT-23", passed | {"X-Tenant": "other"})
    case("with an added header", "Forged", "NAT-23", passed | {"if-match": "1"})
    case("with a removed header", "Forged", "NAT-23", {name: value for name, value in passed.items() if name != "x-a"})
    merged = {name: value for name, value in passed.items() if name != "x-a-b"} | {"x-a": "1\nx-a-b: "}
    case("with two headers as one", "Text", "NAT-23", merged)
    case("no header at all", "Forged", "NAT-23", {})
    case("signed for another use", "Forged", "NAT-23", made(use="bus"))
    case("by a key that the list does not have", "OtherNode", "NAT-23", made(key="other"))
    case("by the key for tokens", "OtherNode", "NAT-23", made(key="token"))
    case("by a layer key that is over", "OtherNode", "NAT-23", made(key="old node"))
    case("by that key in its time", "Told", headers=made(key="old node"), at=at - 2)
    case("of another node", "OtherNode", "NAT-23", made(keys=key_list(root="other").encode(), node=public_key(seed("other"))))
    case("with the list of another node", "OtherNode", "NAT-23", made(keys=key_list(root="other").encode()))
    case("with a list that somebody changed", "OtherNode", "NAT-23", made(keys=signed[:39] + b"\xff" + signed[40:]))
    peer = did_of(public_key(seed("other")))
    case("a forwarded write", "Forwarded", headers=made(peer=peer))
    case("a forwarded write without its peer", "Forwarded", "NAT-23", {name: value for name, value in made(peer=peer).items() if name != PEER})
    case("a forwarded write with another peer", "Forwarded", "NAT-23", made(peer=peer, cmtp_peer=did_of(caller)))
    case("a direct write with a peer", "Forwarded", "NAT-23", made(cmtp_peer=peer))
    ada = made(user="corp/ada", use="user")
    case("a write for a user", "User", headers=ada)
    case("in another user's name", "User", "NAT-23", ada | {USER: "corp/bob"})
    case("a user's write after its deadline", "Late", "NAT-23", ada, at=deadline)
    case("a user renamed to a caller", "User", "NAT-23", {CALLER if name == USER else name: value for name, value in ada.items()})
    case("a caller renamed to a user", "User", "NAT-23", for_user(made(), did_of(caller)))
    case("a user's write with a caller", "User", "NAT-24", ada | {CALLER: did_of(caller)})
    case("a caller's write with a user", "User", "NAT-24", made(cmtp_user="corp/ada"))
    case("a caller's write with an empty user", "User", "NAT-24", made(cmtp_user=""))
    case("a direct write with an empty peer", "Forwarded", "NAT-23", made(cmtp_peer=""))
    inner = made(user="service/shop", use="user", passed=FURTHER)
    case("an inner call with all further headers", "Further", headers=inner)
    case("a caller in no group", "Further", headers=made(passed={"cmtp-groups": "[]"}))
    for name, value in FURTHER.items():
        case(f"with {name}", "Further", headers=made(passed={name: value}))
        case(f"with {name} added", "Further", "NAT-23", made() | {name: value})
        case(f"with {name} changed", "Further", "NAT-23", inner | {name: value[:-1]})
        case(f"with {name} removed", "Further", "NAT-23", {other: it for other, it in inner.items() if other != name})
    return f
