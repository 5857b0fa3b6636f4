"""A fleet under load, and under each failure of docs/operations/scaling.md."""

import collections
import concurrent.futures
import contextlib
import hashlib
import hmac
import http.client
import json
import os
import re
import shutil
import sys
import threading
import time
from pathlib import Path

from fleets import Fleet, short_silence
from scene import Node, Orders, send
from storage import until

sys.path.append(str(Path(__file__).parents[3] / "cmtp-spec/vectors"))
import reader


class UnderLoad(Fleet):
    @short_silence
    def test_kills_scaling_and_a_lost_volume(self):
        # [FLT-1] [FLT-2] [FLT-9] [FLT-10]
        nodes = self.start(3) + [self.add_node(), self.add_node()]
        port, calls, done, paused = self.balance(), [], threading.Event(), threading.Event()
        until("HAProxy is up", lambda: send(port, "/", self.ada).status == 200)

        def load():
            while not done.wait(0.02):
                if paused.is_set():
                    continue
                with contextlib.suppress(OSError, http.client.HTTPException):
                    body = os.urandom(8).hex().encode()
                    if (response := send(port, "/v1/orders", self.ada, body)).status == 200:
                        calls.append((response.link, body, time.monotonic()))

        def keep_maintaining():
            while not done.wait(1):
                self.maintain(code=None)

        def let_calls_pass():
            count = len(calls)
            until("more calls have passed", lambda: len(calls) > count + 100)

        threads = [threading.Thread(target=it) for it in (load, load, load, keep_maintaining)]
        for thread in threads:
            thread.start()
            self.addCleanup(thread.join)
        self.addCleanup(done.set)
        for node in nodes[:3]:
            let_calls_pass()
            node.kill()
            node.start()
        for node in nodes[3:]:
            node.start()
        let_calls_pass()
        self.assertEqual([node.stop() for node in nodes[3:]], [0, 0])
        let_calls_pass()
        # Its last second does not reach the archive.
        victim, number, cut = nodes[1], self.number(nodes[1]), time.monotonic()
        victim.line.cut()
        held = self.save(victim.get(victim.call(self.ada), self.ada))
        let_calls_pass()
        victim.kill()
        shutil.rmtree(victim.data)
        victim.line.mend()
        victim.launch()
        self.wait_for_problems("api-1 has a new data directory", "api-1 does not report")
        self.assertIn("has not certified", victim.health())
        paused.set()
        self.assertIn("is lost", self.retire_once_silent("api-1"))
        paused.clear()
        victim.wait_until_ready()
        let_calls_pass()
        done.set()
        for thread in threads:
            thread.join()

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            proofs = list(pool.map(lambda call: send(port, call[0], self.ada), calls))
        files, lost = [], 0
        for (link, body, at), proof in zip(calls, proofs, strict=True):
            if proof.status == 410 and int(link[-40:-32], 16) == number and at > cut - 5:
                lost += 1
            else:
                files.append(self.save(proof))
                self.assertIn(body, proof.body)
        self.assertGreater(lost, 0)
        verdicts = self.cmtp("verify", "--pin", self.pin, held, *files).stdout
        signers = collections.Counter(map(int, re.findall(r"the signer is node (\d+)", verdicts)))
        self.assertEqual(sorted(signers), [1, 2, 3, 4, 5, 6])
        print(f"{len(calls)} calls, {lost} lost, by node: {dict(signers)}")
        for node in nodes[:3]:
            node.wait_for_archive()
        # [AUD-23]
        self.assertIn("it is listed as lost, so any entries after", lost := self.audit("--receipt", *files, code=5).stdout)
        self.cmtp("audit", "accept", lost.split("cmtp audit accept ")[1].split()[0])
        self.assertIn("the node's last entries", self.audit(code=0).stdout)
        self.assertIn("proves the omission", self.audit("--receipt", held, code=4).stdout)
        found = self.search("--user", "api_key/ada", "--method", "POST")
        self.assertGreaterEqual(len(found), len(files))
        self.assertEqual({it["node"] for it in found}, set(signers))
        self.maintain()
        self.wait_for_problems()


