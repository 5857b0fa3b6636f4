"""Reads the journal of a CMTP node and checks all of it, from the chapters alone (17, 13, 12, 7, 5, 4, 31).

    journal.py FOLDER NODE-DID

Prints one line of JSON and exits 0, or names the first thing that does not hold and exits 1. The frames, hashes and key lists are
read by the specification's own reader; files, commits and what ties pieces together are read here. The counts of a pruned journal
leave out the pruned entries.
"""
from __future__ import annotations

import base64
import json
import re
import sys
import tomllib
import zlib
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "cmtp-spec" / "vectors"))
import contracts
import policies
import reader
from difference import apply_difference
from masked import split_masked
from reader import *
from session import read_message, read_revoked

FILE_MAGIC, COMMIT_MAGIC = (bytes.fromhex(BINDING[f"{name}-magic"].removeprefix("hex:")) for name in ("journal", "commit"))
HEADER, ENTRY, ALIGN = 64, 68, 8
TILE = 256
KEPT = 2**63                                         # plus a kept segment's number: the first index in its header
NUMBER = "(?:0|[1-9][0-9]*)"
BASE_LINES = (rf"cmtp journal base v0\nnode \S+\nindex {NUMBER}\nlog-start {NUMBER}\n(edge {NUMBER} [A-Za-z0-9+/=]+\n)*(log {NUMBER} {NUMBER}\n)*"
              rf"(time {NUMBER} {NUMBER}\n)+(kept {NUMBER}( {NUMBER}-{NUMBER})+\n)+signature \S+ [0-9a-f]{{128}}\n")
TYPE_NAME = {number: name for name, number in ENTRY_TYPE.items()}
OWN_TYPES = ("api-keys", "changes", "expired", "opened", "keys", "config", "config-difference", "mcp-request", "members", "peers", "peer-keys", "policy",
             "policy-difference", "revoked", "summary", "task", "team")
ERASURES = {"redacted": 1, "forgotten": 2}           # how much of a message is erased: its content, or its cores, too
END_TYPES = ("outcome", "exchange", "refusal")
WRITES = {number for name, number in OPCODE.items() if name.endswith("W")}
key_point = cache(decode_key)


def verify_signature(key: bytes, use: str, payload: bytes, signature: bytes) -> None:
    """Chapter 5. The library checks S and R as SIG-1 and SIG-4 ask, but takes any key: that is looked at first."""
    key_point(key)
    try:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, signed_bytes(use, payload))
    except InvalidSignature:
        raise Malformed("SIG-4", "a wrong signature") from None


reader.verify_signature = verify_signature      # its own takes milliseconds for each of thousands of signatures

# --- files and commits --------------------------------------------------------------------------------------------------


class Piece(NamedTuple):
    entry: bytes
    content_key: bytes
    cores_key: bytes
    begin: int
    cores: bytes
    content: bytes

    def decrypt(self, what: str) -> bytes | None:
        """The `content` or the `cores`; None where the key is destroyed. F, the entry's last 32 bytes, is additional data."""
        key, text = getattr(self, f"{what}_key"), getattr(self, what)
        try:
            return None if key == ZERO else AESGCM(key).decrypt(bytes(12), text, self.entry[-32:])
        except (InvalidTag, ValueError):
            raise Malformed("piece", f"the {what} can't be decrypted") from None


class Commit(NamedTuple):
    place: str
    mode: int
    delay: int
    first: int
    durable: int
    time: int
    signature: bytes
    pieces: list[Piece]


