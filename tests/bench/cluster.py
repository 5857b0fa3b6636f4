"""Compares three members with a single node and with three etcd members, and times failovers and a catch-up.

The clusters run in turn on one disk. Each rate is from 3 seconds with 64 requests in flight, 10,000 keys and 256-byte
values. A failover lasts from kill -9 of the leader until a new client has written through another member. A door lists
all three members and gets a write just after the kill, and its pause lasts until that write has succeeded. A fourth
member catches up while a client keeps 8 puts in flight.
"""

import argparse
import json
import os
import random
import re
import socket
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

SECONDS = "3"
LOAD = ["--keys", "10000", "--size", "256", "--verify", "64", "--json"]


def free_address() -> str:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True).stdout


def retry(attempt: Callable[[], object], seconds: float = 60) -> None:
    """Repeats an attempt until it neither fails nor returns False."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if attempt() is not False:
                return
        except (OSError, subprocess.SubprocessError):
            pass
        time.sleep(0.02)
    raise TimeoutError(attempt)


class Servers:
    """Processes that can be killed and started again."""

    def __init__(self) -> None:
        self.commands: list[list[str | Path]] = []
        self.processes: list[subprocess.Popen[bytes]] = []

    def add(self, *command: str | Path) -> None:
        self.commands.append(list(command))
        self.processes.append(self.start(len(self.commands) - 1))

    def start(self, index: int) -> subprocess.Popen[bytes]:
        return subprocess.Popen(self.commands[index], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def pause(self, leader: int, write: Callable[[int], object]) -> float:
        """Kills the leader, and returns the seconds until a write through another member succeeds."""
        return self.outage(leader, lambda: retry(lambda: write((leader + 1) % 3)))

    def outage(self, member: int, resume: Callable[[], object]) -> float:
        """Kills a member, and returns the seconds that `resume` takes. Then starts the member again."""
        self.processes[member].kill()
        killed = time.monotonic()
        resume()
        seconds = time.monotonic() - killed
        self.processes[member].wait()
        self.processes[member] = self.start(member)
        time.sleep(3)
        return seconds

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()


class Cmtp(Servers):
    def __init__(self, binaries: Path, folder: Path, size: int, caller: str) -> None:
        super().__init__()
        self.cmtp, self.cmtpd, self.folder = binaries / "cmtp", binaries / "cmtpd", folder
        self.addresses: list[str] = []
        if size > 1:
            self.admin("cluster", "init", "--address", free_address())
        self.serve()
        for _ in range(1, size):
            self.join()
        if size > 1:
            retry(lambda: all(it["role"] != "learner" for it in self.status()["members"]))
        retry(lambda: self.admin("status"))
        self.caller = caller
        self.grant()

    def grant(self) -> None:
        self.token = self.admin("grant", "--to", self.caller, "--read", "0xS:**", "--write", "0xS:**").strip()

    def admin(self, *arguments: str, member: int = 0) -> str:
        return run(self.cmtpd, *arguments, "--data", self.folder / str(member))

    def serve(self) -> None:
        data = self.folder / str(len(self.addresses))
        self.addresses.append(free_address())
        self.add(self.cmtpd, "serve", "--listen", self.addresses[-1], "--data", data)

    def join(self) -> None:
        retry(self.status)
        invitation = self.admin("cluster", "invite").strip()
        self.admin("cluster", "join", invitation, "--address", free_address(), member=len(self.addresses))
        self.serve()

    def status(self) -> dict[str, Any]:
        status: dict[str, Any] = json.loads(self.admin("cluster", "status", "--json"))
        return status

    def leader(self) -> int:
        return int(self.status()["leader"]) - 1 if len(self.addresses) > 1 else 0

    def load(self, member: int, *options: str) -> list[str | Path]:
        url = f"cmtp://{self.addresses[member]}/0xS:0x001:bench"
        return [self.cmtp, "bench", url, "--token", self.token, *LOAD, *options]

    def rate(self, member: int, *options: str) -> float:
        return float(json.loads(run(*self.load(member, "--seconds", SECONDS, *options)))["requests_per_second"])

    def write(self, member: int) -> None:
        url = f"cmtp://{self.addresses[member]}/0xSW:0x001:pause"
        command: list[str | Path] = [self.cmtp, "call", url, "--token", self.token, "--data", "x"]
        subprocess.run(command, check=True, capture_output=True, timeout=0.3)

    def door_pause(self, member: int) -> float:
        """Kills the member that a door uses, and returns the seconds that the door's next write takes."""
        members = ",".join(self.addresses[member:] + self.addresses[:member])
        address, did = free_address(), self.admin("did").strip()
        door: list[str | Path] = [self.cmtp, "door", f"cmtp://{did}@{members}", "--listen", address]

        def write() -> None:
            request = urllib.request.Request(f"http://{address}/0xSW:0x001:pause", b"x", method="PUT")
            urllib.request.urlopen(request, timeout=30).close()

        with background([*door, "--token", self.token, "--write", "0xS:0x001:**"]):
            retry(write)
            # The kill must not always hit the same phase of the door's timers.
            time.sleep(random.uniform(0, 0.25))
            write()
            return self.outage(member, write)