class Links(Fleet):
    def test_a_link_works_at_any_node_and_only_for_its_user(self):
        # [FLT-10]
        one, other = self.start(2)
        link = one.call(self.ada, b"hello")
        proof = self.save(other.get(link, self.ada))
        self.assertIn(f"of {self.pin}", self.cmtp("verify", proof, "--pin", self.pin).stdout)
        self.assertEqual(other.get(link, self.bob).status, 404)
        self.assertEqual(other.get(f"{link[:-33]}{self.number(other)}{link[-32:]}", self.ada).status, 404)
        self.assertEqual([it.get(f"{link}?format=tlog-proof", self.ada).status for it in (one, other)], [200, 409])
        [found] = self.search("--text", "hello")
        for name in link, link.rsplit("/")[-1][:32], f"{found['node']}/{found['index']}":
            self.assertEqual(self.show(name, "--body", "request").stdout, "hello")
        self.assertIn("--node", self.show(found["index"], code=2).stderr)
        # The certificate and the link outlast the node's keys.
        one.cmtpd("keys", "rotate")
        until("the node switches", lambda: one.log.read_text().count("switched to a new key") == 2)
        self.cmtp("verify", "--pin", self.pin, *(self.save(other.get(it, self.ada)) for it in (link, one.call(self.ada))))

    def test_status_reports_a_node_that_lacks_a_withheld_path(self):
        nodes = [self.add_node(), self.add_node()]
        text = nodes[0].config.read_text()
        nodes[0].config.write_text(text.replace('api = "orders"', 'api = "orders", withhold-request = ["/login"]'))
        self.certify(*(node.launch() for node in nodes))
        self.wait_for_problems("the withheld paths differ")

    def test_the_secret_of_a_stolen_node_opens_no_proof(self):
        # [DOR-13] [FLT-10]
        nodes = [self.add_node(), self.add_node()]
        for node in nodes:
            node.config.write_text(node.config.read_text().replace("plain = true,", "plain = true, anonymous = true,"))
        self.certify(*(node.launch() for node in nodes))
        nodes[0].cmtpd("policy", "allow", "orders", "--user", "anonymous", "--write", "--this-node")
        named = nodes[0].call(self.ada, b"private")
        anonymous = until("the policy applies", lambda: (it := send(nodes[0].port, "/", None, b"private")).status == 200 and it.link)
        self.wait_for_problems("the policies differ")
        secret = self.storage.request("GET", f"keys/{self.prefix}/fleet/link-secret")

        def forge(link, user, extra=b""):
            """The log shows everyone a message's ID and entry."""
            prefix, name = link.rsplit("/", 1)
            parts = bytes.fromhex(name[:64]) + extra
            return f"{prefix}/{parts.hex()}{hmac.digest(secret, parts + b'orders ' + user, 'sha256')[:16].hex()}"

        self.assertEqual(forge(named, b"api_key/ada"), named)
        for node in nodes:
            self.assertIn(b"private", node.get(anonymous, None).body)
            for link in named, anonymous:
                for user, key in (b"api_key/bob", self.bob), (b"anonymous", None):
                    for extra in b"", bytes(16):
                        self.assertIn(node.get(forge(link, user, extra), key).status, (404, 410), (link, user, extra))
        proof, token = nodes[1].get(anonymous, None).body, bytes.fromhex(anonymous[-64:-32])
        self.assertEqual(forge(anonymous, b"anonymous", token), anonymous)
        salt = reader.Message.decode(proof).origin.public_salt
        self.assertEqual(salt, hashlib.sha256(b"cmtpd/0 proof link" + token).digest()[:16])
        self.assertNotIn(token, proof)
        self.assertEqual(nodes[1].get(forge(anonymous, b"anonymous", salt), None).status, 404)
        self.assertEqual(self.show(anonymous, "--body", "request").stdout, "private")

    def test_a_stream_has_its_proof_at_another_node_once_it_ends(self):
        one, other = self.start(2)
        stream = one.open_stream(self.ada)
        link = stream.getheader("cmtp-proof")
        self.assertIn(b"first", until("it is archived", lambda: (it := other.get(f"{link}?partial", self.ada)).status == 200 and it).body)
        for _ in range(5):
            one.call(self.bob, os.urandom(500_000))
        Orders.go_on.set()
        stream.read()
        proof = other.get(link, self.ada)
        self.assertIn(b"last", proof.body)
        self.cmtp("verify", self.save(proof), "--pin", self.pin)

    def test_calls_continue_while_the_storage_is_down(self):
        one, other = self.start(2)
        link = one.call(self.ada)
        one.wait_for_archive()
        other.line.cut()
        self.assertEqual(other.get(link, self.ada).status, 503)
        self.assertEqual(other.get(other.call(self.ada), self.ada).status, 200)
        until("health warns", lambda: "warning: the archive is not up to date" in other.health())
        other.line.mend()
        self.assertEqual(other.get(link, self.ada).status, 200)


