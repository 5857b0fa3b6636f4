"""The parts of a node's archive as commits that a test can change: chapters 17 and 37 of the specification."""

import dataclasses
import hashlib
import os
import re
import struct
import zlib

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

ASYNC, WAL = 1, 2
REDACTED, FORGOTTEN, SUMMARY, EXPIRED = 8, 9, 11, 14
MAGIC, HEADER = b"\xc0CMTPCT\n", 64
HEAD = struct.Struct(">xBHIQQQ64s")


@dataclasses.dataclass
class Record:
    entry: bytes
    keys: bytes
    begin: int
    cores: bytes
    content: bytes

    @classmethod
    def expiry(cls, index, entries):
        """Returns an `expired` entry for this position."""
        text = expiry_text(entries)
        record = cls(bytes([0, EXPIRED]) + bytes(34) + hashlib.sha256(text).digest(), os.urandom(64), index, b"", b"")
        record.write(text)
        return record

    def read(self):
        return AESGCM(self.keys[:32]).decrypt(bytes(12), self.content, self.entry[-32:]) if any(self.keys[:32]) else b""

    def write(self, content):
        self.content = AESGCM(self.keys[:32]).encrypt(bytes(12), content, self.entry[-32:])


@dataclasses.dataclass
class Commit:
    first: int
    time: int
    records: list
    mode: int = WAL
    delay: int = 0
    signature: bytes = bytes(64)

    @property
    def end(self):
        return self.first + len(self.records)

    def sign(self, key, origin):
        first = self.first if self.mode == WAL else 2**64 - 1
        root = tree([hashlib.sha256(b"\0" + it.entry).digest() for it in self.records])
        statement = bytes([len(origin)]) + origin + struct.pack(">QI32sBQI", first, len(self.records), root, self.mode, self.time, self.delay)
        self.signature = key.sign(b"cmtp/0 r0\0" + statement)
        return self

    def encode(self):
        body = HEAD.pack(self.mode, self.delay, len(self.records), self.first, 0, self.time, self.signature)
        body += b"".join(it.entry for it in self.records) + bytes(64 * len(self.records))
        body += b"".join(struct.pack(">QII", it.begin, len(it.cores), len(it.content)) for it in self.records)
        body += b"".join(it.cores + it.content for it in self.records)
        body = struct.pack(">I", len(body)) + body
        return MAGIC + struct.pack(">I", zlib.crc32(body)) + body + bytes(-(len(body) + 4) % 8)


class Parts:
    """`commits` has the commits of each part, by the path of its records."""

    def __init__(self, storage, node):
        self.storage, self.directory, self.commits = storage, node.directory, {}
        self.origin = f"cmtp/{self.directory.split('/')[-1]}/0".encode()
        self.key = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(re.search(r"\nlayer (\w+)", (node.data / "online.keys").read_text())[1]))
        for path in storage.list(f"records/{self.directory}/"):
            if re.search(r"/\d{20}-\d{20}$", path):
                records = storage.request("GET", path)
                self.header = records[:HEADER]
                self.commits[path] = list(decode(records, storage.request("GET", keys_path(path))))

    def all(self):
        return sorted((commit for commits in self.commits.values() for commit in commits), key=lambda it: it.first)

    def records(self):
        return {index: record for commit in self.all() for index, record in enumerate(commit.records, commit.first)}

    def commit_of(self, index):
        return next(it for it in self.all() if it.first <= index < it.end)

    def message(self, text):
        """Returns the entries of the first message that has this text."""
        begin = next(it.begin for it in self.records().values() if text in it.read())
        return [index for index, it in self.records().items() if it.begin == begin]

    def add(self, commit, directory="recent/records"):
        self.commits[f"records/{self.directory}/{directory}/{commit.end:020}-{commit.first:020}"] = [commit]

    def store(self):
        for path, commits in self.commits.items():
            header = self.header[:8] + struct.pack(">Q", commits[0].first) + self.header[16:]
            self.storage.request("PUT", path, header + b"".join(it.encode() for it in commits))
            self.storage.request("PUT", keys_path(path), b"".join(it.keys for commit in commits for it in commit.records))


def expiry_text(entries):
    return f"pieces {' '.join(f'{it}-{it}' for it in entries)}\n".encode()


def keys_path(path):
    return path.replace("records/", "keys/")


def tree(hashes):
    if len(hashes) == 1:
        return hashes[0]
    half = 1 << (len(hashes) - 1).bit_length() - 1
    return hashlib.sha256(b"\1" + tree(hashes[:half]) + tree(hashes[half:])).digest()


def decode(records, keys):
    start, keys = HEADER, iter([keys[at : at + 64] for at in range(0, len(keys), 64)])
    while start < len(records):
        mode, delay, count, first, _, time, signature = HEAD.unpack_from(records, start + 16)
        entries = start + 16 + HEAD.size
        rows = entries + count * (68 + 64)
        at, commit = rows + count * 16, Commit(first, time, [], mode, delay, signature)
        for offset in range(count):
            begin, cores, content = struct.unpack_from(">QII", records, rows + offset * 16)
            entry = records[entries + offset * 68 :][:68]
            commit.records.append(Record(entry, next(keys), begin, records[at : at + cores], records[at + cores : at + cores + content]))
            at += cores + content
        start = at + -at % 8
        yield commit
