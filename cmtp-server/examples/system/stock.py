"""The service stock, which knows nothing about CMTP. See docs/quic/nats-system.md."""

import asyncio
import json

import nats
import nats.micro
from nats.micro.request import Request

CENTS = {"tea": 350, "coffee": 500}
left = {"tea": 5, "coffee": 5}
# The reply for each idempotency key.
reserved: dict[str, bytes] = {}


async def catalog(request: Request) -> None:
    await request.respond(json.dumps(left).encode(), {"Content-Type": "application/json"})


async def reserve(request: Request) -> None:
    try:
        key = (request.headers or {})["idempotency-key"]
        order = json.loads(request.data)
        item, qty = order["item"], order["qty"]
        is_valid = item in left and type(qty) is int and qty > 0
    except (KeyError, TypeError, ValueError):
        is_valid = False
    if not is_valid:
        await request.respond_error("400", "expected an item of the catalog and its qty")
        return
    if key not in reserved:
        if qty > left[item]:
            await request.respond_error("409", "sold out")
            return
        left[item] -= qty
        reserved[key] = json.dumps({"cents": qty * CENTS[item]}).encode()
    await request.respond(reserved[key])


async def main() -> None:
    client = await nats.connect("nats://stock:demo@127.0.0.1:4222")
    service = await nats.micro.add_service(client, name="stock", version="1.0.0")
    await service.add_endpoint(name="list", subject="catalog.list", handler=catalog)
    await service.add_endpoint(name="reserve", subject="stock.reserve", handler=reserve)
    await client.flush()
    print("stock is ready", flush=True)
    await asyncio.Event().wait()


asyncio.run(main())
