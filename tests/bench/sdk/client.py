"""A client of sdk.py:  client.py asyncio|threads cmtp URL,  or  client.py asyncio|threads grpc ADDRESS CERTIFICATE

For each line of input, it calls for that many seconds, and prints the number of calls and the time.
"""

import asyncio
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

IN_FLIGHT = 64
style, stack, address = sys.argv[1:4]
# For gRPC, the bytes are field 1 of a message.
BODY = (b"\x0a\x80\x02" if stack == "grpc" else b"") + bytes(range(256))


def grpc_method(open_channel):
    return open_channel(address, grpc.ssl_channel_credentials(Path(sys.argv[4]).read_bytes())).unary_unary("/bench.Echo/Echo")


async def with_asyncio():
    if stack == "grpc":
        call = grpc_method(grpc.aio.secure_channel)
    else:
        node = await cmtp.aio.connect(address, login=True)

        async def call(body):
            return (await node.call("0xS:echo", body)).body

    async def work(end):
        calls = 0
        while time.monotonic() < end:
            assert await call(BODY) == BODY
            calls += 1
        return calls

    while line := await asyncio.to_thread(sys.stdin.readline):
        begun = time.monotonic()
        report(await asyncio.gather(*(work(begun + float(line)) for _ in range(IN_FLIGHT))), begun)


def with_threads():
    if stack == "grpc":
        call = grpc_method(grpc.secure_channel)
    else:
        node = cmtp.connect(address, login=True)

        def call(body):
            return node.call("0xS:echo", body).body

    def work(end):
        calls = 0
        while time.monotonic() < end:
            assert call(BODY) == BODY
            calls += 1
        return calls

    with ThreadPoolExecutor(IN_FLIGHT) as pool:
        for line in sys.stdin:
            begun = time.monotonic()
            report(list(pool.map(work, [begun + float(line)] * IN_FLIGHT)), begun)


def report(counts, begun):
    print(json.dumps([sum(counts), time.monotonic() - begun]), flush=True)


if stack == "grpc":
    import grpc
else:
    import cmtp

if style == "asyncio":
    asyncio.run(with_asyncio())
else:
    with_threads()
