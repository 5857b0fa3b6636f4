"""Compares an order that makes two inner calls with the same order that makes two direct NATS requests.

One HTTPS caller sends one order at a time. The three services use nats-py in one process, and `orders` calls the other
two in turn. The cases alternate in each round, and the results are medians over the rounds.
"""

import argparse
import asyncio
import http.client
import multiprocessing
import signal
import ssl
import statistics
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import nats
from cluster import free_address, retry
from door import Servers, fetch, run
from gateways import SMALL_BODY, Gateway
from nats.aio.msg import Msg


class Case(NamedTuple):
    name: str
    api: str
    path: str


class Result(NamedTuple):
    """Milliseconds for each order."""

    p50: float
    p99: float
    cpu: float


CASES = [
    Case("Two direct NATS requests", "direct", "/writes"),
    Case("Two inner writes", "shop", "/writes"),
    Case("Two inner reads", "shop", "/reads"),
]
SUBJECTS = {"writes": ["stock.reserve", "billing.charge"], "reads": ["stock.count", "billing.quote"]}


async def serve(bus: str) -> None:
    client = await nats.connect(f"nats://{bus}")

    async def order(request: Msg) -> None:
        via = (request.headers or {}).get("cmtp-via", "")
        replies = [await client.request(via + it, request.data, 10) for it in SUBJECTS[request.subject.split(".")[1]]]
        errors = [it.data for it in replies if it.data != request.data]
        await client.publish(request.reply, errors[0] if errors else b"shop" if via else b"direct")

    async def echo(request: Msg) -> None:
        await client.publish(request.reply, request.data)

    for api, handler in {"stock": echo, "billing": echo, "shop": order, "direct": order}.items():
        await client.subscribe(f"{api}.*", "q", handler)
    await asyncio.Event().wait()


def run_services(bus: str) -> None:
    asyncio.run(serve(bus))


def start(servers: Servers, nats_server: str) -> Gateway:
    bus, address, monitoring = free_address(), free_address(), free_address()
    servers.start("nats", bus, nats_server, "--addr", "127.0.0.1", "--port", bus.split(":")[1])
    services = multiprocessing.get_context("spawn").Process(target=run_services, args=[bus])
    services.start()
    servers.callback(services.join)
    servers.callback(services.terminate)
    config = servers.folder / "cmtpd.toml"
    calls = [it.replace(".", "/") for subjects in SUBJECTS.values() for it in subjects]
    config.write_text(f"""
        listen = "127.0.0.1:0"
        http.listen = "{monitoring}"
        data = "{servers.folder}/node"
        bus = "nats://{bus}"
        route = [
            {{ api = "shop", to = "nats:shop", public = ["shop.example"], calls = {calls} }},
            {{ api = "direct", to = "nats:direct", public = ["direct.example"] }},
            {{ api = "stock", to = "nats:stock", reads = ["/count"] }},
            {{ api = "billing", to = "nats:billing", reads = ["/quote"] }},
        ]
        [https]
        listen = "{address}"
        cert = "{servers.cert}"
        key = "{servers.key}"
        rate = 1000000
    """)
    process = servers.start("node", address, servers.cmtpd, "serve", "--config", config)
    retry(lambda: fetch(f"http://{monitoring}/healthz"))
    return Gateway("cmtpd", address, process)


class Customer:
    def __init__(self, servers: Servers, node: Gateway, case: Case) -> None:
        self.node, self.case = node, case
        config = servers.folder / "cmtpd.toml"
        key = run(servers.cmtpd, "api-key", "add", f"c{CASES.index(case)}", "--for", case.api, "--config", config)
        self.headers = {"host": f"{case.api}.example", "authorization": f"Bearer {key.strip()}"}
        self.tls = ssl.create_default_context(cafile=servers.cert)
        self.tls.check_hostname = False

    def connect(self) -> closing[http.client.HTTPSConnection]:
        return closing(http.client.HTTPSConnection(self.node.address, context=self.tls))

    def order(self, connection: http.client.HTTPSConnection) -> bytes:
        """Returns the name of the API if both calls took the expected way, and otherwise an error."""
        connection.request("POST", self.case.path, SMALL_BODY, self.headers)
        return connection.getresponse().read()

    def is_served(self) -> bool:
        with self.connect() as connection:
            return self.order(connection) == self.case.api.encode()

    def measure(self, seconds: float) -> Result:
        times: list[float] = []
        with self.connect() as connection:
            connection.connect()
            cpu, end = self.node.cpu_seconds(), time.perf_counter() + seconds
            while (begun := time.perf_counter()) < end:
                if (body := self.order(connection)) != self.case.api.encode():
                    sys.exit(f"{self.case.name}: {body.decode()}")
                times.append((time.perf_counter() - begun) * 1000)
        cpu = (self.node.cpu_seconds() - cpu) * 1000 / len(times)
        return Result(statistics.median(times), sorted(times)[len(times) * 99 // 100], cpu)


def compare(servers: Servers, options: argparse.Namespace) -> None:
    node = start(servers, options.nats)
    customers = [Customer(servers, node, it) for it in CASES]
    for customer in customers:
        retry(customer.is_served)
    rounds = [[it.measure(options.seconds) for it in customers] for _ in range(options.rounds)]
    print("| An order with | p50 (ms) | p99 (ms) | p50 to direct | Node's CPU (ms) |\n|---|--:|--:|--:|--:|")
    for number, case in enumerate(CASES):
        p50, p99, cpu = map(statistics.median, zip(*(it[number] for it in rounds), strict=True))
        ratio = statistics.median(it[number].p50 / it[0].p50 for it in rounds)
        print(f"| {case.name} | {p50:.1f} | {p99:.1f} | {ratio:.1f} | {cpu:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs nats-py and openssl.")
    parser.add_argument("binaries", type=Path, help="directory with cmtpd")
    parser.add_argument("--nats", default="nats-server", help="the nats-server program")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="duration of each case in a round")
    options = parser.parse_args()
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    cmtpd = options.binaries.resolve() / "cmtpd"
    with tempfile.TemporaryDirectory() as folder, Servers(Path(folder), cmtpd, "nginx") as servers:
        compare(servers, options)


if __name__ == "__main__":
    main()
