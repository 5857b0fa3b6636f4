"""ASGI middleware that admits only requests that a node signed, for FastAPI, Starlette, Django and others."""

import asyncio
from collections.abc import Awaitable, Callable, MutableMapping
from http import HTTPStatus
from typing import Any

from ._caller import MAX_BODY, Rejection, Request, Verifier
from ._jwks import Source

__all__ = ["RequireCaller"]

_Message = MutableMapping[str, Any]
_Receive = Callable[[], Awaitable[_Message]]
_Send = Callable[[_Message], Awaitable[None]]


class RequireCaller:
    """Verifies the node's signature, and puts the caller's DID in `scope["cmtp.caller"]`.

        app.add_middleware(cmtp.asgi.RequireCaller, service="orders", jwks="node.jwks")

    `scope["cmtp"]` is a `cmtp.Caller`, with the other signed headers. A request without a valid
    signature gets 403 and never reaches `app`. So does a WebSocket, which no node passes on.

    An invalid option or an unreadable `jwks` file stops the server at startup.

    Args:
        service: The API's name, or the route's pattern with the read opcode, as in the header `cmtp-service`.
        jwks: For a route with `sign = true`, the node's keys: a file from `cmtpd keys jwks`, the URL
            of the node's `/.well-known/jwks.json`, or the parsed set. A file or URL is read again
            when a request names an unknown key, and after a minute.
        secret: For a route with `secret`, the content of that file.
        max_body: The largest body in bytes. A body is held in memory, and a larger one gets 413.
    """

    def __init__(
        self,
        app: Callable[..., Awaitable[None]],
        *,
        service: str,
        jwks: Source | None = None,
        secret: str | bytes | None = None,
        max_body: int = MAX_BODY,
    ) -> None:
        self.app = app
        self._error: Exception | None = None
        try:
            self._verifier = Verifier(service=service, jwks=jwks, secret=secret, max_body=max_body)
        except (OSError, TypeError, ValueError) as error:
            # Starlette creates middleware in the lifespan call. A server takes an exception there for
            # an application without lifespan support, and starts anyway.
            if not _is_in_event_loop():
                raise
            self._error = error

    async def __call__(self, scope: _Message, receive: _Receive, send: _Send) -> None:
        if self._error:
            if scope["type"] == "lifespan":
                await receive()
                await send({"type": "lifespan.startup.failed", "message": f"cmtp.asgi.RequireCaller: {self._error}"})
            raise self._error.with_traceback(None)
        if scope["type"] == "lifespan":
            return await self.app(scope, receive, send)
        if scope["type"] == "websocket":
            return await send({"type": "websocket.close"})
        try:
            request, key_set = _request(scope), self._verifier.key_set
            if key_set and key_set.is_due(request.key_id):
                await asyncio.to_thread(key_set.refresh, request.key_id)
            caller = self._verifier.check_head(request)
            body = await self._read_body(receive)
            if body is None:
                return
            self._verifier.check_body(request, body)
        except Rejection as rejection:
            headers = [(name.encode(), value.encode()) for name, value in rejection.headers]
            await send({"type": "http.response.start", "status": rejection.status.value, "headers": headers})
            return await send({"type": "http.response.body", "body": rejection.body})
        await self.app({**scope, "cmtp": caller, "cmtp.caller": caller.caller}, _replay(body, receive), send)

    async def _read_body(self, receive: _Receive) -> bytes | None:
        """Returns the body, or None if the client has left."""
        body = bytearray()
        while (message := await receive())["type"] == "http.request":
            body += message.get("body", b"")
            self._verifier.check_size(len(body))
            if not message.get("more_body"):
                return bytes(body)
        return None


def _is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def _request(scope: _Message) -> Request:
    if not scope.get("raw_path"):
        detail = "the ASGI server sets no raw_path, which the signature covers; use a server such as uvicorn"
        raise Rejection(detail, HTTPStatus.INTERNAL_SERVER_ERROR)
    headers: dict[str, list[str]] = {}
    for name, value in scope["headers"]:
        headers.setdefault(name.lower().decode("latin-1"), []).append(value.decode("latin-1"))
    path, query = scope["raw_path"].decode("latin-1"), scope["query_string"].decode("latin-1")
    return Request(scope["method"], path, query, headers)


def _replay(body: bytes, receive: _Receive) -> _Receive:
    """Returns a `receive` that yields the body again, and then waits for the client to leave."""
    pending: list[_Message] = [{"type": "http.request", "body": body, "more_body": False}]

    async def replay() -> _Message:
        return pending.pop() if pending else await receive()

    return replay
