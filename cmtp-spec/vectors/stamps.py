"""Chapter 36: stamp files, and the expected values of stamp.json. Replies are opaque bytes here."""
from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any

from base import KEY_USE, LIMIT, H, Malformed, decode_utf8, exactly, require, u
from log import (
    LOG_KEY,
    LogProof,
    VerifierKey,
    b64,
    leaf_hash,
    read_b64,
    read_hash,
    read_origin,
)
from process import message_status
from reader import KeyList, Message, Receipt, Seal

Json = dict[str, Any]

PREFIX = b"cmtp/0 stamp\0"


@dataclass(frozen=True)
class Sealed:
    """The parts of a stored message that a stamp refers to."""

    seal: Seal
    receipt: Receipt
    keys: KeyList
    entry: bytes

    @classmethod
    def decode(cls, file: bytes) -> Sealed:
        message = Message.decode(file)
        seal = message.seal
        assert seal
        receipt, keys = seal._receipt(), seal._keys()
        if receipt is None or keys is None:
            raise Malformed("TSP-2", "a message without R0 or a key list")
        return cls(seal, receipt, keys, receipt.entry(message_status(message.layers), len(message.layers), seal.hash))

    def values(self) -> list[bytes]:
        """The first three values of `data`."""
        return [self.seal.hash, self.receipt.statement(), self.receipt.signature]


@dataclass(frozen=True)
class ReceiptStamp:
    """A stamp by the holder of a message."""

    data: bytes
    index: int
    count: int
    path: tuple[bytes, ...]
    reply: bytes

    def json(self) -> Json:
        return {"kind": "receipt", "data": b64(self.data), "index": self.index, "count": self.count,
                "path": [b64(node) for node in self.path], "reply": b64(self.reply)}

    def values(self) -> list[bytes]:
        require(self.data.startswith(PREFIX), "TSP-2", "data has another prefix")
        values = []
        with exactly(self.data.removeprefix(PREFIX), "TSP-2") as cursor:
            while cursor:
                values.append(cursor.take(cursor.u(32)))
        return values

    def check(self, message: Sealed) -> None:
        """TSP-2, except for the path, which `stamped_bytes` checks."""
        values = self.values()
        require(len(values) >= 4, "TSP-2", "fewer than four values")
        require(values[:3] == message.values(), "TSP-2", "another seal or receipt")
        require(all(len(value) == 32 for value in values[4:]), "TSP-2", "a further value is not a hash")
        keys = KeyList.decode(values[3])
        keys.check(message.keys.root)
        require(message.seal.key in keys.valid("layer", message.receipt.time), "RCP-8", "the list does not allow the seal")

    def stamped_bytes(self) -> bytes:
        require(self.index < self.count, "TSP-2", "the index is outside the tree")
        return _last_input(b"\0" + self.data, self.index, self.count, self.path)

    def renews(self, earlier: Stamp) -> bool:
        return H(earlier.reply) in self.values()[4:]


@dataclass(frozen=True)
class CheckpointStamp:
    """A stamp by a node."""

    proof: str
    reply: bytes

    def json(self) -> Json:
        return {"kind": "checkpoint", "proof": self.proof, "reply": b64(self.reply)}

    def check(self, message: Sealed) -> None:
        """TSP-2."""
        proof, keys = LogProof.parse(self.proof), message.keys
        checkpoint = proof.checkpoint
        require(read_origin(checkpoint.origin)[0] == keys.root, "TSP-2", "the log of another node")
        proof.check_path(leaf_hash(message.entry))
        logs = [VerifierKey(checkpoint.origin, LOG_KEY, key) for key in keys.valid("log", None)]
        require(checkpoint.signed_by_any(logs), "TSP-2", "not signed by a log key of the node")

    def stamped_bytes(self) -> bytes:
        return self.proof.partition("\n\n")[2].encode()

    def renews(self, earlier: Stamp) -> bool:
        return False


Stamp = ReceiptStamp | CheckpointStamp


def encode_data(values: list[bytes]) -> bytes:
    return PREFIX + b"".join(u(len(value), 32) + value for value in values)


def encode_file(stamps: list[Stamp]) -> bytes:
    return json.dumps({"cmtp-stamp": 0, "stamps": [stamp.json() for stamp in stamps]}, ensure_ascii=False).encode()


