"""A FastAPI application with the same operations below /v1/payments and /v1/orders.

    payments_api.py SOCKET

SOCKET is the descriptor of a listening socket.
"""

import asyncio
import gzip
import hashlib
import socket
import sys

import uvicorn
from fastapi import APIRouter, FastAPI, HTTPException, Request
from fastapi.middleware.gzip import GZipMiddleware
from fastapi.responses import JSONResponse, StreamingResponse
from pydantic import BaseModel

router = APIRouter()


class Payment(BaseModel):
    card: str
    amount: int


@router.post("", status_code=201)
@router.post("/refunds", status_code=201)
async def pay(payment: Payment):
    return {"last4": payment.card[-4:]}


@router.post("/batches")
async def import_batch(request: Request, strict: bool = False):
    """Responds with a digest that differs from the body's, so that the caller knows what has arrived."""
    body = await request.body()
    if request.headers.get("content-encoding") == "gzip":
        body = gzip.decompress(body)
    if strict:
        raise HTTPException(422, f"invalid row: {body[:100].decode()}")
    return {"md5": hashlib.md5(body).hexdigest()}


@router.get("/cards/one")
async def show_card(backwards: str):
    """The request has the card backwards, so only the response has the card itself."""
    card = backwards[::-1]
    return JSONResponse({"card": card}, headers={"etag": f'"{card}"'})


@router.get("/cards/all")
async def stream_card(backwards: str, fails: bool = False):
    async def pieces():
        card = backwards[::-1]
        yield f"data: {card[:8]}"
        # The node then seals the halves apart.
        await asyncio.sleep(0.2)
        yield f"{card[8:]}\n\n"
        if fails:
            await asyncio.sleep(0.2)
            raise RuntimeError("the bank is down")

    return StreamingResponse(pieces(), media_type="text/event-stream")


app = FastAPI()
app.add_middleware(GZipMiddleware, minimum_size=1)
for prefix in "/v1/payments", "/v1/orders":
    app.include_router(router, prefix=prefix)
uvicorn.Server(uvicorn.Config(app, log_level="critical")).run([socket.socket(fileno=int(sys.argv[1]))])
