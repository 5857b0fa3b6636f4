"""API routes (chapter 26): the target and readings of a path, header names, and the idempotency key."""

from __future__ import annotations

import hashlib
import json
import re
import uuid
from collections.abc import Callable
from urllib.parse import unquote_to_bytes

from base import FIELD, LIMIT, OWN_FIELDS, require

RESERVED_PREFIXES = ("cmtp-", "nats-", "proxy-", "signature", "x-forwarded-")
SIGNATURE_NAMES = ("content-digest", "signature", "signature-agent", "signature-input")
RESERVED_NAMES = (
    "connection", "content-digest", "content-length", "expect", "forwarded", "host", "http-method", "http-query",
    "idempotency-key", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade",
)
SECRET_WORDS = ("auth", "credential", "jwt", "key", "password", "secret", "session", "token")
OWN_NAMES = [name for name, number in FIELD.items() if number >= OWN_FIELDS]
VARIANTS_MAX = 64

Segments = tuple[bytes, ...]


def check_path(path: bytes) -> None:
    """Rejects a path that breaks HTP-15. Only the length has the kind `limit`."""
    require(len(path) <= LIMIT["http-path-max"], "HTP-15", "longer than http-path-max", "limit")
    require(re.fullmatch(rb"/[!-~]*", path) and not re.search(rb"[?#]", path), "HTP-15", "not a path")
    require(not path.startswith((b"//", b"/\\")), "HTP-15", "a browser may read it as a host")
    variants = _variants(path)
    require(len(variants) <= VARIANTS_MAX, "HTP-15", "too many variants")
    require(b"." not in _decode(tuple(path[1:].split(b"/"))), "HTP-15", "a dot segment")
    for variant in variants:
        for segment in variant:
            require(segment != b"..", "HTP-15", "a dot segment")
            require(not re.search(rb"[\x00-\x1f\x7f]", segment), "HTP-15", "a control byte")


def target(root: str, path: bytes) -> str:
    """Returns the target of a path. `root` is `0xS:N` or `0xSW:N`."""
    return _target(root, _decode(tuple(path[1:].split(b"/"))))


def readings(root: str, path: bytes) -> set[str]:
    return {_target(root, segments) for segments in _variants(path)}


def _fold_fully(text: str) -> str:
    return text.lower().upper().replace("\u0307", "").lower()


def _fold_each_letter(text: str) -> str:
    return "".join(it.upper() if len(it.upper()) == 1 else it for it in text).replace("\u0130", "I").lower()


def folded_readings(root: str, path: bytes) -> set[str]:
    folds: list[Callable[[str], str]] = [str.lower, _fold_fully, _fold_each_letter]
    return {
        _target(root, tuple(fold(part.decode()).encode() if _is_utf8(part) else part for part in segments))
        for segments in _variants(path)
        for fold in folds
    }


def is_listed_read(path: bytes, reads: list[str]) -> bool:
    """Returns whether a POST to this path may have the read form (HTP-18)."""
    text = path.decode()
    listed = any(text.startswith(entry[:-1]) if entry.endswith("*") else text == entry for entry in reads)
    return listed and len(_variants(path)) == 1


def field_name(header: str) -> str | None:
    """Returns the field that carries a header, or None if the header does not pass (HTP-5, HTP-20, HTP-41)."""
    if header in ("host", "idempotency-key", "door-user", *SIGNATURE_NAMES):
        return f"http-{header}"
    dashed = re.sub(r"[^0-9A-Za-z]", "-", header)
    if dashed in RESERVED_NAMES or dashed.startswith(RESERVED_PREFIXES):
        return None
    return f"http-{header}" if header in OWN_NAMES or header.startswith("http-") else header


def is_secret(header: str, listed: list[str]) -> bool:
    dashed = re.sub(r"[^0-9A-Za-z]", "-", header)
    if dashed == "idempotency-key":
        return False
    named = ["cookie", "set-cookie", "sec-websocket-protocol", *(re.sub(r"[^0-9A-Za-z]", "-", name) for name in listed)]
    return dashed in named or any(word in dashed for word in SECRET_WORDS)


