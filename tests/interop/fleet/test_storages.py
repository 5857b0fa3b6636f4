"""Storages that differ from S3, frozen objects, and the variables that configure the client."""

import contextlib
import json
import shutil

from fleets import Fleet
from imitation import Imitation
from scene import Node
from storage import until
from test_archive import Single

R2 = "version-ids", "one-write-a-second"
NOT_IMPLEMENTED = 501, "NotImplemented"


@contextlib.contextmanager
def imitated(test, *quirks, **options):
    """Runs a row of a table in a scene of its own."""
    with test.subTest(quirks=quirks, **options):
        test.doCleanups()
        test.storage = Imitation(*quirks, **options)
        test.addCleanup(test.storage.close)
        test.setUp()
        yield


class Quirks(Single):
    def test_a_storage_that_only_differs_works(self):
        # [ARC-6]
        for quirks, options in [
            (R2, {}),
            (("version-ids", "ignores-version-ids"), {}),
            (("rejects-quotes",), {}),
            ((), {"rejected": {"DeleteObjects": NOT_IMPLEMENTED}}),
            (("fails-to-delete-nothing",), {"rejected": {"DeleteObjects": (400, "InvalidRequest")}}),
            (("ignores-start-after",), {"page": 2}),
        ]:
            with imitated(self, *quirks, **options):
                self.start()
                self.node.cmtpd("backup", self.folder / "backup")
                self.node.call(self.ada, b"private")
                self.node.wait_for_archive()
                replaced = set(self.objects("keys", "recent/keys"))
                self.fill()
                self.node.call(self.bob, b"kept")
                self.erase_ada()
                self.assertFalse(replaced & set(self.objects("keys", "recent/keys")))
                self.node.wait_for_archive()
                self.lose_disk()
                self.node.cmtpd("restore", self.folder / "backup")
                self.node.start().call(self.bob, b"kept")
                self.node.wait_for_archive()
                self.assertEqual((self.texts("private"), self.texts("kept")), (0, 2))
                self.audit()

    def test_a_storage_that_lacks_something_gets_no_key(self):
        # [ARC-6]
        requests = "PutObject with If-Match", "PutObject with If-None-Match", "ListObjectsV2"
        for quirks, rejected, cause in [
            (("versions",), {}, "is versioned"),
            (("versions", "one-write-a-second"), {}, "is versioned"),
            (("versions", "denies-versions"), {}, "is versioned"),
            (("versions", "ignores-version-ids", "version-ids-in-reads"), {}, "is versioned"),
            (("ignores-if-match",), {}, "ignores conditional writes"),
            (("ignores-if-none-match",), {}, "ignores conditional writes"),
            (("rejects-every-tag",), {}, "although the ETag is right"),
            (("rejects-quotes", "ignores-unquoted-tags"), {}, "ignores it without them"),
            (("ignores-deletes",), {}, "after DeleteObject"),
            (("stale-listings",), {}, "ListObjectsV2 omits a new object"),
            *(((), {it: NOT_IMPLEMENTED}, f"does not implement {it},") for it in requests),
            ((), {"DeleteObjects": NOT_IMPLEMENTED, "DeleteObject": (405, None)}, "does not implement DeleteObject,"),
            ((), {"DeleteObjects": (403, "AccessDenied"), "DeleteObject": (403, "AccessDenied")}, "AccessDenied to DeleteObject; check"),
        ]:
            with imitated(self, *quirks, rejected=rejected):
                self.node.launch()
                until(f"the log says {cause}", lambda cause=cause: cause in self.node.log.read_text())
                self.node.kill()
                self.assertEqual([it for it in self.storage.list(f"keys/{self.prefix}/") if "/keys/" in it], [])

    def test_a_listing_is_never_cut_short_silently(self):
        with imitated(self, page=1):
            self.start()
            for _ in range(2):
                self.node.call(self.ada)
                self.node.wait_for_archive()
            self.node.stop()
            self.storage.quirks.add("no-tokens")
            self.assertIn("continuation token of ListObjectsV2", self.audit(code=3).stderr)

    def test_versioning_is_noticed_where_every_write_has_a_version_id(self):
        # [ARC-6]
        with imitated(self, "version-ids"):
            self.start()
            self.node.wait_for_archive()
            self.node.stop()
            self.storage.quirks.add("versions")
            self.node.launch()
            until("the log names the cause", lambda: "is versioned" in self.node.log.read_text())

    def test_two_clones_notice_each_other_without_quotes(self):
        # [ARC-4]
        with imitated(self, "rejects-quotes"):
            self.start()
            self.node.stop()
            clone = Node(self, "clone", self.archive_table)
            shutil.copytree(self.node.data, clone.data)
            self.node.start().call(self.ada)
            self.node.wait_for_archive()
            claim = f"keys/{self.node.directory}/claim"
            self.storage.request("PUT", claim, b"another writer's")
            self.node.call(self.ada)
            until("the node has noticed the change", lambda: "another process has changed it" in self.node.log.read_text())
            self.node.wait_for_archive()
            self.assertEqual(clone.launch().process.wait(60), 1)


