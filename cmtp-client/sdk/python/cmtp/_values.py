"""The values that both interfaces take and return, and their creation from native results."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from os import PathLike
from typing import Any, Literal, NamedTuple, TypeAlias

from . import _native

Data: TypeAlias = bytes | bytearray | memoryview | str
FilePath: TypeAlias = str | PathLike[str]
Fields: TypeAlias = Mapping[str, str | int]
Duration: TypeAlias = float | timedelta
Record: TypeAlias = dict[str, Any]
Start: TypeAlias = Literal["now", "first"] | int | datetime


class Response:
    """A response whose signature has been verified. Its status is below 400."""

    __slots__ = ("_native",)

    def __init__(self, native: _native.Response) -> None:
        self._native = native

    @property
    def status(self) -> int:
        return self._native.status()

    @property
    def body(self) -> bytes:
        return self._native.body()

    @property
    def text(self) -> str:
        """The body, decoded as UTF-8."""
        return self.body.decode()

    @property
    def fields(self) -> dict[str, str]:
        """The response's fields. The values of a repeated field are joined with commas."""
        fields: dict[str, str] = {}
        for name, value in self._native.fields():
            fields[name] = f"{fields[name]}, {value}" if name in fields else value
        return fields

    @property
    def id(self) -> str:
        """The message id, which finds the exchange in the node's journal."""
        return self._native.id()

    @property
    def proof(self) -> bytes:
        """The signed request and response, for `cmtp.verify`."""
        return self._native.proof()

    def json(self) -> Any:
        """Parses the body as JSON."""
        return json.loads(self.body)

    def save(self, path: FilePath) -> None:
        """Writes the proof to a file, atomically."""
        _native.save(path, self.proof)

    def __repr__(self) -> str:
        return f"<cmtp.Response {self.status} {self.id}>"


@dataclass(frozen=True)
class Value:
    """A value in State."""

    data: bytes
    version: int
    content_type: str | None


@dataclass(frozen=True)
class KeyInfo:
    """One version of a key. `size` is `None` for a deletion."""

    key: str
    version: int
    time: datetime | None
    size: int | None
    expires: datetime | None


@dataclass(frozen=True)
class Put:
    """A write in a batch, with the options of `State.put`."""

    data: Data
    if_version: int | None = None
    ttl: Duration | None = None
    content_type: str | None = None


@dataclass(frozen=True)
class Delete:
    """A deletion in a batch."""

    if_version: int | None = None


@dataclass(frozen=True)
class Update:
    """An item of a watch. `caught-up` follows the existing keys, and has no key."""

    kind: Literal["put", "delete", "caught-up"]
    key: str
    version: int
    data: bytes | None
    cause: Literal["erased", "expired"] | None
    """The reason that a value is gone without a deletion."""


class Position(NamedTuple):
    """An event's number and time. A node that starts from a disk snapshot reuses numbers.

    Store it as `str(position)`, which `subscribe` accepts as `start`.
    """

    sequence: int
    time: datetime | None

    def __str__(self) -> str:
        return f"{self.sequence}@{to_micros(self.time) if self.time else ''}"


@dataclass(frozen=True)
class Event:
    """A published event."""

    sequence: int
    time: datetime | None
    data: bytes
    publisher: str | None
    """The publisher's DID."""
    key: str | None
    content_type: str | None
    tries: int
    """In a group, 1 plus the number of times that the event was handed back."""
    is_erased: bool
    missed: range
    """The events just before this one that retention had removed."""
    reason: str | None
    """The reason of a dead letter."""

    @property
    def position(self) -> Position:
        """The `start` of a subscription that continues after this event."""
        return Position(self.sequence, self.time)


def to_micros(time: datetime) -> int:
    """A time without a zone is local, as in the standard library."""
    return max(0, (time.astimezone(timezone.utc) - _EPOCH) // timedelta(microseconds=1))


def event_of(item: Record) -> Event:
    first, last = item["missed"] or (0, -1)
    time = None if item["time"] is None else _EPOCH + timedelta(microseconds=item["time"])
    item.update(time=time, missed=range(first, last + 1))
    return Event(**item)


def update_of(item: Record) -> Update:
    return Update(**item)


def key_info_of(row: Record) -> KeyInfo:
    key = row["target"].partition(":")[2]
    return KeyInfo(key, row["version"], time_of(row["time"]), row["size"], time_of(row["expires"]))


def record_of(text: str) -> Record:
    record: Record = json.loads(text)
    return record


def time_of(text: str | None) -> datetime | None:
    """Parses RFC 3339 in UTC. Returns `None` for a time that `datetime` can't hold."""
    match = re.fullmatch(r"(\d{4}-[-\d]+T[:\d]+)\.?(\d{0,6})\d*Z", text or "")
    if match is None:
        return None
    # Python 3.10 accepts only this form.
    return datetime.fromisoformat(f"{match[1]}.{match[2]:0<6}+00:00")


_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
