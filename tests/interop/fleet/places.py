"""The places in which a node may leave a value, as plain bytes. No code of the product reads the journal here."""

import base64
import collections
import contextlib
import hashlib
import http.server
import re
import shutil
import sys
import threading
import zlib
from pathlib import Path

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from parts import Parts

sys.path.append(str(Path(__file__).resolve().parents[2] / "peer"))
import journal

SUMMARY_MAGIC = b"cmtp summary 3\n"


def forms(value):
    """Returns `value` as it is, percent-encoded, in hex, and in Base64 at each offset within a longer text."""
    found = {value}
    for text in value.hex(), "%" + value.hex("%"):
        found |= {text.encode(), text.upper().encode()}
    for encode in base64.b64encode, base64.urlsafe_b64encode:
        # Only whole groups of three bytes are independent of their neighbors.
        found |= {encode(rest[: len(rest) // 3 * 3]) for rest in (value, value[1:], value[2:])}
    return found


def with_inflated(data):
    """Appends the content of each gzip stream that begins in `data`."""
    parts = [data]
    for start in re.finditer(b"\x1f\x8b\x08", data):
        with contextlib.suppress(zlib.error):
            parts.append(zlib.decompressobj(wbits=31).decompress(data[start.start() :]))
    return b"\n".join(parts)


def files_in(folder):
    """Returns the names and the bytes of all files, without the zeros of preallocated space."""
    return b"\n".join(bytes(it) + it.read_bytes().rstrip(b"\0") for it in folder.rglob("*") if it.is_file())


def decrypted(pieces):
    """Returns the content of each entry, and the joined bodies of each message."""
    texts, bodies = [], collections.defaultdict(list)
    for piece in pieces:
        cores, content = piece.decrypt("cores"), piece.decrypt("content")
        assert content is not None, "an entry is erased, so it can't be searched"
        texts += [cores, content]
        cursor = journal.Cursor(journal.split_masked(content)[2] if cores else b"")
        while cursor:
            frame = journal.read_frame(cursor, "stored")
            if frame.name == "body":
                bodies[piece.begin].append(frame.payload)
    return with_inflated(b"\n".join([*texts, *map(b"".join, bodies.values())]))


def files_of(data, did):
    return journal.Files(data / "journal", journal.key_of_did(did))


def pieces_in(data, did):
    """Returns the entries of a data directory or a backup."""
    return [piece for commit in files_of(data, did) for piece in commit.pieces]


def pieces_in_export(export, keys, did):
    copy = shutil.copytree(export, export.with_suffix(".readable"))
    keys = keys.read_bytes()[journal.HEADER :]
    for file in (copy / "journal").glob("*.entries"):
        count = file.stat().st_size // journal.ENTRY
        file.with_suffix(".keys").write_bytes(keys[64 * int(file.stem) :][: 64 * count])
    return pieces_in(copy, did)


def pieces_in_archive(storage, node):
    records = Parts(storage, node).records().values()
    return [journal.Piece(it.entry, it.keys[:32], it.keys[32:], it.begin, it.cores, it.content) for it in records]


def summaries_in(data):
    """Returns the range of entries of each summary, by its file."""
    names = {it: re.fullmatch(r"(\d+)-(\d+)", it.name) for it in data.glob("summaries/*")}
    return {file: range(int(it[1]), int(it[1]) + int(it[2])) for file, it in names.items() if it}


def decrypted_summaries(data, pieces):
    texts = []
    for file, entries in summaries_in(data).items():
        keys = b"".join(pieces[it].content_key + pieces[it].cores_key for it in entries)
        key = hashlib.sha256(SUMMARY_MAGIC + entries.start.to_bytes(8, "big") + keys).digest()
        stored = file.read_bytes().removeprefix(SUMMARY_MAGIC)
        texts.append(AESGCM(key).decrypt(stored[:12], stored[12:], pieces[entries[-1]].entry))
    return b"\n".join(texts)


class Collector(http.server.ThreadingHTTPServer):
    """An OTLP receiver that keeps the bytes of each request."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Export)
        self.url, self.received = f"http://127.0.0.1:{self.server_port}", []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()


class Export(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.received.append(self.rfile.read(int(self.headers["content-length"])))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *arguments):
        pass
