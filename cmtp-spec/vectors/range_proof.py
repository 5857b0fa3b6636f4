"""Chapter 38: Pedersen commitments, and Bulletproofs for one number of 64 bits. The names are those of the chapter."""
from __future__ import annotations

import hashlib
from collections.abc import Callable
from functools import cache, reduce

from base import require
from ed25519 import BASE, ORDER, Point, add
from merlin import Transcript
from ristretto import (
    Term,
    combine,
    decode,
    decode_scalar,
    derive,
    encode,
    encode_scalar,
    is_neutral,
    negate,
    precompute,
)

BITS = 64
ROUNDS = 6
PROOF_SIZE = 32 * (9 + 2 * ROUNDS)
B = precompute(BASE)
B_BLINDING = precompute(derive(hashlib.sha3_512(encode(B)).digest()))

Nonces = Callable[[str], int]


def commit(value: int, blinding: int) -> Point:
    return combine([(value, B), (blinding, B_BLINDING)])


@cache
def generators(letter: bytes) -> list[Point]:
    stream = hashlib.shake_256(b"GeneratorsChain" + letter + bytes(4)).digest(64 * BITS)
    return [precompute(derive(stream[at : at + 64])) for at in range(0, len(stream), 64)]


class Challenges:
    """The rows of the chapter's table, from the second on. Each method appends its messages and returns its challenges."""

    def __init__(self, transcript: Transcript) -> None:
        self._transcript = transcript

    def y_and_z(self, V: bytes, A: bytes, S: bytes) -> tuple[int, int]:
        self._transcript.append(b"dom-sep", b"rangeproof v1")
        y = self._next(b"y", n=BITS.to_bytes(8, "little"), m=(1).to_bytes(8, "little"), V=V, A=A, S=S)
        return y, self._next(b"z")

    def x(self, T1: bytes, T2: bytes) -> int:
        return self._next(b"x", T_1=T1, T_2=T2)

    def w(self, t: bytes, tau: bytes, mu: bytes) -> int:
        w = self._next(b"w", t_x=t, t_x_blinding=tau, e_blinding=mu)
        self._transcript.append(b"dom-sep", b"ipp v1")
        self._transcript.append(b"n", BITS.to_bytes(8, "little"))
        return w

    def u(self, L: bytes, R: bytes) -> int:
        return self._next(b"u", L=L, R=R)

    def _next(self, label: bytes, **messages: bytes) -> int:
        for name, message in messages.items():
            self._transcript.append(name.encode(), message)
        return int.from_bytes(self._transcript.challenge(label, 64), "little") % ORDER


def verify(transcript: Transcript, V: Point, proof: bytes) -> None:
    """CLM-12. A proof in another form breaks CLM-4, and one that fails an equation CLM-7."""
    require(len(proof) == PROOF_SIZE, "CLM-4", "a range proof has another length")
    parts = [proof[at : at + 32] for at in range(0, PROOF_SIZE, 32)]
    elements = [decode(part, "CLM-4") for part in parts[:4] + parts[7:-2]]
    require(not any(map(is_neutral, elements)), "CLM-4", "a range proof has the neutral element")
    A, S, T1, T2, *halves = elements
    t, tau, mu, a, b = (decode_scalar(part, "CLM-4") for part in parts[4:7] + parts[-2:])

    challenges = Challenges(transcript)
    y, z = challenges.y_and_z(encode(V), *parts[:2])
    x = challenges.x(*parts[2:4])
    w = challenges.w(*parts[4:7])
    u = [challenges.u(parts[7 + 2 * j], parts[8 + 2 * j]) for j in range(ROUNDS)]

    delta = (z - z * z) * sum(_powers(y)) - z**3 * (2**BITS - 1)
    _require_equal([(t - delta, B), (tau, B_BLINDING)], [(z * z, V), (x, T1), (x * x, T2)])

    left = [(1, A), (x, S), (w * (t - a * b), B)]
    s = [1]
    for u_j, L, R in zip(u, halves[::2], halves[1::2], strict=True):
        inverse = _invert(u_j)
        left += [(u_j**2, L), (inverse**2, R)]
        s = [product * factor % ORDER for product in s for factor in (inverse, u_j)]
    right = [(mu, B_BLINDING)]
    for i, (G, H, y_inverse) in enumerate(zip(generators(b"G"), generators(b"H"), _powers(_invert(y)), strict=True)):
        # The complement of i has the inverse of each factor, so 1/s_i is s_(63 − i).
        right += [(z + a * s[i], G), (y_inverse * (b * s[-1 - i] - z * z * 2**i) - z, H)]
    _require_equal(left, right)


