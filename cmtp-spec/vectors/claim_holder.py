"""Makes the responses and claims of claim.json, honest or not. Keys, salts and blindings come from labels."""
from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache

import fleet
from base import BINDING, ITEM, KEY_USE, STEP, TIME_END, ZERO, H, u
from claims import DOOR, Bound, Statement
from ed25519 import public_key, sign
from mesh_cases import ID, T0, Node, key, multibase, seed
from range_proof import commit, prove, seeded
from reader import Field, KeyList, Layer, ListedKey, Message, Private, chain
from ristretto import encode, encode_scalar

BANK, BROKER = Node("savings bank"), Node("broker")
READER = "Acme Lettings, flat 12"
NEVER = TIME_END - 1
DEADLINE = u(T0 + 60_000_000, 64)


@dataclass(frozen=True)
class Amount:
    units: int
    decimals: int = 2
    pointer: str = "/balance"
    fixed_blinding: int | None = None

    @property
    def blinding(self) -> int:
        return seeded(b"blinding")(f"{self.pointer} {self.units}") if self.fixed_blinding is None else self.fixed_blinding

    @property
    def element(self) -> bytes:
        return encode(commit(self.units, self.blinding))

    @property
    def commitment(self) -> str:
        return f"{self.pointer}={self.decimals} {self.element.hex()}"

    @property
    def opening(self) -> str:
        return f"{self.pointer}={self.units} {encode_scalar(self.blinding).hex()}"


@dataclass(frozen=True)
class Response:
    """A stored message, with the amounts that the holder sums and the label of its signer's key."""

    file: bytes
    amounts: Sequence[Amount]
    signer: str | None


def key_list(node: Node, *more: ListedKey) -> KeyList:
    layer = ListedKey(KEY_USE["layer"], key(f"{node.name} layer"), 0, NEVER)
    return KeyList(node.root, 2, sorted([layer, *more])).sign(seed(node.name))


def certified(node: Node, number: int, certified_node: Node | None = None) -> KeyList:
    """A key list with the fleet's certificate, or with a copy of that of `certified_node`."""
    signature = fleet.certificate(seed((certified_node or node).name), number)
    rows = [("fleet", public_key(fleet.FLEET), number), ("fleet-r", signature[:32], 0), ("fleet-s", signature[32:], 0)]
    return key_list(node, *(ListedKey(KEY_USE[use], value, start, NEVER) for use, value, start in rows))


def private(name: str, value: str) -> Private:
    return Private(H(name.encode(), value.encode())[:16], Field(name, value.encode()))


def commitment_field(value: str) -> Private:
    return private(BINDING["commitment-field"], value)


def withheld(name: str, value: str) -> Private:
    return Private(withheld=private(name, value).leaf())


