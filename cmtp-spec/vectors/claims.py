"""Chapter 38: the file of a claim, and its verification."""
from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from itertools import product

import range_proof
import ristretto
import values
from api import folded_readings, readings
from base import (
    BINDING,
    LIMIT,
    STEP,
    Cursor,
    H,
    Incomplete,
    Malformed,
    decode_utf8,
    require,
    varint,
)
from ed25519 import did_of, verify_signature
from fleet import read_certificate
from merlin import Transcript
from process import message_status
from reader import Message, process_findings
from reader import verify as verify_message

MAGIC = bytes.fromhex(BINDING["claim-magic"].removeprefix("hex:"))
DOOR = b"\2"  # the connection kind
_DECIMAL = re.compile(r"0|-?[1-9][0-9]*|-?(0|[1-9][0-9]*)\.[0-9]*[1-9]")
_COMMITMENT = re.compile(r"([^=]*)=(0|[1-9][0-9]?) ([0-9a-f]{64})")


@dataclass(frozen=True)
class Statement:
    """The parts of a statement as bytes, so that it can also encode invalid ones."""

    reader: bytes
    lower: bytes
    upper: bytes
    responses: tuple[bytes, ...]
    version: int = 0

    @classmethod
    def read(cls, cursor: Cursor) -> Statement:
        require(cursor.take(len(MAGIC)) == MAGIC, "CLM-4", "not a claim")
        version = cursor.varint()
        require(version == 0, "CLM-4", f"needs a newer version: the claim has version {version}")
        reader, lower, upper = (cursor.take(cursor.varint()) for _ in range(3))
        require(0 < len(reader) <= LIMIT["claim-reader-max"], "CLM-4", "the reader is empty or too long")
        require(lower or upper, "CLM-4", "no bound")
        count = cursor.varint()
        require(0 < count <= LIMIT["claim-responses-max"], "CLM-4", "no or too many responses")
        return cls(reader, lower, upper, tuple(cursor.take(cursor.varint()) for _ in range(count)))

    def encode(self) -> bytes:
        head = MAGIC + varint(self.version) + _sized(self.reader, self.lower, self.upper)
        return head + varint(len(self.responses)) + _sized(*self.responses)

    def bounds(self) -> dict[str, bytes]:
        """The bounds that are present, in the order of their proofs."""
        return {side: text for side, text in (("lower", self.lower), ("upper", self.upper)) if text}

    def transcript(self, side: str) -> Transcript:
        transcript = Transcript(BINDING["claim-transcript"].encode())
        transcript.append(b"statement", H(self.encode()))
        transcript.append(b"bound", side.encode())
        return transcript


def _sized(*strings: bytes) -> bytes:
    return b"".join(varint(len(string)) + string for string in strings)


@dataclass(frozen=True)
class Bound:
    text: str

    @classmethod
    def decode(cls, data: bytes) -> Bound:
        bound = cls(decode_utf8(data, "CLM-4"))
        require(_DECIMAL.fullmatch(bound.text), "CLM-4", "a bound is not a canonical decimal")
        digits = bound.text.replace(".", "").lstrip("-0")
        require(bound.decimals <= LIMIT["decimals-max"] and len(digits) <= LIMIT["decimal-digits-max"], "CLM-4", "a bound has too many digits")
        return bound

    @property
    def decimals(self) -> int:
        return len(self.text.partition(".")[2])

    def scaled(self, scale: int) -> int:
        return int(self.text.replace(".", "") + "0" * (scale - self.decimals))


@dataclass(frozen=True)
class Term:
    pointer: str
    decimals: int
    commitment: bytes

    @classmethod
    def decode(cls, value: bytes) -> Term:
        match = _COMMITMENT.fullmatch(decode_utf8(value, "CLM-5"))
        if match is None or int(match[2]) > LIMIT["decimals-max"]:
            raise Malformed("CLM-5", "a commitment has another form")
        values.parse_pointer(match[1], "CLM-5")
        return cls(match[1], int(match[2]), bytes.fromhex(match[3]))


