"""Waiting for native operations, in a thread or in an asyncio event loop.

The native threads never take the GIL. They put the key of each finished operation into the loop's
queue, and the loop resolves a whole batch with one wake-up.
"""

from __future__ import annotations

import asyncio
import atexit
import itertools
import os
from typing import TypeVar
from weakref import WeakKeyDictionary

from . import _native
from ._errors import Timeout

T = TypeVar("T")


def run(operation: _native.Operation[T], timeout: float | None = None) -> T:
    """Blocks for the result. Ctrl-C and the timeout cancel the operation."""
    try:
        if not operation.wait(timeout):
            raise timed_out(timeout)
    except BaseException:
        operation.cancel()
        raise
    return operation.result()


async def run_async(operation: _native.Operation[T], timeout: float | None = None) -> T:
    """Awaits the result. Cancellation and the timeout cancel the operation."""
    try:
        if not await wait_async(operation, timeout):
            raise timed_out(timeout)
    except BaseException:
        operation.cancel()
        raise
    return operation.result()


async def wait_async(operation: _native.Operation[object], timeout: float | None) -> bool:
    """Returns whether the operation has ended in time. It continues otherwise."""
    loop = asyncio.get_running_loop()
    waiters = _waiters.get(loop) or _waiters.setdefault(loop, _Waiters(loop))
    key = next(waiters.keys)
    if not operation.notify(waiters.queue, key):
        return True
    waiters.futures[key] = loop.create_future()
    timer = None if timeout is None else loop.call_later(timeout, waiters.resolve, key, False)
    try:
        return await waiters.futures[key]
    finally:
        del waiters.futures[key]
        if timer is not None:
            timer.cancel()


def timed_out(timeout: float | None) -> Timeout:
    return Timeout(f"nothing arrived within {timeout} s")


class _Waiters:
    """The operations that one event loop waits for. It must not refer to the loop while idle."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.queue = _native.Queue()
        self.keys = itertools.count()
        self.futures: dict[int, asyncio.Future[bool]] = {}
        loop.add_reader(self.queue.fileno(), self.drain)

    def drain(self) -> None:
        for key in self.queue.drain():
            self.resolve(key, True)

    def resolve(self, key: int, has_ended: bool) -> None:
        future = self.futures.get(key)
        if future is not None and not future.done():
            future.set_result(has_ended)


@atexit.register
def _close_all() -> None:
    """Completes the proofs of streams, and frees the events that group members hold."""
    if closing := _native.close_all():
        run(closing)


_waiters: WeakKeyDictionary[asyncio.AbstractEventLoop, _Waiters] = WeakKeyDictionary()
# A child that reuses its parent's loop would share the queue's socket.
os.register_at_fork(after_in_child=_waiters.clear)
