"""The messages of a tunnel (chapter 44), and the cases of tunnel.json."""
from __future__ import annotations

from collections.abc import Callable
from typing import Any

from base import LIMIT, require, u

MESSAGE_MAX: int = LIMIT["tunnel-message-max"]
DATAGRAM_MAX: int = LIMIT["tunnel-datagram-max"]


def run_tunnel_message(_group: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    rest = case["input"] * case["repeat"]
    require(0 < len(rest) <= MESSAGE_MAX, "TUN-2", "the message's length")
    lengths = []
    while rest:
        require(len(rest) >= 2, "TUN-2", "half a length")
        length = int.from_bytes(rest[:2], "big")
        require(0 < length <= DATAGRAM_MAX, "TUN-2", "the datagram's length")
        require(len(rest) >= 2 + length, "TUN-2", "a truncated datagram")
        lengths.append(length)
        rest = rest[2 + length:]
    return {"lengths": lengths}


def datagram(length: int) -> bytes:
    return u(length, 16) + bytes(index % 251 for index in range(length))


def make(new_file: Callable[..., Any]) -> Any:
    file = new_file(
        "tunnel",
        Datagrams=("BASIC", "a message is split by big-endian lengths", "TUN-2"),
        Limit=("EDGE_CASE", "a message or a datagram at its limit, or beyond it", "TUN-2 TUN-3"),
        Truncated=("EDGE_CASE", "a message is complete, so a truncated datagram is an error", "TUN-3"),
    )
    file.group("tunnel-message")

    def case(comment: str, flag: str, expect: str, data: bytes, repeat: int = 1) -> None:
        file.case(comment, flag, expect, input=data, repeat=repeat)

    case("the example of TUN-2", "Datagrams", "valid", bytes.fromhex("0002c1c20001d1"))
    case("a length whose bytes differ", "Datagrams", "valid", datagram(0x0102))
    case("a datagram that looks like a message", "Datagrams", "valid", u(3, 16) + datagram(1))
    case("the shortest datagram", "Limit", "valid", datagram(1))
    case("the longest datagram", "Limit", "valid", datagram(DATAGRAM_MAX))
    case("a longer datagram", "Limit", "TUN-2", datagram(DATAGRAM_MAX + 1))
    case("an empty message", "Limit", "TUN-2", b"")
    case("an empty datagram", "Limit", "TUN-2", datagram(0))
    case("an empty datagram between others", "Limit", "TUN-2", datagram(1) + datagram(0) + datagram(1))
    case("the longest message", "Limit", "valid", datagram(MESSAGE_MAX // 32 - 2), 32)
    case("a message that is two bytes longer", "Limit", "TUN-2", datagram(1), (MESSAGE_MAX + 2) // 3)
    case("half a length", "Truncated", "TUN-2", b"\0")
    case("half a length after a datagram", "Truncated", "TUN-2", datagram(2) + b"\0")
    case("only a length", "Truncated", "TUN-2", u(1, 16))
    case("a byte is missing", "Truncated", "TUN-2", datagram(2) + datagram(3)[:-1])
    return file
