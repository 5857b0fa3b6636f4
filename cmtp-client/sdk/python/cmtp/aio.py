"""The asyncio interface. It mirrors the blocking one, and a test compares their signatures.

Cancelling a task cancels its request, but a write may take effect nevertheless.
"""

from __future__ import annotations

import builtins
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from . import _arguments, _native, _values
from ._arguments import (
    optional_text,
    text,
    to_bytes,
    to_change,
    to_json,
)
from ._httpx import AsyncTransport
from ._opening import Opening
from ._streams import AsyncStream
from ._values import (
    Data,
    Delete,
    Duration,
    Event,
    Fields,
    FilePath,
    KeyInfo,
    Position,
    Put,
    Record,
    Response,
    Start,
    Update,
    Value,
    record_of,
)
from ._wait import run_async

if TYPE_CHECKING:
    from typing import Self

__all__ = ["AsyncStream", "Contracts", "Group", "Names", "Node", "State", "connect"]


def connect(
    url: str | None = None,
    *,
    login: bool = False,
    home: FilePath | None = None,
    persona: str | None = None,
    token: str | None = None,
) -> Opening[Node]:
    """Connects to an API over HTTPS, or to a node or a cluster over QUIC.

    Over HTTPS, only HTTP clients work, and requests are not signed. Over QUIC, the identity in
    `CMTP_IDENTITY` or else in `home` signs them.

    Use the result with `await` or with `async with`.

    Args:
        url: `https://[DID@]HOST[:PORT]` or `cmtp://[DID@]HOST[:PORT]`. The default is `CMTP_URL`, which
            must be a `cmtp://` URL.
        login: Open a session if the node requires one. `CMTP_IDENTITY` implies this.
        home: The directory with the identity, sessions and known nodes. The default is `CMTP_HOME`.
        persona: The persona to act as. The default is `CMTP_PERSONA`, or else the default persona.
        token: A token to send instead of the session's, or `@FILE`. The default is `CMTP_TOKEN`.
            Over HTTPS, it is an API key or a JWT, and has no default.
    """

    async def connecting() -> Node:
        return Node(await run_async(_arguments.open_connection(url, login, home, persona, token)))

    return Opening(connecting())


class Node:
    """A connection that reconnects by itself. Tasks and loops may share it, but processes may not."""

    def __init__(self, native: _native.Node) -> None:
        self._native = native
        self.state = State(native)
        self.names = Names(native)
        self.contracts = Contracts(native)

    @property
    def did(self) -> str:
        """The DID of the node that signs the proofs, or the ID of its fleet."""
        return self._native.did

    @property
    def caller(self) -> str:
        """Your own DID. It is empty over HTTPS."""
        return self._native.caller

    async def call(
        self,
        target: str,
        data: Data | None = None,
        *,
        args: list[Any] | tuple[Any, ...] | None = None,
        method: str | None = None,
        fields: Fields | None = None,
        timeout: Duration | None = None,
    ) -> Response:
        """Calls a target or a name, and retries while that is safe. Raises `Rejected` from 400 on.

        Args:
            target: Such as `0xS:echo`, `0xSW:orders?force=1` or `@bank/0xS:rates`.
            data: The body. Text is encoded as UTF-8.
            args: The arguments, which are encoded as JSON.
            method: The method for an HTTP service.
            fields: Further fields, such as `accept`. They are part of the proof.
            timeout: In seconds. By default a request expires after 30.
        """
        body = None if data is None else to_bytes(data)
        method, seconds = optional_text("method", method), _arguments.to_timeout(timeout)
        arguments, named = _arguments.to_args(args), _arguments.to_fields(fields)
        return Response(
            await run_async(self._native.call(text("target", target), body, arguments, method, named, seconds))
        )

    async def publish(self, channel: str, data: Data, *, key: str | None = None) -> int | None:
        """Publishes an event. A group delivers events with the same `key` in order.

        Returns the event's number, or `None` if the node routes the channel to a service.
        """
        return await run_async(self._native.publish(text("channel", channel), to_bytes(data), optional_text("key", key)))

    async def publish_all(self, channel: str, events: Iterable[Data], *, key: str | None = None) -> list[int | None]:
        """Publishes events in order, many in a round trip, and returns their numbers.

        It stops at the first event that fails. The error's `published` counts the events before it.
        """
        bodies = _arguments.to_events(events)
        return await run_async(self._native.publish_all(text("channel", channel), bodies, optional_text("key", key)))

    def subscribe(self, channel: str, *, start: Start | Position | str = "now") -> AsyncStream[Event]:
        """Follows a channel, and resumes without a gap after any outage.

        Args:
            start: `now`, `first`, an event's number, a time, or the `position` of the last event
                that you have processed, also as a string.
        """
        native = _arguments.open_subscription(self._native, channel, start)
        return AsyncStream(native, _values.event_of)

    def group(self, channel: str, name: str) -> Group:
        """Returns a consumer group, whose members share the events of a channel."""
        return Group(self._native.group(text("channel", channel), text("name", name)))

    async def at_peer(self, peer: str) -> Node:
        """Returns a handle on this connection whose requests go to a peer, given by name or DID."""
        return Node(await run_async(self._native.at_peer(text("peer", peer))))

    def transport(
        self, api: str, *, proofs: FilePath | None = None, tsa: str | None = None, witnesses: FilePath | None = None
    ) -> Any:
        """Returns a transport to an API, for the `AsyncClient` of httpx or httpx2.

        `cmtp.proof_of` returns the proof of a response.

        Args:
            proofs: The directory for the proofs. The default is `proofs/API` in the home directory.
            tsa: The URL of a timestamp authority, which stamps each minute's proofs in the background.
            witnesses: A witness policy file. Each proof gets those cosignatures in the background, or a
                warning on standard error.
        """
        return AsyncTransport(self._native.api(*_arguments.api_arguments(api, proofs, tsa, witnesses)))

    async def close(self) -> None:
        """Ends all streams, completes their proofs, and disconnects."""
        if closing := self._native.close():
            await run_async(closing)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"<cmtp.aio.Node {self.did}>"


