"""Measures a thousand callers beside one: from HTTPS to an HTTP API, also beside Caddy, and from QUIC to a NATS service.

Each caller has its own key. The paths vary, responses have 2 kB of JSON, writes send as much, and the console is on.
HTTPS has 64 calls in flight. Over QUIC, each caller has a connection, and one call in flight.
"""

import argparse
import re
import signal
import statistics
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from cluster import free_address
from door import Servers, run
from gateways import Gateway, add_key, start_caddy, start_node
from nats_node import start_nats_node

CALLERS = 1000
METHODS = ("GET", "POST")
NATS_CALLS = {"0xS:shop": "Read", "0xSW:shop": "Signed write"}


@dataclass
class Upstream:
    name: str
    scheme: str = "https"
    route: str = ""
    offers_http2: bool = False


UPSTREAMS = [
    Upstream("HTTP", scheme="http"),
    Upstream("TLS"),
    Upstream("TLS, `keepalive = true`", route=", keepalive = true"),
    Upstream("TLS with HTTP/2", offers_http2=True),
]


@dataclass
class Result:
    rate: float
    connections: float
    handshakes: float


@dataclass
class Load:
    program: Path
    cert: Path
    api: str
    seconds: float

    def counts(self) -> list[int]:
        return [int(it) for it in run("curl", "--silent", "--fail", "--insecure", f"{self.api}/counts").split()]

    def measure(self, gateway: Gateway, method: str, keys: list[str]) -> Result:
        before = self.counts()
        options = [f"-gateway={gateway.address}", f"-cert={self.cert}", f"-method={method}"]
        calls = int(run(self.program, *options, f"-duration={self.seconds}s", *keys))
        connections, handshakes = ((new - old - 1) / calls for old, new in zip(before, self.counts(), strict=True))
        return Result(calls / self.seconds, connections, max(handshakes, 0))


def print_row(name: str, results: dict[str, list[Result]]) -> None:
    many = results["many"]

    def ratio(other: str) -> float:
        return statistics.median(own.rate / it.rate for own, it in zip(many, results[other], strict=True))

    print(
        f"| {name} | {statistics.median(it.rate for it in many):,.0f} | {ratio('one'):.2f} | {ratio('Caddy'):.2f}"
        f" | {statistics.median(it.connections for it in many):.2f}"
        f" | {statistics.median(it.handshakes for it in many):.2f} |",
        flush=True,
    )


def compare(options: argparse.Namespace, folder: Path, upstream: Upstream, methods: list[str]) -> None:
    scheme = upstream.scheme
    route = upstream.route
    with Servers(folder, options.binaries.resolve() / "cmtpd", "nginx") as servers:
        address = free_address()
        api = f"{scheme}://localhost:{address.split(':')[1]}"
        tls = [f"-cert={servers.cert}", f"-key={servers.key}"] if scheme == "https" else []
        servers.start("api", address, options.callers, f"-api={address}", f"-http2={upstream.offers_http2}", *tls)
        caddy = start_caddy(servers, f"{scheme}://{address}", options.peers / "caddy")
        route += f', tls = {{ ca = "{servers.cert}", server-name = "localhost" }}' if tls else ""
        node, _ = start_node(servers, f"{scheme}://{address}", f'console = "{free_address()}"', route=route)
        keys = [add_key(servers, f"caller-{it}") for it in range(CALLERS)]
        load = Load(options.callers, servers.cert, api, options.seconds)
        for method in methods:
            results: dict[str, list[Result]] = defaultdict(list)
            load.measure(node, method, keys)
            for _ in range(options.rounds):
                results["Caddy"].append(load.measure(caddy, method, keys))
                results["one"].append(load.measure(node, method, keys[:1]))
                results["many"].append(load.measure(node, method, keys))
            print_row(f"{method} | {upstream.name}", results)


def compare_on_nats(options: argparse.Namespace, folder: Path, calls: dict[str, str]) -> None:
    print("\n| Call to NATS | Req/s | To one caller with 1,000 connections | To one caller with 4 connections |")
    print("|---|--:|--:|--:|")
    with Servers(folder, options.binaries.resolve() / "cmtpd", "nginx") as servers:
        node = start_nats_node(servers, options.nats, options.callers, f'console = "{free_address()}"')
        load = [options.binaries / "quic_callers", servers.cmtpd, folder / "cmtpd.toml", node.address]
        lines = [it.split() for it in run(*load, str(options.rounds), str(options.seconds), *calls).splitlines()]
        for target, name in calls.items():
            rounds = [[float(rate) for rate in it[1:]] for it in lines if it[0] == target]
            rate = statistics.median(it[0] for it in rounds)
            ratios = (statistics.median(it[0] / it[other] for it in rounds) for other in (1, 2))
            print(f"| {name} | {rate:,.0f} | {' | '.join(f'{it:.2f}' for it in ratios)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs curl and openssl.")
    parser.add_argument("binaries", type=Path, help="directory with cmtpd and quic_callers")
    parser.add_argument("peers", type=Path, help="directory with caddy")
    parser.add_argument("callers", type=Path, help="the program of tests/bench/callers")
    parser.add_argument("--nats", default="nats-server", help="the nats-server program")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="duration of each load in a round")
    parser.add_argument("--only", default="", help="a regular expression for rows, such as 'POST.*HTTP/2|Read NATS'")
    options = parser.parse_args()
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    print("| Call | Upstream | Req/s | To one caller | To Caddy | Connections per call | Full handshakes per call |")
    print("|---|---|--:|--:|--:|--:|--:|")
    for upstream in UPSTREAMS:
        if methods := [it for it in METHODS if re.search(options.only, f"{it} {upstream.name}")]:
            with tempfile.TemporaryDirectory() as folder:
                compare(options, Path(folder), upstream, methods)
    if calls := {target: name for target, name in NATS_CALLS.items() if re.search(options.only, f"{name} NATS")}:
        with tempfile.TemporaryDirectory() as folder:
            compare_on_nats(options, Path(folder), calls)


if __name__ == "__main__":
    main()
