"""Restores from an archive alone, their rehearsal, and the checks at a single node's start."""

import itertools
import json
import shutil
import socket
import subprocess
from pathlib import Path

from fleets import Fleet
from imitation import error
from scene import BIN, Node
from storage import free_port, until
from test_archive import UNCHECKED, Single
from test_storages import imitated


def serve(node, config, *arguments):
    """Like `Node.launch`, with another configuration and further arguments."""
    with open(node.log, "a") as log:
        environment = {**node.scene.environment, **node.environment}
        node.process = subprocess.Popen([BIN / "cmtpd", "serve", "--config", config, *arguments], stdout=log, stderr=log, env=environment)
    return node


class Restoring(Single):
    def start(self, **environment):
        super().start(**environment)
        self.root = self.export_root()
        self.secrets, self.report = (f"keys/{self.node.directory}/{name}" for name in ("secrets", "single-report"))

    def statuses(self, node=None):
        return [(node or self.node).get("/", key).status for key in (self.ada, self.bob)]

    def stop_and_lose_disk(self):
        self.assertEqual(self.node.stop(), 0)
        shutil.rmtree(self.node.data)

    def snapshot(self):
        """Returns a function that puts the data directory back."""
        shutil.copytree(self.node.data, self.folder / "snapshot")
        return lambda: (shutil.rmtree(self.node.data), (self.folder / "snapshot").rename(self.node.data))

    def wait_for_secrets(self, key, is_there):
        """Waits until a rehearsal would have the API key with this name, or not."""

        def is_so():
            data = self.folder / "probe"
            shutil.rmtree(data, ignore_errors=True)
            done = self.run_program("cmtpd", "restore", self.url, "--root", self.root, "--data", data, "--test", code=None)
            file = data / "doors/orders/api-keys.json"
            return done.returncode == 0 and (f'"{key}"' in file.read_text()) == is_there

        until("the archive has the change", is_so)


