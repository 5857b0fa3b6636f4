"""Runs one job of waits_rows.py on JetStream, and prints its time from the connection on:  jetstream.py JOB STREAM"""

import asyncio
import os
import ssl
import sys
import time

import nats

job, name = sys.argv[1:]
ITEMS = [b"item"] * int(os.environ["N"])


async def create(stream):
    await stream.add_stream(name=name, subjects=[name])


async def publish(stream):
    for item in ITEMS:
        await stream.publish(name, item)
        print("item")


async def lines(stream):
    """One connection keeps the order, so no message waits for an earlier acknowledgment."""
    await asyncio.gather(*[await stream.publish_async(name, it) for it in ITEMS])
    print("item\n" * len(ITEMS))


async def subscribe(stream):
    events = await stream.subscribe(name, stream=name, ordered_consumer=True)
    for _ in ITEMS:
        print((await events.next_msg(10)).data)


async def relay(stream):
    events = await stream.subscribe(name, stream=name, ordered_consumer=True, deliver_policy="new")
    for item in ITEMS:
        await stream.publish(name, item)
        print((await events.next_msg(10)).data)


async def group(stream):
    events = await stream.pull_subscribe(name, os.environ["NEW"], stream=name)
    for _ in ITEMS:
        [event] = await events.fetch(1, 10)
        print(event.data)
        await event.ack_sync(10)


async def main():
    tls = ssl.create_default_context(cafile=os.environ["SSL_CERT_FILE"])
    begun = time.perf_counter()
    client = await nats.connect(os.environ["JETSTREAM"], tls=tls)
    await globals()[job](client.jetstream())
    print("took", time.perf_counter() - begun, file=sys.stderr)
    await client.close()


asyncio.run(main())
