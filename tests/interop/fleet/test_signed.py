"""Signed calls to a fleet, through tunnels behind HAProxy and over UDP. See docs/operations/scaling.md."""

import concurrent.futures
import http.client
import itertools
import json
import os
import signal
import subprocess
import sys
import time
import unittest.mock
import uuid
from pathlib import Path

from fleets import Fleet
from scene import BIN, Node
from signing import Services, UdpBalancer, import_cmtp
from storage import free_port, until

sys.path.append(str(Path(__file__).resolve().parents[2] / "pages"))

from blocks import block

cmtp = import_cmtp()


class SigningNode(Node):
    def configure(self, tables):
        self.udp_port = free_port()
        services = self.scene.services
        self.config.write_text(f"""
            listen = "127.0.0.1:{self.udp_port}"
            data = "{self.data}"
            bus = "{services.bus}"
            policy.folder = "{self.scene.folder}/policies"
            log = {{ interval-ms = 50, merge-delay = 2 }}
            http = {{ listen = "{self.http[0]}:{self.http[1]}" }}
            https = {{ listen = "127.0.0.1:{self.port}", plain = true, tunnel = true }}
            route = [
                {{ api = "orders", to = "http://127.0.0.1:{services.port}", public = ["api.test"] }},
                {{ api = "shop", to = "nats:shop", calls = ["stock/reserve"] }},
                {{ api = "stock", to = "nats:stock" }},
            ]
            {tables}
        """)


