"""Checks that idle WebSockets stay open without a ping, through all three listeners at once, and prints their memory."""

import argparse
import resource
import sys
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from listeners import Listener, WebSocket, start_stage

IDLE_MS = 900_000


def open_all(node: Listener, listener: Listener, count: int) -> list[WebSocket]:
    """Opens the WebSockets, and prints the memory that each adds."""
    before, sockets = [it.memory_mib("VmRSS") for it in (node, listener)], []
    for number in range(count):
        try:
            sockets.append(WebSocket(listener))
        except OSError as error:
            sys.exit(f"{listener.name}: WebSocket {number + 1} of {count}: {error}")
    added = [(it.memory_mib("VmRSS") - size) * 1024 / count for it, size in zip((node, listener), before, strict=True)]
    door = "" if listener is node else f" and {added[1]:.0f} KiB to the door"
    print(f"{listener.name}: each of {count} WebSockets adds {added[0]:.0f} KiB to the node{door}", flush=True)
    return sockets


def echo_all(listener: Listener, sockets: list[WebSocket]) -> bool:
    errors: Counter[str] = Counter()
    for number, socket in enumerate(sockets):
        try:
            socket.echo(f"{listener.name} {number}".encode())
        except OSError as error:
            errors[str(error)] += 1
    print(f"{listener.name}: {len(sockets) - errors.total()} of {len(sockets)} echoed", *errors.items(), flush=True)
    return not errors


def print_memory(when: str, listeners: list[Listener]) -> None:
    print(f"RSS {when}:", ", ".join(f"{it.name} {it.memory_mib('VmRSS'):.0f} MiB" for it in listeners), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs openssl, and ws in NODE_PATH.")
    parser.add_argument("binaries", type=Path, help="directory with cmtp and cmtpd")
    parser.add_argument("--connections", type=int, default=1000, help="WebSockets through each listener")
    parser.add_argument("--seconds", type=float, default=600, help="idle time after the last one has opened")
    options = parser.parse_args()
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    with ExitStack() as stack:
        # The doors would share the limits of one address, so each listener has its own node.
        stages = [stack.enter_context(start_stage(options.binaries, f"idle-ms = {IDLE_MS}")) for _ in range(3)]
        listeners = [stages[0].node, stages[1].start_own_door(), stages[2].start_shared_door()]
        print_memory("at the start", listeners)
        sockets = [open_all(stage.node, it, options.connections) for stage, it in zip(stages, listeners, strict=True)]
        print_memory("with all open", listeners)
        time.sleep(options.seconds)
        print_memory(f"after {options.seconds:g} idle seconds", listeners)
        results = list(map(echo_all, listeners, sockets))
        print_memory("after the echoes", listeners)
        for group in sockets:
            for socket in group:
                socket.close()
    if not all(results):
        sys.exit("not every WebSocket stayed open")


if __name__ == "__main__":
    main()
