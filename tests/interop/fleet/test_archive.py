"""The archive of a single node. `Basics` is among the default tests."""

import json
import os
import shutil
import time
import unittest

from scene import Node, Scene
from storage import free_port, until

UNCHECKED = {"CMTPD_SKIP_ARCHIVE_CHECK": "true"}
UNCONFIRMED = "no member has confirmed"


class Single(Scene):
    def setUp(self):
        super().setUp()
        self.node = Node(self, "node", self.archive_table)

    def start(self, **environment):
        self.node.start(**environment)
        self.pin = self.node.did
        self.ada, self.bob = (self.node.cmtpd("api-key", "add", name).stdout.strip() for name in ("ada", "bob"))

    def objects(self, bucket, directory):
        return self.storage.list(f"{bucket}/{self.node.directory}/{directory}/")

    def erase_ada(self, *arguments, **options):
        return self.node.cmtpd("erase", "--forget", "--user", "api_key/ada", "--yes", *arguments, **options)

    def export_root(self):
        self.node.cmtpd("keys", "export-root", self.folder / "root.key", "--no-passphrase")
        return self.folder / "root.key"

    def restore(self):
        """Restores from the archive, with nothing but the root key."""
        restored = self.run_program("cmtpd", "restore", self.url, "--root", self.folder / "root.key", "--data", self.node.data, "--json")
        return json.loads(restored.stdout)

    def lose_disk(self):
        self.node.kill()
        shutil.rmtree(self.node.data)

    def fill(self, calls=5):
        """Makes enough calls for a part that is not recent."""
        links = [self.node.call(self.bob, os.urandom(500_000)) for _ in range(calls)]
        self.node.wait_for_archive()
        return links


class Basics(Single):
    def test_audit_erasure_and_restore(self):
        # [ARC-1] [ARC-2] [ARC-3] [ARC-5] [ARC-9]
        self.start()
        node, backup = self.node, self.folder / "backup"
        node.cmtpd("backup", backup)
        erased = [node.call(self.ada, b"private")]
        kept = self.fill()
        erased.append(node.call(self.ada, b"private"))
        node.wait_for_archive()
        self.assertTrue(self.objects("records", "records") and self.objects("records", "recent/records"))
        self.assertIn("sound", self.audit().stdout)
        self.assertIn(f"not read; pass --keys {self.keys_url}", self.cmtp("audit", "verify", self.url, "--pin", self.pin, code=5).stderr)
        self.assertEqual(self.texts("private"), 2)
        self.show(kept[0], "--save", self.folder / "saved.cmtp")
        self.assertIn("proved", self.cmtp("verify", self.folder / "saved.cmtp", "--pin", self.pin).stdout)

        self.erase_ada()
        self.assertEqual(self.texts("private"), 0)
        # [AUD-28] [AUD-29]
        counts = json.loads(self.audit("--json", "--max-age", "1h").stdout)["counts"]
        self.assertTrue(counts["recorded-by-node"] >= len(kept) and "signed-by-door" not in counts, counts)
        unread = json.loads(self.cmtp("audit", "verify", self.url, "--pin", self.pin, "--json", code=5).stdout)["counts"]
        self.assertEqual((counts["forgotten"], unread["forgotten"], unread["messages"]), (2, 2, None))

        self.lose_disk()
        self.assertIn("entries came from s3://", node.cmtpd("restore", backup).stdout)
        node.start()
        self.assertEqual([node.get(link, self.ada).status for link in erased], [410, 410])
        self.cmtp("verify", "--pin", self.pin, *(self.save(node.get(link, self.bob)) for link in kept))
        node.call(self.bob, b"after the restore")
        self.assertEqual(node.stop(), 0)
        self.assertEqual(self.texts("after the restore"), 1)
        self.assertIn("no lost entry is known", self.audit().stdout)

        # [ARC-8] An auditor who has never seen the archive learns that it is gone.
        parts = [it for shelf in ("records", "recent/records") for it in self.objects("records", shelf)]
        self.remove(*parts, f"records/{node.directory}/checkpoint")
        gone = self.audit(code=4, environment={"CMTP_HOME": str(self.folder / "new")})
        self.assertIn("the checkpoint: missing", gone.stdout)

    def test_the_bucket_and_the_root_key_bring_a_node_back(self):
        # [ARC-13] [ARC-15]
        self.start()
        node = self.node
        root = self.export_root()
        erased, kept = node.call(self.ada, b"private"), node.call(self.bob, b"kept")
        self.erase_ada("--root", root)
        carl = node.cmtpd("api-key", "add", "carl").stdout.strip()
        node.cmtpd("api-key", "remove", "carl")
        (node.data / "policies/late.cedar").write_text('forbid (principal, action, resource in Fqmn::"0xS:orders:closed");')
        until("the policy is in force", lambda: node.get("/closed", self.bob).status == 403)
        self.assertEqual(node.stop(), 0)
        self.audit()
        shutil.rmtree(node.data)
        node.config.unlink()

        node.config = self.restore()["config"]
        # [ARC-9] The auditor has seen the log, so a directory without it would be invalid.
        self.assertTrue(self.cmtp("audit", "verify", node.data, "--pin", self.pin).stdout.startswith("sound"))
        node.start()
        self.assertEqual(node.did, self.pin)
        calls = [("/", self.bob), ("/", carl), ("/closed", self.bob), (erased, self.ada)]
        self.assertEqual([node.get(*it).status for it in calls], [200, 401, 403, 410])
        self.cmtp("verify", "--pin", self.pin, self.save(node.get(kept, self.bob)))
        self.assertEqual(node.stop(), 0)
        self.assertIn("no lost entry is known", self.audit().stdout)
        self.assertEqual(self.cmtp("audit", "search", node.data, "--text", "private").stdout, "")