class FromTheBucket(Restoring):
    def test_the_miner_needs_its_position_again(self):
        self.start()
        node, queue, backup = self.node, self.folder / "queue", self.folder / "backup"
        queue.write_text("1;0xS:time\n")
        self.mine(queue)
        node.cmtpd("backup", backup)
        queue.write_text("1;0xS:time\n2;0xS:time\n")
        self.mine(queue)
        for restore in lambda: node.cmtpd("restore", backup, "--root", self.root), self.restore:
            self.stop_and_lose_disk()
            restore()
            node.start()
            self.assertIn("pass --from", self.mine(queue, code=1).stderr)
            # With a position, only the hour after a restore holds the miner back.
            self.assertIn("rejects such writes", self.mine(queue, "--from", "2", code=1).stderr)

    def mine(self, *arguments, **options):
        return self.run_program("cmtpd", "mine", *arguments, "--data", self.node.data, **options)

    def test_the_archive_follows_every_change(self):
        # [ARC-13] [ARC-15]
        secret = self.folder / "upstream.key"
        secret.write_text("Bearer a-secret-in-a-file")
        self.start()
        node = self.node
        links = [node.call(self.bob, b"first")]
        for flags in [], ["--now"]:
            before = node.log.read_text().count("switched to a new key")
            node.cmtpd("keys", "rotate", "--root", self.root, *flags)
            until("the node switches", lambda before=before: node.log.read_text().count("switched to a new key") > before)
            links.append(node.call(self.bob, b"later"))
        node.configure(f'{self.archive_table}names."late.mcom" = "0xS:echo"')
        node.config.write_text(node.config.read_text().replace('auth = "node"', f'auth = "node", send.authorization.file = "{secret}"'))
        node.cmtpd("reload")
        peer = self.run_program("cmtpd", "did", "--data", self.folder / "peer").stdout.strip()
        node.cmtpd("peer", "add", "shop", peer, "--read", "orders/**")
        carl = node.cmtpd("api-key", "add", "carl").stdout.strip()
        node.cmtpd("api-key", "add", "dora", "--group", "buyers")
        node.cmtpd("reload")
        own = [secret.read_text(), self.root.read_text().split()[-1], *(it.split()[-1] for it in (node.data / "online.keys").read_text().splitlines()[1:5])]
        self.stop_and_lose_disk()
        for path in self.storage.list(f"keys/{self.prefix}/") + self.storage.list(f"records/{self.prefix}/"):
            content = self.storage.request("GET", path)
            self.assertEqual([it for it in own if it.encode() in content], [], path)
        self.assertNotIn(b'"carl"', self.storage.request("GET", self.secrets))

        restored = self.restore()
        self.assertEqual(restored["warnings"], [f"the archive has no copy of these files, which the settings name: {secret}"])
        self.assertIn("late.mcom", Path(restored["config"]).read_text())
        self.assertFalse((node.data / "node.key").exists())
        serve(node, restored["config"]).wait_until_ready()
        self.assertIn(peer, node.cmtpd("peer", "list", "--json").stdout)
        self.assertIn("buyers", node.cmtpd("api-key", "list").stdout)
        links.append(node.call(self.bob))
        node.call(carl)
        self.cmtp("verify", "--pin", self.pin, *(self.save(node.get(link, self.bob)) for link in links))

        # The restored node's archive serves for the next loss.
        self.stop_and_lose_disk()
        serve(node, self.restore()["config"]).wait_until_ready()
        self.assertEqual([node.get(link, self.bob).status for link in links], [200] * 4)
        node.stop()
        self.audit()
        self.assertIn("except for 2 restores\n", self.cmtp("audit", "verify", node.data, "--pin", self.pin, code=5).stdout)

    def test_expired_calls_do_not_prevent_a_restore(self):
        # [ARC-15]
        self.node.line.cut()
        self.start(**self.clock("-5h"), **UNCHECKED)
        for _ in range(3):
            self.node.call(self.ada, b"private" * 50_000)
        self.node.kill()
        self.node.line.mend()
        self.node.start().stop()
        self.node.configure(self.archive_table + 'retention = { age = "2h", clock-wait = "0s" }')
        link = self.node.start().call(self.bob)
        until("the keys are gone", lambda: self.texts("private") == 0)
        self.stop_and_lose_disk()
        self.assertEqual(self.restore()["warnings"], [])
        self.assertEqual(self.node.start().get(link, self.bob).status, 200)

    def test_a_writer_of_the_bucket_revives_and_plants_nothing(self):
        # [ARC-13] [ARC-15]
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.stop()
        unsigned = f"keys/{self.node.directory}/api-keys"
        older = {path: self.storage.request("GET", path) for path in (self.secrets, self.report, unsigned)}
        silence = json.loads(older[self.report].split(b"\n")[2])["silence"]
        self.node.start(**self.clock(f"+{2 * silence}s")).cmtpd("api-key", "remove", "ada")
        self.node.call(self.bob)
        self.stop_and_lose_disk()
        intact = {path: self.storage.request("GET", path) for path in older}
        other = Node(self, "other", f'archive.url = "{self.url}-other"').start()
        other.stop()
        foreign = self.storage.request("GET", f"records/{self.prefix}-other/nodes/{other.did.removeprefix('did:key:')}/secrets")
        head, text = intact[self.secrets].rsplit(b"\n", 1)
        edited = b"%s\n%s" % (head, json.dumps({**json.loads(text), "apis": json.loads(older[self.secrets].split(b"\n")[2])["apis"]}).encode())
        for name, secrets, report, has_secrets in [
            ("older secrets", older[self.secrets], intact[self.report], True),
            ("older secrets without a report", older[self.secrets], None, True),
            ("older secrets with their report", older[self.secrets], older[self.report], True),
            ("edited secrets", edited, intact[self.report], False),
            ("another node's secrets", foreign, intact[self.report], False),
            ("a report as secrets", intact[self.report], intact[self.report], False),
            ("neither object", None, None, False),
        ]:
            for path, content in (self.secrets, secrets), (self.report, report), (unsigned, older[unsigned]):
                self.storage.request("PUT" if content else "DELETE", path, content)
            for source in self.url, self.folder / "backup":
                with self.subTest(name, source=source):
                    shutil.rmtree(self.node.data, ignore_errors=True)
                    if source == self.url and not has_secrets:
                        self.assertIn("no secrets that this node has signed", self.node.cmtpd("restore", source, "--root", self.root, code=1).stderr)
                        continue
                    self.assertIn("orders/ada", self.node.cmtpd("restore", source, "--root", self.root).stdout)
                    self.assertEqual(self.node.cmtpd("api-key", "list", "--json").stdout, "")

    def test_older_secrets_bring_no_stolen_key_back(self):
        # [ARC-15] [NKY-18]
        self.start()
        self.node.stop()
        older = {path: self.storage.request("GET", path) for path in (self.secrets, self.report)}
        stolen = set((self.node.data / "online.keys").read_text().splitlines()[1:4])
        self.node.cmtpd("keys", "rotate", "--now", "--root", self.root)
        self.node.start()
        self.stop_and_lose_disk()
        for path, content in older.items():
            self.storage.request("PUT", path, content)
        self.restore()
        self.assertFalse(stolen & set((self.node.data / "online.keys").read_text().splitlines()))
        self.assertEqual(self.statuses(self.node.start()), [401, 401])
        self.node.stop()
        self.audit()

    def test_a_stolen_key_plants_no_secrets(self):
        # [ARC-15]
        self.start()
        link = self.node.call(self.bob)
        self.node.stop()
        thief = Node(self, "thief", f'archive.url = "{self.url}-thief"')
        shutil.copytree(self.node.data, thief.data)
        self.node.cmtpd("keys", "rotate", "--now", "--root", self.root)
        self.node.start()
        self.stop_and_lose_disk()
        planted = thief.start().cmtpd("api-key", "add", "mallory").stdout.strip()
        thief.stop()
        for path in self.secrets, self.report:
            self.storage.request("PUT", path, self.storage.request("GET", path.replace(f"keys/{self.prefix}", f"records/{self.prefix}-thief")))
        restored = self.node.cmtpd("restore", self.url, "--root", self.root, "--keep-api-keys")
        self.assertEqual(self.node.start().get("/", planted).status, 401)
        self.assertIn("replaced as stolen", restored.stdout)
        bob = self.node.cmtpd("api-key", "add", "bob").stdout.strip()
        self.assertEqual([self.node.get(it, bob).status for it in (link, self.node.call(bob))], [404, 200])

    def test_a_restore_names_what_it_cannot_rule_out(self):
        # [ARC-14] [ARC-15]
        self.start()
        self.node.stop()
        self.node.line.cut()
        self.node.launch(**UNCHECKED)
        until("the node serves a call that it can't upload", lambda: self.node.get("/", self.bob).status == 200)
        self.node.kill()
        self.assertIn("the replaced data has later entries", str(self.restore()["warnings"]))
        self.assertEqual(self.restore()["warnings"], [])
        # A single node of the first release writes none.
        self.remove(self.report)
        self.assertIn("no report", str(self.restore()["warnings"]))

    def test_the_node_replaces_damaged_objects(self):
        # [ARC-11] [ARC-13]
        self.start()
        self.wait_for_secrets("bob", True)
        for content in None, b"rubbish":
            for path in self.secrets, self.report:
                self.storage.request("PUT" if content else "DELETE", path, content)
                self.wait_for_secrets("bob", True)

    def test_the_node_replaces_frozen_objects(self):
        # [ARC-11] [ARC-13]
        with imitated(self):
            self.start()
            self.wait_for_secrets("bob", True)
            self.assertTrue(self.storage.freeze("/(secrets|single-report)$"))
            until("nothing is frozen", lambda: not self.storage.frozen())
            self.wait_for_secrets("bob", True)

    def test_a_restore_outlasts_an_outage(self):
        with imitated(self):
            self.start()
            link = self.node.call(self.bob)
            self.stop_and_lose_disk()
            respond, reads = self.storage.respond, itertools.count()
            self.storage.respond = lambda *request: error(503, "SlowDown") if 4 <= next(reads) < 16 else respond(*request)
            self.restore()
            self.assertGreater(next(reads), 16)
            self.assertEqual(self.node.start().get(link, self.bob).status, 200)

    def test_an_audit_reports_the_entries_that_never_reached_the_archive(self):
        # [ARC-9]
        with imitated(self):
            self.start()
            self.node.wait_for_archive()
            path = f"keys/{self.node.directory}/claim"
            claim, respond = self.storage.request("GET", path), self.storage.respond
            self.storage.respond = lambda method, target, *rest: (
                error(403, "AccessDenied") if method == "PUT" and not target.endswith("/claim") else respond(method, target, *rest)
            )
            self.node.call(self.bob)
            until("the node announces the call", lambda: self.storage.request("GET", path) != claim)
            self.node.kill()
            shutil.rmtree(self.node.data)
            self.storage.respond = respond
            self.assertIn("but the archive has only", str(self.restore()["warnings"]))
            self.node.start()
            audit = self.cmtp("audit", "verify", self.node.data, "--pin", self.pin, code=4)
            self.assertIn("some are missing here", audit.stdout + audit.stderr)

    def test_the_keys_of_a_lost_file_stay_in_the_archive(self):
        # [ARC-13]
        self.start()
        self.node.cmtpd("api-key", "remove", "ada")
        self.node.stop()
        (self.node.data / "doors/orders/api-keys.json").write_text("[{")
        self.node.launch()
        until("the node runs", lambda: "api-keys.json" in self.node.health())
        self.stop_and_lose_disk()
        self.restore()
        self.assertEqual(self.statuses(self.node.start()), [401, 200])

    def test_another_root_key_restores_nothing(self):
        self.start()
        self.stop_and_lose_disk()
        self.run_program("cmtpd", "did", "--data", self.folder / "other")
        self.assertIn("check the URL and --root", self.node.cmtpd("restore", self.url, "--root", self.folder / "other/node.key", code=1).stderr)
        self.assertIn("needs the node's root key", self.node.cmtpd("restore", self.url, code=1).stderr)
        self.assertEqual(list(self.node.data.iterdir()), [])

    def test_a_cluster_comes_back_as_a_single_node(self):
        # [ARC-13] [ARC-15]
        self.start()
        self.node.stop()
        self.node.cmtpd("cluster", "init", "--address", f"127.0.0.1:{free_port()}")
        self.node.start().cmtpd("api-key", "remove", "ada")
        link = self.node.call(self.bob)
        self.node.wait_for_archive()
        self.lose_disk()
        restored = self.restore()
        self.assertTrue(restored["was_member"])
        serve(self.node, restored["config"]).wait_until_ready()
        self.assertEqual([*self.statuses(), self.node.get(link, self.bob).status], [401, 200, 200])

    def test_an_older_copy_of_a_cluster_does_not_serve(self):
        # [ARC-4] [ARC-16]
        node = self.node
        self.start()
        node.stop()
        node.cmtpd("cluster", "init", "--address", f"127.0.0.1:{free_port()}")
        node.start().stop()
        put_back = self.snapshot()
        node.start().cmtpd("api-key", "remove", "ada")
        for _ in range(20):
            node.call(self.bob)
        node.wait_for_archive()
        node.stop()
        put_back()
        node.launch()
        until("it says why", lambda: "cannot serve" in node.log.read_text() and "older copy" in node.health())
        self.assertEqual(self.statuses(), [503, 503])
        node.stop()
        node.line.cut()
        node.launch()
        until("it waits or serves", lambda: "--skip-archive-check" in node.health() or 200 in self.statuses())
        self.assertEqual(self.statuses(), [503, 503])
        self.assertEqual(node.stop(), 0)
        node.log.write_text("")
        node.start(**UNCHECKED).line.mend()
        until("it stops serving", lambda: "cannot serve" in node.log.read_text() and self.statuses() == [503, 503])
        node.line.cut()
        until("it waits or serves", lambda: "--skip-archive-check" in node.health() or 200 in self.statuses())
        self.assertEqual(self.statuses(), [503, 503])
        node.stop()
        node.line.mend()
        serve(node, self.restore()["config"]).wait_until_ready()
        self.assertEqual(self.statuses(), [401, 200])


