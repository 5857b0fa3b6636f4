"""Middleware that admits only the NATS requests that a node signed. See cmtp-spec/spec/11-nats.md."""

import base64
import hashlib
import json
import re
import struct
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Protocol, TypeVar

from ._errors import VerificationError
from ._native import verify_ed25519

__all__ = ["Caller", "RequireCaller"]


@dataclass(frozen=True)
class Caller:
    """The node's signed statement about a NATS request."""

    caller: str
    """The caller's DID, or else the same as `user`."""
    user: str | None
    """The user of the gateway or of a shared door, such as `api_key/dashboard`."""
    peer: str | None
    """The DID of the node that forwarded the call."""
    target: str
    """The requested target, such as `0xSW:orders:create`."""
    action: str
    """`read` or `write`."""
    message_id: str
    """The request's ID, in hexadecimal."""
    deadline: float
    """The time at which the request expires, as `time.time()` counts it."""
    query: str = ""
    """The text after `?` in the URL, still percent-encoded."""
    method: str | None = None
    """The HTTP method, if the route has `methods`."""
    groups: tuple[str, ...] | None = None
    """The caller's groups, if the route lists `cmtp-groups` under `headers`."""
    for_: str | None = None
    """In an inner call, the user or DID that made the outermost call."""
    via: str = field(default="", repr=False)
    """The text to put before the subject of an inner call. It is secret, and empty unless the route has `calls`."""


class _Request(Protocol):
    """The part of `nats.micro.Request` that the middleware uses."""

    @property
    def subject(self) -> str: ...
    @property
    def headers(self) -> Mapping[str, str] | None: ...
    @property
    def data(self) -> bytes: ...
    async def respond_error(self, code: str, description: str) -> None: ...


_R = TypeVar("_R", bound=_Request)


class RequireCaller:
    """A decorator for the handlers of a nats-py micro service. It passes the `Caller` as a second argument.

        signed = cmtp.nats.RequireCaller(node="did:key:z6Mk…")

        @signed
        async def hello(request, caller): ...

    A request without a valid signature gets 403 and never reaches the handler. Use one instance for
    all handlers, because it remembers the node's newest keys.

    Args:
        node: The node's DID, which `cmtpd did` prints.
    """

    def __init__(self, *, node: str) -> None:
        self._node = node
        self._keys = _LayerKeys(node)

    def __call__(self, handler: Callable[[_R, Caller], Awaitable[None]]) -> Callable[[_R], Awaitable[None]]:
        async def checked(request: _R) -> None:
            try:
                caller = self.verify(request.subject, request.headers, request.data)
            except VerificationError as error:
                await request.respond_error("403", str(error))
            else:
                await handler(request, caller)

        return checked

    def verify(self, subject: str, headers: Mapping[str, str] | None, data: bytes) -> Caller:
        """Returns the caller of any NATS message. Raises `cmtp.VerificationError` if it is forged or has expired."""
        if not headers or "cmtp-signature" not in headers:
            raise VerificationError("the request is not signed; call through the node, on a route without `sign = false`")
        if headers.get("cmtp-node") != self._node:
            raise VerificationError("the request is from another node; compare the service's DID for it with `cmtpd did`")
        # [NAT-24] A user's request has `cmtp-user` in place of `cmtp-caller`, and the use `user`.
        use = "user" if "cmtp-user" in headers else "caller"
        # [NAT-23] The signature covers the subject, the payload's digest and the headers.
        names = sorted(name for name in headers if not _UNSIGNED.match(name))
        lines = [subject, hashlib.sha256(data).hexdigest(), *(f"{name}: {headers[name]}" for name in names)]
        # With a line feed in a header, two requests would have the same text.
        if any("\n" in line for line in lines):
            raise VerificationError("the request's headers are not in the node's format")
        text = "".join(f"{line}\n" for line in lines).encode(errors="surrogatepass")
        signature = _from_base64(headers["cmtp-signature"])
        now = time.time_ns() // 1000
        self._keys.update(_from_base64(headers.get("cmtp-keys", "")))
        if not any(_has_signed(key, use, text, signature) for key in self._keys.valid_at(now)):
            raise VerificationError("the signature is not the node's, the request was changed, or the node is older than this package")
        deadline = int(headers["cmtp-deadline"])
        if now >= deadline:
            raise VerificationError("the request has expired; check the clocks of the node and the service")
        return Caller(
            caller=headers[f"cmtp-{use}"],
            user=headers.get("cmtp-user"),
            peer=headers.get("cmtp-peer"),
            target=headers["cmtp-target"],
            action=headers["cmtp-action"],
            message_id=headers["cmtp-message-id"],
            deadline=deadline / 1_000_000,
            # [NAT-50]
            query=headers.get("cmtp-query", ""),
            method=headers.get("cmtp-method"),
            groups=tuple(json.loads(headers["cmtp-groups"])) if "cmtp-groups" in headers else None,
            for_=headers.get("cmtp-for"),
            via=headers.get("cmtp-via", ""),
        )


class _LayerKeys:
    """The layer keys in the newest key list that a node has sent. See cmtp-spec/spec/13-receipts.md."""

    def __init__(self, node: str) -> None:
        self._root = _key_of(node)
        self._number = -1
        self._rows: list[tuple[int, bytes, int, int]] = []

    def update(self, key_list: bytes) -> None:
        """[RCP-17] Adopts a list if it is newer, and the root key has signed it."""
        signed = key_list[:-64]
        if len(signed) < _LIST_HEAD.size:
            return
        root, number, _count = _LIST_HEAD.unpack_from(signed)
        if root == self._root and number > self._number and _has_signed(root, "keys", signed, key_list[-64:]):
            self._rows = list(_LIST_ROW.iter_unpack(signed[_LIST_HEAD.size :]))
            self._number = number

    def valid_at(self, now: int) -> list[bytes]:
        return [key for use, key, start, end in self._rows if use == _LAYER_KEY and start <= now < end]


def _key_of(did: str) -> bytes:
    if not isinstance(did, str) or not re.fullmatch(f"did:key:z6Mk[{_BASE58}]{{44}}", did):
        raise ValueError(f"node is {did!r}; pass the DID that `cmtpd did` prints")
    number = 0
    for digit in did.removeprefix("did:key:z"):
        number = number * 58 + _BASE58.index(digit)
    return number.to_bytes(34, "big")[2:]


def _has_signed(key: bytes, use: str, payload: bytes, signature: bytes) -> bool:
    return verify_ed25519(key, f"cmtp/0 {use}\0".encode() + payload, signature)


def _from_base64(text: str) -> bytes:
    """Returns no bytes for malformed text, which then fails verification."""
    try:
        return base64.b64decode(text)
    except ValueError:
        return b""


_UNSIGNED = re.compile(r"Nats-|cmtp-(keys|signature)\Z")
_BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
_LIST_HEAD = struct.Struct(">32sQB")
_LIST_ROW = struct.Struct(">B32sQQ")
_LAYER_KEY = 3