@dataclass
class Base:
    """The file `base`. The default is that of a journal that is not pruned."""
    index: int = 0
    time: int = 0                                                       # of the entry before `index`
    logs: list[tuple[int, ...]] = field(default_factory=list)           # first entry and log of each commit that opens one
    segments: dict[int, list[range]] = field(default_factory=dict)      # the kept entries, by the number of their segment
    signer: bytes = b""

    @classmethod
    def read(cls, data: bytes, node: bytes) -> Base:
        """Verifies the signature. Only the journal's key list can show that the signer is the node."""
        text = data.decode(errors="replace")
        require(re.fullmatch(BASE_LINES, text), "base", "it has other lines")

        def lines(name: str) -> list[list[str]]:
            return [line.split() for line in re.findall(rf"^{name} (.*)$", text, re.MULTILINE)]

        def numbers(name: str) -> list[tuple[int, ...]]:
            return [tuple(map(int, line)) for line in lines(name)]

        signer, signature = lines("signature")[0]
        verify_signature(key_of_did(signer), "base", H(data[:data.rindex(b"\nsignature ") + 1]), bytes.fromhex(signature))
        require(key_of_did(lines("node")[0][0]) == node, "base", "that of another node")
        [(index,)] = numbers("index")
        [(log_start,)] = numbers("log-start")
        edge = (index - 1) // TILE * TILE
        require(log_start % TILE == 0 and log_start <= edge, "base", "the log starts within a tile, or after the edge")
        widths = [(level, edge // TILE**level % TILE) for level in range(8)]
        tiles = [(int(level), len(base64.b64decode(hashes)) / 32) for level, hashes in lines("edge")]
        require(tiles == [(level, width) for level, width in widths if width], "base", "other tiles than the partial ones at the edge")
        times = numbers("time")
        require(all(a[0] < b[0] and a[1] <= b[1] for a, b in pairwise(times)), "base", "the times do not ascend")
        require(times[-1][0] == index, "base", "the last time is not that of this base")
        segments = {int(number): read_ranges(" ".join(ranges)) for number, *ranges in lines("kept")}
        require(len(segments) == len(lines("kept")), "base", "a segment is listed twice")
        kept = [entries for ranges in segments.values() for entries in ranges]
        require(all(kept) and all(a.stop <= b.start for a, b in pairwise(kept)), "base", "the kept entries do not ascend")
        require(kept[-1].stop <= index, "base", "a kept entry is not before the base")
        base = cls(index, times[-1][1], numbers("log"), segments, key_of_did(signer))
        require(not any(map(base.is_pruned, range(edge, index))), "PRU-1", "an entry from the edge on is not kept")
        return base

    def is_pruned(self, index: int) -> bool:
        return index < self.index and not any(index in entries for ranges in self.segments.values() for entries in ranges)


def read_ranges(text: str) -> list[range]:
    """Each FIRST-LAST of a text."""
    return [range(int(first), int(last) + 1) for first, last in re.findall(r"([0-9]+)-([0-9]+)", text)]


class Files:
    """The commits of a folder in their order. `place` is where the reading stands, `torn` whether the last log has a torn end."""

    def __init__(self, folder: Path, node: bytes):
        self.folder, self.node, self.place, self.torn = folder, node, str(folder), False
        self.base = Base()

    def __iter__(self):
        stems = sorted({path.stem for path in self.folder.iterdir() if re.fullmatch(r"[0-9]{20}\.(wal|entries|records|keys)", path.name)})
        with suppress(FileNotFoundError):
            self.place = "base"
            self.base = Base.read((self.folder / "base").read_bytes(), self.node)
        stems = [stem for stem in stems if int(stem) >= self.base.index]    # the others are leftovers, or the copy of the base
        require(stems, "files", "no journal")
        following, self.torn = self.base.index, False
        for number, ranges in self.base.segments.items():
            yield from self._kept(number, ranges)
        for stem in stems:
            self.place = stem
            require(not self.torn, "files", "a log follows one with a torn end")
            require(int(stem) == following, "files", f"entry {following} should begin this file")
            log = b""
            with suppress(FileNotFoundError):                           # read first: a node that runs may move it meanwhile
                log = (self.folder / f"{stem}.wal").read_bytes()
            moved = (self.folder / f"{stem}.entries").exists()          # then a wal is left over
            for commit in self._moved(stem) if moved else self._log(stem, log):
                self.place = commit.place
                require(commit.first == following, "commit", f"begins with entry {commit.first}, {following} comes next")
                following += len(commit.pieces)
                yield commit

    def _kept(self, number: int, ranges: list[range]):
        """PRU-1: a segment of kept commits has the entries that the base lists for it, and no others."""
        listed = (index for entries in ranges for index in entries)
        for commit in self._moved(f"kept-{number}"):
            require(all(index == next(listed, None) for index, _ in enumerate(commit.pieces, commit.first)), "PRU-1", "other entries than the base lists")
            yield commit
        require(next(listed, None) is None, "PRU-1", "a listed entry is not in its segment")

    def _open(self, stem: str, ending: str, data: bytes = b"") -> bytes:
        self.place = f"{stem}.{ending}"
        data = data or (self.folder / self.place).read_bytes()
        if ending in ("wal", "records"):
            first = KEPT + int(stem.removeprefix("kept-")) if stem.startswith("kept-") else int(stem)
            require(data[:HEADER] == FILE_MAGIC + u(first, 64) + self.node + bytes(16), "header", "not that of this name and node")
        return data

    def _bodies(self, data: bytes, name: str):
        """Offset and body of each whole commit; ends at the first that is not."""
        at = end = HEADER
        while (body := whole(data, at)) is not None:
            self.place = f"{name} offset {at}"
            require(not any(data[end:at]), "commit", "something before it that is not zero")
            yield at, body
            end = at + 16 + len(body)
            at = end + -end % ALIGN
        self.place = f"{name} offset {at}"
        self.torn = bool(data[end:].strip(b"\0"))

    def _log(self, stem: str, log: bytes):
        data, known = self._open(stem, "wal", log), 0
        for at, body in self._bodies(data, self.place):
            commit = read_commit(body, self.place)
            require(known <= commit.durable <= at, "commit", "durable goes back, or ahead of the commit")
            known = commit.durable
            yield commit
        if self.torn:
            # Of the last commits nothing can say whether they were durable; of the others a later one says it.
            at = int(self.place.split()[-1])
            later = (whole(data, found.start()) for found in re.finditer(re.escape(COMMIT_MAGIC), data) if found.start() > at)
            require(all(int.from_bytes(body[16:24], "big") <= at for body in later if body), "JRN-7", "a commit that was durable is not whole")

    def _moved(self, stem: str):
        entries, keys, data = Cursor(self._open(stem, "entries")), Cursor(self._open(stem, "keys")), self._open(stem, "records")
        for _, body in self._bodies(data, self.place):
            yield read_commit(body, self.place, entries, keys)
        require(not self.torn, "files", "records that are not whole")
        require(not entries and not keys, "files", "more entries or keys than records")


def whole(data: bytes, at: int) -> bytes | None:
    """The body of the commit at an offset, None if there is no whole one."""
    if data[at:at + 8] != COMMIT_MAGIC:
        return None
    crc, length = (int.from_bytes(data[at + skip:at + skip + 4], "big") for skip in (8, 12))
    body = data[at + 16:at + 16 + length]
    return body if len(body) == length and zlib.crc32(data[at + 12:at + 16 + length]) == crc else None


def read_commit(body: bytes, place: str, entries: Cursor | None = None, keys: Cursor | None = None) -> Commit:
    """Where entries and keys were moved to files of their own, they are taken from there."""
    with exactly(body) as cursor:
        version, mode, delay, count = cursor.u(8), cursor.u(8), cursor.u(16), cursor.u(32)
        require(version == 0, "commit", "another version")
        require(count, "RCP-13", "a commit without entries")
        first, durable, time, signature = cursor.u(64), cursor.u(64), cursor.time(), cursor.take(64)
        entries, keys = (cursor, cursor) if entries is None else (entries, keys)
        try:
            texts = [entries.take(ENTRY) for _ in range(count)]
            pairs = [(keys.take(32), keys.take(32)) for _ in range(count)]
        except Incomplete:
            raise Malformed("files", "fewer entries or keys than records") from None
        places = [(cursor.u(64), cursor.u(32), cursor.u(32)) for _ in range(count)]
        pieces = [Piece(text, *pair, begin, cursor.take(cores), cursor.take(content))
                  for text, pair, (begin, cores, content) in zip(texts, pairs, places)]
    return Commit(place, mode, delay, first, durable, time, signature, pieces)


# --- what the entries say -----------------------------------------------------------------------------------------------


def whole_version(difference: bytes, versions: list[bytes]) -> bytes:
    """JRN-28. Entries may be read again, so this tries more than the last four versions."""
    for earlier in reversed(versions):
        with suppress(Malformed):
            return apply_difference(difference, earlier)[1]
    raise Malformed("JRN-28", "a difference fits no version")


def check_members(text: str) -> None:
    """CLU-29: a format level, and the members in the order of their ids. At least one of them votes."""
    try:
        note = json.loads(text)
        level, members = note["level"], note["members"]
        rows = [(member["id"], member["address"], member["key"], member["voter"]) for member in members]
    except (ValueError, KeyError, TypeError):
        raise Malformed("CLU-29", "not a list of members") from None
    require(type(level) is int and level >= 1, "CLU-29", "no format level")
    require(all(tuple(map(type, row)) == (int, str, str, bool) for row in rows), "CLU-29", "a member's field has another type")
    ids = [member["id"] for member in members]
    require(ids == sorted(set(ids)), "CLU-29", "the ids do not ascend")
    require(any(member["voter"] for member in members), "CLU-29", "no member votes")
    for member in members:
        key_of_did(member["key"])


@dataclass
class Journalled:
    """A message as far as its pieces were read. `lost`: both keys of a piece are destroyed, so that the chain can't be followed."""
    id: bytes
    opcode: int
    last_type: str = ""
    has_intent: bool = False
    lost: bool = False
    has_remnant: bool = False
    erased: int = 0
    assembler: Assembler = field(default_factory=lambda: Assembler("stored"))
    hashes: list[bytes] = field(default_factory=list)

    @property
    def layers(self) -> list[Layer]:
        return self.assembler.message.layers


class Audit:
    def __init__(self, files: Files):
        self.files, self.node, self.place = files, files.node, ""
        self.lists: list[KeyList] = []
        self.origin = ""
        self.time = self.entries = self.commits = self.messages = self.executed = 0
        self.open: dict[int, Journalled] = {}
        self.seals: dict[bytes, tuple[bytes, int, int]] = {}  # by F each message that has ended: id, opcode, how much is erased
        self.erasures: dict[bytes, int] = {}
        self.ends: dict[int, bytes] = {}                      # F of each message, by the entry that ends it
        self.remnants: dict[int, int] = {}                    # the `begin` of each remnant, by its entry
        self.gone: set[int] = set()                           # the `begin` of each remnant whose erasure or expiry is recorded
        self.logs: list[tuple[int, int]] = []                 # first entry and log of each commit that opens one
        self.versions: dict[str, list[bytes]] = {"config": [], "policy": []}
        self.grants: set[str] = set()                       # names of the grants that were made
        self.writes: set[tuple[bytes, bytes]] = set()       # caller and id of each that has an outcome, unless it had no effect

    def run(self) -> dict:
        self._learn()
        for commit in self.files:
            self.place = ""
            require(commit.mode in (MODE["async"], MODE["wal"]), "commit", f"journalled in mode {commit.mode}")
            require(commit.time >= self.time, "JRN-8", "entry times go back")
            self._opened_by(commit)
            self.time, key = commit.time, self._sealing_key(commit)
            for index, piece in enumerate(commit.pieces, commit.first):
                self.place = f" entry {index}"
                self._entry(commit, key, index, piece)
            self.commits += 1
            self.entries += len(commit.pieces)
            if commit.first + len(commit.pieces) == self.files.base.index:
                require(commit.time == self.files.base.time, "base", "another time than that of the entry before it")
        self.place = ""
        self._base()
        pending = 0
        for seal, (_, _, erased) in self.seals.items():
            noted = self.erasures.get(seal, 0)
            require(erased <= noted, "ERA-8", f"keys of the message {seal.hex()} are destroyed, and no entry says so")
            pending += erased < noted
        require(not any(message.erased for message in self.open.values()), "ERA-4", "a message that has not ended is erased")
        return {"erased": sum(erased > 0 for _, _, erased in self.seals.values()), "pending": pending, "entries": self.entries, "commits": self.commits, "messages": self.messages, "open": len(self.open),
                "executed_writes": self.executed, "grants": len(self.grants), "torn": self.files.torn}

    def _base(self) -> None:
        """What only the whole journal shows of its base and its remnants."""
        base = self.files.base
        if not base.index:
            return
        self.files.place = "base"
        require(base.signer in self.lists[-1].valid("layer", None), "PRU-1", "no layer key of the node signed the base")
        require(base.logs == [log for log in self.logs if log[0] < base.index], "base", "other logs than the kept commits open")
        for index, begin in self.remnants.items():
            require(begin in self.gone, "PRU-4", f"keys of entry {index} are destroyed, and no entry says so")
        # The last entry of such a message is pruned.
        self.open = {begin: message for begin, message in self.open.items() if not message.has_remnant}

    def _opened_by(self, commit: Commit) -> None:
        """The log of a commit is the one that it opens, and its key list the one that it notes (NKY-5); else those of the commit before."""
        for piece in commit.pieces:
            entry = read_entry(piece.entry)
            if TYPE_NAME.get(entry["type"]) == "keys":
                self._own("keys", entry, piece.decrypt("content"))
            if TYPE_NAME.get(entry["type"]) == "opened" and entry["layers"]:
                number = int(self.origin.rsplit("/", 1)[1])
                require(entry["layers"] > number, "entry", "a log that does not follow the one before")
                self.origin = self.origin.rsplit("/", 1)[0] + f"/{entry['layers']}"
        if opened := [entry for entry in map(read_entry, (piece.entry for piece in commit.pieces)) if TYPE_NAME.get(entry["type"]) == "opened"]:
            self.logs.append((commit.first, opened[-1]["layers"]))

    def _learn(self) -> None:
        """The log's origin and the first key list: the commits that hold them can't be checked without."""
        for commit in self.files:
            for piece in commit.pieces:
                entry = read_entry(piece.entry)
                kind = TYPE_NAME.get(entry["type"])
                if kind in ("opened", "keys"):
                    self._own(kind, entry, piece.decrypt("content"))
            if self.origin and self.lists:
                return
        raise Malformed("journal", "no log was opened, or no key list is journalled")

    def _sealing_key(self, commit: Commit) -> bytes:
        """R0's signature, and the key that made it: one that a list of the node gives the use `layer`."""
        first = commit.first if commit.mode == MODE["wal"] else NO_INDEX                                     # RCP-3
        root = merkle_root([leaf_hash(piece.entry) for piece in commit.pieces])
        statement = Receipt(self.origin, first, len(commit.pieces), root, commit.mode, commit.time, commit.delay, b"", 0, 0, 0, b"", 0, []).statement()
        for key in set(self.lists[-1].valid("layer", commit.time)):
            with suppress(Malformed):
                verify_signature(key, "r0", statement, commit.signature)
                return key
        raise Malformed("RCP-5", "no layer key of the node signed the commit")

    def _entry(self, commit: Commit, key: bytes, index: int, piece: Piece) -> None:
        entry, begin = read_entry(piece.entry), piece.begin
        kind = TYPE_NAME.get(entry["type"])
        require(entry["time"] == commit.time, "entry", "another time than R0's")
        require(bool(entry["flags"] & ENTRY_FLAG["async"]) == (commit.mode == MODE["async"]), "RCP-14", "mode and flag async do not agree")
        cores, content = piece.decrypt("cores"), piece.decrypt("content")
        if kind == "changes" and content is None:
            # CON-15: as a message that was forgotten, which an entry `expired` has to name.
            self.seals[entry["seal"]], self.ends[index] = (entry["message_id"], 0, 2), entry["seal"]
        elif kind == "key-name":
            # CLU-51: erased as a message is.
            self.seals[entry["seal"]] = entry["message_id"], 0, 2 if cores is None else int(content is None)
            if content is not None:
                self._own(kind, entry, content)
                require(json.loads(content).keys() == {"salt", "api", "name"}, "CLU-51", "not the name of an API key")
        elif kind in OWN_TYPES:
            require(begin == index and not cores, "entry", "the node's own, and it has cores or joins another")
            self._own(kind, entry, content)
        elif kind in ERASURES:
            require(begin == index and not cores, "entry", "the node's own, and it has cores or joins another")
            self._erasure(kind, entry, content)
        else:
            require(kind in END_TYPES + ("intent", "segment"), "entry", f"chapter 17 lays out no piece for the type {kind or entry['type']}")
            is_remnant = begin < self.files.base.index and cores is None and content is None
            message = (self._remnant if is_remnant else self._joined)(index, begin, kind, entry)
            self._piece(message, cores, content)
            self._agrees(message, kind, entry, key)
            message.erased = max(message.erased, 2 if cores is None else content is None)
            if kind in END_TYPES:
                self.messages += not message.lost
                self.seals[entry["seal"]] = message.id, message.opcode, message.erased
                self.ends[index] = entry["seal"]
                self._end(self.open.pop(begin), kind, entry, key)

    def _erasure(self, kind: str, entry: dict, content: bytes | None) -> None:
        """What was erased. The entry names the message as the message's own did."""
        require(not any((entry["status"], entry["layers"], entry["flags"])), "entry", "an erasure with a status, layers or flags")
        require(content is not None, "entry", "the content of the node's own is destroyed")
        text = content.decode(errors="replace")
        lines = r"pieces( [0-9]+)+\n(write [0-9a-f]{64} [0-9a-f]{64}\n)?(state [0-9a-f]{64} [0-9]+\n)*(void [0-9]+\n)*(group [0-9a-f]{64} [0-9]+ \S+\n)?"
        require(re.fullmatch(lines, text), "entry", "an erasure has other lines")
        pieces = [int(index) for index in text.split("\n")[0].split()[1:]]
        # [PRU-4] An erasure may name entries that are pruned.
        if not self.files.base.is_pruned(pieces[-1]):
            require((entry["message_id"], entry["opcode"]) == self.seals.get(entry["seal"], ())[:2], "ERA-1", "it erases no message before it")
        if kind == "forgotten":
            self.gone.update(self.remnants[index] for index in pieces if index in self.remnants)
        self.erasures[entry["seal"]] = max(ERASURES[kind], self.erasures.get(entry["seal"], 0))

    def _own(self, kind: str, entry: dict, content: bytes | None) -> None:
        """What the node says of itself; read again, it adds nothing."""
        number = entry["layers"] if kind == "opened" else 0
        # [LOG-33] The last 8 bytes are the floor of a restore.
        zeros = entry["message_id"][:8] if kind == "opened" else entry["message_id"]
        require(not any((entry["opcode"], entry["status"], entry["layers"] - number, *zeros)), "entry", "no message, and not all zero")
        require(content is not None, "entry", "the content of the node's own is destroyed")
        require(H(content) == entry["seal"], "entry", f"F is not the digest of the {kind}")
        if kind.endswith("-difference"):
            kind = kind.removesuffix("-difference")
            content = whole_version(content, self.versions[kind])
        if kind in self.versions:
            self.versions[kind].append(content)
        text = content.decode(errors="replace")
        if kind == "opened" and number:
            # The checkpoint that it cites is of a log before it.
            origin, size, root = text.removesuffix("\n").split("\n")
            prefix, before = origin.rsplit("/", 1)
            require(prefix == self.origin.rsplit("/", 1)[0] and int(before) < number, "LOG-19", "cites a log that is not an earlier one")
        elif kind == "opened":
            require(self.origin in ("", text), "entry", "a log of another origin")
            self.origin = text
        elif kind == "keys":
            keys = KeyList.decode(content)
            keys.check(self.node, self.lists[-1].number if self.lists else 0)
            self.lists += [keys] * (keys not in self.lists)
        elif kind == "config":
            tomllib.loads(text)
        elif kind == "policy":
            # Nothing: the scope of tokens alone decides.
            policies.read_listing(content) if content else None
        elif kind == "expired":
            lines = r"pieces( [0-9]+-[0-9]+)+\n(ids [0-9]+\n)?(last [0-9a-f]{64} [0-9]+\n)*(settled [0-9]+ [0-9]+\n)*"
            require(re.fullmatch(lines, text), "RET-1", "an expiry has other lines")
            for entries in read_ranges(text):
                ended = (self.ends[index] for index in entries if index in self.ends)
                self.erasures.update(dict.fromkeys(ended, ERASURES["forgotten"]))
                self.gone.update(self.remnants[index] for index in entries if index in self.remnants)
        elif kind == "changes":
            contracts.read_changes(content)
        elif kind == "revoked":
            read_revoked(content)
        elif kind == "team":
            require(json.loads(text).keys() == {"salt", "time", "key", "change"}, "TEM-4", "not a change to the team")
        elif kind == "api-keys":
            change = json.loads(text)
            require(change.keys() == {"salt", "api", "keys", "removed"}, "DOR-43", "not a change of API keys")
            require(all(key.keys() - {"expires"} == {"sha256", "groups"} for key in change["keys"]), "DOR-43", "a key has other members")
        elif kind == "members":
            check_members(text)
        elif kind == "peers":
            names = [peer["name"] for peer in json.loads(text)]
            require(names == sorted(set(names)), "MSH-3", "the peers do not ascend by name")
        elif kind == "peer-keys":
            KeyList.decode(content)
        elif kind == "mcp-request":
            require(content[32:] in (b"\0", b"\1"), "MCP-25", "not a digest and a state")
        elif kind == "summary":
            require(re.fullmatch(r"(\S+ [0-9]+\n)+", text), "entry", "a summary is a line `reason count` for each reason")

    def _joined(self, index: int, begin: int, kind: str, entry: dict) -> Journalled:
        """The message that a piece goes on with, or begins."""
        if begin == index:
            self.open[index] = Journalled(entry["message_id"], entry["opcode"])
        message = self.open.get(begin)
        require(message, "begin", f"no open message began with entry {begin}")
        require((message.id, message.opcode) == (entry["message_id"], entry["opcode"]), "begin", "another message than the one that it joins")
        message.has_intent |= kind == "intent"
        # [HTP-22] A streamed write has segments between its intent and its outcome.
        later = ("segment", "outcome") if message.has_intent else ("segment", "exchange", "refusal")
        after = later if message.last_type else ("intent", "segment", *END_TYPES)
        require(kind in after, "begin", f"{kind} after {message.last_type}")
        message.last_type = kind
        return message

    def _remnant(self, index: int, begin: int, kind: str, entry: dict) -> Journalled:
        """PRU-4: the message of a remnant. Any of its other pieces may be pruned."""
        require(begin <= index, "begin", "a message begins after one of its pieces")
        message = self.open.setdefault(begin, Journalled(entry["message_id"], entry["opcode"]))
        require((message.id, message.opcode) == (entry["message_id"], entry["opcode"]), "begin", "another message than the one that it joins")
        message.has_remnant = True
        message.has_intent |= kind == "intent"
        message.last_type = kind
        self.remnants[index] = begin
        return message

    def _piece(self, message: Journalled, cores: bytes | None, content: bytes | None) -> None:
        """Adds a piece's layers, from the content or, where that is erased, from the cores."""
        message.lost |= cores is None and content is None
        if message.lost:
            return
        start, assembler = len(message.layers), message.assembler
        masked = []
        if content is not None:
            masked, _, content = split_masked(content)
        with exactly(cores if content is None else content) as cursor:
            while cursor:
                part = read_frame(cursor, "stored")
                require(part.name in (("core",) if content is None else ("layer", "body", "end")), "piece", f"a frame {part.name}")
                assembler.feed(part)
        require(not assembler.open, "piece", "it ends within a layer")
        require(all(start <= it["layer"] < len(message.layers) for it in masked), "WHD-10", "a MASKED frame without its layer")
        follow = b""
        for number, layer in enumerate(message.layers[start:], start):
            prev = message.hashes[-1] if message.hashes else ZERO
            layer.check_chain(number, prev)
            follow += frame("core", layer.core(number, prev) + (layer.signature or b""))
            message.hashes.append(layer.hash(number, prev))
        require(cores in (None, follow), "piece", "other cores than the content's")
        require(content is None or content == b"".join(layer.encode() for layer in message.layers[start:]), "CNV-5", "frames in another form")

    def _agrees(self, message: Journalled, kind: str, entry: dict, key: bytes) -> None:
        """What the entry says is what the layers say."""
        if message.lost:
            return
        layers = message.layers
        require(layers and entry["layers"] == len(layers), "entry", f"{entry['layers']} layers, and {len(layers)} are there")
        require(entry["status"] == message_status(layers), "entry", "another status than the layers'")
        last, head = layers[-1], message.hashes[-1]
        seal = head if kind == "intent" else seal_hash("interim" if kind == "segment" else "seal", key, len(layers), head)
        require(entry["seal"] == seal, "HSH-5", "another F than the layers'")
        sent = "forward" if entry["opcode"] == OPCODE["0xPW"] else "dispatch"
        require(kind != "intent" or last.step == STEP[sent], "entry", f"an intent that does not end with {sent}")
        is_served = Message(layers).is_served(SimpleNamespace(opcode=entry["opcode"]))
        origin = message.assembler.message.origin
        if origin:
            whole = message.assembler.message
            opcode = OPCODE[whole.forwarded_target("MSH-15")[1].opcode] if is_served else whole.opcode()
            require(entry["opcode"] == opcode, "RCP-4", "another opcode than the target's")
            require(entry["message_id"] == origin.get("message-id"), "RCP-4", "another message id than the origin's")
        if last.effect is not None:
            ending = layers[-2] if last.step == STEP["check"] else last
            flags = sum(ENTRY_FLAG[name] for name in last.effect) | (ENTRY_FLAG["cut"] if ending.flags & CUT else 0)
            others = ENTRY_FLAG["async"] | (ENTRY_FLAG["claims-id"] if is_served else 0)
            require(entry["flags"] & ~others == flags, "entry", "other flags than the last layer's")

    def _end(self, message: Journalled, kind: str, entry: dict, key: bytes) -> None:
        """Chapter 7 over the whole message, and chapter 14: no write twice."""
        require(kind == "refusal" or (kind == "outcome") == (entry["opcode"] in WRITES), "entry", "an outcome is the end of a write, and no other")
        require(kind != "refusal" or entry["status"] >= 400, "entry", "a refusal that refuses nothing")
        if kind == "outcome" and not entry["flags"] & (ENTRY_FLAG["no-effect"] | ENTRY_FLAG["outcome-unknown"]):
            self.executed += 1
        if message.lost:
            return
        # Of R0, the process depends only on the opcode.
        seal = SimpleNamespace(key=key, receipt=SimpleNamespace(opcode=entry["opcode"]))
        whole = Message(message.layers, seal=seal)
        if message.layers[0].redacted:
            (check_served_process if whole.is_served(seal.receipt) else check_process)(entry["opcode"], message.layers)
        elif finding := process_findings(whole):
            raise finding
        self._grant(message)
        claims_id = entry["flags"] & ENTRY_FLAG["claims-id"]
        if kind == "outcome" or claims_id:
            write = message.layers[0].actor, message.id
            require(write not in self.writes, "IDM-2", "a write that was executed before")
            if claims_id or not entry["flags"] & ENTRY_FLAG["no-effect"]:
                self.writes.add(write)

    def _grant(self, message: Journalled) -> None:
        """Chapter 22: the answer to a consent says what the grant is."""
        origin = message.assembler.message.origin
        if not origin or origin.get("target") != BINDING["session-consent"].encode() or message_status(message.layers) >= 400:
            return
        for layer in message.layers:
            if layer.step == STEP["serve"] and not layer.redacted:
                granted = read_message("granted", layer.get(BINDING["session-grant"]) or b"")
                require(granted["persona"] == origin.actor, "SES-2", "a grant of another persona")
                self.grants.add(read_message("token", layer.body)["grant"])


def main(arguments: list[str]) -> int:
    if len(arguments) != 2:
        print(__doc__)
        return 2
    audit = Audit(Files(Path(arguments[0]), key_of_did(arguments[1])))
    try:
        print(json.dumps(audit.run(), separators=(",", ":")))
    except (Malformed, Incomplete, OSError, tomllib.TOMLDecodeError) as error:
        print(f"{audit.files.place}{audit.place}: {error}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