class Rehearsals(Restoring):
    def test_a_restore_fails_while_the_node_reports(self):
        # [ARC-14]
        self.node.configure(self.archive_table.replace(f"= {self.INTERVAL}", "= 1000"))
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.wait_for_archive()
        for source in self.url, self.folder / "backup":
            failed = self.node.cmtpd("restore", source, "--root", self.root, "--data", self.folder / "second", code=1)
            self.assertIn("still reports", failed.stderr)
            self.assertEqual(list((self.folder / "second").iterdir()), [])
        self.lose_disk()
        self.assertIn("whether it still runs", self.node.cmtpd("restore", self.url, "--root", self.root).stderr)
        self.node.start()
        self.stop_and_lose_disk()
        self.assertNotIn("whether it still runs", self.node.cmtpd("restore", self.url, "--root", self.root).stderr)

    def test_a_rehearsal_reaches_neither_the_archive_nor_a_witness(self):
        # [ARC-17]
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        link = self.node.call(self.bob)
        self.node.cmtpd("api-key", "remove", "ada")
        self.wait_for_secrets("ada", False)
        self.node.wait_for_archive()
        witness = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(witness.close)
        witness.setblocking(False)
        key = self.run_program("cmtpd", "witness", "--vkey", "--data", self.folder / "witness").stdout.strip()
        for number, source in enumerate([self.url, self.folder / "backup"]):
            copy = Node(self, f"copy-{number}", self.archive_table)
            table = f'witness = [{{ key = "{key}", url = "http://127.0.0.1:{witness.getsockname()[1]}" }}]'
            copy.config.write_text(copy.config.read_text().replace("merge-delay = 2", f"merge-delay = 2, {table}"))
            self.assertIn("never uploads", copy.cmtpd("restore", source, "--root", self.root, "--test").stdout)
            copy.config.write_text(copy.config.read_text().replace(f"127.0.0.1:{copy.port}", f"0.0.0.0:{copy.port}"))
            before = copy.line.requests
            for _ in range(2):
                copy.start().call(self.bob, b"rehearsed")
                self.assertEqual([*self.statuses(copy), copy.get(link, self.bob).status], [401, 200, 403])
                self.assertIn("restore --test", copy.health())
                self.assertRaises(ConnectionRefusedError, socket.create_connection, ("127.0.0.2", copy.port))
                self.assertEqual(copy.stop(), 0)
            self.assertEqual(copy.line.requests, before)
            self.cmtp("audit", "verify", copy.data, "--pin", self.pin, code=5)
            self.assertIn("restore --test", copy.cmtpd("cluster", "init", "--address", f"127.0.0.1:{free_port()}", code=1).stderr)
            self.assertRaises(BlockingIOError, witness.accept)
            self.assertEqual(*(json.loads(it.cmtpd("keys", "list", "--json").stdout) for it in (copy, self.node)))
        self.node.call(self.bob, b"real")
        self.assertEqual(self.node.stop(), 0)
        self.assertIn("must not replace", self.node.cmtpd("restore", self.url, "--root", self.root, "--test", code=1).stderr)
        self.node.start()
        self.assertEqual((self.texts("rehearsed"), self.texts("real")), (0, 1))
        self.assertNotIn("restore", self.audit().stdout)


