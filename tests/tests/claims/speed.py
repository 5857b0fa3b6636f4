"""Benchmarks of claims, for an idle machine: speed.py [DIRECTORY-OF-ANOTHER-BUILD]. `tests/run claims-speed` runs them.

The times are medians of 51 runs of `cmtp claim` and `cmtp verify`, and include the start of the program. For the cost
to a route, h2load sends small GETs to nginx through a route that lists one value and one amount, and one that lists none.
"""

import contextlib
import os
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

BIN, ROUNDS, SECONDS = Path(os.environ["CMTP_BIN"]), 41, 2
BODY = '{"currency":"EUR","balance":1234.56,"note":"%s"}' % ("x" * 210)
LISTED = 'values = ["/currency"]\namounts = ["/balance"]\ndecimals = 2'


def run(*command):
    return subprocess.run(list(map(str, command)), check=True, capture_output=True, text=True).stdout.strip()


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def start(stack, *command):
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    stack.callback(process.kill)


def report(name, values):
    print(f"{name}: {statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})", flush=True)


class Node:
    def __init__(self, stack, name, programs, route):
        self.cmtpd, self.options, self.port, self.quic = programs / "cmtpd", ["--config", f"{name}.toml"], free_port(), free_port()
        Path(f"{name}.toml").write_text(
            f'data = "{name}"\nlisten = "127.0.0.1:{self.quic}"\n[https]\nlisten = "127.0.0.1:{self.port}"\nplain = true\n'
            f'rate = 1000000\nconcurrency = 1000\n[[route]]\napi = "bank"\npublic = ["localhost"]\n{route}\n'
        )
        start(stack, self.cmtpd, "serve", *self.options)
        run("curl", "-s", "--retry", 30, "--retry-delay", 1, "--retry-connrefused", f"http://localhost:{self.port}/.cmtp/healthz")
        self.key = self.run("api-key", "add", "ada")

    def run(self, *arguments):
        return run(self.cmtpd, *arguments, *self.options)

    def rate(self):
        output = run("h2load", "--h1", "-c", 64, "-D", SECONDS, "-H", f"x-api-key: {self.key}", "-H", ":authority: localhost", f"http://127.0.0.1:{self.port}/a")
        assert "0 3xx, 0 4xx, 0 5xx" in output, output
        return int(re.search(r"(\d+) 2xx", output)[1])


def milliseconds(*arguments):
    started = time.perf_counter()
    run(BIN / "cmtp", *arguments)
    return (time.perf_counter() - started) * 1000


def claims(node):
    run(BIN / "cmtp", "id", "new", "--no-passphrase")
    caller, did = run(BIN / "cmtp", "id", "show"), node.run("did")
    node.run("policy", "allow", "bank", "--as", caller)
    token, proofs = node.run("grant", "--to", caller, "--read", "0xS:bank:**"), [f"{number}.cmtp" for number in range(100)]
    for proof in proofs:
        run(BIN / "cmtp", "call", f"cmtp://127.0.0.1:{node.quic}/bank/accounts/{proof}", "--pin", did, "--token", token, "--save", proof)
    report("start of cmtp, ms", [milliseconds("--version") for _ in range(51)])
    for count, bounds in (10, "--at-least=1"), (10, "--at-least=1 --at-most=1e6"), (100, "--at-least=1"):
        claim = ["claim", *proofs[:count], "--sum=/balance", *bounds.split(), "--show=/currency", "--for=me", "-o", "a.claim"]
        report(f"claim of {count} responses {bounds}, ms", [milliseconds(*claim) for _ in range(51)])
        report(f"verify its {Path('a.claim').stat().st_size} bytes, ms", [milliseconds("verify", "a.claim", "--for=me", "--pin", did) for _ in range(51)])


def main(stack):
    builds = {"unlisted": (BIN, ""), "listed": (BIN, LISTED)}
    if sys.argv[1:]:
        builds["other"] = Path(sys.argv[1]).resolve(), ""
    os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
    os.environ["CMTP_HOME"], port = str(Path.cwd() / "home"), free_port()
    folders = "".join(f"{kind}_temp_path nginx; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    Path("nginx.conf").write_text(
        f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {folders}"
        f"keepalive_requests 100000000; server {{ listen 127.0.0.1:{port}; return 200 '{BODY}'; }} }}"
    )
    start(stack, Path(os.environ["CARGO_TARGET_DIR"]) / "nginx/nginx", "-e", "stderr", "-p", Path.cwd(), "-c", "nginx.conf")
    nodes = {name: Node(stack, name, programs, f'to = "http://127.0.0.1:{port}"\n{listed}') for name, (programs, listed) in builds.items()}
    claims(nodes["listed"])
    rounds = [{name: nodes[name].rate() for name in list(nodes)[:: 1 - number % 2 * 2]} for number in range(ROUNDS)]
    report("rate with a value and an amount, to that without", [it["listed"] / it["unlisted"] for it in rounds])
    if "other" in nodes:
        report("rate without them, to that of the other build", [it["unlisted"] / it["other"] for it in rounds])


with contextlib.ExitStack() as resources:
    main(resources)
