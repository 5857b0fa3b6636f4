"""The cases of claim.json (chapter 38). An invalid claim has one fault, and is otherwise proved and signed correctly."""
from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import value_cases
from base import BINDING, ITEM, LIMIT
from claim_holder import (
    BANK,
    BROKER,
    READER,
    Amount,
    Draft,
    Exchange,
    Response,
    certified,
    commitment_field,
    edit_layer,
    key_list,
    withheld,
)
from claims import Claim
from ed25519 import ORDER, did_of, key_of_did
from mesh_cases import Node
from mesh_cases import withheld as withhold_layers
from reader import Field, Layer, Private
from value_cases import Json

NOTES = {
    "Bounds": ("BASIC", "the sum of all terms, at the largest scale, is within inclusive bounds", "CLM-7 CLM-12"),
    "False": ("FORGERY", "a dishonest prover's proof for a sum that is out of bounds", "CLM-7 CLM-12"),
    "Wrap": ("EDGE", "sums and scaled bounds can exceed 64 and 128 bits", "CLM-7"),
    "Rebound": ("REPLAY", "a proof is valid only for its statement and its bound", "CLM-7 CLM-12"),
    "ProofForm": ("MALLEABILITY", "the equations hold, but a part is not canonical or is neutral", "CLM-4 CLM-12"),
    "Signers": ("FORGERY", "each caller signs once, in order, and a door does not", "CLM-8"),
    "Trust": ("FALSE_AUDIT", "a valid claim that is not authentic", "CLM-9"),
    "Repeat": ("REPLAY", "one amount is counted twice", "CLM-6 CLM-10"),
    "Place": ("FORGERY", "a commitment that a caller or a service could have set", "CLM-3 CLM-5"),
    "Response": ("CONFUSION", "a response that a claim cannot use", "CLM-5"),
    "TermForm": ("CONFUSION", "a commitment field in another form", "CLM-5"),
    "File": ("CONFUSION", "the form of the file and of its bounds", "CLM-4"),
}

BALANCE, SAVINGS = Amount(125_075), Amount(40_000)
ACCOUNT = Exchange([BALANCE])
FIRST = ACCOUNT.response()
AT_LEAST = Draft([FIRST], lower="1000")
HIGHEST = 2**63 - 1


def run_claim(group: Json, case: Json) -> Json:
    claim = Claim.verify(case["input"], [key_of_did(did) for did in case["pins"]])
    bounds = {side: claim.bounds[side].text if side in claim.bounds else None for side in ("lower", "upper")}
    return {"verdict": claim.verdict(case["reader"]), **bounds, "signers": [did_of(signer) for signer in claim.signers]}


@dataclass(frozen=True)
class Cases:
    file: Any

    def add(self, comment: str, flag: str, expect: str, claim: Draft | bytes, pins: Sequence[Node] = (BANK,), reader: str | None = None) -> None:
        """`expect` is the verdict, or the rule that is broken."""
        data = claim.encode() if isinstance(claim, Draft) else claim
        is_valid = not expect.startswith("CLM-")
        self.file.case(comment, flag, "valid" if is_valid else expect, input=data, pins=[did_of(node.root) for node in pins], reader=reader)
        assert not is_valid or self.file.groups[-1]["tests"][-1]["verdict"] == expect, comment


def one(*amounts: Amount) -> list[Response]:
    return [Exchange(amounts).response()]


def edited(edit: Callable[[list[Layer]], list[Layer]]) -> Draft:
    return replace(AT_LEAST, responses=[ACCOUNT.response(edit)])


def with_fields(*fields: Private, amounts: Sequence[Amount] = (BALANCE,)) -> Draft:
    """A claim whose serve layer has only these private fields. The proof is for `amounts`."""
    response = Exchange(amounts).response(edit_layer("serve", lambda serve: replace(serve, private=list(fields))))
    return replace(AT_LEAST, responses=[response])


