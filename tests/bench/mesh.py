"""Compares calls that one node forwards to another with signed calls directly to that node.

Both nodes journal every call. The caller keeps 64 requests in flight, and the results are medians over the rounds.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from cluster import retry
from door import run

CALLS = {"echo": ("0xS:echo", []), "put": ("0xS:0x001", ["--write"])}


class Node(NamedTuple):
    data: Path
    address: str
    did: str


class Rate(NamedTuple):
    per_second: float
    p50: float
    p99: float


def start(stack: ExitStack, cmtpd: Path, data: Path) -> Node:
    command: list[str | Path] = [cmtpd, "serve", "--listen", "127.0.0.1:0", "--data", data]
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
    stack.callback(process.terminate)
    words = process.stdout.readline().split() if process.stdout else []
    return Node(data, address=words[3], did=words[5])


def measure(programs: Path, seconds: int, rounds: int, folder: Path, stack: ExitStack) -> None:
    cmtp, cmtpd = programs / "cmtp", programs / "cmtpd"
    os.environ.update(CMTP_HOME=str(folder / "home"), RUST_LOG="error")
    run(cmtp, "id", "new")
    caller = run(cmtp, "id", "show").strip()
    shop, bank = (start(stack, cmtpd, folder / name) for name in ("shop", "bank"))
    rights = ["--read", "0xS:**", "--write", "0xS:**", "--journal-max", "1000GiB"]
    run(cmtpd, "peer", "add", "shop", shop.did, *rights, "--data", bank.data)
    run(cmtpd, "peer", "add", "bank", f"cmtp://{bank.did}@{bank.address}", "--callers", caller, "--data", shop.data)
    forwarded = f"0xP:{bank.did.removeprefix('did:key:')}:"

    def access(node: Node, target: str) -> list[str]:
        pattern = f"{target.split(':', maxsplit=1)[0]}:**"
        token = run(cmtpd, "grant", "--to", caller, "--read", pattern, "--write", pattern, "--data", node.data)
        return [f"cmtp://{node.did}@{node.address}/{target}", "--token", token.strip()]

    def bench(node: Node, target: str, options: list[str]) -> Rate:
        load = ["--signed", "--in-flight", "64", "--size", "256", "--seconds", str(seconds), "--json"]
        result = json.loads(run(cmtp, "bench", *access(node, target), *load, *options))
        if result["errors"]:
            sys.exit(f"{target} failed: {result['errors']}")
        return Rate(result["requests_per_second"], result["p50_us"] / 1000, result["p99_us"] / 1000)

    echo = [cmtp, "call", *access(shop, f"{forwarded}0xS:echo")]
    retry(lambda: subprocess.run(echo, check=True, capture_output=True))
    print("| Call | Direct, req/s | Forwarded, req/s | Ratio | Forwarded p50 / p99 (ms) |\n|---|--:|--:|--:|--:|")
    for name, (target, options) in CALLS.items():
        rates: dict[Node, list[Rate]] = {bank: [], shop: []}
        for number in range(rounds):
            for node in (bank, shop) if number % 2 else (shop, bank):
                rates[node].append(bench(node, (forwarded if node == shop else "") + target, options))
        ratio = statistics.median(a.per_second / b.per_second for a, b in zip(rates[shop], rates[bank], strict=True))
        direct, through = (Rate(*map(statistics.median, zip(*rates[node], strict=True))) for node in (bank, shop))
        latency = f"{through.p50:.0f} / {through.p99:.0f}"
        print(f"| {name} | {direct.per_second:,.0f} | {through.per_second:,.0f} | {ratio:.2f} | {latency} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder of release builds of cmtp and cmtpd")
    parser.add_argument("--seconds", type=int, default=2, help="duration of each measurement")
    parser.add_argument("--rounds", type=int, default=7)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        measure(arguments.programs, arguments.seconds, arguments.rounds, Path(folder), stack)


if __name__ == "__main__":
    main()
