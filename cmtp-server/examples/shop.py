"""A NATS micro service that knows nothing about CMTP. docs/quic/nats-services.md shows how to run it."""

import asyncio
import json

import nats
import nats.micro
from nats.micro.request import Request


async def create(request: Request) -> None:
    qty = json.loads(request.data)["qty"]
    if qty > 5:
        await request.respond_error("409", "out of stock", b'{"left": 5}')
    else:
        await request.respond(json.dumps({"qty": qty, "status": "accepted"}).encode())


async def main() -> None:
    client = await nats.connect("nats://127.0.0.1:4222")
    service = await nats.micro.add_service(client, name="shop", version="1.0.0")
    await service.add_endpoint(name="create", subject="shop.orders.create", handler=create)
    await client.flush()
    print("shop is ready", flush=True)
    await asyncio.Event().wait()


asyncio.run(main())
