"""What the Python servers and clients share. common.js has the same encoding.

A request is empty, or a line of JSON followed by `padding` bytes. The JSON tells the server to send a message of
each of the `sizes` (with gzip if `compress`), to `pause` for some seconds, and to end with `code`, `details` and `trailers`.
"""

import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

SERVICE = "grpc.testing.TestService"
# Only a call that hangs takes this long.
TIMEOUT_SECONDS = 120


def payload(size):
    return (bytes(range(251)) * (size // 251 + 1))[:size]


def encode(plan):
    return b"" if plan is None else json.dumps(plan).encode() + b"\n" + payload(plan.get("padding", 0))


def decode(message):
    line, _, padding = message.partition(b"\n")
    plan = json.loads(line or "{}")
    if padding != payload(plan.get("padding", 0)):
        raise ValueError("the request is damaged")
    return plan


def serve(add_services):
    """Serves on the port in the first argument until standard input closes."""
    server = grpc.server(ThreadPoolExecutor(128), options=[("grpc.so_reuseport", 0)])
    add_services(server)
    port = server.add_insecure_port(f"127.0.0.1:{sys.argv[1]}")
    server.start()
    print(f"listening on port {port}", flush=True)
    sys.stdin.read()
    os._exit(0)


def connect(port, ca=None, options=()):
    # Without a pool of its own, a channel may share its connection with another.
    options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1), *options]
    if ca:
        return grpc.secure_channel(f"localhost:{port}", grpc.ssl_channel_credentials(Path(ca).read_bytes()), options)
    return grpc.insecure_channel(f"127.0.0.1:{port}", options)


def connect_door(port, options=()):
    """Returns a channel, and the metadata for each call on it."""
    token = os.environ.get("DOOR_TOKEN")
    return connect(port, os.environ.get("DOOR_CA"), options), [("authorization", f"Bearer {token}")] if token else []
