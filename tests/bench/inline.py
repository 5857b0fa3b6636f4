"""Compares calls that ask the gateway for their proof with plain ones: their rate, and the bytes of a response.

h2load neither verifies nor stores a proof, so its calls show the node's share. `cmtp door` does both.
"""

import argparse
import http.server
import os
import queue
import re
import signal
import socket
import ssl
import statistics
import sys
import tempfile
import threading
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from cluster import free_address
from door import BODY_BYTES, IN_FLIGHT, Servers, run
from gateways import LARGE_BYTES, SMALL_BODY, Gateway, start_node

ASK = "cmtp-proof: inline; nonce=000102030405060708090a0b0c0d0e0f"
PATH = "/v1/orders/7"
EVENT = b"data: ".ljust(98, b"x") + b"\n\n"
EVENTS = 20
TIMEOUT_SECONDS = 30


class Events(http.server.BaseHTTPRequestHandler):
    """Sends N events for /events/N. Each waits until the previous one has arrived, so that it gets a seal of its own."""

    arrived: queue.Queue[None] = queue.Queue()

    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-type: text/event-stream\r\n\r\n")
        for _ in range(int(self.path.removeprefix("/events/"))):
            self.wfile.write(EVENT)
            self.arrived.get(timeout=TIMEOUT_SECONDS)


@dataclass
class Load:
    """One way to make a call. Each round adds its rate, and each process's microseconds of CPU per call."""

    name: str
    arguments: list[str]
    processes: list[Gateway]
    rates: list[float] = field(default_factory=list)
    cpu: list[list[float]] = field(default_factory=list)
    calls: int = 0

    def send(self, seconds: float) -> int:
        report = run("h2load", "--h1", f"--clients={IN_FLIGHT}", f"--duration={round(seconds * 1000)}ms", *self.arguments)
        match = re.search(r"status codes: ([1-9]\d*) 2xx, 0 3xx, 0 4xx, 0 5xx", report)
        if not match:
            sys.exit(f"{self.name}: not every call succeeded\n{report}")
        self.calls += int(match[1])
        return int(match[1])

    def measure(self, seconds: float) -> None:
        before = [it.cpu_seconds() for it in self.processes]
        count = self.send(seconds)
        self.rates.append(count / seconds)
        self.cpu.append([(it.cpu_seconds() - start) / count * 1e6 for it, start in zip(self.processes, before, strict=True)])


class Size(NamedTuple):
    head: float
    body: float


@dataclass
class Client:
    """Counts the bytes of responses inside TLS. A body includes the framing of its chunks."""

    node: Gateway
    key: str
    tls: ssl.SSLContext
    is_inline: bool

    def size(self, method: str, path: str, body: bytes = b"") -> Size:
        lines = [f"{method} {path} HTTP/1.1", "host: localhost", f"authorization: Bearer {self.key}", "connection: close"]
        lines += [f"content-length: {len(body)}"] if body else []
        lines += [ASK] if self.is_inline else []
        plain = socket.create_connection(("127.0.0.1", int(self.node.address.split(":")[1])), TIMEOUT_SECONDS)
        received, events = b"", 0
        with self.tls.wrap_socket(plain, server_hostname="localhost") as connection:
            connection.sendall("\r\n".join([*lines, "", ""]).encode() + body)
            while data := connection.recv(1 << 16):
                received += data
                if received.count(EVENT) > events:
                    events += 1
                    Events.arrived.put(None)
        head = received[: received.index(b"\r\n\r\n") + 4]
        has_proof = b"application/cmtp-frames" in head and b"cmtp-status: 200" in head
        if not head.startswith(b"HTTP/1.1 200") or has_proof != self.is_inline:
            sys.exit(f"{method} {path}: unexpected response\n{head.decode()}")
        return Size(len(head), len(received) - len(head))

    def sizes(self) -> dict[str, Size]:
        one, more = self.size("GET", "/events/1"), self.size("GET", f"/events/{1 + EVENTS}")
        return {
            "GET": self.size("GET", PATH),
            "POST": self.size("POST", PATH, SMALL_BODY),
            "GET of 1 MB": self.size("GET", "/large"),
            f"A stream of one event of {len(EVENT)} bytes": one,
            "Each further event": Size(0, (more.body - one.body) / EVENTS),
        }


def make_certificate(servers: Servers) -> None:
    """Replaces the certificate, because `cmtp` rejects one that is marked as an authority."""
    request = "req -x509 -subj /CN=localhost -addext subjectAltName=DNS:localhost -addext basicConstraints=critical,CA:FALSE"
    run("openssl", *request.split(), "-key", servers.key, "-out", servers.cert)