class FleetQuirks(Fleet):
    def test_the_job_and_the_commands_work_too(self):
        for quirks in R2, ("rejects-quotes",):
            with imitated(self, *quirks, rejected={"DeleteObjects": NOT_IMPLEMENTED}):
                [node] = self.start(1)
                node.call(self.ada, b"private")
                node.call(self.bob, b"kept")
                node.wait_for_archive()
                node.stop()
                self.assertIn("is retired", self.fleet("retire", node.name, "--yes").stdout)
                self.erase_ada()
                self.assertIn("done on every node", self.maintain().stdout)
                self.assertEqual((self.texts("private"), self.texts("kept")), (0, 1))
                self.assertEqual(self.erasure_orders(), [])
                self.audit()

    def test_frozen_objects_do_not_stop_the_job(self):
        with imitated(self):
            stopped, retired = self.start(2)
            retired.call(self.ada, b"private")
            for node in stopped, retired:
                node.stop()
            self.fleet("retire", retired.name, "--yes")
            self.erase_ada()
            self.storage.freeze(f"/link-secret$|{stopped.directory}/checkpoint$|{retired.directory}/recent/keys/")
            # Only a journal could replace a part, so the erasure waits.
            problems = self.maintain(code=1)
            self.assertEqual(problems.both.count("is frozen"), 2, problems.both)
            self.assertNotIn("done on every node", problems.both)
            self.start(1)
            self.storage.freeze("", "STANDARD")
            self.maintain()
            self.assertEqual(self.texts("private"), 0)

    def test_a_frozen_object_changes_no_nodes_last_state(self):
        # [FLT-7] [FLT-15]
        with imitated(self):
            stopped, stolen = self.start(2)
            for node in stopped, stolen:
                node.call(self.ada)
                node.stop()
            for name in "report", "checkpoint", "recent/records/.*":
                with self.subTest(name):
                    self.assertTrue(self.storage.freeze(f"{stopped.directory}/{name}$"))
                    refusal = self.fleet("retire", stopped.name, "--yes", code=1).stderr
                    self.storage.freeze("", "STANDARD")
                    self.assertIn("is frozen", refusal)
            with self.subTest("retire"):
                self.assertIn("is retired", self.fleet("retire", stopped.name, "--yes").stdout)
            # A thief can upload objects in any storage class.
            self.storage.freeze(f"{stolen.directory}/")
            self.fleet("retire", stolen.name, "--revoke", "--yes")
            self.assertEqual(next(it["state"] for it in self.status()["nodes"] if it["did"] == stolen.did), "revoked")

    def test_a_frozen_part_does_not_stop_the_status(self):
        with imitated(self):
            [node] = self.start(1)
            node.stop()
            self.storage.freeze("/[0-9]{20}-")
            self.storage.objects[f"keys/{node.directory}/report"].time -= 3600
            self.config.write_text(f'{self.config.read_text()}retention.age = "2h"')
            self.assertIn(node.name, self.fleet("status", code=None).stdout)


