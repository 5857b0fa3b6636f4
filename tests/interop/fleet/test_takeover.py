"""A restored copy that takes over an archive: what the original can still do, and what the operator is told."""

import json
import shutil
import signal
import threading
import time

from parts import FORGOTTEN, Parts
from scene import Node
from storage import until
from test_restore import Restoring


class PausedOriginal(Restoring):
    def take_over(self):
        """Restores and starts a copy, and waits until it has archived a call."""
        copy = Node(self, "copy", self.archive_table)
        restore = ("restore", self.url, "--root", self.root)
        # A slow storage may still be storing the last report of the paused node.
        first = copy.cmtpd(*restore, code=None)
        if first.returncode != 0:
            self.assertIn("still reports", first.stderr)
            copy.cmtpd(*restore)
        copy.start().call(self.bob, b"restored")
        copy.wait_for_archive()
        return copy

    def check_archive_of(self, copy, has_loss=False):
        self.assertEqual("lost entries" in self.audit(code=4 if has_loss else 5).stdout, has_loss)
        self.assertEqual((self.texts("lost"), self.texts("restored")), (0, 1))
        self.assertEqual(copy.stop(), 0)
        copy.start()

    def pause_during(self, request):
        self.start()
        self.node.wait_for_archive()
        is_paused = threading.Event()
        self.node.line.cut(b"PUT \\S*/claim")
        self.node.call(self.ada, b"lost")
        self.node.line.before = (request, lambda: (self.node.process.send_signal(signal.SIGSTOP), is_paused.set()))
        self.node.line.mend()
        until("the node is paused", is_paused.is_set)
        copy = self.take_over()
        written = []
        self.node.line.before = (b"PUT \\S*/nodes/\\S*/(keys/|records/|checkpoint)", lambda: written.append(True))
        self.node.process.send_signal(signal.SIGCONT)
        self.assertEqual(self.node.process.wait(60), 1)
        self.assertEqual(written, [])
        # [ARC-9] The original's claim has announced the call.
        self.check_archive_of(copy, has_loss=True)

    def test_it_does_not_continue_after_its_claim(self):
        # [ARC-14]
        self.pause_during(b"PUT \\S*/claim")

    def test_it_does_not_continue_after_the_keys_of_a_part(self):
        # [ARC-14]
        self.pause_during(b"PUT \\S*/recent/keys/")

    def resume_during_takeover(self, release, shelf=b"keys"):
        """Holds a part of an original that has just claimed the archive, until `release` returns for its copy."""
        self.node.configure(self.archive_table.replace(f"= {self.INTERVAL}", "= 2000"))
        self.start()
        self.node.wait_for_archive()
        self.assertEqual(self.node.stop(), 0)
        copy = Node(self, "copy", self.archive_table)
        copy.cmtpd("restore", self.url, "--root", self.root)
        is_held, is_released = threading.Event(), threading.Event()
        self.addCleanup(is_released.set)
        self.node.line.before = (b"PUT \\S*/nodes/\\S*/%s/" % shelf, lambda: (is_held.set(), is_released.wait()))
        self.node.line.cut(b"PUT \\S*/claim")
        self.node.start().call(self.ada, b"lost")
        self.node.line.mend()
        until("the original uploads", is_held.is_set)
        copy.start().call(self.bob, b"restored")
        release(copy)
        is_released.set()
        self.assertEqual(self.node.process.wait(60), 1)
        return copy

    def test_it_does_not_finish_an_upload_after_the_copys_first(self):
        # [ARC-18]
        self.check_archive_of(self.resume_during_takeover(Node.wait_for_archive))

    def test_the_copy_deletes_a_part_that_arrives_late(self):
        # [ARC-18]
        copy = self.resume_during_takeover(Node.wait_for_archive, b"records")
        until("the copy has found it", lambda: "is not from this journal" in copy.log.read_text())
        self.check_archive_of(copy)

    def test_the_copy_adds_nothing_to_an_upload_that_it_lacks(self):
        # [ARC-18]
        def wait_for_claim(copy):
            path = self.report.replace("single-report", "claim")
            origin = self.storage.request("GET", path.replace("keys/", "records/", 1).replace("claim", "checkpoint")).split()[0]
            until("the copy has claimed the archive", lambda: self.storage.request("GET", path).split()[0] != origin)

        copy = self.resume_during_takeover(wait_for_claim)
        until("the copy has a result", lambda: copy.process.poll() or "restore again" in copy.health() or self.texts("restored"))
        self.audit()
        # On a slow machine, the original's term is over before it can continue.
        self.assertIn((self.texts("lost"), self.texts("restored")), [(1, 0), (0, 0), (0, 1)])

    def test_its_late_request_replaces_no_part(self):
        # [ARC-14]
        self.start()
        self.node.wait_for_archive()
        self.node.line.cut(b"PUT \\S*/recent/records/")
        self.node.line.delayed = b"PUT \\S*/recent/records/"
        self.node.call(self.ada, b"lost")
        until("the request is kept", lambda: self.node.line.dropped)
        self.node.kill()
        # Whether the copy's first part gets the same name depends on the timing.
        path = self.node.line.kept.split()[1].decode().lstrip("/")
        self.storage.request("PUT", path, b"the part of a restored copy")
        self.assertEqual(self.node.line.deliver(), 412)

    def test_a_stop_repeats_an_upload_that_has_failed(self):
        self.node.configure(self.archive_table.replace(f"= {self.INTERVAL}", "= 5000"))
        self.start()
        self.node.wait_for_archive()
        self.node.line.cut(b"PUT \\S*/claim")
        self.node.call(self.ada, b"last")
        until("an upload has failed", lambda: "not up to date" in self.node.health())
        line = self.node.line
        # After one more failure, the next upload starts by reading the archive again.
        line.before = (b"PUT \\S*/claim", lambda: setattr(line, "before", (b"GET \\S*/keys-url", line.mend)))
        self.assertEqual(self.node.stop(), 0)
        self.assertEqual(self.texts("last"), 1)

    def test_failed_reports_delay_no_entry(self):
        # [ARC-14]
        self.start()
        self.node.wait_for_archive()
        self.node.line.cut(b"PUT \\S*/single-report")
        stored = self.storage.request("GET", self.report).split(b"\n")[2]
        report = json.loads(stored)
        until("the last report is too old", lambda: time.time() > report["time"] / 1e6 + 2 * report["silence"])
        self.node.call(self.ada, b"later")
        until("the call is archived", lambda: self.texts("later") == 1)


