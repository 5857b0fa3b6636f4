"""Calls to a fleet whose proofs arrive as the response."""

import contextlib
import http.client
import json
import re
import socket
import subprocess

from fleets import Fleet
from scene import BIN, free_port, send
from storage import Line, until


class Balancer:
    """Keeps each connection on one node. New ones go to the nodes of `order` in turn, and `reached` lists them."""

    authority = None

    def __init__(self, scene, order):
        self.order, self.reached = order, []
        line = Line(self)
        scene.addCleanup(line.close)
        self.url = line.url.replace("127.0.0.1", "localhost")

    def connect(self):
        self.reached.append(self.order[len(self.reached) % len(self.order)])
        return socket.create_connection(("127.0.0.1", self.reached[-1].port))


class InlineProofs(Fleet):
    def add_node(self):
        """Only a host on this machine may have an http:// URL."""
        node = super().add_node()
        node.config.write_text(node.config.read_text().replace('"api.test"', '"api.test", "localhost"'))
        return node

    def call(self, port, name):
        """Returns the file with the proof."""
        file = self.folder / f"{name}.cmtp"
        done = self.cmtp("call", f"http://localhost:{port}/v1/orders", "--token", self.ada, "--data", f'"{name}"', "--save", file)
        self.assertEqual(done.stdout.strip(), f'"{name}"')
        return file

    def collect(self, file, balancer):
        """Returns each piece by its name. These nodes have no timestamps and no exports, so some are always missing."""
        options = ["--token", self.ada, "--output", file.with_suffix(""), "--timeout", "10s", "--json"]
        report = json.loads(self.cmtp("collect", file, balancer.url, *options, code=1).stdout)
        self.assertEqual(report["pin"], self.pin)
        return {piece["name"]: piece for piece in report["pieces"]}

    def standing(self, file):
        return json.loads(self.cmtp("verify", file, "--pin", self.pin, "--json").stdout)["standing"]["is"]

    def test_calls_through_a_balancer_verify_with_the_fleets_id(self):
        # [INL-6] [INL-9]
        self.start(2)
        port = self.balance()
        until("HAProxy is up", lambda: send(port, "/", self.ada).status == 200)
        files = []
        for number in range(4):
            files.append(self.call(port, f"order-{number}"))
            # A call follows a request for the document. Without a third request, the calls would all reach one node.
            send(port, "/", self.ada)
        verdicts = self.cmtp("verify", "--pin", self.pin, *files).stdout
        self.assertEqual(sorted(re.findall(r"the signer is node (\d+)", verdicts)), ["1", "1", "2", "2"])

    def test_collect_finds_the_signer_until_that_is_retired(self):
        # [INL-10]
        signer, other = self.start(2)
        early, late = self.call(signer.port, "early"), self.call(signer.port, "late")
        balancer = Balancer(self, [other, other, signer])
        pieces = self.collect(early, balancer)
        self.assertIsNone(pieces["inclusion proof"]["missing"])
        self.assertEqual(balancer.reached[:3], [other, other, signer])
        self.assertEqual([self.standing(it) for it in (early, self.folder / "early/proof.cmtp")], ["promised", "logged"])

        self.assertEqual(signer.stop(), 0)
        self.assertIn("is retired", self.fleet("retire", signer.name, "--yes").stdout)
        pieces = self.collect(late, Balancer(self, [other]))
        self.assertIn("409", pieces["inclusion proof"]["missing"])
        self.assertEqual([name for name, piece in pieces.items() if piece["found"]], ["proof"])
        self.assertEqual({it.name: it.read_bytes() for it in (self.folder / "late").iterdir()}, {"proof.cmtp": late.read_bytes()})
        self.assertEqual(self.standing(late), "promised")

    def test_only_the_roster_reveals_a_revoked_node(self):
        # [INL-6] [FLT-7] The node can't read the roster, so it keeps serving.
        [node] = self.start(1)
        node.wait_for_archive()
        node.line.cut()
        self.fleet("retire", node.name, "--revoke", "--yes")
        file = self.call(node.port, "stolen")
        self.cmtp("verify", file, "--pin", self.pin)
        roster = self.folder / "roster"
        roster.write_bytes(self.storage.request("GET", f"records/{self.prefix}/fleet/roster"))
        self.assertIn("has revoked the node", self.cmtp("verify", file, "--pin", self.pin, "--roster", roster, code=5).stdout)
        # [FLT-6] An audit stores the roster.
        self.audit()
        rejected = self.cmtp("call", f"http://localhost:{node.port}/v1/orders", "--token", self.ada, code=4)
        self.assertIn("its fleet has revoked", rejected.stderr)

    def test_a_caller_learns_of_a_revocation_from_another_node(self):
        # [INL-14] The stolen node can't read the roster, so it keeps serving.
        stolen, other = self.start(2)
        path = "/.cmtp/proof?args=%5B%22roster%22%5D"
        self.assertEqual(send(other.port, path, self.ada, b"-").status, 404)
        stolen.line.cut()
        self.fleet("retire", stolen.name, "--revoke", "--yes")
        forged = self.call(stolen.port, "forged")
        until("the other node knows", lambda: json.loads(other.get("/.cmtp/did.json", None).body).get("revoked") == 1)
        self.assertEqual(send(other.port, path, None, b"-").status, 401)
        self.call(other.port, "real")
        self.assertIn("has revoked the node", self.cmtp("verify", forged, "--pin", self.pin, code=5).stdout)
        rejected = self.cmtp("call", f"http://localhost:{stolen.port}/v1/orders", "--token", self.ada, code=4)
        self.assertIn("its fleet has revoked", rejected.stderr)

    def test_a_running_door_learns_of_a_revocation(self):
        # [INL-14]
        stolen, other = self.start(2)
        balancer, port = Balancer(self, [other]), free_port()
        command = [BIN / "cmtp", "door", balancer.url, "--token", self.ada, "--listen", f"127.0.0.1:{port}"]
        door = subprocess.Popen(command, env=self.environment, stdout=subprocess.DEVNULL)
        self.addCleanup(door.wait)
        self.addCleanup(door.kill)

        def status():
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
                connection.request("GET", "/v1/orders")
                return connection.getresponse().status

        until("the door serves", lambda: status() == 200)
        stolen.line.cut()
        self.fleet("retire", stolen.name, "--revoke", "--yes")
        until("the door has the roster", lambda: status() == 200 and list(self.folder.rglob("archives/*.roster")), 120)
        balancer.order = [stolen]
        other.stop()
        self.assertEqual(stolen.get("/", self.ada).status, 200)
        until("the door reaches the stolen node", lambda: status() and stolen in balancer.reached)
        self.assertEqual(status(), 502)
