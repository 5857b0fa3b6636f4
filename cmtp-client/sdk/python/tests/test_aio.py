"""The asyncio interface."""

import asyncio
import gc
import os

import cmtp
import pytest
from world import PATIENCE


@pytest.fixture(scope="module")
def aio(world, server):
    """A node that outlives the loop which connected it."""
    node = asyncio.run(cmtp.aio.connect(server.url, home=world.home, login=True))
    yield node
    asyncio.run(node.close())


def test_concurrent_calls_get_their_own_responses(aio):
    async def main():
        texts = [str(number) for number in range(200)]
        calls = [aio.call("0xS:forbidden"), *(aio.call("0xS:echo", text) for text in texts)]
        error, *responses = await asyncio.gather(*calls, return_exceptions=True)
        assert error.status == 403
        assert [response.text for response in responses] == texts

    asyncio.run(main())


def test_services_work_as_in_the_blocking_interface(aio):
    async def main():
        group = aio.group("async", "workers")
        async with aio.state.watch("0x004") as updates, group.subscribe() as jobs:
            versions = await aio.state.batch("0x004", {"a": cmtp.Put("1")})
            assert await aio.state.get("0x004:a") == cmtp.Value(b"1", versions["a"], None)
            assert [(await anext(updates)).kind for _ in range(2)] == ["caught-up", "put"]
            await aio.publish("async", "job")
            await group.bury(await anext(jobs), reason="no")
        assert [it.data async for it in group.dead_letters()] == [b"job"]
        assert (await aio.names.register("async.mcom", "0xS:echo"))["owner"] == aio.caller

    asyncio.run(main())


def test_cancelled_call_leaves_the_node_usable(aio, gate):
    async def main():
        call = asyncio.create_task(aio.call(f"0xS:web:wait:{gate.name}"))
        await asyncio.to_thread(gate.reached.wait)
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
        assert (await aio.call("0xS:echo", "hi")).text == "hi"

    asyncio.run(main())


def test_cancelled_read_loses_no_event(aio, node):
    async def main():
        async with aio.subscribe("cancelled") as events:
            for number in range(1, 6):
                read = asyncio.create_task(events.get())
                await asyncio.sleep(0)
                # This blocks the loop, so the event arrives before the task can see it.
                node.publish("cancelled", "x")
                read.cancel()
                await asyncio.wait([read])
                assert (await events.get()).sequence == number
            with pytest.raises(cmtp.Timeout):
                await events.get(timeout=0.01)
            read = asyncio.create_task(events.get())
            await asyncio.sleep(0)
        assert await read is None

    asyncio.run(main())


def test_event_for_a_cancelled_reader_goes_to_another(aio):
    async def main():
        async with aio.subscribe("readers") as events:
            first, *others = (asyncio.create_task(events.get(PATIENCE)) for _ in range(3))
            await asyncio.sleep(0)
            with pytest.raises(cmtp.Timeout):
                await events.get(timeout=0.01)
            first.cancel()
            for _ in others:
                await aio.publish("readers", "x")
            assert sorted(event.sequence for event in await asyncio.gather(*others)) == [1, 2]

    asyncio.run(main())


def test_finished_loops_leave_no_descriptors(aio):
    def descriptors():
        gc.collect()
        return len(os.listdir("/proc/self/fd"))

    before = descriptors()
    for _ in range(20):
        asyncio.run(aio.call("0xS:echo"))
    # The last task may still hold its queue.
    assert descriptors() <= before + 2


def test_connect_is_a_context_manager_and_a_coroutine(world, server):
    async def main():
        async with cmtp.aio.connect(server.url, home=world.home, login=True) as node:
            await node.call("0xS:echo")
        with pytest.raises(cmtp.Closed):
            await node.call("0xS:echo")

    asyncio.run(main())
    assert asyncio.run(cmtp.aio.connect(server.url, home=world.home)).did == server.did


def test_failed_stream_fails_again(world, server):
    async def main():
        async with cmtp.aio.connect(server.url, home=world.home, login=True) as node:
            await node.publish("diverged", "a")
            events = node.subscribe("diverged", start="1@1")
            for _ in range(2):
                with pytest.raises(cmtp.Rejected, match="412"):
                    await anext(events)

    asyncio.run(main())
