"""Chapter 35: INPUT and CREDIT, the caller's chain, and the rules for input layers. `reader.py` applies them to messages."""
from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from base import (
    BINDING,
    COMPLETE,
    STEP,
    TAG,
    ZERO,
    H,
    Malformed,
    exactly,
    require,
    u,
    within,
)
from ed25519 import sign, verify_signature

if TYPE_CHECKING:
    from reader import Layer

Json = dict[str, Any]

DUPLEX_VERSION = 1
HTTP_INPUT: str = BINDING["http-input"]
INPUT_SIGNATURE: str = BINDING["input-signature"]
INPUT_TOTAL: str = BINDING["input-total"]


@dataclass(frozen=True)
class Total:
    """The length and the SHA-256 of all input."""

    salt: bytes
    length: int
    digest: bytes

    def value(self) -> bytes:
        """The value of the field `input-total`."""
        return f"{self.length} {self.digest.hex()}".encode()

    def leaf(self) -> bytes:
        name, value = INPUT_TOTAL.encode(), self.value()
        return H(TAG["private-leaf"], self.salt, u(len(name), 16), name, u(len(value), 32), value)


@dataclass(frozen=True)
class Piece:
    """The payload of INPUT. Only the last piece has a total."""

    signature: bytes
    salt: bytes
    total: Total | None
    data: bytes

    @classmethod
    def decode(cls, payload: bytes) -> Piece:
        with exactly(payload) as cursor:
            signature, salt, last = cursor.take(64), cursor.take(16), cursor.u(8)
            require(last in (0, 1), "DUP-4", "last is 0 or 1")
            total = Total(cursor.take(16), cursor.u(64), cursor.take(32)) if last else None
            data = cursor.rest()
        within(len(data), "piece-max", "DUP-4")
        require(data or last, "DUP-4", "an empty piece that is not the last")
        return cls(signature, salt, total, data)

    def encode(self) -> bytes:
        total = b"\1" + self.total.salt + u(self.total.length, 64) + self.total.digest if self.total else b"\0"
        return self.signature + self.salt + total + self.data

    def body_hash(self) -> bytes:
        """B_i."""
        return H(TAG["body"], self.salt, u(len(self.data), 64), H(self.data))

    def total_leaf(self) -> bytes:
        """T_i."""
        return self.total.leaf() if self.total else ZERO

    def hash(self, prev: bytes) -> bytes:
        """U_i, from U_(i-1)."""
        return input_hash(prev, self.body_hash(), self.total_leaf())

    def sign(self, seed: bytes, prev: bytes) -> Piece:
        return Piece(sign(seed, "input", self.hash(prev)), self.salt, self.total, self.data)

    def json(self) -> Json:
        """The value of `decoded` in frame.json."""
        total = None
        if self.total:
            length = self.total.length if self.total.length < 1 << 53 else str(self.total.length)
            total = {"salt": self.total.salt.hex(), "length": length, "digest": self.total.digest.hex()}
        return {"signature": self.signature.hex(), "salt": self.salt.hex(), "last": total is not None, "total": total, "bytes": self.data.hex()}


class InputChain:
    """Checks the input layers of one message, in their order (DUP-9, DUP-10)."""

    def __init__(self, origin: Layer, origin_hash: bytes):
        self.origin, self.head = origin, origin_hash
        self.bodies: list[bytes | None] = []
        self.is_complete = False

    def check(self, layer: Layer) -> None:
        require(layer.status == 0, "DUP-9", "an input layer with a status")
        require(layer.has_body, "DUP-9", "an input layer without a body")
        require(not self.is_complete, "DUP-9", "an input layer after the last piece")
        require(self.origin.redacted or _has_valid_length(self.origin), "DUP-9", "the origin lacks one valid public http-input")
        self.is_complete = bool(layer.flags & COMPLETE)
        self.bodies.append(layer.body)
        if layer.redacted:
            # The core of the last piece does not give T, but no later signature needs its U.
            self.head = input_hash(self.head, layer.redacted[88:120], ZERO)
            return
        require([field.name for field in layer.public] == [INPUT_SIGNATURE], "DUP-9", "input-signature is not the only public field")
        require(len(layer.private) == int(self.is_complete), "DUP-9", "the last piece has one private field, and the others have none")
        leaf, total = (layer.private[0].leaf(), layer.private[0].field) if self.is_complete else (ZERO, None)
        require(total is None or total.name == INPUT_TOTAL, "DUP-9", "the private field is not input-total")
        # With a withheld leaf of zeros, the signature of any piece would pass for that of the last.
        require(not self.is_complete or leaf != ZERO, "DUP-9", "the leaf of input-total is zero")
        self.head = input_hash(self.head, layer.body_hash(), leaf)
        _check_signature(self.origin.actor, self.head, layer.public[0].value, "DUP-9")
        if total:
            self._check_total(total.value)

    def _check_total(self, value: bytes) -> None:
        form = re.fullmatch(rb"(0|[1-9][0-9]{0,19}) [0-9a-f]{64}", value)
        if not form or int(form[1]) >> 64:
            raise Malformed("DUP-10", "input-total is not a length and a digest")
        require(all(stated == form[1] for stated in _stated_lengths(self.origin)), "DUP-10", "not the length in http-input")
        if None not in self.bodies:
            data = b"".join(body for body in self.bodies if body)
            require(value == Total(b"", len(data), H(data)).value(), "DUP-10", "not the length and the digest of the input")