class Forgeries(Restoring):
    def test_a_replaced_key_signs_no_current_secrets(self):
        # [ARC-15]
        self.start()
        self.node.stop()
        thief = Node(self, "thief", f'archive.url = "{self.url}-thief"')
        shutil.copytree(self.node.data, thief.data)
        self.node.cmtpd("keys", "rotate", "--root", self.root)
        self.node.start()
        self.stop_and_lose_disk()
        thief.start().cmtpd("api-key", "add", "mallory")
        thief.stop()
        for path in self.secrets, self.report:
            newest_list = self.storage.request("GET", path).split(b"\n")[0]
            planted = self.storage.request("GET", path.replace(f"keys/{self.prefix}", f"records/{self.prefix}-thief"))
            self.storage.request("PUT", path, newest_list + planted[planted.index(b"\n") :])
        self.assertIn("no secrets that this node has signed", self.node.cmtpd("restore", self.url, "--root", self.root, code=1).stderr)

    def test_an_erasure_names_only_its_own_message(self):
        # [ARC-9]
        self.start()
        self.node.call(self.ada, b"private")
        self.node.call(self.bob, b"preserved")
        self.erase_ada("--root", self.root)
        self.node.stop()
        intact, parts = Parts(self.storage, self.node), Parts(self.storage, self.node)
        shutil.rmtree(self.node.data)
        note = next(it for it in parts.records().values() if it.entry[1] == FORGOTTEN)
        kept = parts.message(b"preserved")
        for pieces in kept, kept[:1], [10_000]:
            note.write(f"pieces {' '.join(map(str, pieces))}\n".encode())
            parts.store()
            self.assertIn("an entry of another message", self.node.cmtpd("restore", self.url, "--root", self.root, code=1).stderr)
        intact.store()
        self.restore()

    def test_a_checkpoint_needs_the_nodes_signature(self):
        # [ARC-9]
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.stop_and_lose_disk()
        path = self.report.replace("keys/", "records/", 1).replace("single-report", "checkpoint")
        signed = self.storage.request("GET", path)
        self.storage.request("PUT", path, signed[:-20] + (b"B" if signed[-20:-19] == b"A" else b"A") + signed[-19:])
        for source in self.url, self.folder / "backup":
            self.assertIn("has not signed its checkpoint", self.node.cmtpd("restore", source, "--root", self.root, code=1).stderr)


