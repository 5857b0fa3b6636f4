"""Compares a shared door with nginx as a TLS proxy, and a gRPC call through the door with a direct one.

Both are in front of the same HTTP service. The door checks an API key, signs each request, verifies the response and
stores its proof. nginx has a worker for each core and no access log, unlike in gateways.py. h2load keeps 64 requests
with 256-byte bodies in flight. The gRPC server is @grpc/grpc-js, and the direct calls have no TLS.
"""

import argparse
import json
import os
import re
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import urllib.request
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from cluster import free_address, retry

IN_FLIGHT = 64
BODY_BYTES = 256
HTTP1 = ["--h1", f"--clients={IN_FLIGHT}"]
HTTP2 = ["--clients=4", f"--max-concurrent-streams={IN_FLIGHT // 4}"]
LIMITS = ["--rate", "1000000", "--concurrency", "1024", "--daily-bytes", "1000GiB"]
GRPC_SERVER = Path(__file__).resolve().parents[1] / "tests/grpc/server.js"
GRPC_METHOD = "/grpc.testing.TestService/UnaryCall"
GRPC_PREFIX_BYTES = 5


def run(*command: str | Path) -> str:
    result = subprocess.run(command, check=False, capture_output=True, text=True, timeout=600)
    if result.returncode:
        sys.exit(f"{command[0]} failed:\n{result.stdout}{result.stderr}")
    return result.stdout


def grpc_request() -> bytes:
    """Returns a message of BODY_BYTES that asks for as many, in the encoding of tests/tests/grpc/common.py."""
    plan = json.dumps({"sizes": [BODY_BYTES]}).ljust(BODY_BYTES - 1) + "\n"
    return len(plan).to_bytes(GRPC_PREFIX_BYTES, "big") + plan.encode()


class Servers(ExitStack):
    """Processes that are stopped on exit, with their files in one folder."""

    def __init__(self, folder: Path, cmtpd: Path, nginx: str) -> None:
        super().__init__()
        self.folder, self.cmtpd, self.nginx_program = folder, cmtpd, nginx
        self.cert, self.key = folder / "cert.pem", folder / "key.pem"
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
        request += " -addext subjectAltName=DNS:localhost"
        run("openssl", *request.split(), "-out", self.cert, "-keyout", self.key)

    def start(self, name: str, address: str, *command: str | Path) -> int:
        """Starts a program, waits until it listens on a TCP address, and returns its process id."""
        log = self.folder / f"{name}.log"
        with log.open("w") as output:
            process = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output))
        self.callback(process.wait)
        self.callback(process.terminate)

        def connect() -> None:
            if process.poll() is not None:
                sys.exit(f"{name} did not start:\n{log.read_text()}")
            host, port = address.split(":")
            socket.create_connection((host, int(port))).close()

        retry(connect)
        return process.pid

    def nginx(self, name: str, address: str, workers: str, servers: str) -> int:
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        temporary = "".join(f"{kind}_temp_path {kind};" for kind in kinds)
        config = self.folder / f"{name}.conf"
        config.write_text(f"""
            daemon off; worker_processes {workers}; pid {name}.pid; error_log stderr; events {{}}
            http {{ access_log off; keepalive_requests 1000000000; {temporary} {servers} }}
        """)
        return self.start(name, address, self.nginx_program, "-e", "stderr", "-p", self.folder, "-c", config)

    def http_service(self) -> str:
        address = free_address()
        self.nginx("service", address, "1", f"server {{ listen {address}; return 200 {'x' * BODY_BYTES}; }}")
        return address

    def grpc_service(self) -> str:
        address = free_address()
        self.start("grpc-service", address, "node", GRPC_SERVER, address.split(":")[1])
        return address

    def proxy(self, service: str) -> str:
        address = free_address()
        servers = f"""
            upstream service {{ server {service}; keepalive {IN_FLIGHT}; keepalive_requests 1000000000; }}
            server {{
                listen {address} ssl http2 reuseport;
                ssl_protocols TLSv1.3; ssl_certificate {self.cert}; ssl_certificate_key {self.key};
                location / {{ proxy_pass http://service; proxy_http_version 1.1; proxy_set_header Connection ""; }}
            }}
        """
        self.nginx("proxy", address, "auto", servers)
        return address

    def node(self, **services: str) -> str:
        """Returns the URL of the node's metrics."""
        address = free_address()
        apis = [f"--api={api}=http://{service}" for api, service in services.items()]
        options = ["--listen", "127.0.0.1:0", "--http", address, "--data", str(self.folder / "node")]
        self.start("node", address, self.cmtpd, "serve", *options, *apis)
        return f"http://{address}/metrics"

    def door(self, api: str) -> tuple[str, str]:
        """Returns the door's address, and h2load's option for its API key."""
        address, monitoring = free_address(), free_address()
        state = ["--for", api, "--state", str(self.folder / "doors")]
        key = run(self.cmtpd, "api-key", "add", "bench", *state).strip()
        options = ["--listen", address, "--http", monitoring, "--data", str(self.folder / "node"), *state, *LIMITS]
        self.start(f"{api}-door", address, self.cmtpd, "door", "--cert", self.cert, "--key", self.key, *options)
        retry(lambda: fetch(f"http://{monitoring}/healthz"))
        return address, f"--header=authorization: Bearer {key}"


def fetch(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=5) as response:
        return str(response.read().decode())


class Sample(NamedTuple):
    rate: float
    p50: float
    p99: float


