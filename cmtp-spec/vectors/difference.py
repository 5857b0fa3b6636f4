"""The differences between versions of a setting (chapter 17), and the cases of difference.json."""
from __future__ import annotations

from collections.abc import Callable
from typing import Any

from base import Cursor, H, Incomplete, Malformed, require, u

RESULT_MAX = 16 << 20


def apply_difference(content: bytes, earlier: bytes) -> tuple[int, bytes]:
    """Returns the index of the earlier version's entry, and the new version."""
    cursor, result = Cursor(content), bytearray()
    try:
        previous, digest = cursor.u(64), cursor.take(32)
        while cursor:
            offset, length = cursor.u(32), cursor.u(32)
            require(offset + length <= len(earlier), "JRN-28", "a step outside the earlier version")
            result += earlier[offset:offset + length] + cursor.take(cursor.u(32))
            require(len(result) <= RESULT_MAX, "JRN-28", "the result is too large")
    except Incomplete:
        raise Malformed("JRN-28", "the content is cut") from None
    require(H(bytes(result)) == digest, "JRN-28", "the result has another digest")
    return previous, bytes(result)


def run_difference(_group: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    previous, result = apply_difference(case["input"], case["earlier"] * case["repeat"])
    return {"previous": previous, "length": len(result), "digest": H(result).hex()}


def step(offset: int, length: int, own: bytes = b"") -> bytes:
    return u(offset, 32) + u(length, 32) + u(len(own), 32) + own


def difference(result: bytes, *steps: bytes) -> bytes:
    return u(0x0102, 64) + H(result) + b"".join(steps)


def make(new_file: Callable[..., Any]) -> Any:
    file = new_file(
        "difference",
        Steps=("BASIC", "each step appends a part of the earlier version, and then its own bytes", "JRN-28"),
        Outside=("EDGE_CASE", "a step beyond the earlier version is an error, even if the rest has the digest", "JRN-28"),
        Truncated=("EDGE_CASE", "an entry is complete, so a truncated step is an error", "JRN-28"),
        Digest=("BYPASS", "a difference that is applied to another version might bring back a removed permit", "JRN-28"),
        Limit=("EDGE_CASE", "a result at its limit, or beyond it", "JRN-28"),
    )
    file.group("difference")
    old = b"a\nb\nc\n"

    def case(comment: str, flag: str, expect: str, content: bytes, earlier: bytes = old, repeat: int = 1) -> None:
        file.case(comment, flag, expect, input=content, earlier=earlier, repeat=repeat)

    added = difference(old + b"d\n", step(0, 6, b"d\n"))
    case("an added line", "Steps", "valid", added)
    case("a removed line", "Steps", "valid", difference(b"a\nc\n", step(0, 2), step(4, 2)))
    case("a changed line", "Steps", "valid", difference(b"a\nB\nc\n", step(0, 2, b"B\n"), step(4, 2)))
    case("moved and repeated lines", "Steps", "valid", difference(b"c\na\nc\n", step(4, 2), step(0, 2), step(4, 2)))
    case("an empty earlier version", "Steps", "valid", difference(b"d\n", step(0, 0, b"d\n")), b"")
    case("no step", "Steps", "valid", difference(b""))
    case("an empty part at the end", "Outside", "valid", difference(b"d\n", step(6, 0, b"d\n")))
    case("an empty part beyond the end", "Outside", "JRN-28", difference(b"d\n", step(7, 0, b"d\n")))
    case("a part that is a byte too long", "Outside", "JRN-28", difference(old, step(0, 7)))
    case("an offset and a length whose sum overflows", "Outside", "JRN-28", difference(b"", step(2**32 - 1, 1)))
    case("a byte of the digest is missing", "Truncated", "JRN-28", difference(b"")[:-1])
    case("a step without its count", "Truncated", "JRN-28", difference(old, step(0, 6)[:8]))
    case("a step that lacks one of its bytes", "Truncated", "JRN-28", difference(old + b"d", step(0, 6, b"d\n")[:-1]))
    case("a byte after the last step", "Truncated", "JRN-28", added + b"\0")
    case("another earlier version", "Digest", "JRN-28", added, b"a\nB\nc\n")
    case("the digest of the earlier version", "Digest", "JRN-28", difference(old, step(0, 6, b"d\n")))
    lines = RESULT_MAX // 2
    case("the largest result", "Limit", "valid", difference(b"a\n" * lines, *[step(0, lines // 2)] * 4), b"a\n", lines // 4)
    case("a larger result", "Limit", "JRN-28", difference(b"a\n" * lines + b"\n", *[step(0, lines // 2)] * 4, step(0, 0, b"\n")), b"a\n", lines // 4)
    return file
