"""A service that uses the node before gunicorn forks its workers, and again in each worker."""

import asyncio
import functools
import json
import os

import cmtp
import httpx

inherited = cmtp.connect(login=True)
inherited.call("0xS:echo")
events = inherited.subscribe("forked")
client = httpx.Client(transport=inherited.transport("orders"), timeout=None)
client.get("http://orders/")


@functools.cache
def own():
    return cmtp.connect()


async def call_async():
    async with await cmtp.aio.connect() as node:
        return await node.call("0xS:echo")


def app(environ, start_response):
    errors = []
    for use in [lambda: inherited.call("0xS:echo"), events.get, lambda: client.get("http://orders/")]:
        try:
            use()
        except cmtp.Closed as error:
            errors.append(str(error))
    ids = [own().call("0xS:echo").id, asyncio.run(call_async()).id]
    start_response("200 OK", [])
    return [json.dumps({"process": os.getpid(), "errors": errors, "ids": ids}).encode()]