class Etcd(Servers):
    def __init__(self, etcd: Path, binaries: Path, folder: Path) -> None:
        super().__init__()
        self.bench = binaries / "cmtp-bench"
        self.urls, peers = ([f"http://{free_address()}" for _ in range(3)] for _ in range(2))
        members = ",".join(f"m{index}={peer}" for index, peer in enumerate(peers))
        for index, (url, peer) in enumerate(zip(self.urls, peers, strict=True)):
            flags = {"name": f"m{index}", "data-dir": folder / str(index), "initial-cluster": members}
            flags |= {"listen-client-urls": url, "advertise-client-urls": url}
            flags |= {"listen-peer-urls": peer, "initial-advertise-peer-urls": peer}
            self.add(etcd, *(f"--{name}={value}" for name, value in flags.items()))
        retry(lambda: self.write(0))

    def post(self, member: int, path: str, body: str) -> dict[str, Any]:
        with urllib.request.urlopen(f"{self.urls[member]}/v3/{path}", body.encode(), timeout=0.3) as response:
            result: dict[str, Any] = json.load(response)
            return result

    def leader(self) -> int:
        statuses = [self.post(member, "maintenance/status", "{}") for member in range(3)]
        return next(index for index, it in enumerate(statuses) if it["header"]["member_id"] == it["leader"])

    def rate(self, operation: str, seconds: str = SECONDS) -> float:
        output = run(self.bench, "load", f"etcd-{operation}", self.urls[self.leader()], "--seconds", seconds)
        return float(json.loads(output)["requests_per_second"])

    def write(self, member: int) -> None:
        self.post(member, "kv/put", json.dumps({"key": "a2V5", "value": "eA=="}))


@contextmanager
def background(command: list[str | Path]) -> Iterator[None]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield
            if process.poll() is not None:
                raise ChildProcessError("the load ended early")
        finally:
            process.kill()


def compare(single: Cmtp, cluster: Cmtp, etcd: Etcd, rounds: int) -> None:
    measures: dict[str, Callable[[], float]] = {
        "puts/s, single node": lambda: single.rate(0, "--write"),
        "puts/s, cluster": lambda: cluster.rate(cluster.leader(), "--write"),
        "puts/s, cluster through a follower": lambda: cluster.rate((cluster.leader() + 1) % 3, "--write"),
        "puts/s, etcd": lambda: etcd.rate("put"),
        "gets/s, single node": lambda: single.rate(0),
        "gets/s, cluster": lambda: cluster.rate(cluster.leader()),
        "gets/s, etcd": lambda: etcd.rate("get"),
        "pause in s, cluster": lambda: cluster.pause(cluster.leader(), cluster.write),
        "pause in s, etcd": lambda: etcd.pause(etcd.leader(), etcd.write),
    }
    for node in (single, cluster):
        run(*node.load(node.leader(), "--write", "--seconds", "8"))
    etcd.rate("put", seconds="8")
    samples = [{name: measure() for name, measure in measures.items()} for _ in range(rounds)]
    for name in measures:
        report(name, [sample[name] for sample in samples])


def door_pauses(cluster: Cmtp, kills: int) -> None:
    for role, offset in {"leader": 0, "follower": 1}.items():
        pauses = [cluster.door_pause((cluster.leader() + offset) % 3) for _ in range(kills)]
        report(f"pause in s, door on a killed {role}", pauses)


def report(name: str, values: list[float]) -> None:
    print(f"{name}: median {statistics.median(values):.2f}, from {min(values):.2f} to {max(values):.2f}", flush=True)


def catch_up(cluster: Cmtp, entries: int) -> None:
    def lengths() -> list[int]:
        return [member["entries"] or 0 for member in cluster.status()["members"]]

    while max(lengths()) < entries:
        cluster.rate(cluster.leader(), "--write")
        cluster.rate(cluster.leader())
    with background(cluster.load(cluster.leader(), "--write", "--in-flight", "8", "--seconds", "1800")):
        before, started = max(lengths()), time.monotonic()
        cluster.join()
        while min(now := lengths()) < max(now) - 1000:
            time.sleep(0.5)
        seconds = time.monotonic() - started
    peak = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{cluster.processes[-1].pid}/status").read_text())[0]
    print(f"catch-up on {before} entries: {seconds:.0f} s, {int(peak) // 1024} MiB, {max(now) - before} new entries")
    print(cluster.admin("cluster", "check"), end="")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="directory with cmtp, cmtpd and cmtp-bench")
    parser.add_argument("etcd", type=Path, nargs="?", help="the etcd program; without it, only a door's pause is measured")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--kills", type=int, default=9, help="kills of each role under a door")
    parser.add_argument("--entries", type=int, default=1_000_000)
    options = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        os.environ["CMTP_HOME"] = str(folder / "home")
        run(options.binaries / "cmtp", "id", "new", "--no-passphrase")
        caller = run(options.binaries / "cmtp", "id", "show").strip()
        cluster = Cmtp(options.binaries, folder / "cluster", 3, caller)
        stack.callback(cluster.close)
        door_pauses(cluster, options.kills)
        if options.etcd is None:
            return
        # A token lasts only minutes.
        cluster.grant()
        single = Cmtp(options.binaries, folder / "single", 1, caller)
        stack.callback(single.close)
        etcd = Etcd(options.etcd, options.binaries, folder / "etcd")
        stack.callback(etcd.close)
        compare(single, cluster, etcd, options.rounds)
        single.close()
        etcd.close()
        catch_up(cluster, options.entries)


if __name__ == "__main__":
    main()
