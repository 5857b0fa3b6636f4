"""The check of a node's signature on an HTTP request (RFC 9421), for the ASGI and WSGI middleware."""

import base64
import hashlib
import hmac
import itertools
import json
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus

from ._jwks import KeySet, Source
from ._native import verify_ed25519

# The default of the node's `body-max`.
MAX_BODY = 16 * 1024 * 1024

# A header's values, one for each line. Text is Latin-1, so a character is a byte.
Lines = Sequence[str]


@dataclass(frozen=True)
class Caller:
    """The node's signed statement about a request."""

    caller: str
    """The caller's DID. Behind a shared door, it is the door's."""
    node: str
    """The node's DID."""
    user: str | None
    """The user of a shared door or of a login, such as `api_key/dashboard`."""
    peer: str | None
    """The DID of the node that forwarded the call."""
    target: str
    """The requested target, such as `0xSW:orders:7`."""
    action: str
    """`read` or `write`."""
    service: str
    """The route's pattern, with the read opcode."""
    message_id: str
    """The request's ID, in hexadecimal."""
    origin: str
    """The hash of the request's first layer, which also appears in the proof."""
    idempotency_key: str | None
    """For a write, a key that is the same if the write is repeated."""


class Rejection(Exception):
    """The response to a request that must not reach the application."""

    def __init__(self, detail: str, status: HTTPStatus = HTTPStatus.FORBIDDEN) -> None:
        super().__init__(detail)
        self.status = status
        self.body = json.dumps({"title": status.phrase, "status": status.value, "detail": detail}).encode()
        self.headers = [("content-type", "application/problem+json"), ("content-length", str(len(self.body)))]


class Request:
    """A request's head, with a signature that is well formed but not yet verified."""

    def __init__(self, method: str, path: str, query: str, headers: Mapping[str, Lines]) -> None:
        self.headers = headers
        self._derived = {"@method": method, "@path": path, "@query": f"?{query}"}
        if "signature" not in headers or "signature-input" not in headers:
            raise Rejection("the request is not signed; call through the node, and set `sign` or `secret` on its route")
        given = _INPUT.fullmatch(self.header("signature-input") or "")
        signature = _SIGNATURE.fullmatch(self.header("signature") or "")
        if not given or not signature:
            raise Rejection("the signature is not in the node's format")
        self.signature = base64.b64decode(signature[1])
        self._parameters = given["parameters"]
        components = _COMPONENT.findall(given["components"])
        # Each covered name, and its parameter: `;bs` or nothing.
        self.covered: dict[str, str] = dict(components)
        values = {name: value.strip('"') for name, value in _PARAMETER.findall(given["values"])}
        expires = re.fullmatch("[0-9]{1,15}", values.get("expires", ""))
        if len(self.covered) < len(components) or values.get("tag") != "cmtp" or not expires:
            raise Rejection("the signature is not in the node's format")
        self.expires = int(expires[0])
        self.key_id: str = values.get("keyid", "")
        self.algorithm: str = values.get("alg", "")

    def header(self, name: str) -> str | None:
        """Returns a header's lines as one value (RFC 9421, section 2.1)."""
        return _join(self.headers[name], "") if name in self.headers else None

    def readings(self, name: str) -> Sequence[Lines]:
        """Returns the lines that the node may have sent for a header, the most likely first."""
        return [self.headers[name]] if name in self.headers else []

    def signature_bases(self) -> Iterator[bytes]:
        """Yields the text that the node signed (RFC 9421, section 2.5), for each reading of the headers."""
        choices = []
        for name, parameter in self.covered.items():
            derived = self._derived.get(name)
            values = [derived] if derived else [_join(lines, parameter) for lines in self.readings(name)]
            if not values:
                raise Rejection(f"the signed header {name} is missing; a proxy or the server may have dropped it")
            choices.append([f'"{name}"{parameter}: {value}' for value in values])
        choices.append([f'"@signature-params": {self._parameters}'])
        for lines in itertools.islice(itertools.product(*choices), _MAX_READINGS):
            yield "\n".join(lines).encode("latin-1")


