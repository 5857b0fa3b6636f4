"""Merlin 1.0 transcripts, with the parts of STROBE-128 and Keccak-f[1600] that they need."""
from __future__ import annotations

import struct

_RATE = 166
_LANE = (1 << 64) - 1
_INBOUND, _APPLICATION, _CIPHER, _META = 0x01, 0x02, 0x04, 0x10


class Transcript:
    def __init__(self, label: bytes) -> None:
        self._state = _keccak((bytes([1, _RATE + 2, 1, 0, 1, 96]) + b"STROBEv1.0.2").ljust(200, b"\0"))
        self._position = 0
        self._begin = 0
        self._operate(_META | _APPLICATION, b"Merlin v1.0")
        self.append(b"dom-sep", label)

    def append(self, label: bytes, message: bytes) -> None:
        self._operate(_META | _APPLICATION, label + struct.pack("<I", len(message)))
        self._operate(_APPLICATION, message)

    def challenge(self, label: bytes, size: int) -> bytes:
        """`size` is below the rate, so the output is within one block."""
        assert size < _RATE
        self._operate(_META | _APPLICATION, label + struct.pack("<I", size))
        self._operate(_INBOUND | _APPLICATION | _CIPHER, b"")
        output = bytes(self._state[:size])
        self._state[:size] = bytes(size)
        self._position = size
        return output

    def _operate(self, flags: int, data: bytes) -> None:
        previous = self._begin
        self._begin = self._position + 1
        self._absorb(bytes([previous, flags]))
        if flags & _CIPHER and self._position:
            self._end_block()
        self._absorb(data)

    def _absorb(self, data: bytes) -> None:
        for byte in data:
            self._state[self._position] ^= byte
            self._position += 1
            if self._position == _RATE:
                self._end_block()

    def _end_block(self) -> None:
        self._state[self._position] ^= self._begin
        self._state[self._position + 1] ^= 0x04
        self._state[_RATE + 1] ^= 0x80
        self._state = _keccak(bytes(self._state))
        self._position = 0
        self._begin = 0


def _round_constants() -> list[int]:
    """FIPS 202, algorithms 5 and 6."""
    constants = [0] * 24
    register = 1
    for step in range(24 * 7):
        constants[step // 7] |= (register & 1) << (1 << step % 7) - 1
        register = register << 1 ^ (0x171 if register & 0x80 else 0)
    return constants


def _moves() -> list[tuple[int, int, int]]:
    """The source, destination and rotation of each lane in the steps ρ and π."""
    moves = [(0, 0, 0)]
    x, y = 1, 0
    for step in range(24):
        source = x + 5 * y
        x, y = y, (2 * x + 3 * y) % 5
        moves.append((source, x + 5 * y, (step + 1) * (step + 2) // 2 % 64))
    return moves


_ROUND_CONSTANTS = _round_constants()
_MOVES = _moves()


def _rotate(lane: int, bits: int) -> int:
    return (lane << bits | lane >> 64 - bits) & _LANE


def _keccak(state: bytes) -> bytearray:
    lanes = list(struct.unpack("<25Q", state))
    moved = [0] * 25
    for constant in _ROUND_CONSTANTS:
        parities = [lanes[x] ^ lanes[x + 5] ^ lanes[x + 10] ^ lanes[x + 15] ^ lanes[x + 20] for x in range(5)]
        theta = [parities[x - 1] ^ _rotate(parities[(x + 1) % 5], 1) for x in range(5)]
        for source, destination, bits in _MOVES:
            moved[destination] = _rotate(lanes[source] ^ theta[source % 5], bits)
        lanes = [moved[row + x] ^ ~moved[row + (x + 1) % 5] & moved[row + (x + 2) % 5] for row in range(0, 25, 5) for x in range(5)]
        lanes[0] ^= constant
    return bytearray(struct.pack("<25Q", *lanes))