class State:
    """The node's key-value store. A key is an address and segments, such as `0x001:color`."""

    def __init__(self, native: _native.Node) -> None:
        self._native = native

    async def get(self, key: str, *, version: int | None = None) -> Value | None:
        """Returns the value, or `None` if there is none."""
        found = await run_async(self._native.get(text("key", key), _arguments.optional_unsigned("version", version)))
        return None if found is None else Value(*found)

    async def put(
        self,
        key: str,
        data: Data,
        *,
        if_version: int | None = None,
        ttl: Duration | None = None,
        content_type: str | None = None,
    ) -> int:
        """Stores a value, and returns its version.

        Args:
            if_version: Raise `Rejected` with 412 unless the key has this version. 0 means no value.
            ttl: The seconds after which the value expires.
        """
        change = to_change(Put(data, if_version, ttl, content_type))
        return await run_async(self._native.write(text("key", key), change))

    async def delete(self, key: str, *, if_version: int | None = None) -> int:
        """Removes the value, and returns the new version. Earlier versions stay readable."""
        return await run_async(self._native.write(text("key", key), to_change(Delete(if_version))))

    async def batch(self, prefix: str, changes: Mapping[str, Put | Delete]) -> dict[str, int]:
        """Applies all changes or none. Their keys are relative to `prefix`. Returns the versions."""
        items = _arguments.to_changes(changes)
        return dict(
            zip(changes, await run_async(self._native.write_all(text("prefix", prefix), items)), strict=True)
        )

    async def list(self, prefix: str) -> builtins.list[KeyInfo]:
        """Lists the keys under an address or a key."""
        return [_values.key_info_of(row) for row in await run_async(self._native.list(text("prefix", prefix)))]

    async def history(self, key: str) -> builtins.list[KeyInfo]:
        """Lists the versions of a key, newest first."""
        return [_values.key_info_of(row) for row in await run_async(self._native.history(text("key", key)))]

    def watch(self, prefix: str) -> AsyncStream[Update]:
        """Yields the existing keys with their values, then `caught-up`, then each change."""
        return AsyncStream(self._native.watch(text("prefix", prefix)), _values.update_of)


class Group:
    """A consumer group. Each event goes to one member, and comes again until it is acknowledged."""

    def __init__(self, native: _native.Group) -> None:
        self._native = native

    def subscribe(self, *, concurrency: int = 1) -> AsyncStream[Event]:
        """Joins as a member that holds up to `concurrency` unacknowledged events."""
        native = self._native.subscribe(_arguments.to_concurrency(concurrency))
        return AsyncStream(native, _values.event_of)

    def dead_letters(self) -> AsyncStream[Event]:
        """Yields the current dead letters, and then ends."""
        return AsyncStream(self._native.dead_letters(), _values.event_of)

    async def ack(self, *events: Event | int) -> None:
        """Marks events as processed, or discards dead letters."""
        await run_async(self._native.ack(_arguments.to_sequences(events)))

    async def nack(self, *events: Event | int, delay: Duration = 0) -> None:
        """Has events or dead letters delivered again, no sooner than after `delay` seconds."""
        seconds = _arguments.to_seconds("delay", delay)
        await run_async(self._native.nack(_arguments.to_sequences(events), seconds))

    async def bury(self, *events: Event | int, reason: str) -> None:
        """Turns events into dead letters."""
        await run_async(self._native.bury(_arguments.to_sequences(events), text("reason", reason)))

    async def seek(self, to: Start) -> None:
        """Moves the group to `now`, `first`, an event's number or a time."""
        await run_async(self._native.seek(*_arguments.to_start(to)))

    async def remove(self) -> None:
        """Deletes the progress and the dead letters of a group that has no members."""
        await run_async(self._native.remove())


