"""`verify`, on the specification's vectors and on a node's proofs."""

import json

import cmtp
import pytest
from world import ROOT, Server, until

BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
VERDICTS = {"invalid": "invalid", "not-authentic": "consistent", "needs-newer-version": "needs a newer version"}


def vectors(name, kind):
    groups = json.loads((ROOT / f"cmtp-spec/vectors/{name}.json").read_text())["testGroups"]
    return [group | case for group in groups if group["type"] == kind for case in group["tests"]]


def did_of(key):
    number, text = int(f"ed01{key}", 16), ""
    while number:
        number, digit = divmod(number, 58)
        text = BASE58[digit] + text
    return f"did:key:z{text}"


def verdict(file, pin, **options):
    """Returns the verdict as the vectors name it, and the status of an authentic file."""
    try:
        return "authentic", cmtp.verify(bytes.fromhex(file), node=did_of(pin), **options).status
    except cmtp.VerificationError as error:
        # These vectors are for a decoder, which rejects the parts of a newer version.
        return {**VERDICTS, "needs-newer-version": "invalid"}[error.reason], None


def combined(seal, process):
    """[RCP-21] A message that violates its process is at most consistent."""
    return "consistent" if (seal, process) == ("authentic", "not") else seal


def test_verdict_vectors():
    # [RCP-17] [RCP-18] [STO-11]
    for case in vectors("verdict", "verdict"):
        key_list = case["keyList"] and bytes.fromhex(case["keyList"])
        try:
            it = cmtp.verify(bytes.fromhex(case["input"]), node=did_of(case["pin"]), key_list=key_list)
            found = "authentic", it.method and f"{it.method} {it.api}{it.path}"
        except cmtp.VerificationError as error:
            found = VERDICTS[error.reason], None
        assert found == (case["verdict"], case["request"]), case["comment"]


def test_stored_vectors_get_their_verdicts():
    cases = vectors("stored", "stored")
    any_pin = next(case["pin"] for case in cases if case["pin"])
    seen = set()
    for case in cases:
        # `verify` always has a pin, and never a policy for witnesses.
        if "policy" in case or (not case["pin"] and case["verdict"] != "invalid"):
            continue
        expected = combined(case["pinnedVerdict"], case.get("process")) if case["pin"] else "invalid"
        status = case["status"] if expected == "authentic" else None
        assert verdict(case["input"], case["pin"] or any_pin) == (expected, status), case["tcId"]
        seen.add(expected)
    assert len(seen) == 3


def test_forwarded_vectors_get_their_verdicts():
    cases = [case for case in vectors("mesh", "forwarded") if case.get("pin")]
    assert len(cases) > 10
    for case in cases:
        expected = "invalid" if case["result"] == "invalid" else combined(case["verdict"], case.get("process"))
        assert verdict(case["input"], case["pin"])[0] == expected, case["tcId"]


def test_proof_must_be_from_the_node_intact_and_of_the_request(node):
    response = node.call("0xS:echo", "hello")
    proof, asked = response.proof, {"asked": "0xS:echo", "data": "hello"}
    exchange = cmtp.verify(proof, node=node.did, id=response.id, by=node.caller, **asked)
    assert (exchange.caller, exchange.target, exchange.request, exchange.body) == (node.caller, "0xS:echo", b"hello", b"hello")
    assert exchange.time.tzinfo is not None
    for reason, file, options in [
        ("invalid", proof.replace(b"hello", b"Hello"), {}),
        ("invalid", proof[:-1], {}),
        ("invalid", b"", {}),
        ("invalid", proof, {"node": node.caller}),
        ("not-authentic", proof, {"peer": node.caller}),
        ("mismatch", proof, {"asked": "0xS:time"}),
        ("mismatch", proof, {"asked": "0xS:echo"}),
        ("mismatch", proof, asked | {"by": node.did}),
        ("mismatch", proof, asked | {"id": node.call("0xS:echo", "hello").id}),
        ("mismatch", proof, asked | {"fields": {"accept": "text/plain"}}),
    ]:
        with pytest.raises(cmtp.VerificationError) as caught:
            cmtp.verify(file, **{"node": node.did} | options)
        assert caught.value.reason == reason, options
    for options in [{"node": ""}, {"data": "hello"}, {"key_list": proof}, {"asked": "@bank/0xS:echo"}]:
        with pytest.raises(cmtp.UsageError):
            cmtp.verify(proof, **{"node": node.did} | options)
    with pytest.raises(TypeError, match="node"):
        cmtp.verify(proof)


def test_a_large_proof_is_in_memory_only_beside_its_bodies(world, node):
    file = world.folder / "large.cmtp"
    file.write_bytes(node.call("0xS:echo", bytes(10_000_000)).proof)
    growth = world.script(f"""
import cmtp, pathlib, re
peak = lambda: int(re.search(r"VmHWM:\\s*(\\d+)", pathlib.Path("/proc/self/status").read_text())[1]) << 10
before = peak()
assert len(cmtp.verify("large.cmtp", node="{node.did}").body) == 10_000_000
print(peak() - before)
""")
    assert int(growth) < 2.9 * file.stat().st_size


def test_key_list_reveals_a_compromised_key(world):
    # [RCP-17]
    server = Server(world, "rotated").start()
    home = world.folder / "rotated-home"
    world.identity(home.name)
    with cmtp.connect(server.url, home=home, login=True) as node:
        proof = node.call("0xS:echo").proof
    old = (home / "known_keys").read_text()
    server.cmtpd("keys", "rotate", "--now")

    def has_new_keys():
        cmtp.connect(server.url, home=home).close()
        return (home / "known_keys").read_text() != old

    until(has_new_keys)
    server.process.stop()
    key_list = home / "key-list"
    key_list.write_bytes(bytes.fromhex((home / "known_keys").read_text()))
    assert cmtp.verify(proof, node=server.did).status == 200
    for given in [str(key_list), key_list.read_bytes()]:
        with pytest.raises(cmtp.VerificationError) as caught:
            cmtp.verify(proof, node=server.did, key_list=given)
        assert caught.value.reason == "not-authentic"
