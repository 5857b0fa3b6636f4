"""A NATS service for the console's screenshot: orders_service.py URL"""

import asyncio
import json
import sys

import nats


async def main():
    bus = await nats.connect(sys.argv[1])

    async def serve(message):
        headers = {"Content-Type": "application/json"}
        body = {"id": 4711, "status": "accepted"}
        if message.subject.endswith(".refund"):
            headers |= {"Nats-Service-Error-Code": "409", "Nats-Service-Error": "already refunded"}
            body = {"error": "already_refunded"}
        await bus.publish(message.reply, json.dumps(body).encode(), headers=headers)

    await bus.subscribe("shop.>", cb=serve)
    await bus.flush()
    print("ready", flush=True)
    await asyncio.Event().wait()


asyncio.run(main())
