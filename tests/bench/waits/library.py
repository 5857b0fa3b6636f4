"""Runs one job of waits_rows.py with the Python package, and prints its time from the connection on.

    library.py JOB TARGET [FILE]
"""

import os
import sys
import time
from itertools import islice
from pathlib import Path

import cmtp

job, target, *files = sys.argv[1:]
N = int(os.environ["N"])
DATA = Path(files[0]).read_bytes() if files else None


def relay(node):
    with node.subscribe(target) as events:
        for _ in range(N):
            node.publish(target, "item")
            yield next(events).data


def group(node):
    workers = node.group(target, os.environ["NEW"])
    with workers.subscribe() as events:
        for event in islice(events, N):
            yield event.data
            workers.ack(event)


def watch(node):
    for update in node.state.watch(target):
        print(update.kind, update.data, flush=True)


JOBS = {
    "call": lambda node: [node.call(target, DATA).body],
    "calls": lambda node: [node.call(target).body for _ in range(N)],
    "put": lambda node: [node.state.put(target, DATA)],
    "get": lambda node: [node.state.get(target).data],
    "batch": lambda node: node.state.batch(target, {f"item{it}": cmtp.Put("x") for it in range(N)}),
    "list": lambda node: [it.key for it in node.state.list(target)],
    "history": lambda node: ["version" for _ in node.state.history(target)],
    "watch": watch,
    "lines": lambda node: node.publish_all(target, ["item"] * N),
    "publish": lambda node: [node.publish(target, "item") for _ in range(N)],
    "subscribe": lambda node: [it.data for it in islice(node.subscribe(target, start="first"), N)],
    "relay": relay,
    "group": group,
    "verify": lambda _: [cmtp.verify(target, node=os.environ["DID"]).status],
}

begun = time.perf_counter()
results = list(JOBS[job](None if job == "verify" else cmtp.connect()))
print("took", time.perf_counter() - begun, file=sys.stderr)
sys.stdout.buffer.writelines(it if isinstance(it, bytes) else f"{it}\n".encode() for it in results)
