"""The proof of a request that an HTTP client has sent to an API."""

import asyncio
from pathlib import Path

from . import _native
from ._arguments import wrong_type
from ._errors import UsageError
from ._values import FilePath
from ._wait import run, run_async

NOT_CONNECTED = "timed out connecting to the node; the request was not sent"


class ApiProof:
    """A proof in the directory of proofs. That of a stream is complete once the stream has ended."""

    def __init__(self, native: _native.StoredProof) -> None:
        self._native = native

    @property
    def id(self) -> str:
        """The message id, which `cmtp proofs` lists."""
        return self._native.id

    @property
    def path(self) -> Path:
        """The stored file."""
        return self._native.path

    def read(self) -> bytes:
        """Returns the proof. After a stream was closed early, this waits for its signed end."""
        return run(self._native.read())

    def save(self, path: FilePath) -> None:
        """Copies the proof to a file, atomically."""
        _native.save(path, self.read())

    async def aread(self) -> bytes:
        """Like `read`, without blocking the event loop."""
        return await run_async(self._native.read())

    async def asave(self, path: FilePath) -> None:
        """Like `save`, without blocking the event loop."""
        await asyncio.to_thread(_native.save, path, await self.aread())

    def __repr__(self) -> str:
        return f"<cmtp.ApiProof {self.id}>"


def proof_of(response: object) -> ApiProof:
    """Returns the proof of a response of httpx or requests, sent through `transport` or `adapter`.

    Raises `UsageError` if it has none, as when the request was rejected before it was sent.
    """
    status = getattr(response, "status_code", None)
    if status is None:
        raise wrong_type("response", response, "one from httpx or requests")
    proof = getattr(response, "extensions", {}).get("cmtp") or getattr(response, "cmtp", None)
    if not isinstance(proof, ApiProof):
        raise UsageError(
            f"this response (status {status}) has no proof; "
            "it did not pass through a node's transport or adapter, or the node did not sign it"
        )
    return proof
