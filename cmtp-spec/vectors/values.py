"""Chapter 38: pointers, and the values and amounts that a node takes from a JSON body (CLM-1, CLM-2)."""
from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import NoReturn

from base import LIMIT, Malformed, decode_utf8, require

_POINTER = re.compile(r"/(?:[^~=\x00-\x1f\x7f]|~[01])*")
_NUMBER = re.compile(r"(-?)(0|[1-9][0-9]*)(?:\.([0-9]+))?(?:[eE]([+-]?)([0-9]+))?")
_SPACE = " \t\n\r"
_SEPARATOR = re.compile(f"[{_SPACE},:]*")


def _reject(constant: str) -> NoReturn:
    raise ValueError(constant)


# Numbers stay text, so that they can have any size.
_DECODER = json.JSONDecoder(parse_int=str, parse_float=str, parse_constant=_reject)


def parse_pointer(pointer: str, rule: str | None = None) -> list[str]:
    """The decoded reference tokens."""
    require(_POINTER.fullmatch(pointer) and len(pointer.encode()) <= LIMIT["pointer-max"], rule, "not a pointer")
    return [token.replace("~1", "/").replace("~0", "~") for token in pointer.split("/")[1:]]


def find(body: bytes, pointer: str) -> str:
    """The text of the value that the pointer leads to."""
    tokens = parse_pointer(pointer)
    text = decode_utf8(body, "CLM-1").removeprefix("\ufeff").strip(_SPACE)
    try:
        _DECODER.decode(text)
    except (ValueError, RecursionError):
        raise Malformed("CLM-1", "not one JSON text") from None
    for token in tokens:
        found = [value for name, value in _members(text) if name == token]
        require(found, "CLM-1", "the pointer leads nowhere")
        require(len(found) == 1, "CLM-1", "an object has the name twice")
        text = found[0]
    return text


def _members(text: str) -> Iterator[tuple[str, str]]:
    """The name or index, and the text, of each member of a valid JSON value."""
    if text[0] == "[":
        yield from ((str(index), value) for index, value in enumerate(_parts(text)))
    elif text[0] == "{":
        parts = _parts(text)
        yield from ((json.loads(name), next(parts)) for name in parts)


def _parts(container: str) -> Iterator[str]:
    end = 1
    while (separator := _SEPARATOR.match(container, end)) and separator.end() < len(container) - 1:
        end = _DECODER.raw_decode(container, separator.end())[1]
        yield container[separator.end() : end]


def units(value: str, decimals: int) -> int:
    """V, for the text of a valid JSON value."""
    match = _NUMBER.fullmatch(json.loads(value) if value.startswith('"') else value)
    if match is None:
        raise Malformed("CLM-2", "not a number")
    sign, whole, fraction, exponent_sign, exponent = match.groups("")
    digits = (whole + fraction).lstrip("0")
    significant = digits.rstrip("0")
    if not significant:
        return 0
    # An exponent of 20 digits is out of reach of any body's zeros, so further digits change nothing.
    power = int(exponent_sign + (exponent.lstrip("0")[:20] or "0"))
    zeros = power + decimals - len(fraction) + len(digits) - len(significant)
    require(zeros >= 0, "CLM-2", "not an integer")
    require(len(significant) + zeros <= len(str(2**63)), "CLM-2", "out of range")
    result = int(sign + significant + "0" * zeros)
    require(-(2**63) <= result < 2**63, "CLM-2", "out of range")
    return result
