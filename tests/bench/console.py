"""Measures searches in a journal of many varied calls, with the console and with `cmtp audit search`.

The calls go to a shop and have JSON bodies. A fifth are writes, three in ten have gzip, and one in 2,000 has a PDF file.
The console's times are medians. Its cost to calls is the median of 15 pairs of new nodes with 60,000 calls each.
"""

import argparse
import http.client
import json
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from cluster import free_address

# A node lets no user add more to the journal in a day than remains free on its disk.
USERS = 8
PAIRS, PAIR_CALLS = 15, 60_000
# No Bloom filter rules it out, because it has no six consecutive letters.
SHORT_TEXT = "no such"


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


@dataclass
class Node:
    binaries: Path
    folder: Path
    api: str
    https: str
    console: str
    key: str = ""
    process: int = 0

    @contextmanager
    def running(self, *, has_console: bool = True) -> Iterator[None]:
        config, log = self.folder / "cmtpd.toml", self.folder / "node.log"
        config.write_text(f"""
            listen = "127.0.0.1:0"
            data = "{self.folder / "node"}"
            {f'console = "{self.console}"' if has_console else ""}
            limits.address-journal-max = {1 << 40}
            route = [{{ api = "shop", to = "http://{self.api}", public = ["localhost"] }}]
            https = {{ listen = "{self.https}", rate = 1000000, concurrency = 1024, daily-bytes = {1 << 40} }}
        """)
        command = [self.binaries / "cmtpd", "serve", "--config", config]
        with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
            try:
                while "listens on" not in log.read_text():
                    if process.poll() is not None:
                        sys.exit(log.read_text())
                    time.sleep(0.01)
                self.process = process.pid
                yield
            finally:
                process.terminate()

    def cmtpd(self, *arguments: str) -> str:
        return run(self.binaries / "cmtpd", *arguments, "--config", self.folder / "cmtpd.toml").strip()

    def fill(self, shop: Path, calls: int) -> None:
        """Makes the calls, and stores the values to search for."""
        keys = [self.cmtpd("api-key", "add", it) for it in ["rare", *(f"user-{it}" for it in range(USERS))]]
        cert = self.folder / "node/certificates/localhost.pem"
        values = run(shop, "-api", self.api, "-node", self.https, "-cert", cert, "-calls", str(calls), *keys)
        (self.folder / "values.json").write_text(values)

    def wait_for_filters(self) -> None:
        while json.loads(self.cmtpd("status", "--json"))["journal"]["filter_lag"]:
            time.sleep(1)

    def get(self, path: str) -> Any:
        connection = http.client.HTTPConnection(self.console)
        connection.request("GET", f"/shop/{path}", headers={"authorization": f"Bearer {self.key}"})
        response = connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            sys.exit(f"{path}: {response.read().decode()}")
        return json.load(response)

    def time_of(self, path: str) -> float:
        start = time.monotonic()
        self.get(path)
        return time.monotonic() - start

    def search(self, name: str, value: str, expected: tuple[int, int]) -> float:
        """Returns the seconds for all pages of a list, which has the expected matches and unsearched calls."""
        start, found, unsearched = time.monotonic(), 0, 0
        query = {name: value, "unsearched": "count"}
        while query.get("cursor", True):
            page = self.get(f"calls?{urlencode(query)}")
            found, unsearched = found + len(page["calls"]), unsearched + page["unsearched_count"]
            query["cursor"] = page["cursor"]
        if (found, unsearched) != expected:
            sys.exit(f"{name}={value}: {found} matches and {unsearched} unsearched calls, not {expected}")
        return time.monotonic() - start

    def audit(self, expected: int, *options: str) -> float:
        start = time.monotonic()
        command = [self.binaries / "cmtp", "audit", "search", self.folder / "node", *options]
        lines = subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()
        # The journal also has the console's own searches.
        if sum(":shop:v1:" in line for line in lines) != expected:
            sys.exit(f"{options}: not {expected} matches")
        return time.monotonic() - start

    def memory(self) -> str:
        lines = Path(f"/proc/{self.process}/status").read_text().splitlines()
        return f"{next(int(line.split()[1]) for line in lines if line.startswith('VmHWM')) / 1e3:.0f} MB"


