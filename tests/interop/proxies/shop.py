"""The API behind the nodes: FastAPI with gzip, which records what it has sent."""

import json
import queue
import socket
import threading
from typing import Annotated, NamedTuple

import uvicorn
from fastapi import FastAPI, Header, HTTPException, Response
from fastapi.middleware.gzip import GZipMiddleware
from fastapi.responses import StreamingResponse
from fastapi.staticfiles import StaticFiles

SECRET = "sk-the-shops-own-key"
WORDS = ["One", " two", " drei", " 四"]
CATALOG = [{"id": number, "item": "tea"} for number in range(200)]
# The server sends this in several pieces.
REPORT = b"".join(b"%07d\n" % number for number in range(25_000))
# Only a call that hangs takes this long.
TIMEOUT_SECONDS = 20


class Call(NamedTuple):
    method: str
    path: str
    status: int
    request: bytes
    response: bytes


class Shop:
    """Listens on a Unix socket, which the nodes reach from their own network.

    A stream sends no further event until the test has put the previous word into `received`.
    """

    def __init__(self, folder):
        self.calls, self.received = [], queue.Queue()
        (folder / "files").mkdir()
        (folder / "files/report.txt").write_bytes(REPORT)
        self.app = GZipMiddleware(self.routes(folder / "files"))
        listener = socket.create_server(str(folder / "shop.socket"), family=socket.AF_UNIX)
        self.url = f"unix:{listener.getsockname()}"
        config = uvicorn.Config(self, log_level="warning", lifespan="off", timeout_keep_alive=600)
        threading.Thread(target=uvicorn.Server(config).run, args=[[listener]], daemon=True).start()

    async def __call__(self, scope, receive, send):
        request, response, head = bytearray(), bytearray(), {}

        async def receive_and_record():
            message = await receive()
            request.extend(message.get("body", b""))
            return message

        async def record_and_send(message):
            response.extend(message.get("body", b""))
            if message["type"] == "http.response.start":
                head.update(message)
            elif not message.get("more_body"):
                self.calls.append(Call(scope["method"], scope["raw_path"].decode(), head["status"], bytes(request), bytes(response)))
            await send(message)

        await self.app(scope, receive_and_record, record_and_send)

    def routes(self, files):
        app = FastAPI()
        app.mount("/files", StaticFiles(directory=files))

        @app.get("/v1/catalog")
        def catalog(response: Response):
            response.headers["cache-control"] = "public, max-age=600"
            return CATALOG

        @app.post("/v1/orders", status_code=201)
        def order(order: dict):
            return order | {"id": 7}

        @app.get("/v1/errors/{status}")
        def error(status: int):
            raise HTTPException(status, "as requested")

        @app.get("/v1/events")
        def events():
            return self.stream(lambda word: word)

        @app.post("/v1/chat/completions")
        def chat(question: dict, authorization: Annotated[str, Header()]):
            if authorization != f"Bearer {SECRET}":
                raise HTTPException(401, "invalid key")
            if question.get("stream"):
                return self.stream(lambda word: {"choices": [{"index": 0, "delta": {"content": word}}]})
            return {"choices": [{"index": 0, "message": {"role": "assistant", "content": "".join(WORDS)}}]}

        return app

    def stream(self, event_of):
        def events():
            for word in WORDS:
                yield f"data: {json.dumps(event_of(word), ensure_ascii=False)}\n\n"
                assert self.received.get(timeout=TIMEOUT_SECONDS) == word
            yield "data: [DONE]\n\n"

        return StreamingResponse(events(), media_type="text/event-stream")

    def follow(self, words):
        """Reads a stream word by word. It ends early if anything on the way holds an event back."""
        seen = []
        for word in words:
            seen.append(word)
            self.received.put(word)
        assert seen == WORDS


def words_in(lines):
    """Returns the words in the lines of /v1/events, as they arrive."""
    return (json.loads(line.removeprefix("data: ")) for line in lines if line not in ("", "data: [DONE]"))
