"""Iterators over subscriptions, watches and response bodies."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from . import _native
from ._wait import Connection, run, run_async, timed_out, wait_async

if TYPE_CHECKING:
    from typing import Self

T = TypeVar("T")


class _Reader(Generic[T]):
    def __init__(
        self, native: _native.Stream, convert: Callable[[Any], T], connection: Connection
    ) -> None:
        self._native, self._convert, self._connection = native, convert, connection
        # Reads whose wait was interrupted. Cancelling one could lose the item that it has taken.
        self._pending: deque[_native.Operation[Any]] = deque()

    def _read(self) -> _native.Operation[Any]:
        try:
            return self._pending.popleft()
        except IndexError:
            return self._native.next()

    def _item(self, read: _native.Operation[Any]) -> T | None:
        item = read.result()
        return None if item is None else self._convert(item)

    def _close(self) -> None:
        self._native.close()
        self._pending.clear()


class Stream(_Reader[T]):
    """An iterator and a context manager. It ends when it or its node is closed."""

    def get(self, timeout: float | None = None) -> T | None:
        """Returns the next item, or `None` at the end. `Timeout` and Ctrl-C lose no item."""
        read = self._read()
        try:
            if not read.wait(timeout):
                raise timed_out(timeout)
        except BaseException:
            self._pending.append(read)
            raise
        return self._item(read)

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

    async def get(self, timeout: float | None = None) -> T | None:
        """Returns the next item, or `None` at the end. `Timeout` and cancellation lose no item."""
        read = self._read()
        try:
            if not await wait_async(read, timeout):
                raise timed_out(timeout)
        except BaseException:
            self._pending.append(read)
            raise
        return self._item(read)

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
