"""Messages, addresses and entries `changes` of contracts: chapter 30."""
from __future__ import annotations

import json
from typing import Any

from base import H, Malformed, require

NOTES = {
    "Message": ("AMBIGUITY", "what a contract is given, and by which method it is judged", "CON-2 CON-3"),
    "Address": ("BASIC", "the address of a new contract", "CON-11"),
    "Changes": ("BASIC", "the content of an entry `changes`", "CON-13"),
}


def read_changes(data: bytes) -> dict[str, Any]:
    at = 0

    def take(length: int) -> bytes:
        nonlocal at
        at += length
        require(at <= len(data), "CON-13", "it ends within a row")
        return data[at - length:at]

    def sized() -> str:
        return take(int.from_bytes(take(4))).hex()

    changes: dict[str, Any] = {"salt": take(16).hex(), "read": {}, "written": {}}
    last = None
    while at < len(data):
        kind, key = take(1)[0], sized()
        require(kind <= 2, "CON-13", "no such kind")
        require(last is None or last < (kind > 0, key), "CON-13", "out of order")
        last = (kind > 0, key)
        changes["written" if kind else "read"][key] = None if kind == 2 else sized()
    return changes


def read_json(text: str) -> object:
    def members(pairs: list[tuple[str, object]]) -> dict[str, object]:
        require(len(dict(pairs)) == len(pairs), "CON-2", "a member stands twice")
        return dict(pairs)

    try:
        return json.loads(text, object_pairs_hook=members, parse_constant=int)
    except ValueError as error:
        raise Malformed("CON-2", str(error)) from None


def read_message(method: str | None, args: str | None, body: str | None) -> dict[str, str]:
    require(args is None if body else method, "CON-2", "arguments and a body, or neither method nor body")
    if not body:
        match read_json(args or "{}"):
            case [dict()] if args:
                args = args[1:-1].strip()
        body = f"{{{json.dumps(method, ensure_ascii=False)}:{args or '{}'}}}"
    value = read_json(body)
    require(not isinstance(value, dict) or len(value) <= 1, "CON-2", "several members")
    named = next(iter(value), None) if isinstance(value, dict) else value
    own = named if isinstance(named, str) and named else "_"
    require(method in (None, own), "CON-2", "another method than the target's")
    return {"message": body, "judged": own}


def address(code: bytes, owner: bytes, message_id: bytes) -> str:
    return "0x" + H(code, owner, message_id)[:20].hex()


def row(kind: int, *parts: bytes) -> bytes:
    return bytes([kind]) + b"".join(len(part).to_bytes(4) + part for part in parts)


def make(file: Any) -> Any:
    f = file("contract", **NOTES)
    f.group("contract-message")
    for comment, expect, method, args, body in [
        ("as CMesh calls", "valid", "hello_world", '["Dexter"]', None),
        ("no arguments", "valid", "count", None, None),
        ("an empty list", "valid", "count", "[]", None),
        ("one object", "valid", "burn", '[ {"amount": "1"} ]', None),
        ("two objects", "valid", "burn", "[{},{}]", None),
        ("a method with a quote", "valid", 'a":1,"b', None, None),
        ("a body", "valid", None, None, ' {"burn": {"amount": 1.50}}\n'),
        ("a body and its method", "valid", "burn", None, '{"\\u0062urn":{}}'),
        ("a text", "valid", None, None, '"reset"'),
        ("no member", "valid", None, None, "{}"),
        ("a list that names a method", "valid", None, None, '["burn",{}]'),
        ("two members", "CON-2", None, None, '{"burn":{},"mint":{}}'),
        ("two members under the method _", "CON-2", "_", None, '{"burn":{},"":0}'),
        ("a body and another method", "CON-2", "burn", None, '{"mint":{}}'),
        ("a second method beside the target's", "CON-2", "burn", None, '{"burn":{},"mint":{}}'),
        ("arguments and a body", "CON-2", "burn", "[]", '{"burn":{}}'),
        ("nothing", "CON-2", None, None, None),
        ("a member twice, once escaped", "CON-2", None, None, '{"burn":[{"a":1,"\\u0061":2}]}'),
        ("a member twice in arguments", "CON-2", "burn", '[{"a":1,"a":2}]', None),
        ("two values", "CON-2", None, None, "{}{}"),
        ("NaN", "CON-2", None, None, '{"burn":NaN}'),
    ]:
        f.case(comment, "Message", expect, method=method, args=args, body=body)
    f.group("contract-address")
    f.case("an address", "Address", code=H(b"code"), owner=H(b"owner"), messageId=H(b"id")[:16])
    f.group("changes")
    salt = bytes(range(16))
    for comment, expect, data in [
        ("read, removed and written", "valid", salt + row(0, b"b", b"1") + row(2, b"a") + row(1, b"b", b"")),
        ("a short salt", "CON-13", salt[:15]),
        ("a value that is cut", "CON-13", salt + row(1, b"a", b"12")[:-1]),
        ("a key of 4 GiB", "CON-13", salt + b"\2\xff\xff\xff\xff"),
        ("keys that descend", "CON-13", salt + row(2, b"b") + row(2, b"a")),
        ("written and removed", "CON-13", salt + row(1, b"a", b"1") + row(2, b"a")),
        ("read behind written", "CON-13", salt + row(2, b"a") + row(0, b"b", b"1")),
        ("another kind", "CON-13", salt + row(3, b"a")),
    ]:
        f.case(comment, "Changes", expect, input=data)
    return f
