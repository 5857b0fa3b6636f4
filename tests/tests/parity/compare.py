"""Makes the same calls directly and through a door, and compares the responses on the wire.

A script that uses this module takes three arguments: the port for its service, the port of the door,
and the file in which it lists the exchanges that must have a proof. DOOR_CREDENTIAL is set for a shared door.
"""

import json
import os
import re
import socket
import sys
from dataclasses import replace
from pathlib import Path

from tap import Tap, spawn

# They describe one connection, and each proxy sets its own (RFC 9110 section 7.6.1).
HOP_BY_HOP = {"connection", "keep-alive", "transfer-encoding"}
CREDENTIALS = {"authorization", "cookie", "set-cookie", "x-api-key", "x-csrftoken"}
# Longer than any pause on a busy machine, so that no server closes a connection that is about to be used.
IDLE_SECONDS = 600
# Only a call that hangs takes this long.
TIMEOUT_SECONDS = 120
DOOR_CREDENTIAL = os.environ.get("DOOR_CREDENTIAL")


def service_port():
    return int(sys.argv[1])


def door_tap():
    return Tap(int(sys.argv[2]), DOOR_CREDENTIAL)


def serve_wsgi(app):
    import waitress

    listener = socket.create_server(("127.0.0.1", service_port()))
    spawn(waitress.create_server(app, sockets=[listener], channel_timeout=IDLE_SECONDS).run)


def serve_asgi(app):
    import uvicorn

    listener = socket.create_server(("127.0.0.1", service_port()))
    config = uvicorn.Config(app, log_level="warning", timeout_keep_alive=IDLE_SECONDS)
    spawn(uvicorn.Server(config).run, [listener])


def compare(calls, normalize=lambda exchange: exchange):
    """Runs `calls(base_url)` both ways, and returns the exchanges through the door.

    `normalize` masks the values that the service itself changes from one call to the next.
    """
    direct, door = Tap(service_port()), door_tap()
    calls(direct.url)
    calls(door.url)
    exchanges, differences = door.exchanges(), []
    for first, second in zip(direct.exchanges(), exchanges, strict=True):
        expected = outline(normalize(private(first) if DOOR_CREDENTIAL else first), direct.authority)
        actual = outline(normalize(without_evidence(second)), door.authority)
        differences += [
            f"{first.method} {first.target}: {part}\n  direct: {expected.get(part)}\n  door:   {actual.get(part)}"
            for part in sorted(expected.keys() | actual.keys())
            if expected.get(part) != actual.get(part)
        ]
    if differences:
        sys.exit("\n".join(differences))
    Path(sys.argv[3]).write_text(json.dumps([for_proof(exchange) for exchange in exchanges]))
    return exchanges


def mask_header(exchange, name, pattern, mask="*"):
    """Replaces the matches of `pattern` in the values of one response header."""
    headers = [(key, re.sub(pattern, mask, value) if key == name else value) for key, value in exchange.headers]
    return replace(exchange, headers=headers)


def mask_body(exchange, pattern, mask=b"*"):
    return replace(exchange, body=re.sub(pattern, mask, exchange.body))


def without_evidence(exchange):
    """Removes the headers that a door adds."""
    added = {"cmtp-message-id", "cmtp-proof"} if DOOR_CREDENTIAL else {"cmtp-message-id"}
    return replace(exchange, headers=[header for header in exchange.headers if header[0] not in added])


def private(exchange):
    """Restricts a response to private caches, as a shared door does."""
    directives = [it for it in exchange.header("cache-control").split(", ") if it not in ("", "public", "private")]
    others = [header for header in exchange.headers if header[0] != "cache-control"]
    vary = ("vary", "authorization, proxy-authorization, x-api-key")
    return replace(exchange, headers=[*others, vary, ("cache-control", ", ".join(["private", *directives]))])


def outline(exchange, authority):
    """Returns the parts that must be equal. Only the values of one header have a significant order."""

    def relative(text):
        return text.replace(authority, "BASE")

    parts = {
        "request": f"{exchange.method} {exchange.target}",
        "status": exchange.status,
        "body": relative(exchange.body.decode("latin-1")),
    }
    for name, value in mask_header(exchange, "date", r"^\w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT$").headers:
        if name not in HOP_BY_HOP:
            parts.setdefault(f"header {name}", []).append(relative(value))
    # RFC 9112 lets a proxy send a body in chunks or with its length.
    if exchange.header("transfer-encoding") and exchange.method != "HEAD":
        parts["header content-length"] = [str(len(exchange.body))]
    return parts


def for_proof(exchange):
    values = [value for name, value in exchange.request_headers + exchange.headers if name in CREDENTIALS]
    return {
        "id": exchange.header("cmtp-message-id"),
        "method": exchange.method,
        "target": exchange.target,
        "request_body": exchange.request_body.hex(),
        "status": exchange.status,
        "body": exchange.body.hex(),
        # Shorter words, such as `Bearer` or `SameSite`, are not secret and could occur by chance.
        "credentials": [word for value in values for word in re.findall(r"[\w+/-]{20,}", value)],
    }