class Signed(Fleet):
    NODE, TRANSPORT = SigningNode, "tcp"

    def setUp(self):
        super().setUp()
        self.services = Services(self)
        self.environment["CMTP_TRANSPORT"] = self.TRANSPORT
        self.enterContext(unittest.mock.patch.dict(os.environ, self.environment, clear=True, CARGO_TARGET_DIR=os.environ["CARGO_TARGET_DIR"]))
        self.cmtp("id", "new", "--no-passphrase")
        self.caller = json.loads(self.cmtp("id", "show", "--json").stdout)["did"]
        (self.folder / "policies").mkdir()
        (self.folder / "policies/all.cedar").write_text(
            'permit (principal, action, resource) when { context.granted == "operator" };\n'
            f'permit (principal == Persona::"{self.caller}", action, resource);\n'
        )
        self.pool = concurrent.futures.ThreadPoolExecutor(32)
        self.addCleanup(self.pool.shutdown, cancel_futures=True)

    def start(self, count):
        nodes = super().start(count)
        self.address = f"127.0.0.1:{self.balance() if self.TRANSPORT == 'tcp' else UdpBalancer(self).port}"
        self.fleet_url = f"cmtp://{self.pin}@{self.address}"
        self.by_did = {it.did: it for it in nodes}
        until("the load balancer listens", lambda: self.cmtp("login", self.fleet_url, "--yes", code=None).returncode == 0)
        return nodes

    def direct(self, node, pin=None):
        return f"cmtp://{pin or self.pin}@127.0.0.1:{node.port if self.TRANSPORT == 'tcp' else node.udp_port}"

    def connect(self):
        client = cmtp.connect(self.fleet_url)
        self.addCleanup(client.close)
        return client

    def call(self, target, *arguments, **options):
        return self.cmtp("call", f"{self.fleet_url}/{target}", *arguments, **options)

    def hold(self, client, target, body, **options):
        """Starts a write that its service does not finish. Returns its future and its node."""
        future = self.pool.submit(client.call, target, body, **options)
        until(f"the service has {body}", lambda: self.services.runs[body] or (future.done() and future.result()))
        return future, self.by_did[self.services.nodes[body]]

    def assert_verifies(self, proofs):
        files = []
        for number, proof in enumerate(proofs):
            cmtp.verify(proof, node=self.pin)
            files.append(self.folder / f"{number}.cmtp")
            files[-1].write_bytes(proof)
        for some in itertools.islice(files, 0, None, len(files) // 20 + 1):
            self.assertIn("signed by caller", self.cmtp("verify", some, "--pin", self.pin).stdout)
        self.cmtp("verify", *files, "--pin", self.pin)

    def door(self, *arguments):
        """Starts a door, and returns a function that posts through it."""
        port = free_port()
        command = [BIN / "cmtp", "door", self.fleet_url, "--listen", f"127.0.0.1:{port}", *arguments]
        process = subprocess.Popen(command, env=self.environment, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)

        def post(path, body, headers=None):
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
            try:
                connection.request("POST", path, body, headers or {})
                response = connection.getresponse()
                return response.status, response.read().decode()
            finally:
                connection.close()

        return post


class Failures:
    """The tests for both transports."""

    def test_no_write_runs_twice_while_a_node_is_killed(self):
        # [FLT-27] [FLT-25] [FLT-28]
        self.start(3)
        clients = [self.connect() for _ in range(6)]
        proofs, unknown, is_over = {}, [], False

        def write(client, target, name):
            for number in itertools.takewhile(lambda _: not is_over, itertools.count()):
                body = f"{name}-{number}"
                try:
                    proofs[body] = client.call(target, body, timeout=15).proof
                except cmtp.OutcomeUnknown:
                    unknown.append(body)
                time.sleep(0.05)

        def wait_for_writes():
            wanted = len(proofs) + 100
            until("more writes succeed", lambda: [it.result() for it in writers if it.done()] or len(proofs) > wanted, 120)

        pairs = list(itertools.product(clients, ["shop/create", "orders/create"]))
        writers = [self.pool.submit(write, *pair, f"writer{number}") for number, pair in enumerate(pairs)]
        try:
            wait_for_writes()
            self.assertEqual(set(self.services.nodes.values()), set(self.by_did))
            held = [self.hold(clients[0], target, f"hold-{target}", timeout=20) for target in ("shop/create", "orders/create")]
            victim = held[0][1]
            self.assertIs(held[1][1], victim)
            victim.kill()
            self.services.release()
            clients[0].call("0xS:echo", "a read moves on")
            proofs["other"] = clients[0].call("shop/create", "other").proof
            self.assertFalse(any(future.done() for future, _ in held), "the other calls have waited for the held writes")
            for future, _ in held:
                self.assertRaises(cmtp.OutcomeUnknown, future.result)
            wait_for_writes()
        finally:
            is_over = True
        for writer in writers:
            writer.result()
        runs = self.services.runs
        self.assertEqual({body: count for body, count in runs.items() if count > 1}, {})
        self.assertEqual({runs[body] for body in proofs}, {1})
        self.assertLessEqual(len(unknown), 2 * len(writers))
        self.assert_verifies(proofs.values())

    def test_a_cut_write_reaches_its_node_again_after_a_restart(self):
        # [FLT-27] The load balancer picks another node for each dial.
        self.start(3)
        client = self.connect()
        future, node = self.hold(client, "orders/create", "hold", timeout=120)
        node.kill()
        self.services.release()
        node.start()
        # Only that node has the write's intent, and can respond that it has no outcome.
        with self.assertRaises(cmtp.OutcomeUnknown) as raised:
            future.result()
        self.assertEqual((raised.exception.status, self.services.runs["hold"]), (500, 1))

    def test_no_write_fails_while_each_node_restarts(self):
        # [FLT-27] [QUI-31]
        nodes = self.start(3)
        client, post, done, is_over = self.connect(), self.door("--for", "orders", "--write", "orders/**"), [], False
        until("the door listens", lambda: post("/create", "first"))

        def write(name, send):
            for number in itertools.takewhile(lambda _: not is_over, itertools.count()):
                send(f"{name}-{number}")
                done.append(f"{name}-{number}")
                time.sleep(0.02)

        senders = {"library": lambda it: client.call("orders/create", it), "door": lambda it: self.assertEqual(post("/create", it), (200, it))}
        writers = [self.pool.submit(write, *it) for it in senders.items()]
        try:
            for node in nodes * 2:
                wanted = len(done) + 10
                until("more writes succeed", lambda wanted=wanted: [it.result() for it in writers if it.done()] or len(done) > wanted)
                self.assertEqual(node.stop(), 0)
                node.start()
        finally:
            is_over = True
        for writer in writers:
            writer.result()
        self.assertEqual({self.services.runs[it] for it in done}, {1})
        for name in senders:
            self.assertGreater(len({self.services.nodes[it] for it in done if it.startswith(name)}), 1)


class Tunnels(Failures, Signed):
    pass


class Udp(Failures, Signed):
    TRANSPORT = "udp"

    def test_a_node_with_a_new_key_does_not_get_the_write_of_its_predecessor(self):
        # [FLT-27] [FLT-25] It has the same name and address.
        [node] = self.start(1)
        client = self.connect()
        future, _ = self.hold(client, "shop/create", "hold", timeout=60)
        node.kill()
        self.services.release()
        self.fleet("retire", node.name, "--revoke", "--yes")
        node.data.rename(self.folder / "lost")
        self.certify(node.launch())
        self.assertNotIn(node.did, self.by_did)
        # Until the client notices the silence, a write would go to the old node too.
        client.call("0xS:echo", "a read moves on")
        client.call("shop/create", "new")
        self.assertFalse(future.done())
        self.assertRaises(cmtp.OutcomeUnknown, future.result)
        self.assertEqual(self.services.runs, {"hold": 1, "new": 1})

    def test_calls_leave_a_frozen_node(self):
        self.start(2)
        client = self.connect()
        client.call("shop/create", "before")
        frozen = self.by_did[self.services.nodes["before"]]
        frozen.process.send_signal(signal.SIGSTOP)
        waiting = self.pool.submit(client.call, "shop/create", "during", timeout=120)
        client.call("0xS:echo", "a read moves on")
        client.call("shop/create", "after")
        self.assertIsNot(self.by_did[self.services.nodes["after"]], frozen)
        frozen.process.send_signal(signal.SIGCONT)
        waiting.result()
        self.assertEqual(self.services.runs, {"before": 1, "during": 1, "after": 1})


class Commands(Signed):
    def test_one_login_covers_the_fleet_until_a_logout_or_a_block(self):
        # [FLT-28] [FLT-30] [FLT-17]
        nodes = self.start(3)

        def statuses():
            done = [self.cmtp("call", f"{self.direct(it)}/0xS:echo", code=None) for it in nodes]
            return [int(it.stderr.split()[0]) if it.returncode else 200 for it in done]

        def grants():
            return sum(self.caller in it.cmtpd("sessions").stdout for it in nodes)

        self.assertEqual((grants(), statuses(), grants()), (1, [200] * 3, 3))
        self.cmtp("logout", self.fleet_url)
        self.assertEqual((grants(), statuses()), (0, [511] * 3))

        # A narrower login replaces the sessions at all nodes.
        self.cmtp("login", self.fleet_url, "--yes")
        statuses()
        self.cmtp("login", self.fleet_url, "--yes", "--read", "0xS:time")
        self.assertEqual((grants(), statuses()), (1, [403] * 3))
        self.assertIn(f"cmtpd fleet block {self.caller}", self.cmtp("logout", self.fleet_url, "--all", code=1).stderr)

        self.cmtp("login", self.fleet_url, "--yes")
        statuses()
        nodes[0].cmtpd("revoke", self.caller, "--this-node")
        self.assertEqual(statuses(), [401, 200, 200])
        self.fleet("block", self.caller)
        self.assertEqual(statuses(), [401] * 3)
        for node in nodes:
            self.assertIn("403", self.cmtp("login", self.direct(node), "--yes", code=1).stderr)
        self.fleet("block", self.caller, "--lift")
        self.cmtp("login", self.fleet_url, "--yes")
        self.assertEqual(statuses(), [200] * 3)
        self.assertIn("is a node of the fleet", self.fleet("block", nodes[0].did, code=1).stderr)
        name = json.loads(self.cmtp("id", "show", "--json").stdout)["name"]
        self.assertIn("cmtpd fleet block", self.cmtp("id", "revoke", name, "--at", self.fleet_url, code=1).stderr)

    def test_services_with_data_of_their_own_respond_with_501(self):
        # [FLT-24]
        [node] = self.start(1)
        for target, what in [
            ("0xS:0x001:color", "State"),
            ("0xSW:0x001:color", "State"),
            ("0xE:orders", "events"),
            ("0xEW:orders", "events"),
            ("0xR:list", "registered names"),
            ("0xA:code:list", "contracts"),
            ("0xIW:session:join", "invitations"),
        ]:
            body = ["--data", "x"] if "W:" in target else []
            self.assertRegex(self.call(target, *body, code=1).stderr, f"(?s)501.*a fleet has no {what}")
        self.assertIn("a fleet has no invitations", node.cmtpd("member", "invite", "ada", "--this-node", code=1).stderr)

    def test_a_token_and_a_stored_write_belong_to_one_node(self):
        # [FLT-27] [FLT-29]
        first, second = self.start(2)
        token = first.cmtpd("grant", "--to", self.caller, "--read", "0xS:echo").stdout.strip()
        self.cmtp("call", f"{self.direct(first)}/0xS:echo", "--token", token)
        self.assertIn("401", self.cmtp("call", f"{self.direct(second)}/0xS:echo", "--token", token, code=1).stderr)

        write = ["--data", "hold", "--pending", self.folder / "pending", "--retry", "120"]
        command = [BIN / "cmtp", "call", f"{self.direct(first)}/shop/create", *write]
        with subprocess.Popen(command, env=self.environment, stderr=subprocess.DEVNULL) as process:
            until("the service has the write", lambda: self.services.runs["hold"])
            process.kill()
        self.services.release()
        only_second = self.cmtp("call", f"{self.direct(second, second.did)}/shop/create", *write, code=3)
        self.assertIn(f"prepared for node {first.did}", only_second.stderr)
        stored = (self.folder / "pending").read_bytes()
        # The load balancer starts with each node once.
        for _ in range(2):
            (self.folder / "pending").write_bytes(stored)
            self.assertEqual(self.call("shop/create", *write).stdout.strip(), "hold")
        self.assertEqual(self.services.runs, {"hold": 1})

        post = self.door("--write", "0xSW:shop:**")
        key = uuid.UUID(int=time.time_ns() // 10**6 << 80 | 0x7000_8000 << 48)
        status, text = until("the door listens", lambda: post("/0xSW:shop:create", "keyed", {"idempotency-key": str(key)}))
        self.assertEqual((status, self.services.runs["keyed"]), (400, 0), text)
        self.assertIn("a retry could run it twice", text)

    def test_a_caller_learns_of_a_revoked_node_from_another(self):
        # [FLT-25] [FLT-26] The stolen node can't read the roster, so it keeps serving.
        stolen, other = self.start(2)
        stolen.line.cut()
        self.fleet("retire", stolen.name, "--revoke", "--yes")
        self.cmtp("call", f"{self.direct(stolen)}/0xS:echo")
        connected = cmtp.connect(self.direct(stolen))
        self.addCleanup(connected.close)
        roster = self.folder / f".config/cmtp/archives/{self.pin.removeprefix('fleet:')}.roster"
        until("the caller has the roster", lambda: self.cmtp("call", f"{self.direct(other)}/0xS:echo") and roster.exists())
        self.assertIn("has revoked the node", self.cmtp("call", f"{self.direct(stolen)}/0xS:echo", code=3).stderr)
        with self.assertRaisesRegex(cmtp.CmtpError, "has revoked the node"):
            until("a connected client leaves the node", lambda: connected.call("0xS:echo") is None)
        roster.write_text("damaged")
        self.assertIn("can't read the roster", self.cmtp("call", f"{self.direct(stolen)}/0xS:echo", code=3).stderr)
        foreign = self.run_program("cmtpd", "fleet", "init", self.folder / "foreign.key").stdout.strip()
        self.assertIn("has not certified", self.cmtp("call", f"{self.direct(other, foreign)}/0xS:echo", code=3).stderr)

    def test_the_guide_logs_in_calls_and_verifies(self):
        self.start(2)
        script = block("operations/scaling.md", "cmtp login").replace("api.example.com", self.address)
        variables = {**self.environment, "FLEET": self.pin, "PATH": f"{BIN}:{os.environ['PATH']}"}
        self.assertIn("signed by caller", subprocess.check_output(["bash", "-ec", script], cwd=self.folder, env=variables, text=True, stderr=subprocess.STDOUT))

    def test_the_first_call_pins_the_fleet(self):
        # [FLT-25]
        self.start(3)
        known = self.folder / ".config/cmtp/known_nodes"
        known.unlink()
        for number in range(4):
            self.cmtp("call", f"cmtp://{self.address}/shop/create", "--data", number)
        self.assertEqual(known.read_text(), f"{self.address} {self.pin}\n")
        self.assertEqual(set(self.services.nodes.values()), set(self.by_did))

    def test_inner_calls_proofs_audits_and_erasure(self):
        nodes = self.start(2)
        for number, node in enumerate(nodes):
            proof = self.folder / f"{number}.cmtp"
            done = self.cmtp("call", f"{self.direct(node)}/shop/order", "--data", f"private{number}", "--save", proof)
            self.assertEqual(done.stdout.strip(), f"inner-private{number}")
            self.assertEqual(self.services.nodes[f"inner-private{number}"], node.did)
            # Only the signing node has the entry, wherever the load balancer starts.
            self.cmtp("prove", proof, self.fleet_url)
        self.call("shop/create", "--data", "receipt", "--receipt", "proof")
        self.restart(*nodes)
        self.audit("--receipt", self.folder / "0.cmtp", "--receipt", self.folder / "1.cmtp")
        for number, node in enumerate(nodes):
            replay = self.cmtp("audit", "replay", self.folder / f"{number}.cmtp", "--pin", self.pin, "--archive", node.data)
            self.assertIn("with 1 of 1 inner call", replay.stdout)
        self.assertEqual(self.texts("private"), 4)
        self.fleet("erase", "--caller", self.caller, "--target", "0xSW:shop:**", "--yes")
        self.wait_for_problems()
        self.assertEqual(self.texts("private"), 0)
        self.audit()
