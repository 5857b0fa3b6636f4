"""Checks and conversions of the arguments that users pass. The native module's own errors name its internals."""

import json
import math
import re
import reprlib
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from os import PathLike
from typing import Any

from . import _native
from ._errors import UsageError
from ._values import (
    Data,
    Delete,
    Duration,
    Event,
    Fields,
    FilePath,
    Position,
    Put,
    Record,
    Start,
    to_micros,
)


def invalid(option: str, value: object, expected: str) -> UsageError:
    return UsageError(f"invalid {option} {reprlib.repr(value)}; expected {expected}")


def wrong_type(option: str, value: object, expected: str) -> UsageError:
    """Does not show the value, which may be confidential."""
    return UsageError(f"invalid {option} of type {type(value).__name__}; expected {expected}")


def text(option: str, value: str) -> str:
    if not isinstance(value, str):
        raise wrong_type(option, value, "a string")
    return value


def optional_text(option: str, value: str | None) -> str | None:
    return None if value is None else text(option, value)


def unsigned(option: str, value: int) -> int:
    if not isinstance(value, int) or not 0 <= value < 2**64:
        raise invalid(option, value, "an integer, 0 or more")
    return value


def optional_unsigned(option: str, value: int | None) -> int | None:
    return None if value is None else unsigned(option, value)


def optional_path(option: str, value: FilePath | None) -> FilePath | None:
    if not isinstance(value, str | PathLike | None):
        raise wrong_type(option, value, "a path")
    return value


def api_arguments(
    api: str, proofs: FilePath | None, tsa: str | None, witnesses: FilePath | None
) -> tuple[str, FilePath | None, str | None, FilePath | None]:
    return text("api", api), optional_path("proofs", proofs), optional_text("tsa", tsa), optional_path("witnesses", witnesses)


def to_bytes(data: Data) -> bytes:
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    raise wrong_type("data", data, "bytes or a string, such as json.dumps(value)")


def to_events(events: Iterable[Data]) -> list[bytes]:
    # A string is iterable too, and would become one event for each character.
    if not isinstance(events, Iterable) or isinstance(events, str | bytes | bytearray | memoryview):
        raise wrong_type("events", events, "a list of bytes or strings")
    return [to_bytes(data) for data in events]


def to_module(module: bytes) -> bytes:
    if not isinstance(module, bytes | bytearray | memoryview):
        raise wrong_type("module", module, "the bytes of a WebAssembly file")
    return bytes(module)


def to_fields(fields: Fields | None) -> list[tuple[str, str]]:
    if fields is None:
        return []
    if not isinstance(fields, Mapping):
        raise wrong_type("fields", fields, "a dict")
    return [(text("field name", name), str(value)) for name, value in fields.items()]


def to_json(value: object) -> str:
    try:
        return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    except (TypeError, ValueError) as error:
        raise UsageError(f"an argument can't be written as JSON: {error}") from None


def to_args(values: list[Any] | tuple[Any, ...] | None) -> str | None:
    if values is not None and not isinstance(values, list | tuple):
        raise wrong_type("args", values, "a list")
    return None if values is None else to_json(values)


def to_change(change: Put | Delete) -> Record:
    if not isinstance(change, Put | Delete):
        raise wrong_type("change", change, "cmtp.Put(data) or cmtp.Delete()")
    put = change if isinstance(change, Put) else None
    return {
        "data": put and to_bytes(put.data),
        "if_version": optional_unsigned("if_version", change.if_version),
        "content_type": put and optional_text("content_type", put.content_type),
        "ttl": None if put is None or put.ttl is None else to_seconds("ttl", put.ttl),
    }


def to_changes(changes: Mapping[str, Put | Delete]) -> list[tuple[str, Record]]:
    if not isinstance(changes, Mapping):
        raise wrong_type("changes", changes, "a dict from keys to changes")
    return [(text("key", key), to_change(change)) for key, change in changes.items()]


def to_seconds(option: str, duration: Duration) -> int:
    """Rounds up, because the node counts whole seconds."""
    return math.ceil(_seconds(option, duration))


def to_timeout(timeout: Duration | None) -> float | None:
    return None if timeout is None else _seconds("timeout", timeout)


def to_concurrency(concurrency: int) -> int:
    if not isinstance(concurrency, int) or not 1 <= concurrency <= 1000:
        raise invalid("concurrency", concurrency, "1 to 1000")
    return concurrency


def to_start(start: object, also: str = "") -> tuple[int | None, int | None]:
    """Returns an event's number or a time in microseconds, or neither for now."""
    if isinstance(start, datetime):
        return None, to_micros(start)
    if start in ("now", "first"):
        return (1 if start == "first" else None), None
    if isinstance(start, int):
        return unsigned("position", start), None
    raise invalid("position", start, f"'now', 'first', {also}an integer or a datetime")


def to_sequences(events: tuple[Event | int, ...]) -> list[int]:
    sequences = [event.sequence if isinstance(event, Event) else event for event in events]
    for sequence in sequences:
        if not isinstance(sequence, int):
            raise wrong_type("event", sequence, "events or their numbers, as separate arguments")
    return [unsigned("event", sequence) for sequence in sequences]


def open_connection(
    url: str | None, login: bool, home: FilePath | None, persona: str | None, token: str | None
) -> "_native.Operation[_native.Node]":
    if not isinstance(login, bool):
        raise invalid("login", login, "True or False")
    persona, token = optional_text("persona", persona), optional_text("token", token)
    return _native.connect(optional_text("url", url), optional_path("home", home), persona, token, login)


def open_subscription(node: _native.Node, channel: str, start: Start | Position | str) -> _native.Stream:
    channel = text("channel", channel)
    # Without the `@`, "7" could mean at that event or after it.
    stored = isinstance(start, Position | str) and re.fullmatch(r"([0-9]{1,19})@([0-9]{0,18})", str(start))
    if stored:
        return node.resume(channel, int(stored[1]), int(stored[2]) if stored[2] else None)
    return node.subscribe(channel, *to_start(start, also="str(event.position), "))


def _seconds(option: str, duration: Duration) -> float:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(seconds, int | float) or not 0 <= seconds < 2**63:
        raise invalid(option, duration, "seconds or a timedelta, 0 or more")
    return seconds
