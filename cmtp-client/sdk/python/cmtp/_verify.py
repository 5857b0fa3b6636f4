"""Offline verification."""

import json
from dataclasses import dataclass, field
from datetime import datetime
from io import BytesIO
from os import PathLike
from pathlib import Path
from typing import Any, BinaryIO

from . import _native
from ._arguments import optional_text, to_bytes, to_fields, wrong_type
from ._errors import CmtpError
from ._values import Data, Fields, FilePath, time_of


@dataclass(frozen=True)
class Exchange:
    """An authentic request and response. An attribute is `None` if it is absent or withheld."""

    node: str
    caller: str
    peer: str | None
    """The peer whose signature was checked."""
    user: str | None
    """The user of a shared door, which is then the caller."""
    target: str | None
    args: list[Any] | None
    id: str | None
    time: datetime | None
    """The time of admission, by the node's clock."""
    status: int
    is_cut: bool
    """Whether the response is a stream that ended early."""
    method: str | None
    path: str | None
    query: str | None
    request: bytes | None = field(repr=False)
    """The request's body. For a streamed upload or a WebSocket, it is set only if the proof has all of it."""
    body: bytes | None = field(repr=False)
    api: str | None = None
    """The name of the API that `method` and `path` were for."""
    caveats: list[str] = field(default_factory=list, hash=False)
    """Facts that limit what the proof shows, such as that the API did not receive the request."""


def verify(
    proof: bytes | FilePath,
    *,
    node: str,
    asked: str | None = None,
    data: Data | None = None,
    method: str | None = None,
    fields: Fields | None = None,
    id: str | None = None,
    by: str | None = None,
    peer: str | None = None,
    key_list: bytes | FilePath | None = None,
) -> Exchange:
    """Verifies a proof or the file with one, and raises `VerificationError` unless it is authentic.

    An authentic proof may have an error status, or be the response to another request. Check
    `status`, and pass `asked`.

    Args:
        node: The DID of the node. Get it from its operator, never from the proof.
        asked: The request's target, or an API with its path, such as `orders/v1/orders?page=2`.
            The request must then have exactly `data`, `method` and `fields`, except for the
            headers that HTTP clients add by themselves.
        id: The request's message id.
        by: The caller's DID.
        peer: The DID of the peer that must have served `asked`.
        key_list: The node's latest key list or its file, which reveals a compromised signing key.
    """
    if not isinstance(node, str):
        raise wrong_type("node", node, "the DID that you trust, such as node.did")
    texts = {"node": node, "asked": asked, "method": method, "id": id, "by": by, "peer": peer}
    options: dict[str, Any] = {
        **{name: optional_text(name, value) for name, value in texts.items()},
        "data": None if data is None else to_bytes(data),
        "fields": to_fields(fields),
        "key_list": None,
    }
    if key_list is not None:
        with _open("key_list", key_list, "bytes or a path") as file:
            options["key_list"] = file.read()
    try:
        with _open("proof", proof, "bytes or a path, such as response.proof or proof_of(response).read()") as file:
            text, request, response = _native.verify_proof(file, options)
    except CmtpError as error:
        is_about_asked = str(error).startswith(("invalid asked", "not the response"))
        if is_about_asked and asked and asked.startswith(("/", "http://", "https://")):
            error.args = (f"{error}; start asked with the API's name, as in orders/v1/orders/7",)
        raise
    summary = json.loads(text)
    summary["args"] = summary["args"] and json.loads(summary["args"])
    summary["time"] = time_of(summary["time"])
    return Exchange(**summary, request=request, body=response)


def _open(option: str, value: bytes | FilePath, expected: str) -> BinaryIO:
    if isinstance(value, str | PathLike):
        return Path(value).open("rb")
    if isinstance(value, bytes | bytearray | memoryview):
        return BytesIO(bytes(value))
    raise wrong_type(option, value, expected)
