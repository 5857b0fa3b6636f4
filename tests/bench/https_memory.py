"""Measures the memory of the node's gateway: with 10,000 idle connections, and over a million calls.

Each idle connection has made one call. Half of the million calls are writes.
"""

import argparse
import re
import resource
import socket
import ssl
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from door import IN_FLIGHT, Servers, run
from gateways import Gateway, start_node, start_service

CONNECTIONS = 10_000
STEPS = 10
CALLS_PER_STEP = 100_000


def resident_mb(node: Gateway) -> float:
    match = re.search(r"VmRSS:\s*(\d+) kB", Path(f"/proc/{node.process}/status").read_text())
    return int(match[1]) * 1024 / 1e6 if match else 0


def measure_idle(node: Gateway, key: str) -> None:
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    host, port = node.address.split(":")
    request = f"GET / HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {key}\r\n\r\n".encode()
    before = resident_mb(node)
    with ExitStack() as connections:
        first = None
        for number in range(CONNECTIONS):
            # One address may have 2,048 connections.
            plain = socket.create_connection((host, int(port)), source_address=(f"127.0.0.{2 + number % 8}", 0))
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection = connections.enter_context(context.wrap_socket(plain))
            first = first or connection
            call(connection, request)
        added = resident_mb(node) - before
        # The node has closed none of them for being idle.
        call(first or connection, request)
    print(f"{CONNECTIONS} idle connections, each after one call, add {added:.0f} MB to {before:.0f} MB")


def call(connection: ssl.SSLSocket, request: bytes) -> None:
    connection.sendall(request)
    if not (response := connection.recv(8192)).startswith(b"HTTP/1.1 200"):
        sys.exit(f"a call failed: {response or 'the node closed the connection'!r}")


def measure_calls(node: Gateway, key: str, body: Path) -> None:
    """Half of the calls are writes."""
    half = CALLS_PER_STEP // 2
    load = ["--h1", f"--clients={IN_FLIGHT}", f"--requests={half}", f"--header=authorization: Bearer {key}"]
    load += [f"--connect-to={node.address}", f"https://localhost:{node.address.split(':')[1]}/v1/orders/7"]
    sizes = []
    for _ in range(STEPS):
        for data in ([], [f"--data={body}"]):
            if f"status codes: {half} 2xx" not in (report := run("h2load", *load, *data)):
                sys.exit(report)
        sizes.append(f"{resident_mb(node):.0f}")
    print(f"MB after each {CALLS_PER_STEP} calls: {' '.join(sizes)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs h2load and openssl.")
    parser.add_argument("binaries", type=Path, help="directory with cmtpd")
    parser.add_argument("--nginx", default="nginx", help="the nginx program")
    options = parser.parse_args()
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    for is_idle in (True, False):
        cmtpd = options.binaries.resolve() / "cmtpd"
        with tempfile.TemporaryDirectory() as folder, Servers(Path(folder), cmtpd, options.nginx) as servers:
            node, key = start_node(servers, start_service(servers))
            (body := Path(folder) / "body").write_bytes(b"x" * 256)
            if is_idle:
                measure_idle(node, key)
            else:
                measure_calls(node, key, body)


if __name__ == "__main__":
    main()
