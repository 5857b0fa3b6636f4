"""The three NATS services of the README. They use no CMTP library."""

import asyncio
import json

import nats
import nats.micro
from nats.micro.request import Request

CENTS = 350


async def reserve(request: Request) -> None:
    await request.respond(json.dumps({"cents": json.loads(request.data)["qty"] * CENTS}).encode())


async def charge(request: Request) -> None:
    await request.respond(json.dumps({"paid": json.loads(request.data)["cents"]}).encode())


async def main() -> None:
    client = await nats.connect("nats://127.0.0.1:4222")

    async def create(request: Request) -> None:
        # With this prefix, a request passes through the node, which ties it to the order.
        via = (request.headers or {})["cmtp-via"]
        body = request.data
        for subject in "stock.reserve", "billing.charge":
            reply = await client.request(via + subject, body, timeout=10)
            if code := (reply.headers or {}).get("Nats-Service-Error-Code"):
                await request.respond_error(code, f"{subject} failed")
                return
            body = reply.data
        await request.respond(body)

    for subject, handler in ("shop.orders.create", create), ("stock.reserve", reserve), ("billing.charge", charge):
        service = await nats.micro.add_service(client, name=subject.split(".")[0], version="1.0.0")
        await service.add_endpoint(name=handler.__name__, subject=subject, handler=handler)
    await client.flush()
    print("shop is ready", flush=True)
    await asyncio.Event().wait()


asyncio.run(main())
