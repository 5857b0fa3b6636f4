"""Transports for httpx and for its fork httpx2, which the `openai` package uses.

Each library accepts only its own classes, so the request determines which of them is used.
"""

from __future__ import annotations

import importlib
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from functools import cache
from typing import TYPE_CHECKING, Any

from . import _native
from ._api import NOT_CONNECTED, ApiProof
from ._errors import OutcomeUnknown, Timeout, Unreachable, UsageError
from ._streams import AsyncStream, Stream
from ._wait import run, run_async

if TYPE_CHECKING:
    from typing import Self

    Head = tuple[int, list[tuple[str, bytes]], _native.Stream, _native.StoredProof | None]


class _Base:
    def __init__(self, api: _native.Api) -> None:
        self._api = api

    def close(self) -> None:
        pass

    async def aclose(self) -> None:
        pass

    def _send(self, request: Any, body: bytes) -> _native.Operation[Head]:
        headers = [(name.decode("latin-1"), value) for name, value in request.headers.raw]
        return self._api.send(request.method, str(request.url), headers, body)

    def _response(self, request: Any, head: Head, body_class: Any) -> Any:
        status, headers, stream, proof = head
        library = _library(request)
        body = _derived(body_class, library)(request, stream)
        extensions = {"cmtp": proof and ApiProof(proof)}
        return library.Response(status, headers=headers, stream=body, extensions=extensions)


class Transport(_Base):
    """Sends the requests of a `Client` to one API. Closing it leaves the node open."""

    def handle_request(self, request: Any) -> Any:
        body = request.read()
        with _library_errors(request, "Connect"):
            run(self._api.connect(), _timeout(request, "connect"))
        with _library_errors(request):
            head = run(self._send(request, body), _timeout(request))
        return self._response(request, head, _SyncBody)

    async def handle_async_request(self, request: Any) -> Any:
        raise UsageError(_NOT_ASYNC)

    async def __aenter__(self) -> Self:
        raise UsageError(_NOT_ASYNC)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        pass


class AsyncTransport(_Base):
    """Sends the requests of an `AsyncClient` to one API. Closing it leaves the node open."""

    async def handle_async_request(self, request: Any) -> Any:
        body = await request.aread()
        with _library_errors(request, "Connect"):
            await run_async(self._api.connect(), _timeout(request, "connect"))
        with _library_errors(request):
            head = await run_async(self._send(request, body), _timeout(request))
        return self._response(request, head, _AsyncBody)

    def handle_request(self, request: Any) -> Any:
        raise UsageError(_NOT_BLOCKING)

    def __enter__(self) -> Self:
        raise UsageError(_NOT_BLOCKING)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        pass


class _SyncBody:
    base = "SyncByteStream"

    def __init__(self, request: Any, stream: _native.Stream) -> None:
        self._request, self._chunks = request, Stream[bytes](stream, bytes)

    def __iter__(self) -> Iterator[bytes]:
        with _library_errors(self._request):
            while chunk := self._chunks.get(_timeout(self._request)):
                yield chunk

    def close(self) -> None:
        self._chunks.close()


class _AsyncBody:
    base = "AsyncByteStream"

    def __init__(self, request: Any, stream: _native.Stream) -> None:
        self._request, self._chunks = request, AsyncStream[bytes](stream, bytes)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        with _library_errors(self._request):
            while chunk := await self._chunks.get(_timeout(self._request)):
                yield chunk

    async def aclose(self) -> None:
        await self._chunks.aclose()


@contextmanager
def _library_errors(request: Any, phase: str = "Read") -> Iterator[None]:
    """Raises the library's classes, of which `ConnectTimeout` and `ConnectError` mean that nothing was sent."""
    try:
        yield
    except Timeout as error:
        message = NOT_CONNECTED if phase == "Connect" else str(error)
        raise getattr(_library(request), f"{phase}Timeout")(message, request=request) from error
    except (Unreachable, OutcomeUnknown) as error:
        raise getattr(_library(request), f"{phase}Error")(str(error), request=request) from error


def _timeout(request: Any, phase: str = "read") -> float | None:
    seconds: float | None = request.extensions.get("timeout", {}).get(phase)
    return seconds


def _library(request: Any) -> Any:
    # The class may be a user's subclass.
    packages = (base.__module__.partition(".")[0] for base in type(request).__mro__)
    return importlib.import_module("httpx2" if "httpx2" in packages else "httpx")


@cache
def _derived(body_class: Any, library: Any) -> Any:
    """Adds the base class that the library requires of a body."""
    return type(body_class.__name__, (body_class, getattr(library, body_class.base)), {})


_NOT_ASYNC = "this transport is for a Client; for an AsyncClient, connect with cmtp.aio.connect"
_NOT_BLOCKING = "this transport is for an AsyncClient; for a Client, connect with cmtp.connect"
