"""The adapter for requests."""

from __future__ import annotations

import io
from collections.abc import Generator
from http.client import HTTPMessage, responses
from typing import Any, cast

import requests
import urllib3

from . import _native
from ._api import NOT_CONNECTED, ApiProof
from ._arguments import to_bytes
from ._errors import OutcomeUnknown, Timeout, Unreachable
from ._streams import Stream
from ._wait import run


class Adapter(requests.adapters.HTTPAdapter):
    """Sends the requests of a `Session` to one API. Closing it leaves the node open."""

    def __init__(self, api: _native.Api) -> None:
        super().__init__()
        self._api = api

    def send(
        self,
        request: requests.PreparedRequest,
        stream: bool = False,
        timeout: Any = None,
        *args: Any,
        **kwargs: Any,
    ) -> requests.Response:
        """Ignores the options for TLS and proxies, because the connection is the node's."""
        connect_seconds, seconds = _timeouts(timeout)
        try:
            run(self._api.connect(), connect_seconds)
        except Timeout as error:
            raise requests.ConnectTimeout(NOT_CONNECTED, request=request) from error
        except Unreachable as error:
            raise requests.ConnectionError(error, request=request) from error
        sent = [(_text(name), _latin1(value)) for name, value in request.headers.items()]
        sending = self._api.send(request.method or "", request.url or "", sent, _read(request.body))
        try:
            status, headers, chunks, proof = run(sending, seconds)
        except Timeout as error:
            raise requests.ReadTimeout(error, request=request) from error
        body = _Body(Stream[bytes](chunks, bytes), seconds)
        for name, value in headers:
            body.msg[name] = value.decode("latin-1")
        raw = _RawResponse(
            io.BufferedReader(body),
            urllib3.HTTPHeaderDict(body.msg.items()),
            status,
            reason=responses.get(status, ""),
            preload_content=False,
            decode_content=False,
            original_response=cast(Any, body),
            request_method=request.method,
        )
        response = self.build_response(request, raw)
        vars(response)["cmtp"] = proof and ApiProof(proof)
        return response


class _Body(io.RawIOBase):
    """Also stands in for the `http.client` response, from whose `msg` requests reads cookies."""

    def __init__(self, chunks: Stream[bytes], timeout: float | None) -> None:
        self.msg = HTTPMessage()
        self._chunks, self._timeout, self._rest = chunks, timeout, memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        # urllib3 converts `Timeout` and `Unreachable`, because they are the usual `OSError`s.
        try:
            rest = self._rest or memoryview(self._chunks.get(self._timeout) or b"")
        except OutcomeUnknown as error:
            raise ConnectionError(str(error)) from error
        length = min(len(rest), len(buffer))
        buffer[:length], self._rest = rest[:length], rest[length:]
        return length

    def isclosed(self) -> bool:
        return self.closed

    def close(self) -> None:
        self._chunks.close()
        super().close()


class _RawResponse(urllib3.HTTPResponse):
    def stream(
        self, amt: int | None = 2**16, decode_content: bool | None = None
    ) -> Generator[bytes]:
        """Yields each chunk as it arrives, as urllib3 does for chunked encoding."""
        while data := self.read1(amt, decode_content):
            yield data


def _timeouts(timeout: Any) -> tuple[float | None, float | None]:
    """Returns the seconds to connect and to read."""
    if isinstance(timeout, urllib3.Timeout):
        timeout = timeout.resolve_default_timeout(timeout.connect_timeout), timeout.clone().read_timeout
    connect, read = timeout if isinstance(timeout, tuple) else (timeout, timeout)
    return connect, read


def _read(body: Any) -> bytes:
    """Returns the whole body, because a request is signed before it is sent."""
    if hasattr(body, "read"):
        body = body.read()
    if body is None or isinstance(body, str | bytes | bytearray | memoryview):
        return to_bytes(body or b"")
    return b"".join(map(to_bytes, body))


def _text(name: str | bytes) -> str:
    return name if isinstance(name, str) else name.decode("latin-1")


def _latin1(value: str | bytes) -> bytes:
    return value.encode("latin-1") if isinstance(value, str) else value