def add_bounds(cases: Cases) -> None:
    cases.add("at least", "Bounds", "authentic", AT_LEAST, reader=READER)
    cases.add("at most, with a negative amount", "Bounds", "authentic", Draft(one(Amount(-2050)), upper="-0.5"))
    cases.add("exactly the sum of two amounts in one response", "Bounds", "authentic", Draft(one(BALANCE, Amount(-75, 2, "/fee")), "1250", "1250"))
    three = [FIRST, Exchange([Amount(3, 0)], "/accounts/8").response(), Exchange([Amount(125, 3)], "/depots/1", BROKER).response()]
    cases.add("between, at two nodes, with 2, 0 and 3 decimals", "Bounds", "authentic", Draft(three, "1253.8", "1253.875"), [BROKER, BANK])
    cases.add("a bound with more decimals than the amount", "Bounds", "authentic", Draft([FIRST], upper="1250.7501"))
    unblinded = one(Amount(5, 0, "/a", 7), Amount(-5, 0, "/b", ORDER - 7))
    cases.add("V is the neutral element", "Bounds", "authentic", Draft(unblinded, lower="0"))
    cases.add("at least the sum plus one unit", "False", "CLM-7", Draft([FIRST], lower="1250.76"))
    cases.add("a true lower bound, and an upper bound just below the sum", "False", "CLM-7", Draft([FIRST], "1000", "1250.7499"))
    [proof] = AT_LEAST.proofs()
    cases.add("only the second equation fails", "False", "CLM-7", AT_LEAST.encode([proof[:-64] + proof[-32:] + proof[-64:-32]]))


def add_wraps(cases: Cases) -> None:
    def signed_64(number: int) -> int:
        return (number + 2**63) % 2**64 - 2**63

    highest = one(Amount(HIGHEST, 0, "/a"), Amount(HIGHEST, 0, "/b"))
    cases.add("2^63 - 1 twice, at least the sum", "Wrap", "authentic", Draft(highest, lower=str(2 * HIGHEST)))
    cases.add("-2^63 is 2^64 - 1 below the bound", "Wrap", "authentic", Draft(one(Amount(-(2**63), 0)), upper=str(HIGHEST)))
    cases.add("a bound of 36 digits", "Wrap", "authentic", Draft(one(Amount(10**17, 0)), upper=f"{10**17}.{1:018}"))
    cases.add("at most -2, which is the sum in signed 64 bits", "Wrap", "CLM-7", Draft(highest, upper="-2"))
    for comment, draft, wrap in [
        ("at least 2^64 - 1, proved for -1", Draft(highest, lower=str(2**64 - 1)), signed_64),
        ("at least 2^64 + 5, proved for 5", Draft(highest, lower=str(2**64 + 5)), lambda bound: bound % 2**64),
        ("a scaled bound that is 0 in 128 bits", Draft(one(Amount(1, 18)), lower=str(2**110)), lambda bound: bound % 2**128),
    ]:
        cases.add(comment, "Wrap", "CLM-7", draft.encode(draft.proofs(wrap)))


def add_proofs(cases: Cases) -> None:
    [proof] = AT_LEAST.proofs()
    cases.add("a changed bound", "Rebound", "CLM-7", replace(AT_LEAST, lower="1200").encode([proof]))
    cases.add("a changed reader", "Rebound", "CLM-7", replace(AT_LEAST, reader=b"Mallory").encode([proof]))
    # Both proofs are for the neutral element, so only the transcript's `bound` tells them apart.
    exact = Draft(one(Amount(5, 0, fixed_blinding=0)), "5", "5")
    cases.add("the lower and upper proofs are swapped", "Rebound", "CLM-7", exact.encode(exact.proofs()[::-1]))
    with_debt = replace(AT_LEAST, responses=[FIRST, Exchange([Amount(-10_000)], "/loans/1").response()])
    cases.add("a dropped response", "Rebound", "CLM-7", AT_LEAST.encode(with_debt.proofs()))
    unreduced = (int.from_bytes(proof[-32:], "little") + ORDER).to_bytes(32, "little")
    cases.add("b plus the group's order", "ProofForm", "CLM-4", AT_LEAST.encode([proof[:-32] + unreduced]))
    cases.add("S is neutral", "ProofForm", "CLM-4", AT_LEAST.encode(AT_LEAST.proofs(zeros=("s ", "rho"))))
    cases.add("T2 is neutral", "ProofForm", "CLM-4", AT_LEAST.encode(AT_LEAST.proofs(zeros=("s ", "tau 2"))))