def idempotency_key(caller: bytes, value: bytes) -> str:
    """Returns the header that the service gets in place of the caller's (HTP-21)."""
    key = uuid.UUID(bytes=hashlib.sha256(caller + b"\0" + value).digest()[:16], version=4)
    return f'"{key}"' if re.fullmatch(rb'".*"', value, re.DOTALL) else str(key)


def grpc_status(value: str) -> int:
    """Returns the status of the layer whose `grpc-status` is `value` (HTP-27)."""
    statuses = {0: 200, 1: 499, 3: 400, 4: 504, 5: 404, 6: 409, 7: 403, 8: 429, 9: 400, 10: 409, 11: 400, 12: 501, 14: 503, 16: 401}
    return statuses.get(int(value), 500) if re.fullmatch("[0-9]+", value) else 500


def door_user(text: str) -> str | None:
    """Returns the id in the field `door-user`, or None if the field is invalid (DOR-1)."""
    match json.loads(text):
        case {"attributes": dict(attributes), "groups": list(groups), "id": str(user)}:
            if not all(isinstance(it, str) for it in [*attributes.values(), *groups]):
                return None
            members = {"attributes": attributes, "groups": sorted(set(groups)), "id": user}
            is_same = text == json.dumps(members, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
            is_id = re.fullmatch("anonymous|[a-z0-9_-]+/[!-~]+", user) and len(user) <= LIMIT["door-user-max"]
            return user if is_same and is_id else None
    return None


def _variants(path: bytes) -> set[Segments]:
    variants = _round({tuple(path[1:].split(b"/"))})
    variants = _round(set(map(_decode, variants)))
    return _round(variants | set(map(_decode, variants)))


def _round(variants: set[Segments]) -> set[Segments]:
    switches: list[Callable[[Segments], Segments]] = [
        _end,
        lambda segments: tuple(part for segment in segments for part in segment.split(b"/")),
        _drop_empty,
        lambda segments: tuple(part for segment in segments for part in segment.split(b"\\")),
        lambda segments: tuple(segment.partition(b";")[0] for segment in segments),
        _drop_empty,
        _drop_dots,
    ]
    for switch in switches:
        variants = variants | set(map(switch, variants))
    return variants


def _end(segments: Segments) -> Segments:
    for count, segment in enumerate(segments):
        if end := re.search(rb"[?#]", segment):
            return (*segments[:count], segment[: end.start()])
    return segments


def _drop_empty(segments: Segments) -> Segments:
    return (*filter(None, segments[:-1]), segments[-1])


def _drop_dots(segments: Segments) -> Segments:
    return (*(segment for segment in segments[:-1] if segment != b"."), b"" if segments[-1] == b"." else segments[-1])


def _decode(segments: Segments) -> Segments:
    return tuple(map(unquote_to_bytes, segments))


def _target(root: str, segments: Segments) -> str:
    """Steps 3 to 6."""
    segments = segments if segments[-1] else segments[:-1]
    elements = [*root.split(":"), *map(_element, segments)]
    if _fits(elements):
        return ":".join(elements)
    counts = range(min(len(elements), LIMIT["target-segments-max"]), 0, -1)
    return next(":".join(kept) for count in counts if _fits(kept := [*elements[:count], "~-"]))


def _element(segment: bytes) -> str:
    if not _is_utf8(segment):
        segment = b"~" + re.sub(rb"[\x80-\xff]", _escape, segment)
    elif not segment or (segment.startswith((b"~", b"0x")) and not re.fullmatch(rb"0x[0-9a-f]{3,}", segment)):
        segment = b"~" + segment
    return re.sub(rb'[\x00-\x20\x7f"%*:\[\]]', _escape, segment).decode()


def _escape(byte: re.Match[bytes]) -> bytes:
    return b"%%%02X" % byte[0][0]


def _fits(elements: list[str]) -> bool:
    size = len(":".join(elements).encode())
    return bool(len(elements) <= LIMIT["target-segments-max"] and size <= LIMIT["target-max"])


def _is_utf8(segment: bytes) -> bool:
    return segment.decode(errors="ignore").encode() == segment