@dataclass
class Load:
    """Sends a fixed number of requests at a time, so that none is cut off and all counts are exact."""

    name: str
    arguments: list[str]
    response_bytes: int
    log: Path
    metrics: str | None = None
    samples: list[Sample] = field(default_factory=list)
    rate: float = 0

    def warm_up(self, seconds: float) -> None:
        count = IN_FLIGHT
        while count / self.send(count).rate < seconds / 4:
            count *= 2

    def measure(self, seconds: float) -> None:
        self.samples.append(self.send(max(1, round(self.rate * seconds / IN_FLIGHT)) * IN_FLIGHT))

    def send(self, count: int) -> Sample:
        before = self.node_successes()
        self.log.unlink(missing_ok=True)
        report = run("h2load", f"--requests={count}", f"--log-file={self.log}", *self.arguments)
        rows = [[int(cell) for cell in line.split()] for line in self.log.read_text().splitlines()]
        statuses = Counter(status for _, status, _ in rows)
        if statuses != {200: count} or f" {count} succeeded" not in report:
            sys.exit(f"{self.name}: {count} requests got the statuses {dict(statuses)}\n{report}")
        # h2load does not read grpc-status. The service sends a message only with OK, and the node counts only OK as 2xx.
        if f"({count * self.response_bytes}) data" not in report:
            sys.exit(f"{self.name}: not every response has {self.response_bytes} bytes\n{report}")
        if self.metrics:
            try:
                retry(lambda: self.node_successes() - before >= count, seconds=5)
            except TimeoutError:
                sys.exit(f"{self.name}: the node counted {self.node_successes() - before} of {count} successes")
        microseconds = max(start + duration for start, _, duration in rows) - min(start for start, _, _ in rows)
        self.rate = count / microseconds * 1e6
        percentiles = statistics.quantiles((duration / 1000 for _, _, duration in rows), n=100, method="inclusive")
        return Sample(self.rate, percentiles[49], percentiles[98])

    def node_successes(self) -> int:
        if not self.metrics:
            return 0
        counter = r'cmtpd_requests_total\{opcode="0xSW?",status="2xx"\} (\d+)'
        return sum(map(int, re.findall(counter, fetch(self.metrics))))

    def median(self) -> Sample:
        return Sample(*map(statistics.median, zip(*self.samples, strict=True)))


def start_pairs(servers: Servers) -> list[tuple[Load, Load]]:
    """Returns each load through a door, after the load that it is compared with."""
    http_service, grpc_service = servers.http_service(), servers.grpc_service()
    proxy, metrics = servers.proxy(http_service), servers.node(http=http_service, grpc=grpc_service)
    (http_door, http_key), (grpc_door, grpc_key) = servers.door("http"), servers.door("grpc")
    log, body, message = (servers.folder / name for name in ("requests.tsv", "body", "message"))
    body.write_bytes(b"x" * BODY_BYTES)
    message.write_bytes(grpc_request())

    pairs = []
    for protocol, connections in (("HTTP/1.1", HTTP1), ("HTTP/2", HTTP2)):
        for method, data in (("GET", []), ("POST", [f"--data={body}"])):
            name, options = f"{method} over {protocol}", [*connections, *data, http_key]
            peer = Load(f"{name}, nginx", [*options, f"https://{proxy}/bench"], BODY_BYTES, log)
            door = Load(f"{name}, door", [*options, f"https://{http_door}/bench"], BODY_BYTES, log, metrics)
            pairs.append((peer, door))
    options = [*HTTP2, f"--data={message}", "--header=content-type: application/grpc", "--header=te: trailers"]
    size = GRPC_PREFIX_BYTES + BODY_BYTES
    peer = Load("unary gRPC, direct without TLS", [*options, f"http://{grpc_service}{GRPC_METHOD}"], size, log)
    door = Load("unary gRPC, door", [*options, grpc_key, f"https://{grpc_door}{GRPC_METHOD}"], size, log, metrics)
    return [*pairs, (peer, door)]


def print_table(pairs: list[tuple[Load, Load]]) -> None:
    print("| Call | Requests/s | Range | p50, ms | p99, ms | Rate ratio | p50 ratio |")
    print("|---|--:|--:|--:|--:|--:|--:|")
    for pair in pairs:
        peer = pair[0].median()
        for load in pair:
            median, rates = load.median(), [sample.rate for sample in load.samples]
            print(
                f"| {load.name} | {median.rate:.0f} | {min(rates):.0f}–{max(rates):.0f} | {median.p50:.2f}"
                f" | {median.p99:.2f} | {median.rate / peer.rate:.3f} | {median.p50 / peer.p50:.1f} |"
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs h2load, and @grpc/grpc-js in NODE_PATH.")
    binaries = os.environ.get("CMTP_BIN")
    parser.add_argument("binaries", type=Path, nargs="?", default=binaries, help="directory with cmtpd, or CMTP_BIN")
    parser.add_argument("--nginx", default="nginx", help="the nginx program")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=2, help="approximate duration of each load in a round")
    options = parser.parse_args()
    if options.binaries is None:
        parser.error("name the directory with cmtpd, or set CMTP_BIN")
    if options.rounds < 1 or options.seconds <= 0:
        parser.error("--rounds and --seconds must be positive")
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    cmtpd = options.binaries.resolve() / "cmtpd"
    with tempfile.TemporaryDirectory() as folder, Servers(Path(folder), cmtpd, options.nginx) as servers:
        pairs = start_pairs(servers)
        loads = [load for pair in pairs for load in pair]
        for load in loads:
            load.warm_up(options.seconds)
        for _ in range(options.rounds):
            for load in loads:
                load.measure(options.seconds)
        print(f"Medians of {options.rounds} × {options.seconds:g} s; {IN_FLIGHT} in flight; bodies of {BODY_BYTES} bytes\n")
        print_table(pairs)


if __name__ == "__main__":
    main()