class Identity(Fleet):
    def test_only_the_fleets_own_nodes_are_authentic(self):
        # [FLT-2]
        [node] = self.start(1)
        proof = self.save(node.get(node.call(self.ada), self.ada))
        stranger = Node(self, "stranger", "").start()
        key = stranger.cmtpd("api-key", "add", "ada").stdout.strip()
        foreign = self.save(stranger.get(stranger.call(key), key))
        other = self.run_program("cmtpd", "fleet", "init", self.folder / "other.key").stdout.strip()
        for file, pin in (foreign, self.pin), (proof, other), (proof, self.pin.replace("fleet:", "did:key:")):
            self.cmtp("verify", file, "--pin", pin, code=4)
        self.cmtp("verify", proof, code=5)
        self.assertIn("roster belongs to", self.cmtp("audit", "verify", self.url, "--pin", other, code=4).stderr)
        self.cmtp("verify", proof, "--pin", node.did)

    def test_credentials_for_the_bucket_are_not_enough_to_join(self):
        # [FLT-12]
        self.start(1)
        self.add_node()
        for name, cause in ("api-0", "another node has its name"), ("api-1", "api-1.fleet"):
            outsider = Node(self, f"outsider-{name}", f'{self.archive_table}fleet = {{ id = "{self.pin}", name = "{name}" }}').launch()
            until("the job has seen it", lambda cause=cause: cause in self.maintain(code=None).stderr)
            self.assertRaises(ConnectionRefusedError, outsider.call, self.ada)
        self.assertEqual([it["state"] for it in self.status()["nodes"]], ["running", "waiting", "waiting"])

    def test_the_address_of_a_node_is_not_enough_to_join(self):
        # [FLT-12]
        self.start(1)
        outsider = self.add_node()
        outsider.line.cut(rb"^(PUT|DELETE) ")
        outsider.launch()
        until("the outsider responds at its address", outsider.health)
        self.assertNotIn("certified", self.maintain().stdout)
        self.assertEqual([it["state"] for it in self.status()["nodes"]], ["running"])
        self.assertRaises(ConnectionRefusedError, outsider.call, self.ada)

    def test_an_erasure_stays_open_while_a_node_has_replaced_data(self):
        # [ERA-13]
        [node] = self.start(1)
        node.call(self.ada)
        node.cmtpd("backup", self.folder / "backup")
        node.stop()
        node.cmtpd("restore", self.folder / "backup")
        node.start().wait_for_archive()
        self.api_key("remove", "ada")
        self.distribute_keys()
        self.erase_ada()
        self.wait_for_problems("has data from before a restore", "has not done erasure")
        self.assertIn("before-restore-", node.health())
        [replaced] = node.data.glob("before-restore-*")
        shutil.rmtree(replaced)
        self.wait_until_closed()
        self.assertEqual([it["messages"] for it in self.status()["erasures"]], [1])

    def test_new_nodes_and_erasures_wait_for_the_job_and_calls_do_not(self):
        [node] = self.start(1)
        self.add_node().launch()
        self.wait_for_problems("api-1 waits for the maintenance job")
        node.call(self.ada)
        self.certify(self.nodes[1])
        self.maintain(environment=self.clock("-7m"))
        self.wait_for_problems("the maintenance job has not run for")
        self.maintain()
        self.wait_for_problems()

    def test_a_revoked_nodes_proofs_need_the_archive(self):
        # [FLT-6] [FLT-7]
        node, other = self.start(2)
        link = node.call(self.ada)
        node.wait_for_archive()
        self.assertIn("stop it first", self.fleet("retire", "api-0", "--yes", code=1).stderr)
        node.line.cut()
        stolen = node.call(self.ada)
        forged = self.save(node.get(stolen, self.ada))
        partial = self.save(node.get(node.open_stream(self.ada).getheader("cmtp-proof") + "?partial", self.ada))
        partial = partial.rename(f"{partial}.part")
        Orders.go_on.set()
        self.fleet("retire", "api-0", "--revoke", "--yes")
        node.line.mend()
        self.assertEqual(node.process.wait(60), 1)
        self.assertEqual(node.launch().process.wait(60), 1)
        self.assertIn("lists this node as revoked", node.log.read_text())
        roster = self.folder / "roster"
        roster.write_bytes(self.storage.request("GET", f"records/{self.prefix}/fleet/roster"))
        self.assertIn("has revoked the node", self.cmtp("verify", forged, "--pin", self.pin, "--roster", roster, code=5).stdout)
        key_list, stripped = self.folder / "key-list", self.folder / "stripped.cmtp"
        key_list.write_bytes(self.storage.request("GET", f"records/{node.directory}/key-list"))
        message = reader.Message.decode(forged.read_bytes())
        del message.seal.items[reader.ITEM["keys"]]
        stripped.write_bytes(message.encode())
        for pins in (node.did, self.pin), (self.pin, node.did):
            trusted = [*(f"--pin={it}" for it in pins), "--roster", roster, "--key-list", key_list]
            for file in forged, stripped:
                self.cmtp("verify", file, *trusted, code=5)
            self.assertIn("not tied to a node", self.cmtp("verify", partial, *trusted, code=5).stdout)
        self.assertIn("its keys may be stolen", self.audit().stdout)
        # The audit has stored the roster.
        self.assertEqual(json.loads(self.cmtp("verify", forged, "--pin", self.pin, "--json", code=5).stdout)["verdict"], "consistent")
        self.show(link, "--save", self.folder / "saved.cmtp")
        self.cmtp("verify", self.folder / "saved.cmtp", "--pin", self.pin)
        self.assertEqual([other.get(it, self.ada).status for it in (link, stolen)], [200, 410])

    def test_a_missing_or_shortened_log_names_its_node(self):
        # [FLT-4] [FLT-5] [FLT-9]
        [one], roster = self.start(1), f"records/{self.prefix}/fleet/roster"
        older = self.storage.request("GET", roster)
        [other] = self.start(1)
        proof = self.save(other.get(other.call(self.ada), self.ada))
        other.stop()
        self.maintain()
        newest, objects = self.storage.request("GET", roster), self.storage.list(f"records/{other.directory}/")
        last = [path for path in objects if "/recent/" in path][-1]
        for removed in objects, [last, f"records/{other.directory}/checkpoint"]:
            put_back = self.remove(*removed)
            # A first audit finds it too.
            self.assertIn("node 2 (api-1): invalid", self.audit(code=4, environment={"CMTP_HOME": str(self.folder / "new")}).stdout)
            self.assertIn("api-1", self.maintain(code=1).stderr)
            self.assertIn("api-1", self.fleet("status", code=1).stderr)
            put_back()
        self.audit()
        self.storage.request("PUT", roster, older)
        self.assertIn("since your last audit", self.audit(code=4).stdout)
        fresh = {"CMTP_HOME": str(self.folder / "newer")}
        self.assertIn("is not in the roster", self.audit("--receipt", proof, code=4, environment=fresh).stdout)
        until("the node warns", lambda: "fleet/roster: the roster is not newer" in one.health())
        self.storage.request("PUT", roster, newest.replace(b"active", b"retired"))
        self.assertIn("has not signed", self.audit(code=4).stderr)
        self.storage.request("DELETE", roster)
        self.assertIn("no roster", self.audit(code=4).stderr)
        self.assertIn("continued from its copy", self.maintain().stdout)
        self.audit()
        self.remove(roster, f"keys/{self.prefix}/fleet/roster-copy")
        until("the job waits for the stopped node", lambda: "no copy from api-1" in self.maintain(code=1).stderr)