class Names:
    """The node's names. Each result is the record that `cmtp name --json` prints."""

    def __init__(self, native: _native.Node) -> None:
        self._native = native

    async def register(self, name: str, target: str) -> Record:
        """Maps a name to a target for a year. For your own name, this changes and renews it."""
        return record_of(await run_async(self._native.name(text("name", name), "register", text("target", target))))

    async def whois(self, name: str) -> Record:
        """Returns a name's `owner`, `target` and `until`."""
        return record_of(await run_async(self._native.name(text("name", name), "whois", "")))

    async def transfer(self, name: str, owner: str) -> Record:
        """Transfers a name to the owner with this DID."""
        return record_of(await run_async(self._native.name(text("name", name), "transfer", text("owner", owner))))

    async def renew(self, name: str) -> Record:
        """Renews a name for a year from now."""
        return record_of(await run_async(self._native.name(text("name", name), "renew", "")))

    async def release(self, name: str) -> Record:
        """Releases a name, so that anyone can register it."""
        return record_of(await run_async(self._native.name(text("name", name), "release", "")))

    async def list(self) -> builtins.list[Record]:
        """Lists your names."""
        return [record_of(it) for it in await run_async(self._native.names())]


class Contracts:
    """The node's contracts. Messages are encoded as JSON, and records are those of `info`."""

    def __init__(self, native: _native.Node) -> None:
        self._native = native

    async def call(self, name: str, message: object) -> Response:
        """Sends a message that may change the storage, such as `{"greet": ["Ada"]}`."""
        return Response(await run_async(self._native.call_contract(text("name", name), to_json(message))))

    async def query(self, name: str, message: object) -> Response:
        """Sends a message that changes nothing."""
        return Response(await run_async(self._native.query_contract(text("name", name), to_json(message))))

    async def deploy(
        self,
        name: str,
        module: bytes,
        *,
        version: str = "1.0.0",
        message: object = None,
        reads: builtins.list[str] | None = None,
        upgrade: str = "owner",
        max_rows: int | None = None,
        max_bytes: int | None = None,
    ) -> Record:
        """Uploads a WebAssembly module, and creates a contract that you own.

        Args:
            message: The message for `instantiate`.
            reads: Patterns of the State keys and contract methods that it may read.
            upgrade: The permanent rule: `immutable`, `owner` or `owner after N days`.
        """
        settings = {"version": version, "message": message, "reads": reads, "upgrade": upgrade}
        encoded = to_json({**settings, "rows": max_rows, "bytes": max_bytes})
        return record_of(await run_async(self._native.deploy(text("name", name), _arguments.to_module(module), encoded)))

    async def upgrade(
        self,
        name: str,
        module: bytes,
        *,
        version: str,
        message: object = None,
        reads: builtins.list[str] | None = None,
        announce: bool = False,
    ) -> Record:
        """Replaces a contract's code. Without `reads`, its declared reads stay.

        Args:
            message: The message for `migrate`.
            announce: Only announce the upgrade, as `owner after N days` requires.
        """
        settings = {"version": version, "message": message, "reads": reads, "announce": announce}
        return record_of(await run_async(self._native.upgrade(text("name", name), _arguments.to_module(module), to_json(settings))))

    async def info(self, name: str) -> Record:
        """Returns the record that `cmtp contract info --json` prints."""
        return record_of(await run_async(self._native.manage_contract(text("name", name), "info")))

    async def pause(self, name: str) -> Record:
        """Pauses a contract that you own. It still serves queries."""
        return record_of(await run_async(self._native.manage_contract(text("name", name), "pause")))

    async def resume(self, name: str) -> Record:
        """Resumes a paused contract."""
        return record_of(await run_async(self._native.manage_contract(text("name", name), "resume")))

    async def list(self) -> builtins.list[str]:
        """Lists the names of all contracts."""
        return await run_async(self._native.contracts())