def print_row(name: str, *values: float | str) -> None:
    print("", name, *(it if isinstance(it, str) else f"{it:.3g} s" for it in values), "", sep=" | ", flush=True)


def measure(node: Node, calls: int) -> None:
    values = json.loads((node.folder / "values.json").read_text())
    files = values["files"]
    searches = [
        *(("search", "--text", values[it], 3, files) for it in ("order", "email", "uuid")),
        ("search", "--text", values["absent"], 0, files),
        ("user", "--user", "api_key/rare", 3, 0),
        ("path", "--target", f"/v1/orders/{values['order']}", 2, 0),
    ]
    with node.running():
        node.key = node.cmtpd("api-key", "add", f"support-{time.time_ns()}", "--for", "console", "--group", "console")
        node.wait_for_filters()
        print_row("Peak memory before the restart", node.memory())
    with node.running():
        print_row("The first search after a start", node.search("search", values["order"], (3, files)))
        node.wait_for_filters()
        print_row("The newest page, median of 21", statistics.median(node.time_of("calls") for _ in range(21)))
        print_row("Search", "Console, median of 3", "cmtp audit search")
        for name, option, value, *expected in searches:
            console = statistics.median(node.search(name, value, (expected[0], expected[1])) for _ in range(3))
            print_row(value, console, node.audit(expected[0], option, f"shop{value}" if name == "path" else value))
        print_row("Peak memory", node.memory())
        scan = node.audit(3, "--text", values["order"], "--scan")
        print_row("A scan of all text", node.search("text", SHORT_TEXT, (0, files)), scan)
        print_row("A scan of all summaries", node.search("status", "5xx", (0, 0)))
        print_row("The chart of all calls", node.time_of("usage"))
        print_row("Peak memory after the scans", node.memory())
    for name, pattern in [("journal", "journal/*"), ("summaries", "summaries/*[0-9]"), ("filters", "*/*.filter")]:
        size = sum(file.stat().st_size for file in (node.folder / "node").glob(pattern))
        print_row(f"Bytes of the {name} for each call", f"{size / calls:.0f}")


def compare_rates(binaries: Path, shop: Path) -> None:
    """Fills pairs of new nodes at full load, of which one has a console."""
    ratios, waits = [], []
    for number in range(PAIRS):
        seconds = {}
        for has_console in (number % 2 == 0, number % 2 == 1):
            with tempfile.TemporaryDirectory() as name:
                node = Node(binaries, Path(name), free_address(), free_address(), free_address())
                with node.running(has_console=has_console):
                    start = time.monotonic()
                    node.fill(shop, PAIR_CALLS)
                    seconds[has_console] = time.monotonic() - start
                    if has_console:
                        node.wait_for_filters()
                        waits.append(time.monotonic() - start - seconds[True])
        ratios.append(seconds[False] / seconds[True])
    spread = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    print_row(f"The rate of calls with a console, median of {PAIRS} pairs", spread)
    print_row(f"The filters catch up on {PAIR_CALLS:,} calls", statistics.median(waits))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="directory with cmtp and cmtpd")
    parser.add_argument("shop", type=Path, help="the program of tests/bench/shop")
    parser.add_argument("--calls", type=int, default=1_000_000, help="number of calls, of which a fifth are writes")
    parser.add_argument("--keep", type=Path, help="directory in which the journal stays for another run")
    options = parser.parse_args()
    # Unwinding stops the node and removes its files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    with tempfile.TemporaryDirectory() as name:
        folder = (options.keep or Path(name)).resolve()
        folder.mkdir(exist_ok=True)
        node = Node(options.binaries.resolve(), folder, free_address(), free_address(), free_address())
        if not (folder / "values.json").exists():
            with node.running(has_console=False):
                node.fill(options.shop.resolve(), options.calls)
        measure(node, options.calls)
    compare_rates(options.binaries.resolve(), options.shop.resolve())


if __name__ == "__main__":
    main()
