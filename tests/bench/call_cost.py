"""Counts the instructions, allocations, system calls and commits of one call, over HTTPS and from QUIC to NATS.

The node runs under callgrind, so the load of the machine hardly changes the result. The counts cover all of the
node's threads, without the kernel. Callgrind has no SHA instructions, so hashing weighs more than on most processors.
"""

import argparse
import json
import re
import shutil
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from cluster import free_address
from door import Servers, fetch, run
from gateways import LARGE_BYTES, SMALL_BODY, Gateway, start_node, start_service
from nats_node import start_nats_node

# The entry points of mimalloc, which Rust uses, and of the C library.
ALLOCATORS = {"mi_malloc_aligned", "mi_zalloc_aligned", "mi_realloc_aligned", "malloc", "calloc", "realloc"}
PATHS = ["https", "nats"]
CALLGRIND = ["valgrind", "--quiet", "--tool=callgrind", "--fair-sched=yes", "--collect-systime=yes"]


@dataclass
class Call:
    """One kind of call. `load` makes a share of the calls, and returns their number."""

    name: str
    load: Callable[[float], int]


@dataclass
class Profile:
    instructions: int
    system_calls: int
    allocations: int | None

    @staticmethod
    def read(path: Path) -> "Profile":
        """Reads a file without compressed names. A stripped program has no count of allocations."""
        text = path.read_text()
        header = dict(re.findall(r"^(events|totals): (.*)$", text, re.MULTILINE))
        totals = dict(zip(header["events"].split(), map(int, header["totals"].split()), strict=False))
        calls: Counter[str] = Counter()
        for name, count in re.findall(r"^cfn=(\w+).*\ncalls=(\d+)", text, re.MULTILINE):
            calls[name] += int(count)
        allocations = sum(calls[name] for name in ALLOCATORS) if calls["mi_malloc_aligned"] else None
        # Reading the clock is a system call only under valgrind.
        return Profile(totals["Ir"], totals["sysCount"] - calls["clock_gettime"], allocations)


def order_json(size: int) -> str:
    """Returns an order of `size` bytes. It has no secret, but some of its names resemble those of secrets."""
    item = {"id": 4711, "sku": "tea-042", "name": "Assam, second flush", "qty": 2, "price": 12.5, "tax_code": "A"}
    order = {"customer": {"id": "c-1009", "email": "ada@example.com"}, "idempotency_key": "7f3a9c", "items": [item]}
    count = (size - len(json.dumps(order))) // len(json.dumps(item) + ", ") + 1
    return json.dumps({**order, "items": [item] * count}).ljust(size)


def https_calls(servers: Servers, node: Gateway, key: str) -> list[Call]:
    def call(name: str, path: str, total: int, *options: str) -> Call:
        def load(share: float) -> int:
            count = round(total * share)
            url = f"https://localhost:{node.address.split(':')[1]}{path}"
            own = [f"--requests={count}", f"--header=authorization: Bearer {key}", *options]
            report = run("h2load", "--h1", f"--connect-to={node.address}", *own, url)
            if f"status codes: {count} 2xx" not in report:
                sys.exit(f"{name}: not every call succeeded\n{report}")
            return count

        return Call(name, load)

    (servers.folder / "small").write_bytes(SMALL_BODY)
    (servers.folder / "2kB.json").write_text(order_json(2000))
    (servers.folder / "1MB.json").write_text(order_json(LARGE_BYTES))
    return [
        call("GET", "/v1/orders/7", 3000, "--clients=16"),
        call("POST", "/v1/orders/7", 3000, "--clients=16", f"--data={servers.folder}/small"),
        call("GET of 1 MB", "/large", 24),
        call("POST of 2 kB of JSON each way", "/2kB.json", 3000, "--clients=16", f"--data={servers.folder}/2kB.json"),
        call("GET of 1 MB of JSON", "/1MB.json", 24),
    ]