@dataclass(frozen=True)
class Response:
    message: Message
    is_authentic: bool
    root: bytes | None
    source: bytes | None  # the fleet, or else the root; None without a key list
    subject: str
    terms: list[Term]

    @classmethod
    def verify(cls, data: bytes, pins: Collection[bytes]) -> Response:
        """CLM-5. As in verdict.json, a message that breaks its process is invalid."""
        try:
            message = Message.decode(data)
        except Malformed as error:
            raise Malformed("CLM-5", f"a response is invalid: {error}") from None
        assert message.seal, "a stored message has one"
        keys = message.seal.keys
        root = keys.root if keys else None
        verdict = verify_message(message, root if root in pins else None)
        require(verdict.verdict != "invalid", "CLM-5", f"a response is invalid: {verdict.why}")
        require(not any(layer.redacted for layer in message.layers), "CLM-5", "a response has a withheld layer")
        require(all(layer.step != STEP["forward"] for layer in message.layers), "CLM-5", "a response has a forward layer")
        finding = process_findings(message)
        require(finding is None, "CLM-5", f"a response is invalid: {finding}")
        status = message_status(message.layers)
        require(200 <= status <= 299 and status != 206, "CLM-5", f"a response has the status {status}")

        subject, fields = _commitments(message)
        terms = [Term.decode(value) for value in fields]
        require(terms, "CLM-5", "a response discloses no commitment")
        require(len({term.pointer for term in terms}) == len(terms), "CLM-5", "a response has a pointer twice")
        try:
            source = read_certificate(keys)[0] if keys else None
        except Malformed:
            source = root
        return cls(message, verdict.verdict == "authentic", root, source, subject, terms)

    @property
    def signer(self) -> bytes | None:
        """None if a door sent the request."""
        origin, admit = self.message.layers[:2]
        return None if admit.get("connection-kind") == DOOR else origin.actor

    @property
    def resources(self) -> set[str]:
        """Each target that a server might take the request's path for."""
        pattern, _, path = self.subject.split(" ", 2)
        root = "0xS:" + pattern.split(":")[1]
        return readings(root, path.encode()) | folded_readings(root, path.encode())

    def describe(self) -> Iterator[str]:
        """CLM-8 and CLM-11. Texts are quoted, because they may contain control characters."""
        origin = self.message.layers[0]
        query = origin.get("http-query")
        request = self.subject + ("" if query is None else f"?{query.decode(errors='replace')}")
        time = next(layer.time for layer in self.message.layers if layer.step == STEP["serve"])
        yield f"node {did_of(self.root) if self.root else 'unknown'}: {'authentic' if self.is_authentic else 'consistent'}"
        yield f"  request {json.dumps(request)} at {time} microseconds since 1970"
        yield f"  pointers {json.dumps([term.pointer for term in self.terms])}"
        fields = (field for field in origin.fields if field.name not in ("message-id", "audience", "not-after"))
        yield from (f"  field {field.name} {json.dumps(field.value.decode(errors='replace'))}" for field in fields)
        if origin.body_withheld or any(private.withheld for private in origin.private):
            yield "  a part of the request is withheld"
        if self.signer is None:
            yield "  sent by a door, and not tied to whoever presents the claim"


def _commitments(message: Message) -> tuple[str, list[bytes]]:
    """The subject of the HTTP route, and the values of the commitment fields that count (CLM-3)."""
    subject = b""
    for layer in message.layers:
        if b" " not in subject:
            subject = layer.get("subject") or b""
        elif layer.step == STEP["serve"]:
            fields = [private.field for private in layer.private if private.field]
            return subject.decode(), [field.value for field in fields if field.name == BINDING["commitment-field"]]
    return "", []


@dataclass(frozen=True)
class Claim:
    """A claim whose proofs and signatures are valid."""

    reader: str
    bounds: dict[str, Bound]
    responses: list[Response]
    signers: list[bytes]

    @classmethod
    def verify(cls, data: bytes, pins: Collection[bytes]) -> Claim:
        """Verifies each response with the pin that is its key list's root, if there is one."""
        require(len(data) <= LIMIT["claim-max"], "CLM-4", "above claim-max")
        cursor = Cursor(data)
        try:
            statement = Statement.read(cursor)
            proofs = {side: cursor.take(range_proof.PROOF_SIZE) for side in statement.bounds()}
            digest = H(data[: cursor.at])
            signatures = []
            while cursor:
                signatures.append(cursor.take(64))
        except Incomplete:
            raise Malformed("CLM-4", "bytes are missing or left over") from None
        reader = decode_utf8(statement.reader, "CLM-4")
        bounds = {side: Bound.decode(text) for side, text in statement.bounds().items()}
        responses = [Response.verify(response, pins) for response in statement.responses]

        terms = [term for response in responses for term in response.terms]
        require(len({term.commitment for term in terms}) == len(terms), "CLM-6", "two terms have the same commitment")
        scale = max([term.decimals for term in terms] + [bound.decimals for bound in bounds.values()])
        total = [(10 ** (scale - term.decimals), ristretto.decode(term.commitment, "CLM-5")) for term in terms]
        for side, bound in bounds.items():
            excess = ristretto.combine([*total, (-bound.scaled(scale), range_proof.B)])
            range_proof.verify(statement.transcript(side), excess if side == "lower" else ristretto.negate(excess), proofs[side])

        signers = list(dict.fromkeys(response.signer for response in responses if response.signer))
        require(len(signatures) == len(signers), "CLM-8", f"the number of signatures is {len(signatures)}, not {len(signers)}")
        for signer, signature in zip(signers, signatures, strict=True):
            try:
                verify_signature(signer, "claim", digest, signature)
            except Malformed as error:
                raise Malformed("CLM-8", f"the signature of {did_of(signer)}: {error}") from None
        return cls(reader, bounds, responses, signers)

    def verdict(self, reader: str | None) -> str:
        """CLM-9 and CLM-10. `reader` is the one that the verifier expects."""
        if reader not in (None, self.reader):
            return "other-reader"
        if not all(response.is_authentic for response in self.responses):
            return "consistent"
        requests = [pair for it in self.responses for pair in product({it.root, it.source}, it.resources)]
        return "repeated" if len(set(requests)) < len(requests) else "authentic"

    def describe(self) -> Iterator[str]:
        yield f"for {json.dumps(self.reader)}"
        yield from (f"{side} bound {bound.text}" for side, bound in self.bounds.items())
        yield from (f"signed by {did_of(signer)}" for signer in self.signers)
        for response in self.responses:
            yield from response.describe()


def report(data: bytes, pins: Collection[bytes], reader: str | None) -> int:
    """Prints the verdict and the content of a claim, and returns the exit code."""
    try:
        claim = Claim.verify(data, pins)
    except Malformed as error:
        print(f"invalid: {error}")
        return 1
    print(claim.verdict(reader), *claim.describe(), sep="\n  ")
    return 0