def _require_equal(left: list[Term], right: list[Term]) -> None:
    difference = combine(left + [(-scalar, point) for scalar, point in right])
    require(is_neutral(difference), "CLM-7", "a range proof is wrong")


def seeded(seed: bytes) -> Nonces:
    return lambda name: int.from_bytes(hashlib.sha512(seed + name.encode()).digest(), "little") % ORDER


def prove(transcript: Transcript, value: int, blinding: int, nonce: Nonces) -> bytes:
    """A proof for `commit(value, blinding)`. For a value out of range it uses the low 64 bits, and fails only the first equation."""
    G = generators(b"G")
    H = generators(b"H")
    bits = [value >> i & 1 for i in range(BITS)]
    s_left = [nonce(f"s left {i}") for i in range(BITS)]
    s_right = [nonce(f"s right {i}") for i in range(BITS)]
    A = encode(reduce(add, (G[i] if bit else negate(H[i]) for i, bit in enumerate(bits)), commit(0, nonce("alpha"))))
    S = encode(combine([(nonce("rho"), B_BLINDING), *zip(s_left + s_right, G + H, strict=True)]))
    challenges = Challenges(transcript)
    y, z = challenges.y_and_z(encode(commit(value, blinding)), A, S)

    # l(X) = l0 + s_left·X and r(X) = r0 + r1·X. T1 and T2 commit to the coefficients of their inner product.
    y_powers = _powers(y)
    l0 = [bit - z for bit in bits]
    r0 = [y_powers[i] * (bit - 1 + z) + z * z * 2**i for i, bit in enumerate(bits)]
    r1 = [power * mask for power, mask in zip(y_powers, s_right, strict=True)]
    T1 = encode(commit(_inner(l0, r1) + _inner(s_left, r0), nonce("tau 1")))
    T2 = encode(commit(_inner(s_left, r1), nonce("tau 2")))
    x = challenges.x(T1, T2)

    a = _mix(1, l0, x, s_left)
    b = _mix(1, r0, x, r1)
    t = encode_scalar(_inner(a, b))
    tau = encode_scalar(z * z * blinding + x * nonce("tau 1") + x * x * nonce("tau 2"))
    mu = encode_scalar(nonce("alpha") + x * nonce("rho"))
    w = challenges.w(t, tau, mu)
    return A + S + T1 + T2 + t + tau + mu + _prove_inner_product(challenges, a, b, y, w)


def _prove_inner_product(challenges: Challenges, a: list[int], b: list[int], y: int, w: int) -> bytes:
    """The rounds, a and b. Folding changes only the weights: the folded generator k is the weighted sum of all i ≡ k."""
    G = generators(b"G")
    H = generators(b"H")
    g_weights = [1] * BITS
    h_weights = _powers(_invert(y))
    proof = b""
    while half := len(a) // 2:
        left = [(w * _inner(a[:half], b[half:]), B)]
        right = [(w * _inner(a[half:], b[:half]), B)]
        for i in range(BITS):
            partner = (i ^ half) % len(a)
            (left if i & half else right).append((a[partner] * g_weights[i], G[i]))
            (right if i & half else left).append((b[partner] * h_weights[i], H[i]))
        L = encode(combine(left))
        R = encode(combine(right))
        proof += L + R
        u = challenges.u(L, R)
        inverse = _invert(u)
        a = _mix(u, a[:half], inverse, a[half:])
        b = _mix(inverse, b[:half], u, b[half:])
        g_weights = [weight * (u if i & half else inverse) % ORDER for i, weight in enumerate(g_weights)]
        h_weights = [weight * (inverse if i & half else u) % ORDER for i, weight in enumerate(h_weights)]
    return proof + encode_scalar(a[0]) + encode_scalar(b[0])


def _invert(scalar: int) -> int:
    return pow(scalar, -1, ORDER)


def _powers(scalar: int) -> list[int]:
    return [pow(scalar, i, ORDER) for i in range(BITS)]


def _inner(first: list[int], second: list[int]) -> int:
    return sum(p * q for p, q in zip(first, second, strict=True)) % ORDER


def _mix(m: int, first: list[int], n: int, second: list[int]) -> list[int]:
    return [(m * p + n * q) % ORDER for p, q in zip(first, second, strict=True)]
