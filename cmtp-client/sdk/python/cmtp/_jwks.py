"""The node's public keys for signed HTTP requests, as a JWK Set (RFC 7517, RFC 8037)."""

import base64
import http.client
import ipaddress
import json
import logging
import math
import os
import threading
import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlsplit

Source = str | os.PathLike[str] | Mapping[str, Any]


class KeySet:
    """Keys from a parsed set, or from a file or URL that is read again as the node replaces them."""

    def __init__(self, source: Source) -> None:
        self.keys: dict[str, bytes] = {}
        self._source: Path | SplitResult | None = None
        self._lock = threading.Lock()
        self._attempted = self._loaded = -math.inf
        if isinstance(source, Mapping):
            self.keys = _parse(source)
        elif isinstance(source, str) and "://" in source:
            # The node may start after the service, so the first request fetches the keys.
            self._source = _check_url(source)
        else:
            self._source = Path(source).absolute()
            self.keys = _load(self._source)
            self._attempted = self._loaded = time.monotonic()

    def is_due(self, key_id: str) -> bool:
        """Returns whether `refresh` must run before a signature with this key is checked."""
        if self._source is None:
            return False
        age = time.monotonic() - self._attempted
        if key_id in self.keys:
            return age >= _MAX_AGE and not self._lock.locked()
        return isinstance(self._source, Path) or age >= _FETCH_INTERVAL

    def refresh(self, key_id: str) -> None:
        """Reads the set again if that is due, and blocks meanwhile. A failure keeps the old keys for a day."""
        if self._source is None or not self.is_due(key_id):
            return
        attempted = self._attempted
        with self._lock:
            if attempted != self._attempted:
                return  # Another thread has just read it.
            try:
                self.keys = _load(self._source)
                self._loaded = time.monotonic()
            except (OSError, ValueError, http.client.HTTPException) as error:
                _LOG.warning("can't load the node's keys: %s", error)
                if time.monotonic() - self._loaded >= _STALE_MAX:
                    self.keys = {}
            self._attempted = time.monotonic()


def _check_url(text: str) -> SplitResult:
    url = urlsplit(text)
    host = url.hostname or ""
    try:
        is_loopback = ipaddress.ip_address(host).is_loopback
    except ValueError:
        is_loopback = host == "localhost"
    if not host or not (url.scheme == "https" or (url.scheme == "http" and is_loopback)):
        raise ValueError(
            f"jwks: anyone on the network could replace the keys at {text}; "
            "use https://, a loopback address, or a file from `cmtpd keys jwks`"
        )
    return url


def _load(source: Path | SplitResult) -> dict[str, bytes]:
    if isinstance(source, Path):
        with source.open("rb") as file:
            name, data = str(source), file.read(_MAX_SIZE + 1)
    else:
        name, data = source.geturl(), _fetch(source)
    if len(data) > _MAX_SIZE:
        raise ValueError(f"jwks: {name} exceeds {_MAX_SIZE} bytes; {_FIX}")
    try:
        return _parse(json.loads(data))
    except ValueError as error:
        raise ValueError(f"jwks: {name} is not a JWK Set with an Ed25519 key; {_FIX}") from error


def _fetch(url: SplitResult) -> bytes:
    """Fetches a URL. Unlike urllib, http.client follows no redirects and uses no proxy."""
    connect = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
    with closing(connect(url.netloc, timeout=_FETCH_TIMEOUT)) as connection:
        connection.request("GET", url._replace(scheme="", netloc="", fragment="").geturl() or "/")
        with connection.getresponse() as response:
            if response.status != 200:
                raise ValueError(f"jwks: {url.geturl()} returned status {response.status}")
            return response.read(_MAX_SIZE + 1)


def _parse(document: Any) -> dict[str, bytes]:
    try:
        found = (key for key in document["keys"] if key.get("crv") == "Ed25519")
        keys = {key["kid"]: base64.urlsafe_b64decode(key["x"] + "=") for key in found}
    except (AttributeError, KeyError, TypeError, ValueError):
        keys = {}
    if not keys or any(len(key) != 32 for key in keys.values()):
        raise ValueError(f"jwks: not a JWK Set with an Ed25519 key; {_FIX}")
    return keys


_LOG = logging.getLogger("cmtp")
_FIX = "use the output of `cmtpd keys jwks`"
# Seconds until a key that the node has replaced stops working, if no request has named the new one.
_MAX_AGE = 60
# Seconds for which the keys outlast failed reads. The node may have replaced a stolen one meanwhile.
_STALE_MAX = 86_400
# Seconds between fetches for unknown keys, which anyone can name.
_FETCH_INTERVAL = 1
_FETCH_TIMEOUT = 10
_MAX_SIZE = 256 * 1024