def start_service(servers: Servers) -> str:
    events = http.server.HTTPServer(("127.0.0.1", 0), Events)
    threading.Thread(target=events.serve_forever, daemon=True).start()
    address = free_address()
    (servers.folder / "large").write_bytes(os.urandom(LARGE_BYTES))
    config = f"""
        server {{
            listen {address};
            location = /large {{ root {servers.folder}; }}
            location /events/ {{ proxy_pass http://127.0.0.1:{events.server_port}; proxy_buffering off; }}
            location / {{ return 200 {"x" * BODY_BYTES}; }}
        }}
    """
    servers.nginx("service", address, "1", config)
    return address


def start_door(servers: Servers, url: str, key: str) -> Gateway:
    address = free_address()
    variables = [f"CMTP_HOME={servers.folder}/home", f"SSL_CERT_FILE={servers.cert}"]
    options = ["--token", key, "--listen", address, "--write", "bench/**", "--keep-max", "1000GiB"]
    process = servers.start("door", address, "env", *variables, servers.cmtpd.with_name("cmtp"), "door", url, *options)
    return Gateway("door", address, process)


def print_rates(calls: dict[str, list[Load]]) -> None:
    print("| Call | Way | Requests/s | Range | Rate, relative | Node's CPU per call, µs | Door's CPU per call, µs |")
    print("|---|---|--:|--:|--:|--:|--:|")
    for method, loads in calls.items():
        for load in loads:
            ratio = statistics.median(own / plain for own, plain in zip(load.rates, loads[0].rates, strict=True))
            node, *door = (f"{statistics.median(it):.0f}" for it in zip(*load.cpu, strict=True))
            print(
                f"| {method} | {load.name} | {statistics.median(load.rates):.0f} | {min(load.rates):.0f}–{max(load.rates):.0f}"
                f" | {ratio:.2f} | {node} | {''.join(door)} |"
            )


def print_sizes(plain: dict[str, Size], inline: dict[str, Size]) -> None:
    print("| Response | Plain head, bytes | Plain body | Added to the head | Added to the body |")
    print("|---|--:|--:|--:|--:|")
    for name, (head, body) in plain.items():
        print(f"| {name} | {head:,.0f} | {body:,.0f} | {inline[name].head - head:,.0f} | {inline[name].body - body:,.0f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs h2load and openssl.")
    parser.add_argument("binaries", type=Path, help="directory with cmtp and cmtpd")
    parser.add_argument("--nginx", default="nginx", help="the nginx program")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=2, help="duration of each load in a round")
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds <= 0:
        parser.error("--rounds and --seconds must be positive")
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    cmtpd = options.binaries.resolve() / "cmtpd"
    with tempfile.TemporaryDirectory() as name, Servers(Path(name), cmtpd, options.nginx) as servers:
        folder = Path(name)
        # The service's worker reads a file here, as another user.
        folder.chmod(0o755)
        make_certificate(servers)
        node, key = start_node(servers, start_service(servers))
        url = f"https://localhost:{node.address.split(':')[1]}"
        door = start_door(servers, url, key)
        tls = ssl.create_default_context(cafile=servers.cert)
        sizes = [Client(node, key, tls, is_inline).sizes() for is_inline in (False, True)]

        (folder / "small").write_bytes(SMALL_BODY)
        direct = [f"--connect-to={node.address}", f"--header=authorization: Bearer {key}", url + PATH]
        calls = {
            method: [
                Load("plain", [*data, *direct], [node]),
                Load("with its proof", [*data, f"--header={ASK}", *direct], [node]),
                Load("through the door", [*data, f"http://{door.address}{PATH}"], [node, door]),
            ]
            for method, data in (("GET", []), ("POST", [f"--data={folder}/small"]))
        }
        for load in calls["GET"]:
            load.send(min(options.seconds, 1))
        for _ in range(options.rounds):
            for load in calls["GET"] + calls["POST"]:
                load.measure(options.seconds)
        stored = sum(1 for _ in (folder / "home/proofs/bench").glob("*.cmtp"))
        if stored < (made := sum(loads[-1].calls for loads in calls.values())):
            sys.exit(f"the door has stored {stored} proofs of {made} calls")

        print(f"Medians of {options.rounds} × {options.seconds:g} s; {IN_FLIGHT} in flight over HTTP/1.1; bodies of {BODY_BYTES} bytes\n")
        print_rates(calls)
        print()
        print_sizes(*sizes)


if __name__ == "__main__":
    main()