def add_signers(cases: Cases) -> None:
    cases.add("another presenter", "Signers", "CLM-8", AT_LEAST.encode(signers=["mallory"]))
    cases.add("no signature", "Signers", "CLM-8", AT_LEAST.encode(signers=[]))
    cases.add("an extra signature", "Signers", "CLM-8", AT_LEAST.encode(signers=["ada", "ada"]))
    couple = Draft([Exchange([SAVINGS], "/accounts/8", caller="bob", is_signed=False).response(), FIRST], lower="1500")
    cases.add("two callers, one with an unsigned origin", "Signers", "authentic", couple)
    cases.add("two signatures in the wrong order", "Signers", "CLM-8", couple.encode(signers=["ada", "bob"]))
    door = Draft([replace(ACCOUNT, caller="door", is_door=True).response()], lower="1000")
    cases.add("a door's response has no signer", "Signers", "authentic", door)


def add_verdicts(cases: Cases) -> None:
    def pair(second: Exchange) -> Draft:
        return Draft([FIRST, second.response()], lower="1500")

    cases.add("another reader is expected, and no node is trusted", "Trust", "other-reader", AT_LEAST, [], READER.lower())
    cases.add("a response without a key list", "Trust", "consistent", replace(AT_LEAST, responses=[ACCOUNT.stored(ACCOUNT.seal(ACCOUNT.layers()))]))
    again = Exchange([SAVINGS])
    unrelated = pair(replace(again, node=BROKER))
    cases.add("one of two nodes is trusted", "Trust", "consistent", unrelated)
    cases.add("one target at two unrelated nodes", "Repeat", "authentic", unrelated, [BANK, BROKER])
    cases.add("a response twice", "Repeat", "CLM-6", Draft([FIRST, FIRST], lower="1500"))
    cases.add("one commitment under two pointers", "Repeat", "CLM-6", Draft(one(BALANCE, Amount(BALANCE.units, 1, "/b", BALANCE.blinding)), "1500"))
    cases.add("a target twice", "Repeat", "repeated", pair(again))
    cases.add("a target twice, in another case and as a write", "Repeat", "repeated", pair(replace(again, path="/Accounts/7", is_write=True)))
    cases.add("a target twice, once with an empty segment", "Repeat", "repeated", pair(replace(again, path="/accounts//7")))
    cases.add("a target twice, once through a name", "Repeat", "repeated", pair(replace(again, is_named=True)))
    fleet = [ACCOUNT.response(keys=certified(BANK, 1)), replace(again, node=BROKER).response(keys=certified(BROKER, 2))]
    cases.add("a target at two nodes of one fleet", "Repeat", "repeated", Draft(fleet, lower="1500"), [BANK, BROKER])
    copied = replace(again, node=BROKER).response(keys=certified(BROKER, 1, BANK))
    cases.add("a copied certificate is ignored", "Repeat", "authentic", Draft([fleet[0], copied], lower="1500"), [BANK, BROKER])


def add_places(cases: Cases) -> None:
    def published(amount: Amount) -> list[Field]:
        return [Field(BINDING["commitment-field"], amount.commitment.encode())]

    def with_decoys(layers: list[Layer]) -> list[Layer]:
        *first, serve, commit = layers
        decoy = Amount(1, 2, "/decoy")
        return [*first, replace(serve, public=published(decoy)), replace(commit, private=[commitment_field(decoy.commitment)])]

    def over_nats(dispatch: Layer) -> Layer:
        changed = {"subject": b"cmtp.s.bank.accounts.7", "bus-auth": b"\3"}
        return replace(dispatch, public=[Field(field.name, changed.get(field.name, field.value)) for field in dispatch.public])

    cases.add("from an echo service, without a dispatch layer", "Place", "CLM-5", edited(lambda layers: [*layers[:2], layers[3]]))
    cases.add("from a NATS subject", "Place", "CLM-5", edited(edit_layer("dispatch", over_nats)))
    cases.add("in the public list", "Place", "CLM-5", edited(edit_layer("serve", lambda serve: replace(serve, public=published(BALANCE), private=[]))))
    write = replace(ACCOUNT, status=201, is_write=True).response(with_decoys)
    cases.add("fields in the public list and in a commit layer are ignored", "Place", "authentic", Draft([write], lower="1250.75"))