class OwnCredentials(Fleet):
    AUTH = "api"

    def test_users_links_and_erasures_span_the_nodes(self):
        # [DOR-33] [DOR-36] [DOR-38]
        named, running, retired = nodes = self.start(3)
        link = send(named.port, "/as/acme", "sk_1", b"private").link
        for node in running, retired:
            self.assertEqual(send(node.port, "/fail", "sk_1", b"private").status, 500)
            send(node.port, "/as/acme", None, b"private")
            send(node.port, "/as/globex", "sk_2", b"kept")
            node.call("sk_2", b"kept")
        for node in nodes:
            node.wait_for_archive()
        self.assertEqual([running.get(link, token).status for token in ("sk_1", "sk_2", None)], [200, 404, 404])
        retired.stop()
        self.fleet("retire", retired.name, "--yes")
        for user in "anonymous", "api/acme":
            self.assertEqual(self.texts("private"), 5)
            self.fleet("erase", "--user", user, "--yes")
            self.maintain()
            self.wait_for_problems()
        self.assertEqual((self.texts("private"), self.texts("kept")), (0, 4))
        self.audit()


class Erasure(Fleet):
    def test_status_names_a_node_that_misses_a_key_removal(self):
        # [FLT-11]
        one, other = self.start(2)
        self.api_key("remove", "ada")
        self.distribute_keys(one)
        self.wait_for_problems("api-1 does not have the keys of orders.json", options=["--api-keys", self.api_keys])
        self.wait_for_problems("the keys of orders differ")
        self.assertEqual(one.get("/", self.ada).status, 401)
        self.erase_ada()
        self.wait_for_problems("differ", "api-1: an erasure waits: the user still has a key", "api-1 (node")
        other.call(self.ada, b"private")
        self.distribute_keys(other)
        self.wait_for_problems(options=["--api-keys", self.api_keys])
        self.assertEqual(self.search("--text", "private"), [])

    def test_an_erasure_reaches_running_stopped_retired_and_late_nodes(self):
        # [FLT-8] [FLT-11]
        running, stopped, retired, late = nodes = self.start(4)
        late.line.cut(b"PUT \\S*/records/")
        links = [node.call(self.ada, b"private") for node in nodes for _ in range(3)]
        kept = [node.call(self.bob, b"kept, and mentions api_key/ada") for node in nodes]
        stopped.stop()
        retired.stop()
        self.assertIn("is retired", self.fleet("retire", retired.name, "--yes").stdout)
        self.api_key("remove", "ada")
        self.distribute_keys()
        self.erase_ada()
        waiting = ["api-1 (node", "api-3 (node", "api-3: s3://"]
        self.wait_for_problems("the maintenance job does that", *waiting)
        self.maintain()
        self.wait_for_problems(*waiting)
        late.line.mend()
        self.wait_for_problems("start it, or retire it")
        self.maintain()
        self.assertEqual(self.texts("private"), 3)
        stopped.start()
        self.wait_for_problems()
        self.assertIn("done on every node: 12 messages", self.maintain().stdout)
        self.assertEqual(self.erasure_orders(), [])
        self.assertEqual((self.search("--text", "private"), self.texts("kept")), ([], 4))
        for node in running, stopped, late:
            self.assertEqual(self.cmtp("audit", "search", node.data, "--text", "private").stdout, "")
        self.assertEqual([running.get(link, self.bob).status for link in kept], [200] * 4)
        again = self.api_key("add", "ada", "--same-user").stdout.strip()
        self.distribute_keys()
        self.assertEqual({running.get(link, again).status for link in links}, {410})
        self.audit()
        for statement in self.storage.list(f"records/{self.prefix}/fleet/erased/"):
            self.storage.request("DELETE", statement)
        self.assertIn("no erasure is recorded", self.audit(code=4).stdout)

    def test_retention_reaches_a_retired_node(self):
        # [FLT-8] [RET-6] S3 rejects requests from a wrong clock, so the node archives later.
        node = self.add_node()
        node.line.cut()
        config = node.config.read_text()
        node.configure("")
        node.start(**self.clock("-5h"))
        node.call(node.cmtpd("api-key", "add", "carl").stdout.strip(), b"private")
        node.stop()
        node.line.mend()
        node.config.write_text(config)
        self.certify(node.launch())
        node.call(self.ada, b"kept")
        node.stop()
        self.fleet("retire", "1", "--yes")
        self.maintain()
        self.assertEqual(self.texts("private"), 1)
        self.config.write_text(f'{self.config.read_text()}retention.age = "2h"')
        self.maintain()
        self.assertEqual([self.texts(text) for text in ("private", "kept")], [0, 1])
        self.audit()
        # [AUD-32]
        self.audit("--since", "2h", "--erasures", "0")
        self.assertIn("erased call", self.audit("--since", "6h", "--erasures", "0", code=5).stdout)