class Output(Restoring):
    def test_it_shows_the_age_of_keys_that_were_put_back(self):
        # [ARC-15]
        self.node.configure(self.archive_table.replace(f"= {self.INTERVAL}", "= 5000"))
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.stop()
        older = {path: self.storage.request("GET", path) for path in (self.secrets, self.report, self.report.replace("single-report", "api-keys"))}
        reported = json.loads(older[self.report].split(b"\n")[2])["time"]
        self.node.start(**self.clock("+2s")).cmtpd("api-key", "remove", "ada")
        self.node.call(self.bob)
        self.stop_and_lose_disk()
        honest = self.restore()
        self.assertEqual(honest["api_keys"], ["orders/bob"])
        self.assertGreaterEqual(honest["api_keys_until"], honest["last_entry"])
        for path, content in older.items():
            self.storage.request("PUT", path, content)
        since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(reported // 1_000_000))
        for source in self.url, self.folder / "backup":
            shutil.rmtree(self.node.data)
            printed = self.node.cmtpd("restore", source, "--root", self.root).stdout
            self.assertIn(f"these API keys work: orders/ada, orders/bob; repeat each removal since {since}", printed)
            self.assertNotIn(f"as of {since}", printed)

    def test_an_outdated_report_of_a_stop_rules_out_no_running_node(self):
        # [ARC-14] A node that has returned to the first release leaves such a report.
        self.start()
        self.node.stop()
        older = self.storage.request("GET", self.report)
        self.node.start(**self.clock("+60s")).call(self.bob)
        self.stop_and_lose_disk()
        self.storage.request("PUT", self.report, older)
        self.assertIn("check that it has stopped", str(self.restore()["warnings"]))

    def test_it_warns_of_the_keys_of_a_backup_in_either_format(self):
        # [LOG-30]
        self.node.configure("")
        self.start()
        names = ["ada", "bob", *(f"user-{number}" for number in range(20))]
        for name in names[2:]:
            self.node.cmtpd("api-key", "add", name)
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.stop()
        restore = ["restore", self.folder / "backup", "--root", self.root]
        intact = self.node.cmtpd(*restore)
        self.assertIn("orders/user-17 and 2 more in `cmtpd api-key list`\n", intact.stdout)
        self.assertNotIn("warning", intact.both)
        for flags in [], ["--json"]:
            shutil.rmtree(self.node.data)
            restored = self.node.cmtpd(*restore, "--keep-api-keys", *flags)
            self.assertRegex(restored.stderr, "warning: 22 API keys may have been removed, but will work.*`cmtpd api-key remove`")
        self.assertEqual(json.loads(restored.stdout)["unconfirmed_api_keys"], [f"orders/{name}" for name in names])
        self.node.cmtpd("api-key", "remove", "ada")
        self.assertEqual(self.statuses(self.node.start()), [401, 200])

    def test_a_rehearsals_mark_takes_no_baseline_from_an_auditor_unnoticed(self):
        # [ARC-17]
        self.start()
        self.node.stop()
        copy = self.folder / "copy"
        self.node.cmtpd("restore", self.url, "--root", self.root, "--test", "--data", copy)
        self.assertIn("later audits are not compared", self.cmtp("audit", "verify", copy, "--pin", self.pin).stderr)
        # An auditor gets no private keys.
        for name in "older", "newer":
            for directory in "journal", "log":
                shutil.copytree(self.node.data / directory, self.folder / name / directory)
            shutil.copytree(copy / "s3", self.folder / name / "s3")
            self.node.start().call(self.bob)
            self.node.stop()
        self.cmtp("audit", "verify", self.folder / "newer", "--pin", self.pin)
        self.assertIn("an older copy", self.cmtp("audit", "verify", self.folder / "older", "--pin", self.pin).stdout)
