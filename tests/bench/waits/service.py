"""The NATS services of waits.py:  service.py URL"""

import asyncio
import sys
from functools import partial

import nats


async def serve() -> None:
    client = await nats.connect(sys.argv[1])

    async def echo(request):
        await client.publish(request.reply, request.data)

    async def stream(request):
        *_, kind, count = request.subject.split(".")
        send = partial(client.request, timeout=10) if kind == "paced" else client.publish
        for number in range(int(count)):
            await send(request.reply, f"item {number}\n".encode())
        await client.publish(request.reply, b"", headers={"cmtp-chunks": count})

    async def order(request):
        subject = request.headers["cmtp-via"] + "stock.reserve"
        replies = [await client.request(subject, b"item\n", 10) for _ in range(int(request.subject.split(".")[-1]))]
        await client.publish(request.reply, b"".join(it.data for it in replies))

    handlers = {"shop.echo": echo, "stock.reserve": echo, "shop.stream.*": stream, "shop.paced.*": stream, "shop.order.*": order}
    for subject, handler in handlers.items():
        await client.subscribe(subject, "q", handler)
    await asyncio.Event().wait()


asyncio.run(serve())
