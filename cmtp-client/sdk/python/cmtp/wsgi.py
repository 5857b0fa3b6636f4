"""WSGI middleware that admits only requests that a node signed, for Flask, Django and others."""

import io
import re
import sys
from collections.abc import Callable, Iterable, Sequence
from http import HTTPStatus
from typing import Any

from ._caller import MAX_BODY, Lines, Rejection, Request, Verifier
from ._jwks import Source

__all__ = ["RequireCaller"]

_Environ = dict[str, Any]


class RequireCaller:
    """Verifies the node's signature, and puts the caller's DID in `environ["cmtp.caller"]`.

        app.wsgi_app = cmtp.wsgi.RequireCaller(app.wsgi_app, service="orders", jwks="node.jwks")

    `environ["cmtp"]` is a `cmtp.Caller`. The arguments and responses are those of
    `cmtp.asgi.RequireCaller`. The server must set `RAW_URI` or `REQUEST_URI`, as gunicorn, waitress
    and Flask's development server do.
    """

    def __init__(
        self,
        app: Callable[..., Iterable[bytes]],
        *,
        service: str,
        jwks: Source | None = None,
        secret: str | bytes | None = None,
        max_body: int = MAX_BODY,
    ) -> None:
        self.app = app
        self._verifier = Verifier(service=service, jwks=jwks, secret=secret, max_body=max_body)

    def __call__(self, environ: _Environ, start_response: Callable[..., object]) -> Iterable[bytes]:
        try:
            request = _Request(environ)
            if self._verifier.key_set:
                self._verifier.key_set.refresh(request.key_id)
            caller = self._verifier.check_head(request)
            body = self._read_body(environ)
            self._verifier.check_body(request, body)
        except Rejection as rejection:
            start_response(f"{rejection.status.value} {rejection.status.phrase}", rejection.headers)
            return [rejection.body]
        environ.update({"cmtp": caller, "cmtp.caller": caller.caller, "wsgi.input": io.BytesIO(body)})
        environ["CONTENT_LENGTH"] = str(len(body))
        return self.app(environ, start_response)

    def _read_body(self, environ: _Environ) -> bytes:
        stated = re.fullmatch("[0-9]{1,20}", environ.get("CONTENT_LENGTH", ""))
        length = int(stated[0]) if stated else 0
        # Without a length, reading to the end blocks unless the server marks that end.
        end = sys.maxsize if not stated and environ.get("wsgi.input_terminated") else length
        # A body over the limit is read too, and dropped. Otherwise gunicorn resets the connection, and the node loses the 413.
        end = min(end, self._verifier.max_body + _MAX_DROPPED)
        body, size = bytearray(), 0
        while size < end and (part := environ["wsgi.input"].read(min(end - size, _READ_SIZE))):
            size += len(part)
            if size <= self._verifier.max_body:
                body += part
        self._verifier.check_size(size)
        if length and not body:
            detail = "the body was read before RequireCaller; put RequireCaller outside the middleware that reads it"
            raise Rejection(detail, HTTPStatus.INTERNAL_SERVER_ERROR)
        return bytes(body)


class _Request(Request):
    """A request whose headers a WSGI server has renamed and joined."""

    def __init__(self, environ: _Environ) -> None:
        uri = environ.get("RAW_URI") or environ.get("REQUEST_URI")
        if not uri:
            detail = "the WSGI server sets neither RAW_URI nor REQUEST_URI; use a server such as gunicorn or waitress"
            raise Rejection(detail, HTTPStatus.INTERNAL_SERVER_ERROR)
        # The node has checked its policies for the whole path, and gunicorn would strip this prefix from it.
        if "HTTP_SCRIPT_NAME" in environ:
            raise Rejection("the header script_name would change the signed path; remove it")
        headers = {
            key.removeprefix("HTTP_").lower().replace("_", "-"): [value]
            for key, value in environ.items()
            if key.startswith("HTTP_") or key == "CONTENT_TYPE"
        }
        path, _, query = uri.partition("?")
        super().__init__(environ["REQUEST_METHOD"], path, query, headers)

    def readings(self, name: str) -> Sequence[Lines]:
        # WSGI has one name for x-id and x_id.
        lines = self.headers.get(name.replace("_", "-"))
        if lines is None:
            # waitress removes this header. The node sends one of these two values.
            return [["http"], ["https"]] if name == "x-forwarded-proto" else []
        # gunicorn and Werkzeug join repeated headers with a bare comma, which a single value may contain too.
        split = re.split(",(?! )", lines[0])
        return [lines, split] if len(split) > 1 and not name.startswith("cmtp-") else [lines]


_READ_SIZE = 256 * 1024
# The largest `body-max` of a node.
_MAX_DROPPED = 128 * 1024 * 1024
