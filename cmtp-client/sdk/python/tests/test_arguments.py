"""Arguments of the wrong type or form."""

import asyncio
from datetime import timedelta

import cmtp
import httpx
import pytest


def test_wrong_arguments_are_usage_errors(node):
    state, group, response = node.state, node.group("wrong", "group"), node.call("0xS:echo")
    for message, use in [
        ("invalid if_version '1'", lambda: state.put("0x0a4:a", "x", if_version="1")),
        ("invalid if_version -1", lambda: state.delete("0x0a4:a", if_version=-1)),
        ("invalid version", lambda: state.get("0x0a4:a", version=2**64)),
        ("invalid ttl", lambda: state.put("0x0a4:a", "x", ttl="9")),
        ("cmtp.Put", lambda: state.batch("0x0a4", {"a": "x"})),
        ("expected a dict", lambda: state.batch("0x0a4", [cmtp.Put("x")])),
        ('repeats the prefix.*"a"', lambda: state.batch("0x0a4", {"0x0a4:a": cmtp.Put("x")})),
        ("target of type bytes", lambda: node.call(b"0xS:echo")),
        ("as JSON", lambda: node.contracts.call("greeter", {1})),
        ("separate arguments", lambda: group.ack([1, 2])),
        ("1 to 1000", lambda: group.subscribe(concurrency=0)),
        ("event.position", lambda: node.subscribe("wrong", start="7")),
        ("url of type", lambda: cmtp.connect(node)),
        ("node.did", lambda: cmtp.verify(response.proof, node=node)),
        ("response.proof", lambda: cmtp.verify(response, node=node.did)),
        ("httpx or requests", lambda: cmtp.proof_of(response)),
    ]:
        with pytest.raises(cmtp.UsageError, match=message):
            use()
    assert state.list("0x0a4") == []


def test_durations_may_be_timedeltas(node):
    hour = timedelta(hours=1)
    node.state.put("0x005:a", "x", ttl=hour)
    [row] = node.state.list("0x005")
    assert abs(row.expires - row.time - hour) < timedelta(minutes=5)
    assert node.call("0xS:echo", timeout=hour / 30).status == 200


def test_transport_must_match_its_client(world, server, node):
    async def main():
        with pytest.raises(cmtp.UsageError, match=r"cmtp\.aio\.connect"):
            await httpx.AsyncClient(transport=node.transport("orders")).get("http://a/")
        with pytest.raises(cmtp.UsageError, match=r"cmtp\.aio\.connect"):
            async with httpx.AsyncClient(transport=node.transport("orders")):
                pass
        async with cmtp.aio.connect(server.url, home=world.home) as other:
            with pytest.raises(cmtp.UsageError, match=r"cmtp\.connect"):
                httpx.Client(transport=other.transport("orders")).get("http://a/")

    asyncio.run(main())