class InAFleet(Fleet):
    def test_a_restore_fails_while_the_node_reports(self):
        # [ARC-14]
        [node] = self.start(1)
        node.cmtpd("backup", self.folder / "backup")
        node.wait_for_archive()
        restore = ["restore", self.folder / "backup", "--data", self.folder / "second"]
        self.assertIn("still reports", node.cmtpd(*restore, code=1).stderr)
        node.cmtpd(*restore, "--test")


class Starts(Restoring):
    def test_no_new_identity_starts_beside_an_archive(self):
        # [ARC-16]
        self.start()
        self.node.call(self.ada, b"private")
        self.stop_and_lose_disk()
        self.node.line.cut()
        self.node.launch()
        until("the node waits", lambda: "waiting for the archive" in self.node.log.read_text())
        self.node.line.mend()
        self.assertEqual(self.node.process.wait(60), 1)
        self.assertIn(f"cmtpd restore {self.url} --root", self.node.log.read_text())
        self.assertFalse(self.node.data.exists())
        # Keys that another command has created make no difference.
        self.assertNotEqual(self.node.did, self.pin)
        self.assertEqual(self.node.launch(**UNCHECKED).process.wait(60), 1)
        serve(self.node, self.node.config, "--new-identity").wait_until_ready()
        self.node.call(self.node.cmtpd("api-key", "add", "ada").stdout.strip())
        self.node.stop()
        self.node.start()
        self.assertIn(f"erasure does not reach the calls of {self.pin}", self.erase_ada(code=1).stderr)
        self.remove(*self.storage.list(f"records/{self.prefix}/nodes/{self.pin.removeprefix('did:key:')}/"))
        until("the warning ends", lambda: self.pin not in self.erase_ada("--dry-run", code=None).stderr)

    def test_an_older_copy_waits_for_the_storage_and_its_advice_works(self):
        # [ARC-16]
        self.start()
        self.node.stop()
        roll_back = self.snapshot()
        link = self.node.start().call(self.bob)
        self.node.cmtpd("api-key", "remove", "ada")
        self.node.stop()
        roll_back()
        self.node.line.cut()
        self.node.launch()
        until("the node waits", lambda: "waiting for the archive" in self.node.log.read_text())
        self.assertRaises(ConnectionRefusedError, self.statuses)
        self.node.line.mend()
        self.assertEqual(self.node.process.wait(60), 1)
        advice = self.node.log.read_text().rsplit("run `cmtpd ", 1)[1].split("`")[0]
        self.node.cmtpd(*advice.split(), "--root", self.root)
        self.node.start()
        self.assertEqual([*self.statuses(), self.node.get(link, self.bob).status], [401, 200, 200])
        self.audit()

    def test_an_older_file_of_keys_does_not_serve(self):
        # [ARC-16]
        self.start()
        file = self.node.data / "doors/orders/api-keys.json"
        older = shutil.copy2(file, self.folder / "older.json")
        until("a second has passed", lambda: (self.folder / "now").touch() or (self.folder / "now").stat().st_mtime > file.stat().st_mtime + 1)
        self.node.cmtpd("api-key", "remove", "ada")
        self.node.stop()
        shutil.copy2(older, file)
        self.assertEqual(self.node.launch().process.wait(60), 1)
        self.assertIn("removed later: orders/ada", self.node.log.read_text())
        self.node.cmtpd("api-key", "remove", "ada")
        self.assertEqual(self.statuses(self.node.start()), [401, 200])