class Frozen(Single):
    def archive_calls(self):
        self.start()
        self.node.call(self.ada, b"private")
        self.fill()
        self.node.call(self.ada, b"private")
        self.node.call(self.bob, b"kept")
        self.node.wait_for_archive()

    def test_the_node_uploads_frozen_objects_again_and_warns(self):
        # [ARC-11]
        with imitated(self):
            self.archive_calls()
            self.erase_ada()
            self.node.wait_for_archive()
            self.assertTrue(self.storage.freeze("/[0-9]{20}-|/(key-list|checkpoint|keys-url|claim)$"))
            self.node.call(self.bob, b"kept")
            until("nothing is frozen", lambda: not self.storage.frozen())
            until("health warns", lambda: "remove the lifecycle rule" in self.node.health())
            self.node.wait_for_archive()
            self.assertEqual((self.texts("private"), self.texts("kept")), (0, 2))
            self.audit()

    def test_a_running_node_replaces_all_that_a_start_or_a_restore_needs(self):
        # [ARC-11] [ARC-13]
        with imitated(self):
            self.archive_calls()
            self.storage.freeze("/(?!probe$)[^/]*$")
            self.node.call(self.bob)
            until("nothing is frozen", lambda: not self.storage.frozen())
            self.node.stop()
            self.node.start().call(self.bob)

    def test_restored_objects_hide_no_frozen_one(self):
        # [ARC-11]
        with imitated(self):
            self.start()
            for _ in range(10):
                self.node.call(self.bob)
                self.node.wait_for_archive()
            with self.storage.lock:
                cold = sorted(it for it in self.storage.objects if "/recent/records/" in it)
                for path in cold:
                    self.storage.objects[path].storage_class = "GLACIER"
                    self.storage.objects[path].is_restored = path in cold[:8]
            self.assertGreater(len(cold), 8)
            until("only the restored ones are cold", lambda: sorted(self.storage.frozen()) == cold[:8], 120)
            self.audit()

    def test_an_erasure_replaces_frozen_keys_that_no_listing_shows(self):
        # [ARC-5] [ARC-11]
        with imitated(self):
            self.archive_calls()
            self.storage.freeze("^keys/.*/[0-9]{20}-", "INTELLIGENT_TIERING")
            self.assertIn("is frozen", self.audit(code=3).stderr)
            self.erase_ada()
            self.node.call(self.bob, b"kept")
            self.node.wait_for_archive()
            self.assertIn("remove the lifecycle rule", self.node.health())
            self.storage.freeze("", "STANDARD")
            self.assertEqual((self.texts("private"), self.texts("kept")), (0, 2))
            self.audit()

    def test_a_class_that_the_storage_serves_is_left_alone(self):
        with imitated(self, "serves-every-class"):
            self.archive_calls()
            self.node.stop()
            cold = self.storage.freeze("/z\\w+/(keys|records)/[0-9]{20}-")
            self.node.start().call(self.bob)
            self.node.stop()
            self.assertEqual(self.storage.frozen(), cold)
            self.assertNotRegex(self.node.log.read_text(), "frozen|cold storage")

    def test_a_start_needs_the_claim_or_the_checkpoint(self):
        # [ARC-4]
        with imitated(self):
            self.archive_calls()
            self.node.stop()
            for readable in "claim", "checkpoint":
                self.storage.freeze(f"/[0-9]{{20}}-|/(?!{readable})(key-list|checkpoint|keys-url|claim)$")
                self.node.start().call(self.bob)
                until("nothing is frozen", lambda: not self.storage.frozen())
                self.node.stop()
                self.audit()
            frozen = self.storage.freeze("/(checkpoint|claim)$")
            self.node.launch()
            until("the log names the cause", lambda: "claim: the object is frozen" in self.node.log.read_text())
            self.assertEqual(self.storage.frozen(), frozen)


class Variables(Single):
    def test_a_mistake_names_its_variable(self):
        # A client that falls back on the metadata address asks this one.
        metadata = Imitation()
        self.addCleanup(metadata.close)
        self.environment = {name: value for name, value in self.environment.items() if "ACCESS_KEY" not in name}
        self.environment["AWS_METADATA_ENDPOINT"] = metadata.url
        keys = self.storage.environment()
        for variables, cause in [
            ({}, "but no credentials"),
            # Templates leave variables empty.
            ({"AWS_ROLE_ARN": "", "AWS_CONTAINER_CREDENTIALS_FULL_URI": "", "AWS_PROFILE": ""}, "is set, but no credentials"),
            ({"AWS_PROFILE": "auditor"}, "AWS_PROFILE is set, but profiles are not read"),
            ({"AWS_ROLE_ARN": "arn:aws:iam::1:role/a"}, "AWS_ROLE_ARN is set without AWS_WEB_IDENTITY_TOKEN_FILE"),
            ({"AWS_WEB_IDENTITY_TOKEN_FILE": "token"}, "AWS_WEB_IDENTITY_TOKEN_FILE is set without AWS_ROLE_ARN"),
            ({"AWS_CONTAINER_CREDENTIALS_FULL_URI": metadata.url}, "is set without AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
            ({**keys, "AWS_TIMEOUT": "120"}, 'AWS_TIMEOUT: failed to parse "120" as Duration; add a unit, as in 120s'),
            ({**keys, "AWS_UNSIGNED_PAYLOAD": "maybe"}, "AWS_UNSIGNED_PAYLOAD: "),
            ({**keys, "AWS_PROFILE": "auditor", "AWS_ROLE_ARN": "arn:aws:iam::1:role/a", "AWS_TIMEOUT": "120s"}, "no archive found"),
        ]:
            with self.subTest(cause):
                self.assertIn(cause, self.cmtp("audit", "search", self.url, code=2, environment=variables).stderr)

    def test_a_containers_credentials_are_used(self):
        agent = Imitation()
        self.addCleanup(agent.close)
        credentials = {"AccessKeyId": agent.ACCESS_KEY, "SecretAccessKey": agent.SECRET, "Token": "a", "Expiration": "2100-01-01T00:00:00Z"}
        agent.request("PUT", "agent/credentials", json.dumps(credentials).encode())
        (self.folder / "token").write_text("token")
        self.environment = {"AWS_ENDPOINT_URL": agent.url, "AWS_METADATA_ENDPOINT": agent.url, "HOME": str(self.folder)}
        variables = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{agent.url}/agent/credentials"}
        variables["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"] = str(self.folder / "token")
        self.assertIn("no archive found", self.cmtp("audit", "search", self.url, code=2, environment=variables).stderr)
