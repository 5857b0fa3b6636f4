"""Compares the Python and Node.js packages with grpcio and @grpc/grpc-js: echo calls with 64 in flight.

Each client has one connection with TLS 1.3, and sends the same 256 bytes. The node signs and journals
each response, and its clients verify it. The gRPC server is tonic, and its clients send a message
that is already encoded. The table shows how many cores each client and its server keep busy.

Run this with a Python that has grpcio, and with @grpc/grpc-js in NODE_PATH.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from door import run

HERE = Path(__file__).resolve().parent / "sdk"
PACKAGES = HERE.parents[2] / "cmtp-client/sdk"


class Sample(NamedTuple):
    per_second: float
    client_cores: float
    server_cores: float


class Client(NamedTuple):
    """A process that makes calls for as many seconds as each line of its input says."""

    process: subprocess.Popen[str]
    server: subprocess.Popen[str]

    def measure(self, seconds: float) -> Sample:
        before = cpu_seconds(self.process), cpu_seconds(self.server)
        print(seconds, file=self.process.stdin, flush=True)
        calls, elapsed = json.loads(read_line(self.process))
        cores = (cpu_seconds(self.process) - before[0]) / elapsed, (cpu_seconds(self.server) - before[1]) / elapsed
        return Sample(calls / elapsed, *cores)


def cpu_seconds(process: subprocess.Popen[str]) -> float:
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def read_line(process: subprocess.Popen[str]) -> str:
    return (process.stdout and process.stdout.readline()) or sys.exit(f"{process.args!r} failed")


def start(stack: ExitStack, *command: str | Path) -> subprocess.Popen[str]:
    process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    stack.callback(process.terminate)
    return process


def install(builds: Path, folder: Path) -> None:
    """Puts both packages where the clients import them from."""
    shutil.copytree(PACKAGES / "python/cmtp", folder / "cmtp")
    shutil.copy(builds / "libcmtp_python.so", folder / "cmtp/_native.abi3.so")
    run(PACKAGES / "node/assemble", builds / "libcmtp_node.so", folder / "node_modules/cmtp")
    shutil.copytree(HERE, folder, dirs_exist_ok=True)


def measure(builds: Path, seconds: float, rounds: int, folder: Path, stack: ExitStack) -> None:
    install(builds, folder)
    os.environ.update(CMTP_HOME=str(folder / "home"), RUST_LOG="error", no_proxy="localhost")
    run(builds / "cmtp", "id", "new", "--no-passphrase")
    cert, key = folder / "certificate.pem", folder / "key.pem"
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    run("openssl", *request.split(), "-out", cert, "-keyout", key)
    # The default policy `everybody` has a quota that the load would exceed.
    (folder / "data/policies").mkdir(parents=True)
    (folder / "data/policies/all.cedar").write_text("permit (principal, action, resource);")
    node = start(stack, builds / "cmtpd", "serve", "--listen", "127.0.0.1:0", "--data", folder / "data")
    echo = start(stack, builds / "cmtp-bench", "serve", "grpc", "--keys", folder)
    words, address = read_line(node).split(), read_line(echo).strip().replace("127.0.0.1", "localhost")
    url = f"cmtp://{words[5]}@{words[3]}"

    print("| Client | CMTP, calls/s | gRPC, calls/s | Ratio | Cores of client + server, CMTP | The same, gRPC |")
    print("|---|--:|--:|--:|--:|--:|")
    python = [sys.executable, folder / "client.py"]
    for name, command in {
        "Python, asyncio": [*python, "asyncio"],
        "Python, threads": [*python, "threads"],
        "Node.js": ["node", folder / "client.mjs"],
    }.items():
        with ExitStack() as clients:
            ours = Client(start(clients, *command, "cmtp", url), node)
            theirs = Client(start(clients, *command, "grpc", address, cert), echo)
            samples: dict[Client, list[Sample]] = {ours: [], theirs: []}
            for client in samples:
                client.measure(seconds)  # Connects, and warms up.
            for number in range(rounds):
                for client in (ours, theirs) if number % 2 else (theirs, ours):
                    samples[client].append(client.measure(seconds))
        ratio = statistics.median(a.per_second / b.per_second for a, b in zip(*samples.values(), strict=True))
        medians = [Sample(*map(statistics.median, zip(*taken, strict=True))) for taken in samples.values()]
        rates = [f"{median.per_second:,.0f}" for median in medians]
        cores = [f"{median.client_cores:.2f} + {median.server_cores:.2f}" for median in medians]
        print("|", " | ".join([name, *rates, f"{ratio:.2f}", *cores]), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", type=Path, help="a folder with cmtp, cmtpd, cmtp-bench and both libcmtp_*.so")
    parser.add_argument("--seconds", type=float, default=2, help="duration of each measurement")
    parser.add_argument("--rounds", type=int, default=7)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        measure(arguments.builds.resolve(), arguments.seconds, arguments.rounds, Path(folder), stack)


if __name__ == "__main__":
    main()
