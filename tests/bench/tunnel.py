"""Compares calls through a tunnel with calls over UDP, to one node. It needs root, and runs in a network of its own.

The tunnel has TLS, which the node ends. Rates are medians over the rounds, which alternate between the transports.
The exit code is 1 if a result misses its target.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from cluster import retry
from door import Servers, run
from lossy_link import NEAR, LossyLink

TRANSPORTS = {"udp": "UDP", "tcp": "Tunnel"}
ECHO, ORDER = "0xS:echo", "0xSW:shop:orders"
LOOPBACK = {
    "256 B, 64 in flight": (ECHO, "--in-flight 64"),
    "256 B, one at a time": (ECHO, "--in-flight 1"),
    "1 MB, 4 in flight": (ECHO, "--in-flight 4 --size 1000000"),
    "Signed writes to NATS, 64 in flight": (ORDER, "--write --in-flight 64"),
}
LOSSY = {
    "Signed writes to NATS, 16 connections": (ORDER, "--write --in-flight 16 --connections 16"),
    "1 MB, 2 connections": (ECHO, "--in-flight 2 --connections 2 --size 1000000"),
}
BUS = "127.0.0.1:4222"
RATIO_MIN = 0.6
# The medians of two identical programs differ by a few percent.
SLOWDOWN_MAX = 1.1
CALLS_PER_ROUND = 20


class Node(NamedTuple):
    """A node whose UDP port and HTTPS port have the same number, with the client of its build."""

    cmtp: list[str | Path]
    did: str
    port: int

    def command(self, verb: str, target: str, host: str = "127.0.0.1") -> list[str | Path]:
        return [*self.cmtp, verb, f"cmtp://{self.did}@{host}:{self.port}/{target}"]


def start(servers: Servers, programs: Path, port: int, *options: str) -> Node:
    cmtpd, data = programs / "cmtpd", servers.folder / f"node-{port}"
    serve = f"serve --listen 0.0.0.0:{port} --https shop.example:{port} --bus nats://{BUS} --api shop=nats:shop"
    certificate = ["req", "-x509", "-subj", "/CN=shop", "-addext", "subjectAltName=DNS:shop.example"]
    run("openssl", *certificate, "-key", servers.key, "-out", servers.cert)
    servers.start(data.name, f"127.0.0.1:{port}", cmtpd, *serve.split(), "--data", data, "--cert", servers.cert, "--key", servers.key, *options)
    cmtp: list[str | Path] = [f"CMTP_HOME={data}-home", programs / "cmtp"]
    run("env", *cmtp, "id", "new", "--no-passphrase")
    caller = run("env", *cmtp, "id", "show").strip()
    grant: list[str | Path] = [cmtpd, "grant", "--to", caller, "--read", "0xS:**", "--write", "0xS:**", "--data", data]
    retry(lambda: subprocess.run(grant, check=True, capture_output=True))
    node = Node([f"CMTP_TOKEN={run(*grant).strip()}", *cmtp], run(cmtpd, "did", "--data", data).strip(), port)
    retry(lambda: subprocess.run(["env", *node.command("call", ORDER)], check=True, capture_output=True))
    return node


def bench(command: list[str | Path], options: str, seconds: int) -> dict[str, Any]:
    load = [*options.split(), "--verify", "64", "--seconds", str(seconds), "--json"]
    result = subprocess.run([*command, *load], check=False, capture_output=True, text=True, timeout=seconds + 120)
    if not result.stdout:
        sys.exit(f"cmtp bench {options} failed: {result.stderr}")
    report: dict[str, Any] = json.loads(result.stdout)
    return report


def on_loopback(node: Node, seconds: int, rounds: int) -> list[str]:
    """Each of these functions prints a table, and returns the missed targets."""
    missed = []
    print("| On loopback | UDP, req/s | Tunnel, req/s | Ratio |\n|---|--:|--:|--:|")
    for name, (target, options) in LOOPBACK.items():
        rates: dict[str, list[float]] = {transport: [] for transport in TRANSPORTS}
        for number in range(rounds):
            for transport in sorted(TRANSPORTS, reverse=number % 2 == 0):
                report = bench(["env", f"CMTP_TRANSPORT={transport}", *node.command("bench", target)], options, seconds)
                if report["errors"] or report["reconnects"]:
                    sys.exit(f"{name} failed over {transport}: {report}")
                rates[transport].append(report["requests_per_second"])
        ratio = statistics.median(a / b for a, b in zip(rates["tcp"], rates["udp"], strict=True))
        print(f"| {name} | {statistics.median(rates['udp']):,.0f} | {statistics.median(rates['tcp']):,.0f} | {ratio:.2f} |", flush=True)
        if ratio < RATIO_MIN:
            missed.append(f"{name}: the ratio is below {RATIO_MIN}")
    return missed


def on_lossy_link(node: Node, seconds: int) -> list[str]:
    """All loads run at once. They wait for the link, not for the CPU."""
    with LossyLink(round_trip=0.05, loss=0.01) as link, ThreadPoolExecutor(len(LOSSY) * len(TRANSPORTS)) as pool:
        running = {
            (name, transport): pool.submit(
                bench, [*link.far, "env", f"CMTP_TRANSPORT={transport}", *node.command("bench", target, NEAR)], options, seconds
            )
            for name, (target, options) in LOSSY.items()
            for transport in TRANSPORTS
        }
        reports = {key: future.result() for key, future in running.items()}
    missed = []
    control = Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip()
    print(f"\nA round trip of 50 ms for {seconds} s; {link.dropped:,} of {link.packets:,} packets were dropped. TCP uses {control}.\n")
    print("| Load | Transport | Calls | p50 / p99 (ms) | Errors | Lost connections |\n|---|---|--:|--:|--:|--:|")
    for (name, transport), report in reports.items():
        errors, latency = sum(report["errors"].values()), f"{report['p50_us'] / 1000:,.0f} / {report['p99_us'] / 1000:,.0f}"
        print(f"| {name} | {TRANSPORTS[transport]} | {report['requests']:,} | {latency} | {errors} | {report['reconnects']} |", flush=True)
        if transport == "tcp" and (errors or report["reconnects"] or not report["requests"]):
            missed.append(f"{name}: {report}")
    return missed


def one_shot(node: Node, baseline: Node | None, rounds: int) -> list[str]:
    """Times whole runs of `cmtp call`."""
    call = node.command("call", ECHO)
    commands = {"Default": call} | {f"`CMTP_TRANSPORT={it}`": [f"CMTP_TRANSPORT={it}", *call] for it in TRANSPORTS}
    if baseline:
        commands["Baseline"] = baseline.command("call", ECHO)
    times: dict[str, list[float]] = {name: [] for name in commands}
    for number in range(rounds * CALLS_PER_ROUND):
        for name in sorted(commands, reverse=number % 2 == 0):
            begun = time.perf_counter()
            # With a timeout, the wait for the process would poll.
            subprocess.run(["env", *commands[name]], check=True, capture_output=True)
            times[name].append(1000 * (time.perf_counter() - begun))
    medians = {name: statistics.median(it) for name, it in times.items()}
    reference = "Baseline" if baseline else "`CMTP_TRANSPORT=udp`"
    print("| One `cmtp call`, with UDP open | Median (ms) | Ratio |\n|---|--:|--:|")
    for name, median in medians.items():
        print(f"| {name} | {median:.1f} | {median / medians[reference]:.2f} |")
    print(flush=True)
    return [f"one call is slower than {reference}"] if medians["Default"] > SLOWDOWN_MAX * medians[reference] else []


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder of release builds of cmtp and cmtpd")
    parser.add_argument("service", type=Path, help="the program in tests/bench/callers")
    parser.add_argument("--nats", required=True, help="the path of nats-server")
    parser.add_argument("--baseline", type=Path, help="a folder with an earlier cmtp and cmtpd, to compare one call")
    parser.add_argument("--seconds", type=int, default=2, help="duration of each measurement on loopback")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--lossy-seconds", type=int, default=60, help="duration of the load on the lossy link")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.isolated:
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-B", *sys.argv, "--isolated"])
    run("ip", "link", "set", "lo", "up")
    for name in [it for it in os.environ if it.upper().endswith("_PROXY") or it == "CMTP_TRANSPORT"]:
        del os.environ[name]
    os.environ["RUST_LOG"] = "error"
    programs = arguments.programs.resolve()
    with tempfile.TemporaryDirectory() as folder, Servers(Path(folder), programs / "cmtpd", "") as servers:
        servers.start("nats", BUS, arguments.nats, "--addr", "127.0.0.1")
        servers.callback(servers.enter_context(subprocess.Popen([arguments.service, f"-nats={BUS}"])).terminate)
        node = start(servers, programs, 8443, "--tunnel")
        baseline = arguments.baseline and start(servers, arguments.baseline.resolve(), 9443)
        # This is first, while both nodes have an equally short journal.
        missed = one_shot(node, baseline, arguments.rounds)
        missed += on_loopback(node, arguments.seconds, arguments.rounds)
        missed += on_lossy_link(node, arguments.lossy_seconds)
    if missed:
        sys.exit("\n".join(f"missed: {it}" for it in missed))


if __name__ == "__main__":
    main()
