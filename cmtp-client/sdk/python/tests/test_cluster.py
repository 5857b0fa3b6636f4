"""Three members, each a real process."""

import socket
from itertools import islice

import cmtp
from readme import run_examples
from world import Server, until


def test_examples_run_and_a_subscription_survives_the_leader(world, upstream):
    first = Server(world, "first", upstream.routes).start()
    first.cmtpd("cluster", "init", "--address", reserve_address(world), "--config", "first.toml")
    first.process.drain()
    members = {1: first.start()}
    for name in ["second", "third"]:
        member = Server(world, name, upstream.routes)
        number = join(world, first, member)
        members[number] = member.start()

    def status():
        return first.json("cluster", "status") or {"members": [], "leader": None}

    until(lambda: sum(it["role"] != "learner" for it in status()["members"]) == 3)
    url = f"cmtp://{first.did}@{','.join(it.address for it in members.values())}"
    run_examples(world, url)

    with cmtp.connect(url, home=world.home) as node, node.subscribe("failover") as events:
        node.publish("failover", "before")
        members[until(lambda: status()["leader"])].process.drain()
        assert node.publish("failover", "after") == 2
        assert [event.data for event in islice(events, 2)] == [b"before", b"after"]
        assert cmtp.verify(node.call("0xS:echo", "hi").proof, node=first.did).body == b"hi"
    for member in members.values():
        member.process.stop()


def join(world, first, member):
    address = reserve_address(world)

    def attempt():
        # An election ends the invitation.
        invitation = world.attempt("cmtpd", "cluster", "invite", "--data", first.name).stdout.strip()
        return invitation and member.json("cluster", "join", invitation, "--address", address)

    return until(attempt)["id"]


def reserve_address(world):
    """Locks a port as `reserve_port` of the Rust tests does. It is below those that the kernel assigns."""
    for port in range(9660, 9680):
        lock = world.enter_context(socket.socket(socket.AF_UNIX))
        try:
            lock.bind(f"\0cmtp-tests/port/{port}")
            with socket.socket(type=socket.SOCK_DGRAM) as probe:
                probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        return f"127.0.0.1:{port}"
    raise AssertionError("no free port")
