"""Reads a stream with flow control directly from service.py, and prints its time from the connection on:  paced.py URL SUBJECT"""

import asyncio
import sys
import time

import nats


async def main() -> None:
    url, subject = sys.argv[1:]
    begun = time.perf_counter()
    client = await nats.connect(url)
    inbox = await client.subscribe(client.new_inbox())
    await client.publish(subject, reply=inbox.subject)
    async for chunk in inbox.messages:
        if not chunk.data:
            break
        await chunk.respond(b"")
        sys.stdout.buffer.write(chunk.data)
    print("took", time.perf_counter() - begun, file=sys.stderr)
    await client.close()


asyncio.run(main())
