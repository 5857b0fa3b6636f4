"""Compares WebSocket round trips and large uploads through the gateway and `cmtp door` with those through Caddy.

A Python client calls a Node.js service over HTTP/1.1. Caddy and the gateway terminate TLS. The door accepts
plain HTTP, and uses QUIC to the node. Round trips have 64 bytes, and are 50 ms apart or back to back.
The direct rows show the limit that the client and the service set.
"""

import argparse
import os
import statistics
import sys
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from door import run
from gateways import start_caddy
from listeners import Listener, Stage, WebSocket, start_stage

MIB = 1 << 20
MESSAGE = b"x" * 64
PAUSE_SECONDS = 0.05


@dataclass
class Case:
    """One measurement, and each listener's result in each round."""

    name: str
    measure: Callable[[Listener], float]
    results: dict[str, list[float]] = field(default_factory=dict)


def round_trip(listener: Listener, seconds: float, pause: float) -> float:
    """Returns the median in microseconds."""
    times = []
    with closing(WebSocket(listener)) as socket:
        socket.echo(MESSAGE)
        end = time.monotonic() + seconds
        while not times or time.monotonic() < end:
            if pause:
                time.sleep(pause)
            started = time.perf_counter()
            socket.echo(MESSAGE)
            times.append(time.perf_counter() - started)
    return statistics.median(times) * 1e6


def upload_rate(listener: Listener, stage: Stage, body: Path) -> float:
    """Returns MiB per second."""
    url = f"{'https' if listener.tls else 'http'}://localhost:{listener.port}/upload"
    options = ["--silent", "--show-error", "--http1.1", "--ipv4", "--noproxy", "*", "--cacert", stage.servers.cert]
    options += [word for name, value in listener.headers.items() for word in ("--header", f"{name}: {value}")]
    report = run("curl", *options, "--upload-file", body, "--write-out", " %{time_total}", url)
    received, seconds = report.rsplit(" ", 1)
    if received != str(body.stat().st_size):
        sys.exit(f"{listener.name}: the upload failed: {received}")
    return int(received) / MIB / float(seconds)


def write_body(path: Path, mib: int) -> Path:
    block = os.urandom(MIB)
    with path.open("wb") as file:
        file.writelines(block for _ in range(mib))
        # Otherwise the kernel writes the file during a round, and delays the journal.
        file.flush()
        os.fsync(file.fileno())
    return path


def print_table(cases: list[Case]) -> None:
    print("| Measurement | Through | Median | Range | Relative to Caddy |")
    print("|---|---|--:|--:|--:|")
    for case in cases:
        for name, results in case.results.items():
            ratio = statistics.median(own / peer for own, peer in zip(results, case.results["Caddy"], strict=True))
            print(
                f"| {case.name} | {name} | {statistics.median(results):.0f}"
                f" | {min(results):.0f}–{max(results):.0f} | {ratio:.2f} |"
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs curl, openssl, and ws in NODE_PATH.")
    parser.add_argument("binaries", type=Path, help="directory with cmtp and cmtpd")
    parser.add_argument("peers", type=Path, help="directory with caddy")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="duration of the round trips in a round")
    parser.add_argument("--mib", type=int, default=1024, help="size of the upload")
    options = parser.parse_args()
    with start_stage(options.binaries) as stage:
        caddy = start_caddy(stage.servers, stage.service.address, options.peers / "caddy")
        peer = Listener(caddy.name, caddy.address, caddy.process, stage.tls)
        listeners = [stage.service, peer, stage.node, stage.start_own_door()]
        body = write_body(stage.folder / "body", options.mib)
        cases = [
            Case("Round trip, 50 ms apart, µs", partial(round_trip, seconds=options.seconds, pause=PAUSE_SECONDS)),
            Case("Round trip, back to back, µs", partial(round_trip, seconds=options.seconds, pause=0)),
            Case(f"Upload of {options.mib} MiB, MiB/s", partial(upload_rate, stage=stage, body=body)),
        ]
        for listener in listeners:
            round_trip(listener, seconds=0.5, pause=0)
        # An upload leaves the disk busy, so each case has all of its rounds in turn.
        for case in cases:
            for _ in range(options.rounds):
                for listener in listeners:
                    case.results.setdefault(listener.name, []).append(case.measure(listener))
        print(f"Medians of {options.rounds} rounds, over HTTP/1.1; messages of {len(MESSAGE)} bytes\n")
        print_table(cases)


if __name__ == "__main__":
    main()
