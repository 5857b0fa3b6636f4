"""Forks, Ctrl-C and the interpreter's exit, each in real processes."""

import json
import signal
import sys
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import cmtp
import pytest
from world import PATIENCE


def test_gunicorn_workers_connect_anew(world, server):
    options = ["--preload", "--max-requests", "1", "--bind", "127.0.0.1:0", "--pythonpath", Path(__file__).parent]
    variables = {"CMTP_URL": server.url, "HOME": str(world.folder)}
    gunicorn = world.start(sys.executable, "-m", "gunicorn", *options, "forking_app:app", **variables)
    url = gunicorn.says(r"Listening at: (\S+) ")[1]
    results = [json.load(build_opener(ProxyHandler({})).open(url, timeout=PATIENCE)) for _ in range(3)]
    gunicorn.drain()
    assert len({it["process"] for it in results}) == 3
    assert all(len(it["errors"]) == 3 and "after the fork" in it["errors"][0] for it in results)
    # The workers must not repeat random bytes of their parent. An id ends with them.
    assert len({id[-12:] for it in results for id in it["ids"]}) == 6
    assert gunicorn.returncode == 0
    assert "Traceback" not in gunicorn.log.read_text()


def test_child_that_closes_and_drops_everything_leaves_the_parent_connected(world, server):
    code = """
import gc, os, sys, warnings, cmtp
warnings.simplefilter("ignore", DeprecationWarning)
node = cmtp.connect(login=True)
events = node.subscribe("parent")
response = node.call("0xS:echo", "hi")
if os.fork() == 0:
    events.close(); node.close()
    del node, events
    gc.collect()
    cmtp.connect().publish("parent", response.body)
    sys.exit()
assert os.wait()[1] == 0
print(next(events).data, node.call("0xS:echo", "still").text)
"""
    assert world.script(code, CMTP_URL=server.url) == "b'hi' still"


def test_child_does_not_inherit_the_lock_on_the_home(world, server):
    code = """
import fcntl, os, threading, time, warnings, cmtp
from pathlib import Path
warnings.simplefilter("ignore", DeprecationWarning)
lock = Path(os.environ["CMTP_HOME"], "lock").resolve().open("w")
fcntl.flock(lock, fcntl.LOCK_EX)
connecting = threading.Thread(target=cmtp.connect)
connecting.start()
# The fork must come while the client has the file open.
while [os.path.realpath(it) for it in Path("/proc/self/fd").iterdir()].count(lock.name) < 2:
    time.sleep(0.01)
parent_has_ended, parent_end = os.pipe()
if os.fork() == 0:
    os.close(parent_end)
    os._exit(len(os.read(parent_has_ended, 1)))
fcntl.flock(lock, fcntl.LOCK_UN)
connecting.join()
fcntl.flock(lock, fcntl.LOCK_EX)
"""
    world.identity("forked-home")
    world.script(code, CMTP_URL=server.url, CMTP_HOME=str(world.folder / "forked-home"))


@pytest.mark.parametrize(
    "wait",
    [
        "node.call(target)",
        "call_in_background(); next(events)",
        "asyncio.run(asyncio.run(cmtp.aio.connect()).call(target))",
    ],
    ids=["call", "stream", "asyncio"],
)
def test_ctrl_c_interrupts_a_wait(world, server, gate, wait):
    code = f"""
import asyncio, contextlib, signal, threading, cmtp
signal.signal(signal.SIGINT, signal.default_int_handler)
node, target = cmtp.connect(login=True), "0xS:web:wait:{gate.name}"
events = node.subscribe("quiet")
def call():
    with contextlib.suppress(cmtp.Closed):
        node.call(target)
def call_in_background():
    threading.Thread(target=call, daemon=True).start()
try:
    {wait}
except KeyboardInterrupt:
    print(node.call("0xS:echo", "interrupted").text)
"""
    process = world.start(sys.executable, "-c", code, CMTP_URL=server.url)
    assert gate.reached.wait(PATIENCE)
    process.send_signal(signal.SIGINT)
    assert (process.wait(PATIENCE), process.log.read_text()) == (0, "interrupted\n")


def test_exit_completes_the_proof_of_an_open_stream(world, server, gate):
    code = f"""
import threading, cmtp, httpx
node = cmtp.connect(login=True)
threading.Thread(target=list, args=[node.subscribe("quiet")], daemon=True).start()
client = httpx.Client(transport=node.transport("orders"), timeout=None)
response = client.send(client.build_request("GET", "http://orders/stream/{gate.name}"), stream=True)
lines = response.iter_lines()
next(lines)
print(response.extensions["cmtp"].path)
"""
    assert cmtp.verify(world.script(code, CMTP_URL=server.url), node=server.did).body == b"one\n"


def test_exit_completes_a_proof_after_the_node_was_collected(world, server, gate):
    code = f"""
import gc, cmtp, httpx
def main():
    client = httpx.Client(transport=cmtp.connect(login=True).transport("orders"), timeout=None)
    with client.stream("POST", "http://orders/stream/{gate.name}") as response:
        next(response.iter_lines())
    print(response.extensions["cmtp"].path)
main()
gc.collect()
"""
    assert cmtp.verify(world.script(code, CMTP_URL=server.url), node=server.did).body == b"one\n"


def test_import_starts_no_thread_and_needs_no_http_client(world):
    code = """
import os, sys, cmtp, cmtp.aio
print(len(os.listdir("/proc/self/task")), {"httpx", "httpx2", "requests"} & set(sys.modules))
"""
    assert world.script(code) == "1 set()"
