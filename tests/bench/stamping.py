"""Compares calls with and without timestamps, through a node's gateway and through `cmtp door`.

The authority is `openssl ts`. The node stamps every second, and its ratios are medians of 10 paired rounds. A door
stamps large batches at the lowest priority, so a saturated door does only a part of that work during the run. Stamping
writes one more file for each proof. A door at its --keep-max would also remove one more, but these have room for all.
"""

import argparse
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from cluster import free_address
from door import IN_FLIGHT, Servers, run
from gateways import make_cases, start_node, start_service

AUTHORITY = Path(__file__).resolve().parents[2] / "cmtp-server/examples/authority.py"
ROUNDS = 10
# A door stamps once a minute, so its load must last longer than that.
DOOR_SECONDS = 75
DOOR_LOADS = {"fixed rate": ["--clients=10", "--rps=50"], "saturated": [f"--clients={IN_FLIGHT}"]}


def new_servers(stack: ExitStack, binaries: Path, nginx: str) -> Servers:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    # The service's worker reads a file here, as another user.
    folder.chmod(0o755)
    return stack.enter_context(Servers(folder, binaries / "cmtpd", nginx))


def start_authority(servers: Servers) -> str:
    command = [sys.executable, str(AUTHORITY), str(servers.folder / "authority"), "serve"]
    process = servers.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
    servers.callback(process.terminate)
    assert process.stdout
    return f"http://{process.stdout.readline().strip()}"


def requests_to_authority(servers: Servers) -> int:
    return len((servers.folder / "authority/requests").read_text().splitlines())


def compare_listeners(plain: Servers, stamped: Servers, service: str, tsa: str) -> None:
    nodes = [start_node(plain, service), start_node(stamped, service, f'timestamp = {{ url = "{tsa}", interval-ms = 1000 }}')]
    nodes[1][0].name = "stamped"
    for node in nodes:
        make_cases(plain.folder)[0].measure(*node, 1)
    for case in make_cases(plain.folder)[:2]:
        for number in range(ROUNDS):
            for node in nodes[:: 1 if number % 2 else -1]:
                case.measure(*node, 2)
        ratios = [on / off for on, off in zip(case.rates["stamped"], case.rates["cmtpd"], strict=True)]
        print(f"Listener, {case.name}: {statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})")


def start_door(servers: Servers, service: str, options: list[str]) -> str:
    """Starts a node and a door for it, and returns the door's address. The door has room for all proofs."""
    node, door, cmtp = free_address(), free_address(), servers.cmtpd.with_name("cmtp")
    os.environ["CMTP_HOME"] = str(servers.folder / "home")
    config = servers.folder / "cmtpd.toml"
    config.write_text(f'data = "{servers.folder}/node"\nlimits.address-journal-max = {1 << 40}\n')
    addresses = ["--listen", node, "--http", node, f"--api=bench=http://{service}"]
    servers.start("node", node, servers.cmtpd, "serve", "--config", config, *addresses)
    run(cmtp, "id", "new", "--no-passphrase")
    servers.start("door", door, cmtp, "door", f"cmtp://{node}", "--for=bench", "--listen", door, "--keep-max=20GB", *options)
    return door


def load(door: str, options: list[str], log: Path) -> str:
    """Returns the rate of calls through a door, and their median and 99th percentile."""
    report = run("h2load", "--h1", f"--duration={DOOR_SECONDS}", f"--log-file={log}", *options, f"http://{door}/v1/orders/7")
    if not re.search(r"status codes: [1-9]\d* 2xx, 0 3xx, 0 4xx, 0 5xx", report):
        sys.exit(f"not every call through the door succeeded\n{report}")
    times = [int(line.split()[2]) / 1000 for line in log.read_text().splitlines()]
    percentiles = statistics.quantiles(times, n=100)
    return f"{len(times) / DOOR_SECONDS:.0f} calls/s, median {percentiles[49]:.1f} ms, p99 {percentiles[98]:.1f} ms"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs h2load and openssl.")
    parser.add_argument("binaries", type=Path, help="directory with cmtp and cmtpd")
    parser.add_argument("--nginx", default="nginx", help="the nginx program")
    options = parser.parse_args()
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    programs = options.binaries.resolve(), options.nginx
    with ExitStack() as stack:
        shared = new_servers(stack, *programs)
        service, tsa = start_service(shared), start_authority(shared)
        print("Rate with timestamps, relative to the rate without")
        with ExitStack() as nodes:
            compare_listeners(new_servers(nodes, *programs), new_servers(nodes, *programs), service, tsa)
        for name, load_options in DOOR_LOADS.items():
            for door_options in ([], ["--tsa", tsa]):
                # The files stay until the end, because removing them keeps the disk busy.
                servers, before = new_servers(stack, *programs), requests_to_authority(shared)
                result = load(start_door(servers, service, door_options), load_options, servers.folder / "calls")
                print(f"Own door, {name}, {requests_to_authority(shared) - before} timestamps: {result}", flush=True)
                servers.close()
                os.sync()


if __name__ == "__main__":
    main()
