"""Benchmarks of the archive and the fleet, for an idle machine. `tests/run fleet-speed` runs them.

h2load sends POSTs of 256 bytes to the HTTPS listener, without TLS, and gets as many bytes back. It shares the machine
with all nodes, with nginx as the API, and with SeaweedFS as the storage. Each ratio compares runs of one round.
"""

import os
import re
import signal
import statistics
import subprocess
import sys
import time
import unittest
from pathlib import Path

from fleets import Fleet
from scene import BIN, Node
from storage import free_port, until

ROUNDS = int(os.environ.get("CMTP_ROUNDS", "5"))
SECONDS, RATE, BODY = 15, 200, 256


def cpu_seconds(process):
    fields = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def report(name, values, unit=""):
    print(f"{name}: {statistics.median(values):.3f}{unit} ({min(values):.3f} to {max(values):.3f})", flush=True)


class Speed(Fleet):
    INTERVAL, SEGMENT, LOG_LINES, IS_DIRECT, out = 5000, 64 << 20, 5, True, sys.stderr

    def setUp(self):
        super().setUp()
        self.api_port, self.body, config = free_port(), self.folder / "body", self.folder / "nginx.conf"
        self.body.write_bytes(os.urandom(BODY // 2).hex().encode())
        folders = "".join(f"{kind}_temp_path {self.folder}/nginx; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        config.write_text(
            f"daemon off; master_process off; pid {self.folder}/pid; events {{}} http {{ access_log off; {folders}"
            f'keepalive_requests 100000000; server {{ listen 127.0.0.1:{self.api_port}; return 200 "{self.body.read_text()}"; }} }}'
        )
        nginx = subprocess.Popen([Path(os.environ["CARGO_TARGET_DIR"]) / "nginx/nginx", "-e", "stderr", "-c", config])
        self.addCleanup(nginx.wait)
        self.addCleanup(nginx.kill)

    def load(self, nodes, key, *options):
        """Sends POSTs to all nodes at once. Returns the number of calls, and their CPU time in µs each."""
        before = sum(cpu_seconds(it.process) for it in nodes)
        command = ["h2load", "--h1", "-d", self.body, "-H", f"authorization: Bearer {key}", "-H", ":authority: api.test", *map(str, options)]
        clients = [subprocess.Popen([*command, f"http://127.0.0.1:{it.port}/v1/orders"], stdout=subprocess.PIPE, text=True) for it in nodes]
        outputs = [it.communicate()[0] for it in clients]
        self.assertTrue(all("0 3xx, 0 4xx, 0 5xx" in it for it in outputs), outputs)
        calls = sum(int(re.search(r"(\d+) 2xx", it)[1]) for it in outputs)
        return calls, (sum(cpu_seconds(it.process) for it in nodes) - before) * 1e6 / calls

    def flat_out(self, nodes, key):
        return self.load(nodes, key, "-c", 64, "-D", SECONDS)

    def single(self, name, tables):
        node = Node(self, name, tables).start()
        return node, node.cmtpd("api-key", "add", "ada").stdout.strip()

    def test_cost_of_an_archive(self):
        plain, archived = self.single("plain", ""), self.single("archived", self.archive_table)
        rounds, storage = [], cpu_seconds(self.storage.process)
        for number in range(ROUNDS):
            results = {}
            for node, key in (plain, archived)[:: 1 - number % 2 * 2]:
                results[node.name] = self.flat_out([node], key)
                archived[0].wait_for_archive()
            rounds.append((*results["plain"], *results["archived"]))
        report("calls a second without an archive", [it[0] / SECONDS for it in rounds])
        report("rate with an archive, as a ratio", [it[2] / it[0] for it in rounds])
        report("the node's CPU per call, as a ratio", [it[3] / it[1] for it in rounds])
        calls = sum(it[2] for it in rounds)
        print(f"SeaweedFS: {(cpu_seconds(self.storage.process) - storage) * 1e6 / calls:.0f} µs of CPU per call")
        archived[0].stop()
        sizes = {"disk": sum(it.stat().st_blocks * 512 for it in archived[0].data.rglob("*"))}
        sizes |= {bucket: sum(self.storage.sizes(f"{bucket}/{self.prefix}/").values()) for bucket in ("records", "keys")}
        print("bytes per call:", {name: size // calls for name, size in sizes.items()})

    def test_fleet(self):
        nodes, fixed = self.start(4), ["-c", 10, "--rps", RATE // 10, "-D", SECONDS]
        self.load(nodes, self.ada, *fixed)
        rounds = []
        for _ in range(ROUNDS):
            rounds.append([self.load(nodes[:count], self.ada, *fixed) for count in (1, 4)])
            self.maintain()
        report(f"CPU per call of one node at {RATE} calls a second", [one[1] for one, _ in rounds], " µs")
        report("CPU per call of four, as a ratio", [four[1] / one[1] for one, four in rounds])
        report("calls of four, as a ratio", [four[0] / one[0] for one, four in rounds])
        ratios = []
        for _ in range(ROUNDS):
            self.maintain()
            running = self.flat_out(nodes, self.ada)[0]
            self.storage.process.send_signal(signal.SIGSTOP)
            try:
                ratios.append(self.flat_out(nodes, self.ada)[0] / running)
            finally:
                self.storage.process.send_signal(signal.SIGCONT)
            for node in nodes:
                node.wait_for_archive()
        report("full rate of four with the storage and the job stopped, as a ratio", ratios)

    def test_audit(self):
        node, key = self.single("node", self.archive_table)
        # A write has two entries.
        self.load([node], key, "-c", 64, "-n", 500_000)
        until("all is archived", lambda: node.metric("archive_lag") == 0, 600)
        node.stop()
        for name, source in ("bucket", [self.url, "--keys", self.keys_url]), ("disk", [node.data]):
            started = time.monotonic()
            command = [BIN / "cmtp", "audit", "verify", *source, "--pin", node.did]
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=self.environment) as audit:
                output, (_, status, usage) = audit.stdout.read(), os.wait4(audit.pid, 0)
            self.assertEqual(status, 0, output)
            entries = re.search(r"entries (\d+)", output)[1]
            print(f"audit of {entries} entries from the {name}: {time.monotonic() - started:.0f} s, {usage.ru_maxrss // 1000} MB", flush=True)


if __name__ == "__main__":
    unittest.main(defaultTest="Speed")