def add_responses(cases: Cases) -> None:
    def case(comment: str, response: Response) -> None:
        cases.add(comment, "Response", "CLM-5", replace(AT_LEAST, responses=[response]))

    case("status 206", replace(ACCOUNT, status=206).response())
    case("status 300", replace(ACCOUNT, status=300).response())
    case("a withheld admit layer", ACCOUNT.response(lambda layers: withhold_layers(layers, 1)))
    case("a forward layer", replace(ACCOUNT, is_forwarded=True).response())
    forged = FIRST.file.replace(BALANCE.element.hex().encode(), Amount(999_999).element.hex().encode())
    case("a commitment that the node did not seal", Response(forged, [Amount(999_999)], FIRST.signer))
    unlogged = ACCOUNT.seal(ACCOUNT.layers())
    assert unlogged.seal
    unlogged.seal.items = {ITEM["unlogged"]: b"", ITEM["keys"]: key_list(BANK).encode()}
    case("no receipt, which RCP-10 does not allow here", ACCOUNT.stored(unlogged))
    hidden = with_fields(withheld(BINDING["commitment-field"], BALANCE.commitment), amounts=[])
    cases.add("its only commitment is withheld", "Response", "CLM-5", replace(hidden, lower="0"))


def add_terms(cases: Cases) -> None:
    def case(comment: str, *values: str, amounts: Sequence[Amount] = (BALANCE,)) -> None:
        cases.add(comment, "TermForm", "CLM-5", with_fields(*map(commitment_field, values), amounts=amounts))

    element = BALANCE.element
    case("a pointer twice", BALANCE.commitment, SAVINGS.commitment, amounts=[BALANCE, SAVINGS])
    case("upper-case hexadecimal", f"/balance=2 {element.hex().upper()}")
    case("an element with its highest bit set", f"/balance=2 {element[:31].hex()}{element[31] | 0x80:02x}")
    case("an invalid element after a valid one", BALANCE.commitment, f"/b=2 02{'00' * 31}")
    case("decimals with a leading zero", f"/balance=02 {element.hex()}")
    case("a pointer without a slash", f"balance=2 {element.hex()}")
    cases.add("19 decimals", "TermForm", "CLM-5", Draft(one(Amount(5, LIMIT["decimals-max"] + 1)), lower="0"))


def add_files(cases: Cases) -> None:
    good = AT_LEAST.encode()
    longest = ("é" * (LIMIT["claim-reader-max"] // 2)).encode()
    cases.add("a reader of claim-reader-max bytes", "File", "authentic", replace(AT_LEAST, reader=longest))
    for comment, claim in [
        ("a bound with a trailing zero", Draft([FIRST], lower="1000.50").encode()),
        ("the bound -0", Draft([FIRST], lower="-0").encode()),
        ("a bound with 19 decimals", Draft([FIRST], upper=f"1250.75{1:017}").encode()),
        ("a bound of 37 digits", Draft(one(Amount(10**18, 0)), upper=f"{10**18}.{1:018}").encode()),
        ("no bound", Draft([FIRST]).encode()),
        ("no response", Draft([], lower="0").encode()),
        ("an empty reader", replace(AT_LEAST, reader=b"").encode()),
        ("a reader above claim-reader-max bytes", replace(AT_LEAST, reader=longest + b"a").encode()),
        ("a reader that is not UTF-8", replace(AT_LEAST, reader=b"\xff").encode()),
        ("version 1", replace(AT_LEAST, version=1).encode()),
        ("the last byte is missing", good[:-1]),
        ("a trailing byte", good + b"\0"),
    ]:
        cases.add(comment, "File", "CLM-4", claim)


def make(new_file: Callable[..., Any]) -> Any:
    file = new_file("claim", **value_cases.NOTES, **NOTES)
    value_cases.add_values(file)
    value_cases.add_amounts(file)
    value_cases.add_commitments(file)
    file.group("claim")
    for add in (add_bounds, add_wraps, add_proofs, add_signers, add_verdicts, add_places, add_responses, add_terms, add_files):
        add(Cases(file))
    return file
