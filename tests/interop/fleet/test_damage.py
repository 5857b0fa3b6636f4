"""Archives whose objects or settings change behind the node's back, and restores from them."""

import base64
import json
import os
import shutil
import sys
from pathlib import Path

from fleets import Fleet, short_silence
from scene import Orders
from storage import until
from test_archive import Single

sys.path.append(str(Path(__file__).parents[3] / "cmtp-spec/vectors"))
import ed25519


class Objects(Single):
    def test_the_node_uploads_missing_objects_again(self):
        # [ARC-11]
        self.start()
        self.node.call(self.ada, b"private")
        for _ in range(3):
            self.fill()
        self.erase_ada()
        self.node.call(self.bob, b"kept")
        self.node.wait_for_archive()
        records, keys = self.objects("records", "records"), self.objects("keys", "keys")
        self.assertGreater(len(records), 2)
        for removed in [
            lambda: [records[0], keys[0], keys[1], self.objects("records", "recent/records")[0]],
            lambda: self.storage.list(f"records/{self.prefix}/"),
        ]:
            self.remove(*removed())
            until("the archive is whole", self.is_whole)
            self.assertEqual((self.texts("private"), self.texts("kept")), (0, 1))

    def test_a_merge_does_not_replace_a_key_by_a_damaged_one(self):
        self.start()
        self.node.call(self.ada, b"private")
        self.node.call(self.bob, b"kept")
        # This moves the entries to a segment, whose keys have no checksum.
        self.erase_ada()
        self.node.stop()
        found = self.run_program("cmtp", "audit", "search", self.node.data, "--text", "kept", "--json")
        index = json.loads(found.stdout)["index"]
        file = max(it for it in (self.node.data / "journal").glob("*.keys") if int(it.stem) <= index)
        keys = bytearray(file.read_bytes())
        start = 64 * (index - int(file.stem))
        keys[start] ^= 1
        keys[start + 32:start + 64] = bytes(32)
        file.write_bytes(keys)
        self.node.start()
        self.fill()
        self.assertIn("the journal has damaged keys", self.node.log.read_text())
        self.audit()
        self.assertEqual((self.texts("private"), self.texts("kept")), (0, 1))
        # Nor does the upload of a part whose records are missing.
        self.remove(self.objects("records", "records")[0])
        until("the archive is whole", self.is_whole)
        self.assertEqual((self.texts("private"), self.texts("kept")), (0, 1))

    def test_the_archive_repairs_a_segment_but_not_an_erased_call(self):
        # [JRN-25]
        self.start()
        self.node.call(self.ada, b"private")
        link = self.node.call(self.bob, b"kept")
        self.erase_ada()
        self.node.wait_for_archive()
        self.node.stop()
        for extension in "records", "keys":
            file = self.node.data / f"journal/{0:020}.{extension}"
            file.write_bytes(b"x" * file.stat().st_size)
            self.assertIn(f"{0:020}.", self.node.cmtpd("journal", "check", code=1).stderr)
            self.node.cmtpd("journal", "check", "--repair", self.url)
        self.node.start()
        self.assertEqual(self.node.get(link, self.bob).status, 200)
        self.assertEqual(self.cmtp("audit", "search", self.node.data, "--text", "private").stdout, "")

    def test_a_damaged_entry_or_key_is_not_uploaded(self):
        # [JRN-24]
        self.node.configure("")
        self.start()
        self.node.call(self.ada, b"private")
        self.node.call(self.bob, b"kept")
        self.erase_ada()
        self.node.stop()
        self.node.cmtpd("backup", self.folder / "backup")
        index = json.loads(self.cmtp("audit", "search", self.node.data, "--text", "kept", "--json").stdout)["index"]
        self.node.configure(self.archive_table)
        for extension, offset, zeros in ("entries", 68 * index + 7, 0), ("keys", 64 * index, 0), ("keys", 64 * index, 64):
            file = self.node.data / f"journal/{0:020}.{extension}"
            damaged = bytearray(file.read_bytes())
            damaged[offset] ^= 1
            damaged[offset:offset + zeros] = bytes(zeros)
            file.write_bytes(damaged)
            self.node.start()
            until("the upload fails", lambda file=file: self.node.health().count(f"{file.name} is damaged") == 2)
            self.node.stop()
            self.node.cmtpd("journal", "check", "--repair", self.folder / "backup")
        self.node.start()
        self.node.wait_for_archive()
        self.audit()
        self.assertEqual((self.texts("private"), self.texts("kept")), (0, 1))

    def test_other_objects_do_not_shorten_a_listing(self):
        # [ARC-11]
        self.start()
        self.node.call(self.ada, b"kept")
        self.fill()
        self.fill()
        self.node.stop()
        first, *later = self.objects("records", "records")
        self.assertTrue(later)
        for number in range(1000):
            self.storage.request("PUT", f"{first}.copy/{number}", b"")
        self.node.start().call(self.ada)
        self.node.stop()
        self.assertNotIn("uploaded a part again", self.node.log.read_text())
        self.audit()

    def test_a_late_request_brings_no_key_back(self):
        self.node.line.delayed = rb"PUT /keys/\S*/z\w+/keys/"
        self.start()
        self.node.call(self.ada, b"private")
        self.fill()
        self.erase_ada()
        self.assertEqual(self.node.line.deliver(), 412)
        self.assertEqual(self.texts("private"), 0)

    def test_keys_stay_in_their_place_and_an_earlier_archive_is_named(self):
        # [ARC-10]
        self.node.configure(f'archive.url = "{self.url}"')
        self.start()
        self.node.call(self.ada, b"private")
        self.node.call(self.bob, b"kept")
        self.node.stop()
        self.assertIn(f"has written to {self.url}", self.audit(code=2).stderr)
        self.node.configure(self.archive_table)
        self.node.start()
        until("health warns", lambda: "archive.keys names another place" in self.node.health())
        self.remove(*self.objects("records", "recent/keys"))
        self.cmtp("audit", "verify", self.url, "--pin", self.pin, code=4)
        self.remove(f"records/{self.node.directory}/keys-url")
        self.erase_ada()
        self.assertEqual((self.texts("private"), self.texts("kept")), (0, 1))
        self.node.stop()
        self.node.configure("")
        self.node.start().call(self.ada)
        self.assertIn(f"does not reach the earlier archive {self.url}", self.erase_ada(code=1).stderr)

    def test_no_key_goes_to_a_bucket_that_became_versioned(self):
        # [ARC-6]
        bucket = f"later-{self.prefix}"
        self.storage.request("PUT", bucket)
        self.node.configure(f'archive = {{ url = "s3://{bucket}/a", interval-ms = 250 }}')
        self.start()
        self.node.wait_for_archive()
        before = self.storage.list(f"{bucket}/a/")
        self.storage.request("PUT", f"{bucket}?versioning", b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
        self.node.call(self.ada)
        until("health warns", lambda: "is versioned" in self.node.health())
        self.assertEqual(self.storage.list(f"{bucket}/a/"), before)

    def test_a_strangers_roster_excuses_nothing(self):
        # [FLT-13]
        self.start()
        self.node.call(self.ada)
        self.node.stop()
        self.remove(self.objects("records", "recent/records")[-1])
        seed = b"x" * 32
        fleet = ed25519.did_of(ed25519.public_key(seed)).replace("did:key:", "fleet:")
        text = f"cmtp-roster/0\n{fleet}\nnumber 1\ntime 1\nnode x {self.pin} revoked 1 {base64.b64encode(bytes(64)).decode()} -\n".encode()
        signature = base64.b64encode(ed25519.sign(seed, "fleet-roster", text))
        self.storage.request("PUT", f"records/{self.prefix}/fleet/roster", b"%ssignature %s\n" % (text, signature))
        self.assertIn("the journal ends before", self.audit(code=4).stdout)


class Restores(Single):
    def start(self, **environment):
        super().start(**environment)
        self.node.call(self.bob)

    def test_a_removed_key_stays_removed_after_a_lost_disk(self):
        # [LOG-30]
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.cmtpd("api-key", "remove", "ada")
        self.node.stop()
        shutil.rmtree(self.node.data)
        self.assertIn("pass its configuration", self.run_program("cmtpd", "restore", self.folder / "backup", "--data", self.node.data, code=1).stderr)
        self.assertIn("stay removed: orders/ada", self.node.cmtpd("restore", self.folder / "backup").stdout)
        self.assertIn("archive still has the keys", self.node.cmtpd("erase", "--forget", "--user", "api_key/bob", "--yes", code=1).stderr)
        self.node.start()
        self.assertEqual([self.node.get("/", key).status for key in (self.ada, self.bob)], [401, 200])

    def test_the_archive_keeps_the_removals_of_a_lost_key_file(self):
        # [LOG-30]
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.cmtpd("api-key", "remove", "ada")
        self.node.stop()
        (self.node.data / "doors/orders/api-keys.json").unlink()
        self.node.launch()
        until("health warns", lambda: "is missing" in self.node.health())
        self.node.wait_for_archive()
        self.node.stop()
        shutil.rmtree(self.node.data)
        self.assertIn("stay removed: orders/ada", self.node.cmtpd("restore", self.folder / "backup").stdout)
        self.node.start()
        self.assertEqual([self.node.get("/", key).status for key in (self.ada, self.bob)], [401, 200])

    def test_only_complete_replaced_data_is_called_complete(self):
        # [LOG-30]
        self.node.configure("")
        self.start()
        self.node.stop()
        shutil.copytree(self.node.data, self.folder / "older")
        self.node.start().call(self.ada)
        self.node.cmtpd("backup", self.folder / "backup")
        self.lose_disk()
        shutil.copytree(self.folder / "older", self.node.data)
        for backup, expected in ("backup", False), ("backup", False), ("newer", True):
            restored = json.loads(self.node.cmtpd("restore", self.folder / backup, "--json").stdout)
            self.assertEqual(restored["knows_removals"], expected)
            shutil.rmtree(self.folder / "newer", ignore_errors=True)
            self.node.start().cmtpd("backup", self.folder / "newer")
            self.node.stop()

    def test_an_erased_call_that_was_in_flight_during_the_backup_stays_erased(self):
        # [LOG-30]
        self.node.configure("")
        self.start()
        stream = self.node.open_stream(self.ada)
        self.node.cmtpd("backup", self.folder / "backup")
        self.assertIn("api_key/ada", self.cmtp("audit", "search", self.folder / "backup", "--text", "private").stdout)
        Orders.go_on.set()
        stream.read()
        self.erase_ada()
        self.node.stop()
        self.assertIn("only a running node can erase", self.node.cmtpd("restore", self.folder / "backup").stdout)
        self.assertIn("start it first", self.cmtp("audit", "search", self.node.data, "--text", "private", code=2).stderr)
        self.node.start()
        self.assertEqual(self.cmtp("audit", "search", self.node.data, "--text", "private").stdout, "")

    def test_an_archived_erasure_destroys_the_keys_of_the_backup(self):
        # [LOG-30] [ERA-2]
        self.start()
        self.node.call(self.ada, b"private")
        self.node.cmtpd("backup", self.folder / "backup")
        self.assertIn("api_key/ada", self.cmtp("audit", "search", self.folder / "backup", "--text", "private").stdout)
        self.erase_ada()
        self.node.wait_for_archive()
        self.lose_disk()
        self.node.cmtpd("restore", self.folder / "backup")
        self.assertEqual(self.cmtp("audit", "search", self.node.data, "--text", "private").stdout, "")

    def test_an_erasure_whose_note_was_not_uploaded_is_recorded_again(self):
        # [ARC-5] [ARC-7] [ARC-9]
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.wait_for_archive()
        self.node.line.cut()
        self.node.call(self.ada, b"private")
        for _ in range(6):
            self.node.call(self.bob, os.urandom(500_000))
        self.node.kill()
        self.erase_ada(code=1)
        self.node.line.cut(rb"PUT \S*/recent/")
        self.node.start()
        until("the first part is uploaded", lambda: self.objects("records", "records"))
        self.lose_disk()
        self.audit()
        self.assertIn("but the archive has only", self.node.cmtpd("restore", self.folder / "backup").stdout)
        self.node.line.mend()
        self.node.start().stop()
        for audit in self.audit(code=4), self.cmtp("audit", "verify", self.node.data, "--pin", self.pin, code=4):
            findings = [line for line in audit.stdout.splitlines() if line.startswith("  entry ")]
            self.assertEqual(["lost entries" in line for line in findings], [True], audit.stdout)
        self.assertEqual(self.texts("private"), 0)

    def test_an_archive_without_its_checkpoint_is_not_restored(self):
        # [ARC-9]
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.stop()
        self.remove(f"records/{self.node.directory}/checkpoint")
        self.assertIn("no checkpoint", self.node.cmtpd("restore", self.folder / "backup", code=1).stderr)


class Shared(Fleet):
    def test_an_older_roster_undoes_nothing(self):
        # [FLT-4]
        node, revoked = self.start(2)
        node.call(self.ada, b"private")
        paths = [f"records/{self.prefix}/fleet/roster", f"keys/{self.prefix}/fleet/roster-copy"]
        older = self.storage.request("GET", paths[0])
        revoked.stop()
        self.fleet("retire", revoked.name, "--revoke", "--yes")
        self.erase_ada()
        self.wait_for_problems("still has a key", "api-0 (node", "api-1 (node")
        for replaced in paths[:1], paths:
            for path in replaced:
                self.storage.request("PUT", path, older)
            self.wait_for_problems("older than its copy", "not newer than", "api-0 (node", *(["api-1 (node"] if len(replaced) == 1 else []))
            self.assertIn("continued from its copy", self.maintain().stdout)
            self.wait_for_problems("still has a key", "api-0 (node")
            self.assertEqual({it["name"]: it["state"] for it in self.status()["nodes"]}, {"api-0": "running", "api-1": "revoked"})
        self.audit()

    def test_a_zeroed_key_keeps_an_erasure_open(self):
        # [JRN-24]
        [node] = self.start(1)
        node.call(self.ada, b"other")
        node.call(self.bob, b"private")
        # This moves the entries to a segment, whose keys have no checksum.
        self.fleet("erase", "--text", "other", "--until", "0s", "--yes")
        self.wait_until_closed()
        call = json.loads(self.cmtp("audit", "search", node.data, "--text", "private", "--json").stdout)
        with (node.data / f"journal/{0:020}.keys").open("r+b") as file:
            for index in call["begin"], call["index"]:
                file.seek(64 * index)
                file.write(bytes(64))
        self.fleet("erase", "--text", "private", "--yes")
        waits = f"an erasure waits: the file {0:020}.keys is damaged"
        until("the order waits", lambda: waits in self.fleet("status", code=None).stderr)

    def test_no_number_is_given_twice(self):
        # [FLT-4]
        [first] = self.start(1)
        paths = [f"records/{self.prefix}/fleet/roster", f"keys/{self.prefix}/fleet/roster-copy"]
        older = self.storage.request("GET", paths[0])
        [second] = self.start(1)
        for node in first, second:
            node.stop()
        for path in paths:
            self.storage.request("PUT", path, older)
        self.assertIn(f"has dropped {second.did}", self.maintain(code=1).stderr)
        self.fleet("status", code=1)

    def test_a_wrong_configuration_changes_nothing(self):
        [node] = self.start(1)
        node.stop()
        self.maintain()
        right, before = self.config.read_text(), self.storage.list(f"records/{self.prefix}")
        for wrong, cause in (right.replace(f'keys = "{self.keys_url}",', ""), "check archive.keys"), (right.replace(self.url, f"{self.url}x"), "check archive.url"):
            self.config.write_text(wrong)
            for done in self.erase_ada(code=1), self.fleet("retire", "1", "--yes", code=1), self.maintain(code=1):
                self.assertIn(cause, done.stderr)
        self.assertEqual(self.storage.list(f"records/{self.prefix}"), before)
        self.config.write_text(right.replace(self.prefix, f"{self.prefix}y"))
        self.maintain()
        for done in self.erase_ada(code=1), self.fleet("status", code=1):
            self.assertIn("has never had a node", done.stderr)

    def test_status_shows_a_mistyped_user_and_an_invalid_key_file(self):
        self.start(1)
        self.fleet("erase", "--user", "api_key/adda", "--yes")
        self.wait_for_problems()
        self.maintain()
        self.assertIn("found no message", self.fleet("status").stdout)
        self.api_keys.write_text("{")
        self.distribute_keys()
        self.wait_for_problems("api-0 can't read orders.json")

    def test_a_forged_report_closes_no_erasure(self):
        # [FLT-14]
        [node] = self.start(1)
        node.stop()
        order, path = json.loads(self.erase_ada("--json").stdout)["erasure"], f"keys/{node.directory}/report"
        report = self.storage.request("GET", path)
        self.assertIn(b'"erased":{}', report)
        self.storage.request("PUT", path, report.replace(b'"erased":{}', b'"erased":{"%s":1}' % order.encode()))
        self.maintain()
        self.wait_for_problems("does not report", "has not done erasure")

    def test_forged_progress_closes_no_erasure(self):
        # [FLT-16]
        done, waiting = self.start(2)
        for node in done, waiting:
            node.call(self.ada, b"private")
            node.stop()
        self.fleet("retire", done.name, "--yes")
        self.erase_ada()
        self.maintain()
        self.fleet("retire", waiting.name, "--yes")
        path = f"keys/{self.prefix}/fleet/progress/%s"
        progress = self.storage.request("GET", path % done.did.removeprefix("did:key:"))
        for forged in progress, progress.split(b"\n")[1], bytes(17 << 20):
            self.storage.request("PUT", path % waiting.did.removeprefix("did:key:"), forged)
            self.wait_for_problems("api-1 (node")
        self.assertIn("done on every node: 2 messages", self.maintain().stdout)
        self.assertEqual(self.texts("private"), 0)

    @short_silence
    def test_an_erasure_passes_a_gap_beyond_a_lost_nodes_checkpoint(self):
        # [FLT-8] [FLT-11]
        [node] = self.start(1)
        node.wait_for_archive()
        path = f"records/{node.directory}/checkpoint"
        checkpoint = self.storage.request("GET", path)
        earlier = self.storage.list(f"records/{node.directory}/recent/")
        stream = node.open_stream(self.ada)
        until("it is uploaded", lambda: self.texts("private"))
        first = set(self.storage.list(f"records/{node.directory}/recent/")) - set(earlier)
        Orders.go_on.set()
        stream.read()
        node.call(self.ada, b"later")
        node.stop()
        self.storage.request("PUT", path, checkpoint)
        self.remove(min(first), f"keys/{node.directory}/report")
        self.assertIn("is lost", self.retire_once_silent("1"))
        # A copy in a subdirectory is not a part.
        self.storage.request("PUT", f"keys/{node.directory}/recent/keys/copy/{999:020}-{998:020}", bytes(64))
        self.erase_ada()
        self.assertIn("done on every node", self.maintain().stdout)
        keys = self.storage.list(f"keys/{node.directory}/recent/")[len(earlier) :]
        self.assertEqual(set(b"".join(self.storage.request("GET", it) for it in keys)), {0})

    def test_a_node_that_counts_as_stopped_or_retired_does_not_serve(self):
        # [FLT-7] [FLT-14]
        [node] = self.start(1)
        self.assertIn("stop it first", self.fleet("retire", "1", "--yes", code=1, environment=self.clock("+3m")).stderr)
        node.cmtpd("backup", self.folder / "backup")
        node.stop()
        node.line.cut()
        node.launch()
        until("health fails", lambda: "archive is unreachable" in node.health())
        self.assertRaises(ConnectionRefusedError, node.call, self.ada)
        self.assertIn("is retired", self.fleet("retire", "1", "--yes").stdout)
        node.line.mend()
        self.assertEqual(node.process.wait(60), 1)
        node.line.cut()
        self.assertEqual(node.launch().process.wait(60), 1)
        self.assertIn("lists this node as retired", node.cmtpd("restore", self.folder / "backup", code=1).stderr)

    def test_retirement_takes_the_last_checkpoint_without_its_proof(self):
        # [FLT-4]
        [node] = self.start(1)
        node.wait_for_archive()
        self.maintain()
        listed = self.status()["nodes"][0]["entries"]
        node.call(self.ada)
        node.stop()
        path = f"records/{node.directory}/checkpoint"
        note = self.storage.request("GET", path).split(b"\n\n", 1)[1]
        self.storage.request("PUT", path, b"old 0\n\n" + note)
        self.maintain()
        self.assertEqual(self.status()["nodes"][0]["entries"], listed)
        self.fleet("retire", "1", "--yes")
        self.assertEqual(self.status()["nodes"][0]["entries"], int(note.split(b"\n")[1]))

    def test_a_gap_in_a_retired_archive_destroys_nothing_and_keeps_an_erasure_open(self):
        # [FLT-8] [FLT-11]
        [node] = self.start(1)
        for _ in range(3):
            node.wait_for_archive()
            node.call(self.ada, b"private")
        node.stop()
        self.fleet("retire", "1", "--yes")
        parts = self.storage.list(f"records/{node.directory}/recent/")
        put_back = self.remove(parts[-2])
        self.erase_ada()
        self.assertIn("put it back", self.maintain(code=1).stderr)
        self.wait_for_problems("put it back", "has not done erasure")
        put_back()
        self.assertEqual(self.storage.list(f"records/{node.directory}/recent/"), parts)
        self.assertIn(self.texts("private"), (1, 2))
        self.assertIn("done on every node: 3 messages", self.maintain().stdout)
        self.assertEqual(self.texts("private"), 0)
        self.audit()

    def test_missing_keys_keep_an_erasure_open_until_their_part_is_given_up(self):
        # [FLT-8]
        [node] = self.start(1)
        for _ in range(3):
            node.wait_for_archive()
            node.call(self.ada, b"private")
        node.stop()
        self.fleet("retire", "1", "--yes")
        keys, records = (self.storage.list(f"{shelf}/{node.directory}/recent/") for shelf in ("keys", "records"))
        self.erase_ada()
        self.remove(keys[-1])
        put_back = self.remove(keys[-2])
        for blocking, repair in (records[-2], put_back), (records[-1], lambda: self.remove(records[-1])):
            self.assertIn(f"s3://{blocking}: this object or its keys", self.maintain(code=1).stderr)
            self.wait_for_problems("put it back", "has not done erasure")
            repair()
        self.assertIn("done on every node", self.maintain().stdout)

    def test_an_interrupted_erasure_continues(self):
        # [FLT-8]
        [node] = self.start(1)
        node.call(self.ada, b"private")
        node.stop()
        self.fleet("retire", "1", "--yes")
        self.erase_ada()
        node.line.cut(rb"PUT \S*/recent/keys/")
        self.maintain(code=1, environment=node.environment)
        self.maintain()
        self.wait_for_problems()
        self.assertEqual(self.texts("private"), 0)
        self.audit()

    def test_an_audit_names_nodes_that_are_empty_or_stale(self):
        # [ARC-8] [AUD-29]
        node = self.add_node()
        node.line.cut(b"PUT \\S*/(records|keys)/\\d{20}-")
        node.launch()
        # The storage rejects a clock that is off by 15 minutes.
        early, late = self.clock("-10m"), self.clock("+10m")
        until("the node is certified", lambda: self.maintain(code=None, environment=early) and node.health().startswith("ok"))
        self.assertTrue(self.audit(code=2).stdout.startswith("empty"))
        self.assertIn("the checkpoint: missing", self.audit(code=4, environment=late).stdout)
        node.line.mend()
        node.wait_for_archive()
        self.assertIn("entries, the last at", self.audit("--max-age", "1h").stdout)
        stale = json.loads(self.audit("--max-age", "5m", "--json", code=4, environment=late).stdout)
        self.assertEqual((stale["verdict"], stale["nodes"][0]["first"]["kind"]), ("invalid", "stale"))

    def test_a_receipt_beyond_the_archive_becomes_overdue(self):
        # [ARC-7] [FLT-6] [FLT-10]
        node, other = self.start(2)
        link = node.open_stream(self.ada).getheader("cmtp-proof")
        node.wait_for_archive()
        node.line.cut()
        held = self.save(node.get(node.call(self.ada), self.ada))
        node.kill()
        self.assertIn("not due yet", self.audit("--receipt", held).stdout)
        self.fleet("retire", node.name, "--revoke", "--yes")
        self.assertIn("the archive ends before this entry", self.audit("--receipt", held, code=4).stdout)
        self.assertIn("its keys may be stolen", self.audit("--node", self.number(node)).stdout)
        until("the stream counts as lost", lambda: other.get(link, self.ada).status == 410)