class Failures(Single):
    def test_a_killed_node_resumes_from_every_step(self):
        # [ARC-2] [ARC-5]
        self.start()
        steps = [b"PUT \\S*/claim", b"PUT /keys\\S*/keys/", b"PUT /records\\S*/records/", b"POST \\S*delete", b"PUT \\S*/checkpoint"]
        for number, step in enumerate(steps):
            self.node.call(self.ada, b"private")
            self.node.wait_for_archive()
            before = self.node.line.dropped
            self.node.line.cut(step)
            for _ in range(5):
                self.node.call(self.ada, b"private" + os.urandom(500_000))
            until("the step has failed", lambda before=before: self.node.line.dropped > before)
            self.node.kill()
            # The erasure is recorded, but the command must not call it done.
            self.assertIn("archive still has the keys", self.erase_ada(code=1).stderr)
            self.node.line.mend()
            self.node.start().call(self.bob, b"kept")
            self.assertIn("the archive has completed", self.erase_ada().stderr)
            self.node.wait_for_archive()
            self.assertEqual((self.texts("private"), self.texts("kept")), (0, number + 1))
            # No object has keys that an erasure would miss.
            for directory in "", "recent/":
                keys, records = (self.objects(it, directory + it) for it in ("keys", "records"))
                self.assertEqual(*([name.rsplit("/", 1)[1] for name in names] for names in (keys, records)))
            self.audit("--erasures", "100")

    def test_calls_continue_while_the_storage_is_down(self):
        self.node.line.cut()
        self.start(**UNCHECKED)
        links = [self.node.call(self.ada) for _ in range(20)]
        until("health warns", lambda: "ok\nwarning: the archive is not up to date" in self.node.health())
        self.assertGreater(self.node.metric("archive_lag"), 20)
        self.assertEqual(self.node.get(links[0], self.ada).status, 200)
        self.node.line.mend()
        self.node.wait_for_archive()
        until("the warning ends", lambda: self.node.health() == "ok\n")
        self.assertEqual(len(self.search("--user", "api_key/ada")), 20)
        self.cmtp("audit", "verify", self.url, code=3, environment={"AWS_ENDPOINT_URL": f"http://127.0.0.1:{free_port()}"})

    def test_an_older_copy_does_not_start(self):
        # [ARC-4]
        self.start()
        self.node.stop()
        shutil.copytree(self.node.data, self.folder / "older")
        self.node.start().call(self.ada)
        self.node.stop()
        shutil.rmtree(self.node.data)
        shutil.copytree(self.folder / "older", self.node.data)
        self.assertEqual(self.node.launch().process.wait(60), 1)
        self.assertIn("is an older copy", self.node.log.read_text())
        self.node.line.cut()
        self.assertEqual(self.node.launch().process.wait(60), 1)
        self.node.line.mend()
        self.node.cmtpd("restore", self.folder / "older")
        self.node.start().wait_for_archive()
        self.assertEqual(len(self.search("--user", "api_key/ada")), 1)
        self.audit()

    def test_one_of_two_clones_stops(self):
        # [ARC-4]
        self.start()
        self.node.stop()
        clone = Node(self, "clone", self.archive_table)
        shutil.copytree(self.node.data, clone.data)
        both = [self.node, clone]
        for node in both:
            node.line.cut()
            node.start(**UNCHECKED).call(self.ada, node.name.encode())
        for node in both:
            node.line.mend()
        stopped = until("one stops", lambda: next((it for it in both if it.process.poll() == 1), None))
        self.assertIn("a second one is running", stopped.log.read_text())
        both.remove(stopped)
        both[0].wait_for_archive()
        self.assertEqual(len(self.search("--user", "api_key/ada")), 1)
        self.audit()

    def test_a_writer_of_the_bucket_cannot_stop_the_node(self):
        self.start()
        for path in f"keys/{self.node.directory}/claim", f"records/{self.node.directory}/checkpoint":
            self.storage.request("PUT", path, b"rubbish")
        self.node.call(self.ada)
        self.node.wait_for_archive()
        self.audit()

    def test_no_key_goes_to_a_versioned_bucket(self):
        # [ARC-6]
        self.storage.create_versioned(f"versioned-{self.prefix}")
        self.node.configure(f'archive.url = "s3://versioned-{self.prefix}/a"')
        self.start()
        self.node.call(self.ada)
        until("health warns", lambda: "is versioned" in self.node.health())
        self.assertEqual([it for it in self.storage.list(f"versioned-{self.prefix}/a/") if not it.endswith("/probe")], [])
        # The records may be versioned.
        self.node.stop()
        self.url = f"s3://versioned-{self.prefix}/a"
        self.node.configure(f'archive = {{ url = "{self.url}", keys = "{self.keys_url}" }}')
        self.node.start().stop()
        self.audit()

    def test_a_stale_checkpoint_does_not_hide_a_destroyed_key(self):
        # [ARC-7] [AUD-32]
        self.start()
        checkpoint = f"records/{self.node.directory}/checkpoint"
        until("there is a checkpoint", lambda: self.storage.list(checkpoint))
        stale = self.storage.request("GET", checkpoint)
        self.fill()
        self.node.stop()
        self.storage.request("PUT", checkpoint, stale)
        self.audit("--since", "1h")
        keys = self.objects("keys", "keys")[0]
        self.storage.request("PUT", keys, self.storage.request("GET", keys)[:-64] + bytes(64))
        self.assertIn("that no entry records yet: 1;", self.audit().stdout)
        self.assertIn("1 erased call", self.audit("--erasures", "0", code=5).stdout)

    def test_a_changed_or_shortened_archive_is_invalid(self):
        # [ARC-7] [ARC-8]
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        checkpoint = f"records/{self.node.directory}/checkpoint"
        self.fill()
        older = self.storage.request("GET", checkpoint)
        self.node.call(self.ada)
        self.node.stop()
        self.audit()
        [records, *_], [keys, *_], [*_, last] = self.objects("records", "records"), self.objects("keys", "keys"), self.objects("records", "recent/records")
        for path, change, cause in [
            (records, None, "missing or damaged"),
            (records, lambda it: it[:-900] + bytes([it[-900] ^ 1]) + it[-899:], f"{records}: the part is damaged"),
            (records, lambda it: it[: len(it) // 2], "missing or damaged"),
            (keys, None, "missing or damaged"),
            (keys, lambda it: it[:-1], f"{keys}: the part's keys are damaged"),
            (keys, lambda it: it[:-64] + b"\1" * 64, "does not decrypt"),
            (keys, lambda it: it[:-64] + bytes(64), "no erasure is recorded"),
            (last, None, "the journal ends before"),
            (f"records/{self.node.directory}/key-list", None, "key-list is missing"),
            (checkpoint, None, "missing or older"),
            (checkpoint, lambda _: older, "missing or older"),
        ]:
            with self.subTest(path=path, cause=cause):
                intact = self.storage.request("GET", path)
                self.storage.request(*(("PUT", path, change(intact)) if change else ("DELETE", path)))
                self.assertIn(cause, self.audit(code=4).both)
                if "older" not in cause and "erasure" not in cause and "key-list" not in cause:
                    self.assertIn("can't restore from the archive", self.node.cmtpd("restore", self.folder / "backup", code=1).stderr)
                self.storage.request("PUT", path, intact)
        self.audit()

    def test_retention_reaches_the_archive(self):
        # [ARC-5] S3 rejects requests from a wrong clock, so the node archives later.
        self.node.line.cut()
        self.start(**self.clock("-5h"), **UNCHECKED)
        for _ in range(3):
            self.node.call(self.ada, b"private" + os.urandom(100_000))
        self.node.stop()
        self.node.line.mend()
        self.node.start().call(self.bob, b"kept")
        self.node.stop()
        size = sum(self.storage.sizes(f"records/{self.prefix}/").values())
        self.assertEqual(self.texts("private"), 3)
        self.node.configure(self.archive_table + 'retention = { age = "2h", clock-wait = "0s" }')
        self.node.start()
        until("the keys are gone", lambda: self.texts("private") == 0)
        self.node.wait_for_archive()
        self.assertLess(sum(self.storage.sizes(f"records/{self.prefix}/").values()), size / 10)
        self.assertEqual(self.texts("kept"), 1)
        self.audit("--since", "2h")

    def test_a_restore_keeps_the_keys_that_only_the_archive_knows(self):
        # [ARC-9] [NKY-18]
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.cmtpd("keys", "rotate", "--now")
        until("the node switches", lambda: "switched to a new key" in self.node.log.read_text())
        link = self.node.call(self.ada)
        self.node.stop()
        shutil.rmtree(self.node.data)
        self.node.cmtpd("restore", self.folder / "backup")
        self.node.start().call(self.ada)
        self.node.stop()
        self.assertEqual(len(json.loads(self.node.cmtpd("keys", "list", "--json").stdout)["marks"]), 2)
        self.show(link, "--save", self.folder / "saved.cmtp")
        self.cmtp("verify", self.folder / "saved.cmtp", "--pin", self.pin)
        self.audit()

    def form_cluster(self):
        addresses = [f"127.0.0.1:{free_port()}" for _ in range(3)]
        (self.folder / "policies").mkdir()
        (self.folder / "policies/all.cedar").write_text("permit (principal, action, resource);")
        tables = f'{self.archive_table}policy.folder = "{self.folder}/policies"'
        members = [Node(self, f"member-{number}", tables) for number in range(3)]
        for member, address in zip(members, addresses, strict=True):
            member.launch(CMTPD_MEMBERS=",".join(addresses), CMTPD_MEMBER_ADDRESS=address, CMTPD_JOIN_SECRET="0123456789abcdef" * 4)
        until("the cluster has formed", lambda: all(it.health().startswith("ok") for it in members))
        until("all vote", lambda: members[0].cmtpd("cluster", "status", code=None).stdout.count("follower") == 2)
        return members

    def test_a_clusters_archive_survives_its_leader(self):
        members = self.form_cluster()
        self.pin, key = members[0].did, members[0].cmtpd("api-key", "add", "ada").stdout.strip()
        bob, root = members[0].cmtpd("api-key", "add", "bob").stdout.strip(), members[0].data / "node.key"
        for count in 1, 2:
            leader = until("a member leads", lambda: next((it for it in members if it.get("/v1/orders", key).status == 200), None))
            leader.call(bob, b"private")
            until("it is archived", lambda: self.texts("private"))
            older = {it: self.storage.request("GET", it) for it in self.storage.list(f"keys/{self.prefix}/") if "/keys/0" in it}
            follower = next(it for it in members if it is not leader)
            # The killed member can't confirm the second erasure.
            follower.cmtpd("erase", "--forget", "--user", "api_key/bob", "--yes", "--root", root, code=count - 1)
            self.assertEqual(self.texts("private"), 0)
            # [ARC-19]
            for item in older.items():
                self.storage.request("PUT", *item)
            until("the leader has destroyed the keys again", lambda: self.texts("private") == 0)
            leader.kill()
            members.remove(leader)
            self.assertEqual(len(self.search("--user", "api_key/ada")), count)
            self.audit()

    def test_a_cluster_needs_the_storage_only_after_all_members_were_down(self):
        # [ARC-16]
        members = self.form_cluster()
        key = members[0].cmtpd("api-key", "add", "ada").stdout.strip()

        def leader():
            return until("a member leads", lambda: next((it for it in members if it.process.poll() is None and it.get("/v1/orders", key).status == 200), None))

        def restart(member):
            member.log.write_text("")
            member.launch()
            until("it knows that it is current", lambda: "has confirmed" in member.log.read_text())

        until("the followers know it", lambda: sum("has confirmed" in it.log.read_text() for it in members) >= 2)
        for member in members:
            member.line.cut()
        for member in members:
            member.kill()
            leader()
            restart(member)
        for member in members:
            member.kill()
        for member in members:
            member.launch()
        until("the leader waits", lambda: any("--skip-archive-check" in it.health() for it in members))
        self.assertEqual([it.get("/v1/orders", key).status for it in members], [503] * 3)
        until("its followers warn", lambda: sum(UNCONFIRMED in it.health() for it in members) >= 2)
        for member in members:
            member.line.mend()
        leader()
        until("they no longer warn", lambda: all(UNCONFIRMED not in it.health() for it in members))

    def test_a_member_without_an_archive_confirms_no_other(self):
        # [ARC-16]
        members = self.form_cluster()
        key = members[0].cmtpd("api-key", "add", "ada").stdout.strip()
        *others, unsure = members
        for member in members:
            member.kill()
        for member in others:
            member.config.write_text(member.config.read_text().replace(self.archive_table, ""))
            member.launch()
        leader = until("a member leads", lambda: next((it for it in others if it.get("/v1/orders", key).status == 200), None))
        unsure.line.cut()
        unsure.launch()
        until("it follows", lambda: unsure.health().startswith("ok"))
        # A follower asks the others twice a second, so a confirmation has time to arrive.
        time.sleep(2)
        self.assertIn(UNCONFIRMED, unsure.health())
        self.assertNotIn(UNCONFIRMED, leader.health())

    def test_a_mistake_names_its_cause(self):
        for variables, cause in [
            ({"AWS_ENDPOINT_URL": "http://storage.test"}, "AWS_ALLOW_HTTP"),
            ({"AWS_REGION": "eu-west-1\r"}, "AWS_REGION ends in a carriage return"),
            ({"AWS_SECRET_ACCESS_KEY": "wrong"}, "check the credentials"),
        ]:
            self.assertIn(cause, self.cmtp("audit", "verify", self.url, code=None, environment=variables).stderr)
        self.assertIn("needs a directory", self.cmtp("audit", "entries", self.url, code=2).stderr)
        self.assertIn("no archive found", self.cmtp("audit", "search", self.url, code=2).stderr)
        self.assertIn("expected s3://BUCKET", self.cmtp("audit", "search", "s3:///a", code=2).stderr)
        self.assertIn("bucket's name", self.cmtp("audit", "search", "s3://missing", code=3).stderr)


if __name__ == "__main__":
    unittest.main(buffer=True)
