"""Counts the segments that recent work opens in journals of several lengths, and times that work.

The segments have 64 KiB. The search and the erasure are for the last hour, and retention expires two calls. strace
counts the opened segments, and each time is the median of three runs.
"""

import argparse
import http.client
import http.server
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cluster import free_address
from door import run

SEGMENT_BYTES = 64 << 10
BUNDLE_ENTRIES = 256
ROUNDS = 3
# The first user's calls are erased under strace, and those of the others are timed.
USERS = [f"user-{it}" for it in range(ROUNDS + 1)]
SEGMENT_FILE = re.compile(r"/(\d{20})\.(?:entries|records|keys|places)\", .* = \d")


class Api(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body = bytes(int(self.path[1:]))
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class Node:
    """A data directory, and the commands that work on it."""

    def __init__(self, folder: Path, binaries: Path, faketime: Path, api: int) -> None:
        self.folder, self.binaries, self.faketime, self.api = folder, binaries, faketime, api
        self.data, self.config, self.log = folder / "node", folder / "cmtpd.toml", folder / "node.log"
        self.address, self.trace, self.start = free_address(), folder / "trace", 0.0

    def clock(self, days_ago: float) -> list[str]:
        """Returns a prefix that runs a program in the past."""
        settings = [f"FAKETIME=-{int(days_ago * 86_400)}", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]
        return ["env", f"LD_PRELOAD={self.faketime}", *settings]

    @contextmanager
    def serving(self, wrapper: list[str], age: str = "") -> Iterator[None]:
        retention = f'retention = {{ age = "{age}", clock-wait = "0s" }}' if age else ""
        self.config.write_text(f"""
            listen = "127.0.0.1:0"
            data = "{self.data}"
            journal.segment-bytes = {SEGMENT_BYTES}
            limits.address-journal-max = {1 << 40}
            route = [{{ api = "bench", to = "http://127.0.0.1:{self.api}", public = ["*"] }}]
            https = {{ listen = "{self.address}", plain = true, rate = 1000000, daily-bytes = {1 << 40} }}
            {retention}
        """)
        command = [*wrapper, str(self.binaries / "cmtpd"), "serve", "--config", str(self.config)]
        with self.log.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log, process_group=0) as node:
            try:
                self.wait_for(lambda: "listener is up" in self.log.read_text())
                yield
            finally:
                os.killpg(node.pid, signal.SIGTERM)

    def wait_for(self, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 900
        while not is_done():
            if time.monotonic() > deadline:
                sys.exit(f"the node is stuck:\n{self.log.read_text()[-2000:]}")
            time.sleep(0.002)

    def call(self, key: str, count: int, size: int) -> None:
        connection = http.client.HTTPConnection(self.address)
        for _ in range(count):
            connection.request("GET", f"/{size}", headers={"authorization": f"Bearer {key}"})
            response = connection.getresponse()
            if len(response.read()) != size or response.status != http.HTTPStatus.OK:
                sys.exit(f"a call has failed with {response.status}")
        connection.close()

    def files(self, extension: str) -> list[Path]:
        return sorted((self.data / "journal").glob(f"*.{extension}"))

    def measure(self, work: Callable[[list[str], int], None]) -> str:
        """Runs `work` once under strace, and then times it. It gets a prefix for its programs, and its round."""
        self.begin()
        work(["strace", "--follow-forks", "--successful-only", "--trace=openat", "-A", f"--output={self.trace}"], 0)
        opened = set(SEGMENT_FILE.findall(self.trace.read_text()))
        times = []
        for number in range(1, ROUNDS + 1):
            self.begin()
            work([], number)
            times.append(time.monotonic() - self.start)
        return f"{len(opened)}, {statistics.median(times):.2f} s"

    def begin(self) -> None:
        """Leaves the work so far out of the measurement."""
        self.trace.write_text("")
        self.start = time.monotonic()


def measure(node: Node, segments: int) -> list[str]:
    """The old calls are 20 days old. The recent ones are from four days, so that each run of retention expires one."""
    cmtp, cmtpd = node.binaries / "cmtp", node.binaries / "cmtpd"
    with node.serving(node.clock(20)):
        keys = [run(*node.clock(20), cmtpd, "api-key", "add", it, "--config", node.config).strip() for it in USERS]
        while (missing := segments - len(node.files("entries")) - len(node.files("wal"))) > 0:
            node.call(keys[0], min(missing, 100), SEGMENT_BYTES // 2 + 4096)
            node.wait_for(lambda: len(node.files("wal")) == 1)
        # A start reads the entries of the log's last bundle, so each journal begins one here.
        node.call(keys[0], -int(node.files("wal")[-1].stem) % BUNDLE_ENTRIES, 100)
        node.call(keys[0], 2, SEGMENT_BYTES - 2048)
    for number, key in enumerate(keys):
        with node.serving(node.clock(10.5 - number)):
            node.call(key, 2, SEGMENT_BYTES // 2 + 4096)
    with node.serving([]):
        for key in keys:
            node.call(key, 3, 100)
    since = (datetime.now(UTC) - timedelta(hours=1)).isoformat(timespec="seconds")

    def search(wrapper: list[str], _: int) -> None:
        options = ["--since", since, "--target", "bench/**", "--json"]
        if len(run(*wrapper, cmtp, "audit", "search", node.data, *options).splitlines()) != 3 * len(USERS):
            sys.exit("the search has not found the calls of the last hour")

    def erase(wrapper: list[str], number: int) -> None:
        options = ["--forget", "--user", f"api_key/{USERS[number]}", "--since", since, "--yes"]
        with node.serving(wrapper):
            node.begin()
            if run(*wrapper, cmtpd, "erase", *options, "--config", node.config).count("forgotten") < 3:
                sys.exit("the erasure has not found the user's calls")

    def start(wrapper: list[str], _: int) -> None:
        with node.serving(wrapper):
            pass

    def expire(wrapper: list[str], number: int) -> None:
        with node.serving(wrapper, f"{10 - number}d"):
            node.wait_for(lambda: "messages expired" in node.log.read_text())
            # The rewrite follows the message.
            node.wait_for(lambda: sum(it.stat().st_size > 30_000 for it in recent) <= 2 * (ROUNDS - number))

    results = [node.measure(work) for work in (search, erase, start)]
    recent = node.files("records")[-20:]
    with node.serving([], "15d"):
        while sum(it.stat().st_size > 30_000 for it in node.files("records")) > 2 * len(USERS):
            time.sleep(1)
        # The node records the segments that are done after it has rewritten them all.
        size = -1
        while size != (size := (node.data / "journal" / "catalog").stat().st_size):
            time.sleep(2)
    return [*results, node.measure(expire)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs strace.")
    parser.add_argument("binaries", type=Path, help="directory with cmtp and cmtpd")
    parser.add_argument("faketime", type=Path, help="the library libfaketimeMT.so.1")
    parser.add_argument("--segments", type=int, nargs="+", default=[100, 1_000, 10_000], help="lengths of the journals")
    options = parser.parse_args()
    # Unwinding stops the node and removes its files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    api = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Api)
    threading.Thread(target=api.serve_forever, daemon=True).start()
    print("| Segments | Search | Erasure and stop | Start and stop | Start, retention and stop |\n|--:|--:|--:|--:|--:|")
    for segments in options.segments:
        with tempfile.TemporaryDirectory() as folder:
            node = Node(Path(folder), options.binaries.resolve(), options.faketime.resolve(), api.server_port)
            print(f"| {segments:,} | {' | '.join(measure(node, segments))} |", flush=True)


if __name__ == "__main__":
    main()