def parse_file(file: bytes) -> list[Stamp]:
    """TSP-1."""
    require(len(file) <= LIMIT["stamp-file-max"], "TSP-1", "above stamp-file-max")
    try:
        top = json.loads(decode_utf8(file, "TSP-1").removeprefix("\ufeff"), object_pairs_hook=_without_repeats, parse_int=_number)
    except (ValueError, RecursionError):
        raise Malformed("TSP-1", "not JSON") from None
    _check_members(top, {"cmtp-stamp": int, "stamps": list})
    require(top["cmtp-stamp"] == 0, "TSP-1", "another version")
    require(1 <= len(top["stamps"]) <= LIMIT["stamps-max"], "TSP-1", "not 1 to stamps-max stamps")
    return [_parse_stamp(stamp) for stamp in top["stamps"]]


def covered_bytes(stamp: Stamp, message: Sealed) -> bytes | None:
    """The stamped bytes, or None if the stamp does not cover the message (TSP-2)."""
    try:
        stamp.check(message)
        return stamp.stamped_bytes()
    except Malformed:
        return None


def declared_stolen(message: Sealed, other: KeyList) -> int | None:
    """The time at which a list of the message's root key declares the key of its SEAL stolen (TSP-7)."""
    def rows(keys: KeyList) -> list[tuple[int, int]]:
        return [(row.not_before, row.not_after) for row in keys.keys if (row.use, row.key) == (KEY_USE["layer"], message.seal.key)]

    if rows(other):
        earliest = max(not_after for _, not_after in rows(other))
    elif other.number > message.keys.number:
        earliest = min(not_before for not_before, _ in rows(message.keys))
    else:
        return None
    return min((not_after for _, _, not_after in other.marks() if not_after >= earliest), default=None)


def run_stamp_file(group: Json, case: Json) -> Json:
    stamps = parse_file(case["input"].encode())
    return {"kinds": [stamp.json()["kind"] for stamp in stamps], "replies": [stamp.reply.hex() for stamp in stamps]}


def run_stamp(group: Json, case: Json) -> Json:
    message, stamps = Sealed.decode(case["message"]), parse_file(case["input"].encode())
    stamped = [covered_bytes(stamp, message) for stamp in stamps]
    covering = [(number, stamp) for number, stamp in enumerate(stamps) if stamped[number]]
    require(covering, "TSP-2", "no stamp covers the message")
    renewals = [[later, earlier] for later, new in covering for earlier, old in covering if new.renews(old)]
    return {"stamped": [data and data.hex() for data in stamped], "renewals": renewals}


def run_stolen(group: Json, case: Json) -> Json:
    message, keys = Sealed.decode(case["message"]), KeyList.decode(case["keyList"])
    keys.check(message.keys.root)
    return {"stolen": declared_stolen(message, keys)}


def _number(text: str) -> int:
    require(text.isdigit() and int(text) < 1 << 32, "TSP-1", "a number has a sign, or is 2^32 or more")
    return int(text)


def _without_repeats(members: list[tuple[str, Any]]) -> Json:
    require(len(dict(members)) == len(members), "TSP-1", "a repeated member")
    return dict(members)


def _check_members(value: Any, types: dict[str, type]) -> None:
    require(isinstance(value, dict) and {name: type(member) for name, member in value.items()} == types,
            "TSP-1", "a missing or unknown member, or one of another type")


def _parse_stamp(stamp: Any) -> Stamp:
    kind = stamp.get("kind") if isinstance(stamp, dict) else None
    if kind == "checkpoint":
        _check_members(stamp, {"kind": str, "proof": str, "reply": str})
        try:
            LogProof.parse(stamp["proof"])
        except Malformed as error:
            raise Malformed("TSP-1", str(error)) from None
        return CheckpointStamp(stamp["proof"], read_b64(stamp["reply"], "TSP-1"))
    require(kind == "receipt", "TSP-1", "another kind")
    _check_members(stamp, {"kind": str, "data": str, "index": int, "count": int, "path": list, "reply": str})
    require(all(isinstance(node, str) for node in stamp["path"]), "TSP-1", "a hash is not a string")
    path = tuple(read_hash(node, "TSP-1") for node in stamp["path"])
    return ReceiptStamp(read_b64(stamp["data"], "TSP-1"), stamp["index"], stamp["count"], path, read_b64(stamp["reply"], "TSP-1"))


def _last_input(leaf: bytes, index: int, count: int, path: tuple[bytes, ...]) -> bytes:
    """The input of the last hash of a tree (RFC 6962 section 2.1), from that of one leaf's hash."""
    require(bool(path) == (count > 1), "TSP-2", "the path has another length")
    if count == 1:
        return leaf
    split = 1 << (count - 1).bit_length() - 1
    if index < split:
        return b"\1" + H(_last_input(leaf, index, split, path[:-1])) + path[-1]
    return b"\1" + path[-1] + H(_last_input(leaf, index - split, count - split, path[:-1]))