def input_hash(prev: bytes, body_hash: bytes, total_leaf: bytes) -> bytes:
    return H(TAG["input"], prev, body_hash, total_leaf)


def decode_credit(payload: bytes) -> int:
    with exactly(payload) as cursor:
        size = within(cursor.varint(), "piece-max")
    require(size, "FRM-1", "a credit of no bytes")
    return size


def is_duplex(origin: Layer) -> bool:
    return any(field.name == HTTP_INPUT for field in origin.public)


def input_layers(layers: list[Layer]) -> list[Layer]:
    return [layer for layer in layers if layer.step == STEP["input"]]


def stored_version(layers: list[Layer]) -> int:
    """The version that a writer chooses (DUP-12)."""
    return DUPLEX_VERSION if input_layers(layers) or is_duplex(layers[0]) else BINDING["version"]


def check_version(version: int, layers: list[Layer]) -> None:
    """DUP-12. An origin that is withheld entirely may have had `http-input`."""
    if version == DUPLEX_VERSION:
        require(stored_version(layers) == version or layers[0].redacted, "DUP-12", "version 1, and not a duplex call")
    else:
        require(not input_layers(layers), "DUP-12", "an input layer in version 0")


def check_pieces(origin: Layer, pieces: list[Piece]) -> None:
    """What a node checks in all the input of a call (DUP-6 to DUP-8). It does not cover the credits."""
    head, data, stated = origin.hash(0, ZERO), b"", _stated_lengths(origin)
    for piece in pieces:
        head, data = piece.hash(head), data + piece.data
        _check_signature(origin.actor, head, piece.signature, "DUP-7")
        if piece.total:
            require((piece.total.length, piece.total.digest) == (len(data), H(data)), "DUP-7", "not the total of the input")
            require(all(length == b"%d" % len(data) for length in stated), "DUP-6", "not the length in http-input")
        else:
            require(all(length.isdigit() and len(data) < int(length) for length in stated), "DUP-6", "a piece before the last reaches the length")
    require(pieces and pieces[-1].total, "DUP-8", "the stream ends before the last piece")


def input_remarks(layers: list[Layer]) -> list[str]:
    """What a verifier must say about the input (DUP-11)."""
    inputs, remarks = input_layers(layers), []
    if any(layer.body is None for layer in inputs):
        remarks.append("input is withheld")
    if (inputs or is_duplex(layers[0])) and not any(layer.flags & COMPLETE for layer in inputs):
        remarks.append("the input has no last piece")
    return remarks


def _has_valid_length(origin: Layer) -> bool:
    values = [field.value for field in origin.public if field.name == HTTP_INPUT]
    return len(values) == 1 and re.fullmatch(rb"|0|[1-9][0-9]{0,19}", values[0]) is not None and not int(values[0] or 0) >> 64


def _stated_lengths(origin: Layer) -> list[bytes]:
    """The values of `http-input` that are not empty. A literal may be repeated."""
    return [field.value for field in origin.public if field.name == HTTP_INPUT and field.value]


def _check_signature(caller: bytes, head: bytes, signature: bytes, rule: str) -> None:
    require(len(signature) == 64, rule, "a signature has 64 bytes")
    try:
        verify_signature(caller, "input", head, signature)
    except Malformed as error:
        raise Malformed(rule, f"the signature of a piece: {error}", "bad-chain") from None