class Verifier:
    """The checks of one service: first of a request's head, so that only the node can make it buffer a body."""

    def __init__(self, *, service: str, jwks: Source | None, secret: str | bytes | None, max_body: int) -> None:
        if isinstance(service, str) and _API_NAME.fullmatch(service):
            service = f"0xS:{service}:**"
        if not isinstance(service, str) or not service.startswith("0x"):
            raise ValueError(f"service is {service!r}; pass the API's name, such as 'orders', or the route's pattern")
        if (jwks is None) == (secret is None):
            raise ValueError("pass either jwks, for a route with `sign = true`, or secret, for a route with `secret`")
        if not isinstance(max_body, int) or max_body < 0:
            raise ValueError(f"max_body is {max_body!r}; pass a number of bytes")
        self.max_body = max_body
        self.key_set = None if jwks is None else KeySet(jwks)
        self._service = service
        self._secret = b"" if secret is None else _read_secret(secret)

    def check_head(self, request: Request) -> Caller:
        """Verifies everything but the body. Refresh `key_set` first."""
        # [HTP-7] The signature MUST cover the method, path, query, digest and the node's headers.
        present = (name for name in request.headers if _RESERVED.match(name) or _is_override(name))
        for name in (*_REQUIRED, *present):
            if name not in request.covered:
                raise Rejection(f"the signature does not cover {name}")
        self._check_signature(request)
        if time.time() >= request.expires:
            raise Rejection(f"the signature expired at {request.expires}; check the clocks of the node and the service")
        caller = Caller(
            caller=request.header("cmtp-caller") or "",
            node=request.header("cmtp-node") or "",
            user=request.header("cmtp-user"),
            peer=request.header("cmtp-peer"),
            target=request.header("cmtp-target") or "",
            action=request.header("cmtp-action") or "",
            service=request.header("cmtp-service") or "",
            message_id=request.header("cmtp-message-id") or "",
            origin=request.header("cmtp-origin") or "",
            idempotency_key=_idempotency_key(request),
        )
        if caller.service != self._service:
            raise Rejection(f"the request is for the service {caller.service}, not {self._service}")
        return caller

    def check_size(self, size: int) -> None:
        """Rejects a body of this many bytes if it exceeds the limit."""
        if size > self.max_body:
            detail = f"the body exceeds {self.max_body} bytes; send less, or raise the service's max_body"
            raise Rejection(detail, HTTPStatus(413))

    def check_body(self, request: Request, body: bytes) -> None:
        """Compares the body with the signed digest (RFC 9530)."""
        digest = base64.b64encode(hashlib.sha256(body).digest()).decode()
        if request.header("content-digest") != f"sha-256=:{digest}:":
            raise Rejection("the body does not match the signed content-digest")

    def _check_signature(self, request: Request) -> None:
        algorithm, setting = ("hmac-sha256", "secret") if self.key_set is None else ("ed25519", "sign = true")
        if request.algorithm != algorithm:
            raise Rejection(f"the signature's algorithm is not {algorithm}; set `{setting}` on the node's route")
        bases, signature = request.signature_bases(), request.signature
        if self.key_set is None:
            results = (hmac.compare_digest(hmac.digest(self._secret, base, "sha256"), signature) for base in bases)
        elif key := self.key_set.keys.get(request.key_id):
            results = (verify_ed25519(key, base, signature) for base in bases)
        elif self.key_set.keys:
            raise Rejection("the signature's key is unknown; if the node has a new key, update the service's jwks")
        else:
            raise Rejection("the service can't load the node's keys; see its log", HTTPStatus.SERVICE_UNAVAILABLE)
        if not any(results):
            raise Rejection("the signature is invalid")


def _is_override(name: str) -> bool:
    """[HTP-19] Whether a framework may replace the signed method or path with this header."""
    return re.sub("[^a-z0-9]", "-", name) in _OVERRIDES


def _join(lines: Lines, parameter: str) -> str:
    values = [line.strip(" \t") for line in lines]
    if parameter:
        # RFC 9421, section 2.1.3
        values = [f":{base64.b64encode(value.encode('latin-1')).decode()}:" for value in values]
    return ", ".join(values)


def _read_secret(secret: str | bytes) -> bytes:
    """Trims a secret as the node trims its file."""
    data = (secret.encode() if isinstance(secret, str) else secret).removeprefix(b"\xef\xbb\xbf").strip()
    if len(data) < 32:
        raise ValueError(f"secret has {len(data)} bytes, but needs 32 or more; pass the content of the route's secret file")
    return data


_REQUIRED = (
    *("@method", "@path", "@query", "content-digest"),
    *("cmtp-node", "cmtp-caller", "cmtp-message-id", "cmtp-target"),
    *("cmtp-action", "cmtp-deadline", "cmtp-service", "cmtp-origin"),
)
_OVERRIDES = (
    *("x-http-method", "x-http-method-override", "x-method-override"),
    *("x-original-url", "x-rewrite-url", "script-name", "path-info"),
)
# Frameworks read other punctuation as a hyphen.
_RESERVED = re.compile(r"cmtp[^a-z0-9]|idempotency[^a-z0-9]key$")
_COMPONENT = re.compile(r'"([^" ]+)"(;bs)?')
_PARAMETER = re.compile(r';([a-z]+)=([0-9]{1,15}|"[^"\\]*")')
_INPUT = re.compile(
    rf"cmtp=(?P<parameters>\((?P<components>{_COMPONENT.pattern}(?: {_COMPONENT.pattern})*)\)"
    rf"(?P<values>(?:{_PARAMETER.pattern})+))"
)
# Base64 of an HMAC-SHA256 or an Ed25519 signature.
_SIGNATURE = re.compile(r"cmtp=:([A-Za-z0-9+/]{43}=|[A-Za-z0-9+/]{86}==):")
_API_NAME = re.compile(r"(?!0x)[A-Za-z0-9][A-Za-z0-9._-]*")
# Each reading costs a signature check, and anyone can send ambiguous headers.
_MAX_READINGS = 16


def _idempotency_key(request: Request) -> str | None:
    """Returns the request's key. A write without one gets a hash of its caller and its ID."""
    key = request.header("idempotency-key")
    if key is not None or request.header("cmtp-action") != "write":
        return key
    digest = hashlib.sha256(f"{request.header('cmtp-caller')} {request.header('cmtp-message-id')}".encode())
    return base64.urlsafe_b64encode(digest.digest()).decode().rstrip("=")
