"""Iterators over subscriptions, watches and response bodies."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from . import _native
from ._arguments import to_timeout
from ._errors import CmtpError
from ._values import Duration
from ._wait import run, run_async, timed_out, wait_async

if TYPE_CHECKING:
    from typing import Self

T = TypeVar("T")


class _Reader(Generic[T]):
    """Has at most one native read, which all readers wait for.

    It continues when a wait is interrupted, because cancelling it could lose the item that it has taken.
    """

    def __init__(self, native: _native.Stream, convert: Callable[[Any], T]) -> None:
        self._native, self._convert = native, convert
        self._lock = threading.Lock()
        self._pending: _native.Operation[Any] | None = None
        # The native stream only ends after an error, which would look like a normal end.
        self._error: CmtpError | None = None

    def _read(self) -> _native.Operation[Any]:
        with self._lock:
            if self._error:
                raise self._error.with_traceback(None)
            self._pending = self._pending or self._native.next()
            return self._pending

    def _claim(self, read: _native.Operation[Any]) -> tuple[bool, T | None]:
        """Returns whether this reader is the first to see that `read` has ended, and if so its item."""
        with self._lock:
            if self._pending is not read:
                return False, None
            self._pending = None
            try:
                item = read.result()
            except CmtpError as error:
                self._error = error
                raise
        return True, None if item is None else self._convert(item)

    def _close(self) -> None:
        self._native.close()
        self._pending = None


class Stream(_Reader[T]):
    """An iterator and a context manager. It ends when it or its node is closed.

    Once it has failed, each read raises that error.
    """

    def get(self, timeout: Duration | None = None) -> T | None:
        """Returns the next item, or `None` at the end. `Timeout` and Ctrl-C lose no item."""
        timeout, start = to_timeout(timeout), time.monotonic()
        while (read := self._read()).wait(_left(timeout, start)):
            is_first, item = self._claim(read)
            if is_first:
                return item
        raise timed_out(timeout)

    def close(self) -> None:
        """Ends the stream, also for a thread that waits for an item."""
        self._close()

    def _started(self) -> Self:
        run(self._native.ready())
        return self

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        item = self.get()
        if item is None:
            raise StopIteration
        return item

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class AsyncStream(_Reader[T]):
    """An asynchronous iterator. It starts with `async with`, or else with the first read."""

    # Ends with the wait of the task that is reading. A native read can wake only one task.
    _turn: asyncio.Future[None] | None = None

    async def get(self, timeout: Duration | None = None) -> T | None:
        """Returns the next item, or `None` at the end. `Timeout` and cancellation lose no item."""
        timeout, start = to_timeout(timeout), time.monotonic()
        while self._turn and not self._turn.done():
            done, _ = await asyncio.wait([self._turn], timeout=_left(timeout, start))
            if not done:
                raise timed_out(timeout)
        self._turn = turn = asyncio.get_running_loop().create_future()
        try:
            while await wait_async(read := self._read(), _left(timeout, start)):
                is_first, item = self._claim(read)
                if is_first:
                    return item
            raise timed_out(timeout)
        finally:
            turn.set_result(None)

    async def aclose(self) -> None:
        """Ends the stream, also for a task that waits for an item."""
        self._close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        item = await self.get()
        if item is None:
            raise StopAsyncIteration
        return item

    async def __aenter__(self) -> Self:
        await run_async(self._native.ready())
        return self

    async def __aexit__(self, *exception: object) -> None:
        self._close()


def _left(timeout: float | None, start: float) -> float | None:
    return None if timeout is None else max(0, start + timeout - time.monotonic())
