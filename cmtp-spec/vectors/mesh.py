"""Chapter 34: links, lists of peers, and the expected values of mesh.json. `reader.py` verifies forwarded messages."""
from __future__ import annotations

import base64
import binascii
import json
import re
from typing import Any

from base import LIMIT, ZERO, Cursor, Incomplete, Malformed, require
from ed25519 import key_of_did, public_key, sign, verify_signature
from fqmn import FORWARDED_OPCODES, Pattern, parse_forwarded
from process import message_status
from reader import (
    Assembler,
    Auth,
    KeyList,
    Layer,
    Message,
    chain,
    grades,
    process_findings,
    read_frame,
    verify,
)

Json = dict[str, Any]


def link_proof(seed: bytes, exporter: bytes, server: bytes, forwarder: bytes) -> Auth:
    """The AUTH of a forwarder whose TLS key has this seed."""
    return Auth(token=public_key(seed), signature=sign(seed, "link", exporter + server + forwarder))


def check_link(keys: KeyList, auth: Auth, exporter: bytes, server: bytes, now: int) -> None:
    """MSH-4, given that `keys` is the newest list of a peer."""
    try:
        keys.check()
        if auth.token is None or auth.signature is None:
            raise Malformed(None, "AUTH has form 0")
        require(auth.token in keys.valid("tls", now), None, "the token is not a TLS key that is valid now")
        verify_signature(auth.token, "link", exporter + server + keys.root, auth.signature)
    except Malformed as error:
        raise Malformed("MSH-4", str(error)) from None


def read_link_request(data: bytes) -> list[Layer]:
    """All that a forwarder sends on a request stream (QUI-15). Signatures are verified."""
    assembler, cursor = Assembler("request"), Cursor(data)
    layers = assembler.message.layers
    while cursor:
        try:
            frame = read_frame(cursor, "request")
        except Incomplete:
            raise Malformed("QUI-18", "the stream ends within a frame") from None
        is_expected = frame.name in (None, "body", "end") or frame.name == "layer" and len(layers) < 3
        require(is_expected, "QUI-15", f"{frame.name} in a forwarded request")
        assembler.feed(frame)
    require(len(layers) == 3 and not assembler.open, "QUI-18", "the stream ends before the forward layer is complete")
    for number, prev in enumerate([ZERO, *chain(layers)[:2]]):
        layers[number].check_chain(number, prev)
    return layers


def read_peers(content: str) -> list[Json]:
    """The content of a `peers` entry."""
    try:
        peers = json.loads(content)
    except ValueError:
        raise Malformed(None, "not JSON") from None
    require(isinstance(peers, list) and len(peers) <= LIMIT["peers-max"], None, "not an array of at most peers-max peers")
    try:
        for peer in peers:
            _check_peer(peer)
    except Malformed as error:
        raise Malformed(None, str(error)) from None
    for member in ("name", "did"):
        require(len({peer[member] for peer in peers}) == len(peers), None, f"two peers have the same {member}")
    return list(peers)


def _check_peer(peer: Json) -> None:
    require(re.fullmatch(r"[a-z0-9-]{1,63}", peer.get("name", "")), None, "not a peer's name")
    root = key_of_did(peer.get("did", ""))
    for pattern in peer.get("read", []) + peer.get("write", []):
        require(Pattern(pattern.encode()).elements[0] in FORWARDED_OPCODES, None, "a pattern that covers no inner target")
    if "keys" in peer:
        try:
            KeyList.decode(base64.b64decode(peer["keys"], validate=True)).check(root)
        except binascii.Error:
            raise Malformed(None, "not base64") from None


def run_forwarded_target(_group: Json, case: Json) -> Json:
    server, inner = parse_forwarded(case["text"].encode())
    return {"server": server.hex(), "inner": str(inner)}


def run_link_sign(_group: Json, case: Json) -> Json:
    parties = case["exporter"], case["server"], case["forwarder"]
    return {"payload": b"".join(parties).hex(), "auth": link_proof(case["seed"], *parties).encode().hex()}


def run_link(_group: Json, case: Json) -> Json:
    keys = KeyList.decode(case["keys"])
    check_link(keys, Auth.decode(case["auth"]), case["exporter"], case["server"], case["at"])
    return {"forwarder": keys.root.hex()}


def run_link_request(_group: Json, case: Json) -> Json:
    return {"hashes": [digest.hex() for digest in chain(read_link_request(case["input"]))]}


def run_peers(_group: Json, case: Json) -> Json:
    return {"peers": [[peer["name"], key_of_did(peer["did"]).hex()] for peer in read_peers(case["input"])]}


def run_forwarded(_group: Json, case: Json) -> Json:
    message = Message.decode(case["input"])
    verdict = verify(message, case["pin"])
    if verdict.verdict == "invalid":
        raise _Invalid(verdict.rule, verdict.why, verdict.place)
    return {
        "verdict": verdict.verdict,
        "status": message_status(message.layers),
        "process": "not" if process_findings(message) else "ok",
        "served": message.is_served(message.seal.receipt if message.seal else None),
        "vouched": list(verdict.vouched),
        "grades": grades(message, verdict),
    }


class _Invalid(Malformed):
    """An invalid message. The case expects the location of an invalid check layer."""

    def __init__(self, rule: str | None, why: str, place: int | str | None):
        super().__init__(rule, why)
        self.extra = {"badCheck": place if rule == "MSH-27" else None}
