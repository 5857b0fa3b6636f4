"""A FastAPI app that names the handler of each request. `/seen` lists the other paths that have arrived."""

import socket

import uvicorn
from fastapi import FastAPI
from fastapi.responses import PlainTextResponse

app = FastAPI(default_response_class=PlainTextResponse)
seen = []


@app.get("/seen")
async def take_seen():
    paths = "\n".join(seen[:-1])
    seen.clear()
    return paths


@app.get("/admin")
@app.get("/admin/{rest:path}")
async def admin():
    return "admin"


@app.get("/{rest:path}")
async def other():
    return "other"


async def recording(scope, receive, send):
    seen.append(scope["raw_path"].decode())
    await app(scope, receive, send)


listener = socket.create_server(("127.0.0.1", 0))
print(f"listening on port {listener.getsockname()[1]}", flush=True)
uvicorn.Server(uvicorn.Config(recording, lifespan="off", log_level="warning", timeout_keep_alive=600)).run([listener])
