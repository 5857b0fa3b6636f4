"""A FastAPI service that knows nothing of CMTP. `/raw` returns the body, status and headers in its query."""

import asyncio
import gzip
import hashlib
import socket
from decimal import Decimal

import uvicorn
from fastapi import FastAPI, Request, Response
from fastapi.middleware.gzip import GZipMiddleware
from fastapi.responses import StreamingResponse
from pydantic import BaseModel

app = FastAPI()
app.add_middleware(GZipMiddleware, minimum_size=1)
released = asyncio.Event()


class Account(BaseModel):
    balance: Decimal
    currency: str
    owner: str = "Ada Lovelace"


ACCOUNTS = {
    "savings": Account(balance="73519.46", currency="EUR"),
    "checking": Account(balance="-2841.07", currency="EUR"),
    "dollars": Account(balance="5", currency="USD"),
}


@app.get("/accounts/{name}")
async def account(name: str, response: Response) -> Account:
    response.headers["etag"] = hashlib.sha256(ACCOUNTS[name].model_dump_json().encode()).hexdigest()
    return ACCOUNTS[name]


@app.api_route("/raw/{name}", methods=["GET", "POST"])
async def raw(request: Request, body: str = "", status: int = 200, shape: str = ""):
    async def slowly():
        yield body[:1]
        await (released.wait() if shape == "held" else asyncio.sleep(0.1))
        yield body[1:]

    if shape == "compressed":
        return Response(gzip.compress(body.encode()), headers={"content-encoding": "gzip"})
    if shape:
        return StreamingResponse(slowly(), media_type="application/json")
    forged = request.headers.get("x-forge")
    return Response(body, status, {"cmtp-value": forged} if forged else {})


@app.get("/release")
async def release():
    """Ends the responses of the shape `held`."""
    released.set()


listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1], flush=True)
uvicorn.Server(uvicorn.Config(app, log_level="warning")).run([listener])