def nats_calls(servers: Servers, node: Gateway) -> list[Call]:
    cmtp = ["env", f"CMTP_HOME={servers.folder}/home", str(servers.cmtpd.with_name("cmtp"))]
    caller = run(*cmtp, "id", "new", "--no-passphrase").strip()
    rights = ["--read", "0xS:**", "--write", "0xS:**", "--config", str(servers.folder / "cmtpd.toml")]
    token = run(servers.cmtpd, "grant", "--to", caller, *rights).strip()

    def call(name: str, target: str, size: int) -> Call:
        def load(share: float) -> int:
            options = [f"--token={token}", f"--size={size}", "--in-flight=16", f"--seconds={round(6 * share)}"]
            report = json.loads(run(*cmtp, "bench", f"cmtp://{node.address}/{target}", *options, "--json"))
            if report["errors"]:
                sys.exit(f"{name}: not every call succeeded\n{report}")
            return int(report["requests"])

        return Call(name, load)

    return [call("NATS read", "0xS:shop:orders", 0), call("NATS signed write", "0xSW:shop:orders", len(SMALL_BODY))]


def count_commits(node: Gateway) -> int:
    lines = fetch(node.metrics).splitlines()
    return next(int(it.split()[1]) for it in lines if it.startswith("cmtpd_journal_commit_seconds_count"))


def print_costs(node: Gateway, calls: list[Call], folder: Path, keep: Path | None) -> None:
    for number, call in enumerate(calls, 1):
        call.load(1 / 6)
        commits = count_commits(node)
        run("callgrind_control", "--zero", str(node.process))
        count = call.load(1)
        run("callgrind_control", "--dump", str(node.process))
        commits = count_commits(node) - commits
        path = folder / f"profile.{number}"
        profile = Profile.read(path)
        allocations = "–" if profile.allocations is None else f"{profile.allocations / count:.0f}"
        print(
            f"| {call.name} | {profile.instructions / count:,.0f} | {allocations}"
            f" | {profile.system_calls / count:.1f} | {commits / count:.2f} |",
            flush=True,
        )
        if keep:
            shutil.copy(path, keep / f"{call.name.replace(' ', '-')}.callgrind")


def start_collector(servers: Servers) -> list[str]:
    """Starts a collector that discards spans. Returns a command prefix with which the node sends them there."""
    address = free_address()
    servers.nginx("collector", address, "1", f"server {{ listen {address}; client_max_body_size 0; return 200; }}")
    # The queue holds all spans of a load, so that none is dropped uncounted.
    variables = [f"OTEL_EXPORTER_OTLP_ENDPOINT=http://{address}", "OTEL_BSP_MAX_QUEUE_SIZE=8192"]
    return ["env", *variables, "RUST_LOG=warn,cmtp_server_core::telemetry=info"]


def measure(options: argparse.Namespace, folder: Path, path: str) -> None:
    # The service's worker reads a file here, as another user.
    folder.chmod(0o755)
    with Servers(folder, options.binaries.resolve() / "cmtpd", options.nginx) as servers:
        wrapper = [*CALLGRIND, "--compress-strings=no", f"--callgrind-out-file={folder}/profile"]
        if options.spans:
            wrapper = [*start_collector(servers), *wrapper]
        if path == "https":
            route = ', keep-secrets = ["/*"]' if options.keep_secrets else ""
            node, key = start_node(servers, start_service(servers), options.settings, wrapper, route)
            calls = https_calls(servers, node, key)
        else:
            node = start_nats_node(servers, options.nats, options.service, options.settings, wrapper)
            calls = nats_calls(servers, node)
        if options.spans and "sending spans" not in (folder / "node.log").read_text():
            sys.exit("this cmtpd sends no spans; build it with the feature otel")
        print_costs(node, calls, folder, options.keep)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs valgrind, h2load and openssl.")
    parser.add_argument("binaries", type=Path, help="directory with cmtp, and a cmtpd that is not stripped")
    parser.add_argument("service", type=Path, help="the program of tests/bench/callers")
    parser.add_argument("--only", choices=PATHS, help="measure only this path")
    parser.add_argument("--nats", default="nats-server", help="the nats-server program")
    parser.add_argument("--nginx", default="nginx", help="the nginx program")
    parser.add_argument("--keep", type=Path, help="directory for the profiles, which callgrind_annotate reads")
    parser.add_argument("--settings", default="", help="further top-level keys for the node, in TOML")
    parser.add_argument("--spans", action="store_true", help="send each call's spans to a collector")
    parser.add_argument("--keep-secrets", action="store_true", help="do not look for secrets in the HTTPS calls")
    options = parser.parse_args()
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    print("| Call | Instructions | Allocations | System calls | Commits |\n|---|--:|--:|--:|--:|")
    for path in [options.only] if options.only else PATHS:
        with tempfile.TemporaryDirectory() as folder:
            measure(options, Path(folder), path)


if __name__ == "__main__":
    main()
