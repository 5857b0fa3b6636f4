"""A node is listed as `retired` only if its archive has every call up to a stop, and it can't serve another."""

import json
import os
import shutil
import signal
import threading
import time

from fleets import Fleet, short_silence
from scene import Node
from storage import until

REPORT = rb"PUT \S*/report "


class Retirement(Fleet):
    def setUp(self):
        super().setUp()
        [self.node] = self.start(1)
        self.node.call(self.ada)
        self.report = f"keys/{self.node.directory}/report"

    def retire(self, **options):
        return self.fleet("retire", "1", "--yes", **options).both

    def state(self):
        return self.status()["nodes"][0]["state"]

    def stored_report(self):
        return json.loads(self.storage.request("GET", self.report).split(b"\n")[2])

    def sign_report(self):
        """Waits for the node's silence, and retires it without the last step."""
        self.node.line.cut(rb"PUT \S*/fleet/roster ")
        until("the report is signed", lambda: "fleet/roster" in self.retire(code=1, environment=self.node.environment) or time.sleep(1))

    def launch_waiting(self, *blocked):
        """Starts the node with these requests blocked, or all, and waits until an upload has failed."""
        self.node.line.cut(*blocked)
        self.node.log.write_text("")
        self.node.launch()
        until("an upload fails", lambda: "the archive is not up to date" in self.node.log.read_text())
        self.assertRaises(ConnectionRefusedError, self.node.call, self.ada)

    def test_a_start_that_never_serves_keeps_the_report_of_the_stop(self):
        # [FLT-14]
        self.node.stop()
        self.launch_waiting(rb"GET \S*/fleet/roster ")
        self.node.stop()
        self.assertIn("is retired", self.retire())

    def test_a_node_is_retired_after_an_erasure_and_a_restore(self):
        # [FLT-15]
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.open_stream(self.bob)
        for _ in range(10):
            self.node.call(self.bob, os.urandom(500_000))
        self.node.cmtpd("erase", "--redact", "--user", "api_key/ada", "--yes", "--this-node")
        self.node.cmtpd("keys", "rotate")
        self.node.kill()
        shutil.rmtree(self.node.data)
        self.node.cmtpd("restore", self.folder / "backup")
        self.node.start().stop()
        self.assertIn("is retired", self.retire())
        self.audit()

    @short_silence
    def test_the_report_of_an_earlier_stop_retires_no_node(self):
        # [FLT-14] [FLT-15]
        self.node.stop()
        older = self.storage.request("GET", self.report)
        self.node.start().wait_for_archive()
        self.node.line.cut()
        self.node.call(self.ada)
        self.storage.request("PUT", self.report, older)
        self.assertIn("stop it first", self.retire(code=1))
        self.maintain()
        self.assertEqual(self.state(), "silent")
        self.node.kill()
        self.sign_report()
        self.assertEqual(self.node.launch().process.wait(60), 1)
        self.assertIn("is lost", self.retire())

    def test_a_running_node_without_a_valid_report_is_not_lost(self):
        # [FLT-15]
        self.node.line.cut(REPORT)
        for content in None, b"damaged", bytes(17 << 20):
            self.storage.request("PUT" if content else "DELETE", self.report, content)
            for _ in range(2):
                self.assertIn("no valid report", self.retire(code=1))
        self.node.line.mend()
        until("it reports again", lambda: self.state() == "running")
        self.assertIn("stop it first", self.retire(code=1))
        self.node.call(self.ada)

    @short_silence
    def test_a_node_without_a_report_does_not_start_during_its_retirement(self):
        # [FLT-15]
        self.node.kill()
        self.remove(self.report)
        self.sign_report()
        self.wait_for_problems("retirement of api-0 is unfinished")
        self.assertEqual(self.node.launch().process.wait(60), 1)
        self.assertIn("is lost", self.retire())

    @short_silence
    def test_a_node_reports_during_a_slow_upload(self):
        # [FLT-14]
        self.node.wait_for_archive()
        self.node.line.stalled = rb"PUT \S*/claim "
        self.node.call(self.ada)
        until("the upload hangs", lambda: self.node.line.dropped)
        self.remove(self.report)
        until("it reports again", lambda: self.state() == "running", 40)
        self.wait_for_problems("api-0: the storage is slow")
        self.assertEqual(self.node.line.dropped, 1)

    @short_silence
    def test_a_frozen_node_brings_no_erased_call_back(self):
        # [FLT-8] [FLT-14]
        self.node.stop()
        self.node.start(AWS_TIMEOUT="5m").wait_for_archive()
        frozen = threading.Event()

        def freeze():
            self.node.process.send_signal(signal.SIGSTOP)
            frozen.set()

        self.node.line.cut(rb"GET \S*/fleet/roster ")
        until("no upload is in progress", lambda: self.node.line.dropped)
        path = f"/log/{self.stored_report()['log']}/checkpoint"
        size = int(self.node.page(path).split()[1])
        self.node.call(self.ada, b"private")
        until("a checkpoint has it", lambda: int(self.node.page(path).split()[1]) >= size + 2)
        self.node.line.before = rb"PUT \S*/claim ", freeze
        self.node.line.mend()
        self.assertTrue(frozen.wait(60))
        self.assertIn("is lost", self.retire_once_silent("1"))
        recent = self.storage.list(f"keys/{self.node.directory}/recent/")
        keys = b"".join(self.storage.request("GET", it) for it in self.storage.list(f"keys/{self.node.directory}/keys/") + recent)
        self.erase_ada()
        self.assertIn("done on every node", self.maintain().stdout)
        self.node.process.send_signal(signal.SIGCONT)
        self.assertEqual(self.node.process.wait(60), 1)
        self.assertEqual(self.storage.list(f"keys/{self.node.directory}/recent/"), recent)
        self.assertEqual(self.texts("private"), 0)
        # The keys of a merge, whose request was already on its way.
        entries = self.status()["nodes"][0]["entries"]
        merge = f"keys/{self.node.directory}/keys/{entries + 2:020}-{0:020}"
        self.storage.request("PUT", merge, keys)
        self.maintain()
        whole = self.storage.list(f"keys/{self.node.directory}/keys/")[:-1] + recent
        self.assertEqual(self.storage.request("GET", merge), b"".join(self.storage.request("GET", it) for it in whole))
        self.assertNotEqual(self.storage.request("GET", merge), keys)
        self.audit()

    def hold(self, pattern):
        """Holds the node's next such request. Returns two events: that it is held, and one that releases it."""
        held, released = threading.Event(), threading.Event()
        self.addCleanup(released.set)
        self.node.line.before = pattern, lambda: (held.set(), released.wait(300))
        return held, released

    @short_silence
    def test_an_erasure_waits_for_the_last_upload_of_a_revoked_node(self):
        # [FLT-8]
        self.node.call(self.bob, b"kept")
        self.node.wait_for_archive()
        held, released = self.hold(rb"PUT \S*/recent/keys/")
        self.node.call(self.ada, b"private")
        self.assertTrue(held.wait(30))
        self.fleet("retire", "1", "--revoke", "--yes")
        self.erase_ada()
        self.assertNotIn("erasure", self.maintain().stdout)
        released.set()
        self.assertEqual(self.node.process.wait(60), 1)
        until("the erasure is done", lambda: "done on every node" in self.maintain().stdout or time.sleep(1))
        self.audit()
        # Without the roster, a search also reads the entries after the revocation.
        self.remove(f"records/{self.prefix}/fleet/roster")
        found = self.cmtp("audit", "search", self.url, "--keys", self.keys_url, "--json", code=None).stdout
        self.assertEqual([user in found for user in ("api_key/bob", "api_key/ada")], [True, False])

    @short_silence
    def test_a_merge_that_arrives_after_an_erasure_loses_nothing(self):
        # [FLT-8] [FLT-14]
        self.node.stop()
        self.node.start(AWS_TIMEOUT="5m").call(self.bob, b"kept")
        self.node.call(self.ada, b"private")
        self.node.wait_for_archive()
        merged = self.storage.list(f"records/{self.node.directory}/records/")
        held, released = self.hold(rb"PUT /records/\S*/z\w+/records/")
        until("the node merges", lambda: self.node.call(self.bob, os.urandom(500_000)) and held.wait(0.5))
        # A node that reads that it is lost exits soon, which would cut the held request.
        self.node.line.cut(rb"[A-Z]+ \S*/(report|fleet/roster) ")
        self.assertIn("is lost", self.retire_once_silent("1"))
        self.erase_ada()
        self.assertIn("done on every node", self.maintain().stdout)
        released.set()
        until("the merge arrives", lambda: len(self.storage.list(f"records/{self.node.directory}/records/")) > len(merged))
        self.node.line.cut(rb"[A-Z]+ \S*/report ")
        self.assertEqual(self.node.process.wait(60), 1)
        self.assertEqual(len(self.storage.list(f"records/{self.node.directory}/records/")), len(merged) + 1)
        self.audit()
        self.assertEqual([self.texts(it) for it in ("kept", "private")], [1, 0])
        self.fleet("erase", "--user", "api_key/bob", "--yes")
        self.assertIn("done on every node", self.maintain().stdout)

    @short_silence
    def test_a_hung_report_does_not_delay_a_stop(self):
        # [FLT-14]
        self.node.line.stalled = rb"GET \S*/report "
        until("a report hangs", lambda: self.node.line.dropped)
        self.node.line.stalled = None
        self.node.call(self.ada)
        self.node.stop()
        self.assertIn("is retired", self.retire())

    @short_silence
    def test_a_stop_after_a_long_outage_uploads_everything(self):
        # [FLT-14]
        self.node.line.cut(REPORT)
        until("the lease has ended", lambda: self.node.call(self.ada) and (time.sleep(2) or self.node.metric("archive_lag") > 3))
        self.node.line.mend()
        self.node.stop()
        self.assertIn("is retired", self.retire())

    def test_a_stop_that_is_not_reported_warns(self):
        self.node.line.stalled = REPORT
        self.node.stop()
        self.assertIn("can't tell the fleet", self.node.log.read_text())

    def test_a_killed_node_reports_why_it_waits(self):
        # [FLT-14]
        self.node.kill()
        self.remove(f"records/{self.prefix}/fleet/roster")
        self.launch_waiting(b"^$")
        self.wait_for_problems("older than its copy", "api-0: s3://")
        self.storage.request("PUT", f"keys/{self.node.directory}/claim", bytes(17 << 20))
        self.certify(self.node)

    def test_a_run_that_is_hidden_from_the_bucket_is_not_denied(self):
        # [FLT-15]
        def objects():
            return [it for place in ("records", "keys") for it in self.storage.list(f"{place}/{self.node.directory}/")]

        self.node.stop()
        stop = self.stored_report()
        put_back = self.remove(*objects())
        put_back()
        held = self.save(self.node.get(self.node.start().call(self.ada, b"hidden"), self.ada))
        self.node.stop()
        self.remove(*objects())
        put_back()
        stop_time = time.strftime(f"%FT%T.{stop['time'] % 1_000_000:06}Z", time.gmtime(stop["time"] // 1_000_000))
        self.assertIn(f"the {stop['stopped_at']} entries up to its stop at {stop_time}. Unless it ran after that", self.retire())
        until("the receipt is due", lambda: "proves the omission" in self.audit("--receipt", held, code=None).stdout)
        found = self.cmtp("audit", "search", self.node.data, "--since", stop_time, "--user", "api_key/ada", "--json")
        self.assertEqual([json.loads(it)["method"] for it in found.stdout.splitlines()], ["POST"])

    def test_a_second_node_with_its_name_retires_no_running_node(self):
        Node(self, "twin", f'{self.archive_table}fleet = {{ id = "{self.pin}", name = "api-0" }}').launch()
        self.wait_for_problems("has a new data directory")
        self.assertIn("stop it first", self.retire(code=1))

    def test_a_revocation_needs_the_number_of_a_name_that_was_used_again(self):
        self.node.stop()
        self.retire()
        shutil.rmtree(self.node.data)
        self.certify(self.node.launch())
        self.assertIn("1 (retired), 2 (active)", self.fleet("retire", "api-0", "--revoke", "--yes", code=1).stderr)
        self.assertIn("node 1 (api-0) is revoked", self.fleet("retire", "1", "--revoke", "--yes").stdout)
        self.node.call(self.ada)

    def test_a_late_report_of_a_stop_does_not_replace_a_newer_one(self):
        # [FLT-14]
        self.node.line.delayed = REPORT
        self.node.line.cut(REPORT)
        self.node.stop()
        self.node.line.mend()
        self.node.start().wait_for_archive()
        self.assertEqual(self.node.line.deliver(), 412)

    def test_a_retirement_that_is_first_keeps_the_node_from_starting(self):
        # [FLT-15]
        self.node.stop()
        self.node.line.cut(rb"PUT \S*/fleet/roster ")
        self.retire(code=1, environment=self.node.environment)
        self.wait_for_problems("retirement of api-0 is unfinished")
        self.assertEqual(self.node.launch().process.wait(20), 1)
        self.node.data.joinpath("s3/superseded").unlink()
        self.launch_waiting()
        self.node.line.mend()
        self.assertEqual(self.node.process.wait(60), 1)
        self.assertIn("is retired", self.retire())
        self.audit()

    def test_a_start_that_is_first_makes_the_retirement_fail(self):
        # [FLT-15]
        self.node.stop()
        self.node.line.delayed = REPORT
        self.node.line.cut(REPORT)
        self.retire(code=1, environment=self.node.environment)
        self.node.line.mend()
        self.node.start().call(self.ada)
        self.assertEqual(self.node.line.deliver(), 412)
        self.assertEqual(self.state(), "running")

    def test_a_node_with_missing_objects_uploads_them_first(self):
        # [ARC-11] [FLT-15]
        def first_part(shelf):
            return self.storage.list(f"{shelf}/{self.node.directory}/recent/")[0]

        records = f"records/{self.node.directory}"
        for missing in lambda: first_part("records"), lambda: first_part("keys"), lambda: f"{records}/checkpoint", lambda: f"{records}/key-list":
            self.node.call(self.ada)
            self.node.stop()
            self.maintain()
            self.remove(missing())
            self.assertIn("the archive of api-0 is incomplete", self.retire(code=1))
            self.node.start()
            until("the archive is whole", self.is_whole)
        self.node.stop()
        self.assertIn("is retired", self.retire())
        self.audit()

    @short_silence
    def test_a_changed_part_is_named_and_can_be_given_up(self):
        # [FLT-15]
        self.node.stop()
        self.maintain()
        path = f"records/{self.node.directory}/checkpoint"
        checkpoint = self.storage.request("GET", path)
        self.storage.request("PUT", path, checkpoint[:-20] + checkpoint[-20:-4].swapcase() + checkpoint[-4:])
        self.assertIn("checkpoint", self.retire(code=1))
        self.storage.request("PUT", path, checkpoint)
        for shelf in "keys", "records":
            part = self.storage.list(f"{shelf}/{self.node.directory}/recent/")[-1]
            intact = self.storage.request("GET", part)
            # Records end with padding, which may change.
            at = intact.rindex(b"CMTPCT") + 40 if shelf == "records" else len(intact) - 1
            for changed in intact[:at], intact[:at] + bytes([intact[at] ^ 1]) + intact[at + 1 :], bytes(len(intact)):
                self.storage.request("PUT", part, changed)
                self.assertIn(part.rsplit("/")[-1], self.retire(code=1))
            self.storage.request("PUT", part, intact if shelf == "keys" else b"")
        self.assertIn(f"delete s3://{self.report}", self.retire(code=1))
        self.remove(self.report)
        self.assertIn("is lost", self.retire_once_silent("1"))

    def test_a_rolled_back_volume_never_serves(self):
        # [ARC-4] [FLT-14]
        self.node.kill()
        shutil.copytree(self.node.data, self.folder / "snapshot")
        self.node.start().call(self.ada)
        self.node.stop()
        shutil.rmtree(self.node.data)
        (self.folder / "snapshot").rename(self.node.data)
        self.launch_waiting(rb"GET \S*/claim ")
        self.node.line.mend()
        self.assertEqual(self.node.process.wait(60), 1)
        self.assertIn("is retired", self.retire())

    def test_an_uncertified_node_stops_without_waiting_for_its_archive(self):
        waiting = self.add_node().launch()
        self.wait_for_problems("api-1 waits")
        requests = waiting.line.requests
        self.assertEqual(waiting.stop(), 0)
        self.assertLess(waiting.line.requests - requests, 30)

    def test_a_starting_node_takes_no_call_until_it_has_reported(self):
        # [FLT-14]
        def native_call(**options):
            address = (self.node.data / "address").read_text().strip()
            return self.cmtp("call", f"cmtp://{address}/0xS:echo", "--data", "hi", "--login", "--pin", self.node.did, **options)

        self.node.cmtpd("backup", self.folder / "backup")

        def restore():
            self.node.stop()
            shutil.rmtree(self.node.data)
            self.node.cmtpd("restore", self.folder / "backup")

        for end in self.node.stop, self.node.kill, restore:
            end()
            self.launch_waiting()
            self.assertIn("waits for its fleet", native_call(code=1).stderr)
            self.assertIn("archive is unreachable", self.node.cmtpd("status", code=None).both)
            self.node.line.mend()
            self.node.wait_until_ready()
            native_call()
