"""A fleet of nodes, as processes. It needs the host names of tests/interop/fleet/run."""

import json
import os
import shutil
import subprocess
import threading
import time
from pathlib import Path

from scene import Node, Scene
from storage import free_port, until


def short_silence(test):
    """Marks a test that waits for a node's silence or its next report."""
    test.silence = ["--silence", "12s"]
    return test


class Fleet(Scene):
    NODE = Node

    def setUp(self):
        super().setUp()
        self.key, self.config, self.http_port = self.folder / "fleet.key", self.folder / "fleet.toml", free_port()
        silence = getattr(getattr(self, self._testMethodName), "silence", [])
        self.pin = self.run_program("cmtpd", "fleet", "init", self.key, *silence).stdout.strip()
        self.config.write_text(f'{self.archive_table}fleet.id = "{self.pin}"\n')
        self.api_keys, self.nodes, self.job = self.folder / "orders.json", [], threading.Lock()
        self.ada, self.bob = (self.api_key("add", name).stdout.strip() for name in ("ada", "bob"))

    def api_key(self, *arguments):
        return self.run_program("cmtpd", "api-key", *arguments, "--file", self.api_keys)

    def add_node(self):
        number = len(self.nodes)
        name = f"api-{number}"
        fleet = f'fleet = {{ id = "{self.pin}", name = "{name}", api-keys = "{self.folder}/{name}.secret" }}'
        self.nodes.append(self.NODE(self, name, self.archive_table + fleet, f"127.0.1.1{number}", self.http_port))
        self.distribute_keys(self.nodes[-1])
        return self.nodes[-1]

    def start(self, count):
        nodes = [self.add_node().launch() for _ in range(count)]
        self.certify(*nodes)
        return nodes

    def certify(self, *nodes):
        """Runs the maintenance job until it has certified them."""
        try:
            until("the nodes are certified", lambda: self.maintain(code=None) and all(it.health().startswith("ok") for it in nodes))
        except AssertionError as error:
            logs = [self.maintain(code=None).both, *(it.log.read_text()[-2000:] for it in nodes)]
            raise AssertionError("\n".join([str(error), *logs])) from None
        for node in nodes:
            node.wait_until_ready()

    def restart(self, *nodes):
        """Afterwards, the archive has all their calls."""
        for node in nodes:
            self.assertEqual(node.stop(), 0)
            node.start()

    def statuses(self, node):
        return [node.get("/", key).status for key in (self.ada, self.bob)]

    def distribute_keys(self, *nodes):
        """Updates the nodes' Secrets as a kubelet does: behind a link that it replaces."""
        for node in nodes or self.nodes:
            secret = self.folder / f"{node.name}.secret"
            version = secret / f"..{os.urandom(4).hex()}"
            version.mkdir(parents=True)
            shutil.copy(self.api_keys, version)
            (secret / "..new").symlink_to(version.name)
            (secret / "..new").replace(secret / "..data")
            if not (secret / "orders.json").exists():
                (secret / "orders.json").symlink_to("..data/orders.json")

    def fleet(self, command, *arguments, **options):
        key = [] if command == "status" else ["--key", self.key]
        return self.run_program("cmtpd", "fleet", command, *arguments, "--config", self.config, *key, **options)

    def erase_ada(self, *arguments, **options):
        return self.fleet("erase", "--user", "api_key/ada", "--yes", *arguments, **options)

    def retire_once_silent(self, node):
        def attempt():
            done = self.fleet("retire", node, "--yes", code=None)
            return done.stdout or time.sleep(1)

        return until(f"{node} is silent", attempt)

    def maintain(self, *arguments, **options):
        with self.job:
            return self.fleet("maintain", "--nodes", f"{{name}}.fleet:{self.http_port}", *arguments, **options)

    def status(self, *arguments):
        return json.loads(self.fleet("status", "--json", *arguments, code=None).stdout)

    def wait_for_problems(self, *expected, options=()):
        """Waits until each problem of the status has one of these texts, and each text is there."""

        def is_so():
            self.problems = self.status(*options)["problems"]
            return len(self.problems) == len(expected) and all(any(text in it for it in self.problems) for text in expected)

        try:
            until(f"the problems are {expected}", is_so)
        except AssertionError as error:
            raise AssertionError(f"{error}; they are {self.problems}") from None
        self.fleet("status", *options, code=1 if expected else 0)

    def number(self, node):
        return next(it["number"] for it in self.status()["nodes"] if it["did"] == node.did)

    def objects(self, *places):
        return [it for place in places or ("records", "keys") for it in self.storage.list(f"{place}/{self.prefix}/")]

    def erasure_orders(self):
        """Returns the stored orders of erasures, and the orders that nodes offer."""
        orders = [it for it in self.objects("keys") if "/orders" in it]
        return [it for it in orders if "/nodes/" in it or b'"silence"' not in self.storage.request("GET", it)]

    def empty(self, *places, blocked=rb"^(PUT|DELETE) /\w+/[^/]+/fleet/"):
        """Deletes the objects while no node can write. By default, they can then write only below `nodes/`, as the manual advises."""
        for node in self.nodes:
            node.line.cut()
        while objects := self.objects(*places):
            for path in objects:
                self.storage.request("DELETE", path)
        for node in self.nodes:
            node.line.cut(blocked)

    def wait_for_job(self, text):
        until(f"the job says {text}", lambda: text in self.maintain(code=None).stderr)

    def wait_until_closed(self):
        until("every erasure is closed", lambda: self.maintain(code=None) and all(it["time"] for it in self.status()["erasures"]))

    def balance(self):
        """Starts HAProxy for every node that was added, and returns its port."""
        port, config = free_port(), self.folder / "haproxy.cfg"
        servers = "".join(f"  server {it.name} 127.0.0.1:{it.port} check inter 200ms fall 1 rise 1\n" for it in self.nodes)
        config.write_text(
            "defaults\n  mode http\n  timeout connect 5s\n  timeout client 60s\n  timeout server 60s\n  retries 5\n  option redispatch 1\n"
            f"listen api\n  bind 127.0.0.1:{port}\n  balance roundrobin\n  option httpchk GET /.cmtp/healthz\n{servers}"
        )
        program = Path(os.environ["CARGO_TARGET_DIR"]) / "haproxy/haproxy"
        process = subprocess.Popen([program, "-db", "-f", config], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return port