@dataclass(frozen=True)
class Exchange:
    """A request to the API `bank`, with the response as its holder discloses it."""

    amounts: Sequence[Amount]
    path: str = "/accounts/7"
    node: Node = BANK
    caller: str = "ada"
    status: int = 200
    is_write: bool = False
    is_signed: bool = True
    is_door: bool = False
    is_named: bool = False  # The origin's target is a registered name of the API.
    is_forwarded: bool = False  # The broker forwards the request, and the node serves it.

    @property
    def opcode(self) -> str:
        return "0xSW" if self.is_write else "0xS"

    @property
    def message_id(self) -> bytes:
        return ID[:9] + H(repr(self).encode())[:7]

    def layers(self) -> list[Layer]:
        elements = self.path.replace("/", ":")
        target = f"{self.opcode}:bank{elements}"
        if self.is_forwarded:
            layers = [self._origin(f"0xP:{multibase(self.node.root)}:{target}", BROKER), self._admit(BROKER, b"\0", b"0xP:**")]
            layers.append(BROKER.layer("forward", peer=self.node.root).sign(seed("broker layer"), 2, chain(layers)[-1]))
            layers.append(self._admit(self.node, b"\1"))
        elif self.is_named:
            layers = [self._origin(f"0xR:bank.mcom{elements}", self.node), self._admit(self.node, b"\0", b"0xR:**")]
            layers.append(self.node.layer("resolve", resolved=target.encode()))
        else:
            layers = [self._origin(target, self.node), self._admit(self.node, DOOR if self.is_door else b"\0")]
        subject = f"0xS:bank:** {'POST' if self.is_write else 'GET'} {self.path}"
        layers.append(self.node.layer("dispatch", subject=subject.encode(), deadline=DEADLINE, head=chain(layers)[-1], bus_auth=b"\5"))
        return [*layers, self._serve(), *([self.node.layer("commit")] if self.is_write else [])]

    def response(self, edit: Callable[[list[Layer]], list[Layer]] = list, keys: KeyList | None = None) -> Response:
        """`edit` changes the layers before the node seals them."""
        message = self.seal(edit(self.layers()))
        assert message.seal
        message.seal.items[ITEM["keys"]] = (keys or key_list(self.node)).encode()
        return self.stored(message)

    def seal(self, layers: list[Layer]) -> Message:
        """The message without a key list."""
        opcode = "0xR" if self.is_named else self.opcode
        return Message(layers, [], self.node.seal(layers, opcode, "outcome" if self.is_write else "exchange", message_id=self.message_id))

    def stored(self, message: Message) -> Response:
        return Response(message.encode(), self.amounts, None if self.is_door else self.caller)

    def _origin(self, target: str, audience: Node) -> Layer:
        origin = audience.layer("origin", 0, None, 0, message_id=self.message_id, audience=audience.root, target=target.encode(), not_after=DEADLINE)
        origin = replace(origin, actor=key(self.caller), private=[private("http-path", self.path)])
        if self.is_door:
            origin.private.append(private("door-user", '{"attributes":{},"groups":[],"id":"corp/ada"}'))
        return origin.sign(seed(self.caller), 0, ZERO) if self.is_signed else origin

    @staticmethod
    def _admit(node: Node, kind: bytes, scope: bytes = b"0xS:**") -> Layer:
        digests = {"exporter_digest": H(b"exporter"), "token_digest": H(b"token"), "policy_digest": H()}
        return node.layer("admit", 0, None, 0, connection_kind=kind, **digests, policies=scope)

    def _serve(self) -> Layer:
        body = ",".join(f'"{amount.pointer[1:]}":{amount.units}e-{amount.decimals}' for amount in self.amounts)
        serve = self.node.layer("serve", self.status, f"{{{body}}}".encode()).withhold_body()
        for amount in self.amounts:
            serve.private += [commitment_field(amount.commitment), withheld(BINDING["opening-field"], amount.opening)]
        return serve


def edit_layer(step: str, edit: Callable[[Layer], Layer]) -> Callable[[list[Layer]], list[Layer]]:
    return lambda layers: [edit(layer) if layer.step == STEP[step] else layer for layer in layers]


@dataclass(frozen=True)
class Draft:
    """A claim. Its proofs and signatures are made as for an honest one, whatever the statement is."""

    responses: Sequence[Response]
    lower: str = ""
    upper: str = ""
    reader: bytes = READER.encode()
    version: int = 0

    @property
    def statement(self) -> Statement:
        return Statement(self.reader, self.lower.encode(), self.upper.encode(), tuple(it.file for it in self.responses), self.version)

    def proofs(self, wrap: Callable[[int], int] = int, zeros: tuple[str, ...] = ()) -> list[bytes]:
        """`wrap` changes each scaled bound, as a faulty verifier would. Nonces whose names begin with one of `zeros` are 0."""
        amounts = [amount for response in self.responses for amount in response.amounts]
        bounds = {side: Bound(text.decode()) for side, text in self.statement.bounds().items()}
        scale = max([0, *(amount.decimals for amount in amounts), *(bound.decimals for bound in bounds.values())])
        total = sum(10 ** (scale - amount.decimals) * amount.units for amount in amounts)
        blinding = sum(10 ** (scale - amount.decimals) * amount.blinding for amount in amounts)
        proofs = []
        for side, bound in bounds.items():
            direction = 1 if side == "lower" else -1
            proofs.append(_prove(self.statement, side, direction * (total - wrap(bound.scaled(scale))), direction * blinding, zeros))
        return proofs

    def encode(self, proofs: Sequence[bytes] | None = None, signers: Sequence[str] | None = None) -> bytes:
        signed = self.statement.encode() + b"".join(self.proofs() if proofs is None else proofs)
        if signers is None:
            signers = list(dict.fromkeys(response.signer for response in self.responses if response.signer))
        return signed + b"".join(sign(seed(signer), "claim", H(signed)) for signer in signers)


@cache  # Many cases share a statement.
def _prove(statement: Statement, side: str, value: int, blinding: int, zeros: tuple[str, ...]) -> bytes:
    nonce = seeded(H(statement.encode(), side.encode()))
    return prove(statement.transcript(side), value, blinding, lambda name: 0 if name.startswith(zeros) else nonce(name))
