"""The group ristretto255 (RFC 9496). Not constant in time: for test vectors, not for secrets."""
from __future__ import annotations

from collections.abc import Iterable

from base import require
from ed25519 import NEUTRAL, ORDER, P, Point, add

Term = tuple[int, Point]

_D = -121665 * pow(121666, -1, P) % P
_SQRT_M1 = pow(2, (P - 1) // 4, P)


def _is_negative(value: int) -> bool:
    return bool(value % P & 1)


def _absolute(value: int) -> int:
    return (-value if _is_negative(value) else value) % P


def _sqrt_ratio(u: int, v: int) -> tuple[bool, int]:
    """SQRT_RATIO_M1 of section 4.2: whether u/v is a square, and its root or else that of i·u/v."""
    root = u * v**3 * pow(u * v**7, (P - 5) // 8, P) % P
    check = v * root * root % P
    if check in (-u % P, -u * _SQRT_M1 % P):
        root *= _SQRT_M1
    return check in (u % P, -u % P), _absolute(root)


_INVSQRT_A_MINUS_D = _sqrt_ratio(1, -1 - _D)[1]
_SQRT_AD_MINUS_ONE = P - _sqrt_ratio(-1 - _D, 1)[1]  # The RFC has the negative root.


def decode(data: bytes, rule: str) -> Point:
    """Section 4.3.1. An invalid encoding breaks `rule`."""
    s = int.from_bytes(data, "little")
    require(len(data) == 32 and s < P and not _is_negative(s), rule, "an element is not canonical")
    u1 = 1 - s * s
    u2 = 1 + s * s
    v = (-_D * u1 * u1 - u2 * u2) % P
    is_square, inverse = _sqrt_ratio(1, v * u2 * u2 % P)
    x = _absolute(2 * s * inverse * u2)
    y = u1 * inverse * inverse * u2 * v % P
    require(is_square and y and not _is_negative(x * y), rule, "not an element of the group")
    return x, y, 1, x * y % P


def encode(point: Point) -> bytes:
    """Section 4.3.2."""
    x, y, z, t = point
    u1 = (z + y) * (z - y) % P
    u2 = x * y % P
    inverse = _sqrt_ratio(1, u1 * u2 * u2 % P)[1]
    z_inverse = inverse * inverse * u1 * u2 * t % P
    factor = inverse * u2
    if _is_negative(t * z_inverse):
        x, y = y * _SQRT_M1, x * _SQRT_M1
        factor = inverse * u1 * _INVSQRT_A_MINUS_D
    if _is_negative(x * z_inverse):
        y = -y
    return _absolute(factor * (z - y)).to_bytes(32, "little")


def derive(uniform: bytes) -> Point:
    """The element for 64 uniform bytes (section 4.3.4)."""
    return add(_map(uniform[:32]), _map(uniform[32:]))


def _map(data: bytes) -> Point:
    t = int.from_bytes(data, "little") % (1 << 255) % P
    r = _SQRT_M1 * t * t % P
    v = (-1 - r * _D) * (r + _D) % P
    is_square, s = _sqrt_ratio((r + 1) * (1 - _D * _D) % P, v)
    if not is_square:
        s = -_absolute(s * t)
    n = (-1 if is_square else r) * (r - 1) * (_D - 1) ** 2 - v
    w0 = 2 * s * v
    w1 = n * _SQRT_AD_MINUS_ONE
    w2 = 1 - s * s
    w3 = 1 + s * s
    return w0 * w3 % P, w2 * w1 % P, w1 * w3 % P, w0 * w2 % P


def negate(point: Point) -> Point:
    x, y, z, t = point
    return -x % P, y, z, -t % P


def is_neutral(point: Point) -> bool:
    return point[0] * point[1] % P == 0


def decode_scalar(data: bytes, rule: str) -> int:
    scalar = int.from_bytes(data, "little")
    require(len(data) == 32 and scalar < ORDER, rule, "a scalar is not canonical")
    return scalar


def encode_scalar(scalar: int) -> bytes:
    return (scalar % ORDER).to_bytes(32, "little")


_TABLES: dict[Point, list[Point]] = {}


def precompute(point: Point) -> Point:
    """Returns the point, and stores a wide table for it that speeds up `combine`."""
    _TABLES[point] = _odd_multiples(point, 256)
    return point


def _odd_multiples(point: Point, count: int) -> list[Point]:
    twice = add(point, point)
    multiples = [point]
    while len(multiples) < count:
        multiples.append(add(multiples[-1], twice))
    return multiples


def combine(terms: Iterable[Term]) -> Point:
    """Σ scalar·point, with sliding windows and shared doublings."""
    columns: list[list[Point]] = [[] for _ in range(ORDER.bit_length())]
    for scalar, point in terms:
        table = _TABLES.get(point) or _odd_multiples(point, 8)
        mask = 2 * len(table) - 1
        scalar %= ORDER
        while scalar:
            position = (scalar & -scalar).bit_length() - 1
            window = scalar >> position & mask
            columns[position].append(table[window >> 1])
            scalar -= window << position
    total = NEUTRAL
    for column in reversed(columns):
        total = add(total, total)
        for multiple in column:
            total = add(total, multiple)
    return total
