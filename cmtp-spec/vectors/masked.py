"""The MASKED frame of chapter 42, and the cases of masked.json."""

from __future__ import annotations

import hashlib
from itertools import pairwise
from typing import Any

import hpke
from base import (
    BINDING,
    FRAME,
    LIMIT,
    ZERO,
    Cursor,
    H,
    Incomplete,
    Malformed,
    require,
    varint,
)

NOTES = {
    "Frame": ("BASIC", "the frames at the start of a record's content, and their digest", "WHD-8 WHD-9"),
    "Form": ("CONFUSION", "readers might disagree on the text of a part", "WHD-8"),
}
SEED = bytes(range(32))


def sized(data: bytes) -> bytes:
    return varint(len(data)) + data


def read_part(cursor: Cursor) -> dict[str, Any]:
    place = cursor.varint()
    name = cursor.take(cursor.varint()).decode()
    require(place <= LIMIT["fields-max"] and (place == 0) == (name == ""), "WHD-8", "only a body has no name")
    form = cursor.u(8)
    require(form < 2 or (form, place) == (2, 0), "WHD-8", "an unknown form")
    return {"place": place, "name": name, "text": cursor.take(cursor.varint()).hex() if form else None, "isDecoded": form == 2}


def read_payload(payload: bytes) -> dict[str, Any]:
    cursor = Cursor(payload)
    layer, count = cursor.varint(), cursor.varint()
    require(count <= LIMIT["fields-max"] + 1, "WHD-8", "too many parts")
    parts = [read_part(cursor) for _ in range(count)]
    require(all(a["place"] < b["place"] for a, b in pairwise(parts)), "WHD-8", "places ascend")
    return {"layer": layer, "parts": parts, "box": cursor.rest().hex()}


def split_masked(content: bytes) -> tuple[list[dict[str, Any]], bytes, bytes]:
    """Returns the MASKED frames of a record's content, their digest, and the bytes after them."""
    cursor, frames, digest = Cursor(content), [], ZERO
    try:
        while content[cursor.at : cursor.at + 1] == varint(FRAME["masked"]):
            start = cursor.at
            cursor.varint()
            frames.append(read_payload(cursor.take(cursor.varint())))
            digest = H(digest + content[start : cursor.at])
    except Incomplete:
        raise Malformed("WHD-8", "a record is complete") from None
    require(all(a["layer"] < b["layer"] for a, b in pairwise(frames)), "WHD-8", "layers ascend")
    return frames, digest, cursor.rest()


def run_masked(_group: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    frames, digest, rest = split_masked(case["input"])
    return {"frames": frames, "digest": digest.hex() if frames else None, "rest": rest.hex()}


def part(place: int, name: str, form: int, text: bytes = b"") -> bytes:
    return varint(place) + sized(name.encode()) + bytes([form]) + (sized(text) if form else b"")


def frame(layer: int, parts: list[bytes], boxed: bytes = b"box") -> bytes:
    return varint(FRAME["masked"]) + sized(varint(layer) + varint(len(parts)) + b"".join(parts) + boxed)


def box(value: bytes) -> bytes:
    """A box for the root key with the seed SEED. The value's salt is 16 bytes 7."""
    public = hpke.x25519(hashlib.sha512(SEED).digest()[:32])
    root = bytes.fromhex("03a107bff3ce10be1d70dd18e74bc09967e4d6309ba50d5f1ddc8664125531b8")
    return b"".join(hpke.seal(public, H(b"ephemeral"), BINDING["masked-info"].encode(), root, bytes([7] * 16) + sized(value)))


def make(new_file: Any) -> Any:
    file = new_file("masked", **NOTES)
    file.group("masked")
    body, query = part(0, "", 1, b"pwd=**"), part(2, "http-query", 1, b"pwd=*")
    file.case("a body, with a real box", "Frame", input=frame(0, [body], box(b"pwd=ab")) + b"\x02")
    file.case("no frame", "Frame", input=b"\x02")
    file.case("a body and a field", "Frame", input=frame(0, [body, query]))
    file.case("a decoded body, and a piece without text", "Frame", input=frame(3, [part(0, "", 2, b"pwd=*")]) + frame(4, [part(0, "", 0)]))
    for comment, content in {
        "two frames for one layer": frame(3, [body]) * 2,
        "descending places": frame(0, [query, body]),
        "a body twice": frame(0, [body, body]),
        "a body with a name": frame(0, [part(0, "etag", 0)]),
        "a field without a name": frame(0, [part(1, "", 0)]),
        "a decoded field": frame(0, [part(1, "etag", 2, b"*")]),
        "form 3": frame(0, [part(0, "", 3, b"*")]),
        "a frame that is cut": frame(0, [body])[:-1],
        "a text that is cut": frame(0, [body[:-1]], b""),
    }.items():
        file.case(comment, "Form", "WHD-8", input=content)
    return file
