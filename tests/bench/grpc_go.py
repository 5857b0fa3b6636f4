"""Checks that grpc-go's client streams of 5,000 short messages pass, directly and through each listener."""

import argparse
import subprocess
import sys
from pathlib import Path

from listeners import Listener, Setup, Stage, start_stage

# A gRPC server rejects a request of another content type.
READY_STATUS = 415
ROUTE = "http2 = true"


def check(stage: Stage, listener: Listener, title: str, options: str) -> bool:
    command = [stage.setup.command[0], "call", *options.split()]
    if listener.tls:
        command += ["-cert", stage.servers.cert, "-key", listener.key]
    command.append(f"localhost:{listener.port}" if listener.tls else listener.address)
    result = subprocess.run(command, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(f"{listener.name}, {title}: {result.stdout.strip()}", flush=True)
    return result.returncode == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs openssl.")
    parser.add_argument("binaries", type=Path, help="directory with cmtp and cmtpd")
    parser.add_argument("program", type=Path, help="the program of tests/interop/grpc-go")
    parser.add_argument("--rounds", type=int, default=30, help="connections with one call; other checks get a sixth")
    options = parser.parse_args()
    service = (options.program.resolve(), "serve")
    few = f"-rounds {max(1, options.rounds // 6)}"
    results = []
    with start_stage(options.binaries, ROUTE, Setup(service, READY_STATUS)) as stage:
        for listener in [stage.service, stage.node, stage.start_own_door(), stage.start_shared_door()]:
            results.append(check(stage, listener, "one call", f"-rounds {options.rounds}"))
            results.append(check(stage, listener, "8 concurrent calls", f"{few} -streams 8"))
    # The own door has no slots.
    with start_stage(options.binaries, ROUTE, Setup(service, READY_STATUS, concurrency=1)) as stage:
        for listener in [stage.node, stage.start_shared_door()]:
            results.append(check(stage, listener, "waiting for another connection's slot", f"{few} -holder other"))
            results.append(check(stage, listener, "waiting for its own connection's slot", f"{few} -holder same"))
    if not all(results):
        sys.exit(f"{results.count(False)} of {len(results)} checks failed")


if __name__ == "__main__":
    main()
