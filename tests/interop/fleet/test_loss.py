"""A fleet refills a lost bucket from its volumes, and forgets nothing."""

import base64
import json
import re
import shutil
import sys
from pathlib import Path

from fleets import Fleet, short_silence
from storage import until

sys.path.append(str(Path(__file__).parents[3] / "cmtp-spec/vectors"))
import ed25519


class Loss(Fleet):
    def move(self):
        old, self.prefix = self.prefix, f"{self.prefix}-new"
        self.url, self.keys_url, self.archive_table = (it.replace(old, self.prefix) for it in (self.url, self.keys_url, self.archive_table))
        for config in self.config, *(it.config for it in self.nodes):
            config.write_text(config.read_text().replace(f"/{old}", f"/{self.prefix}"))

    def date_key(self, date):
        self.key.write_text(re.sub(r"created \S+", f"created {date}", self.key.read_text()))

    def test_a_new_node_does_not_start_the_fleet_again(self):
        # [FLT-18]
        [old] = self.start(1)
        self.fleet("block", "api_key/ada")
        old.stop()
        self.empty()
        past = "2000-01-01T00:00:00Z"
        new = self.add_node().launch(CMTPD_CREATE_UNTIL=past)
        self.wait_for_job("the fleet has had some")
        # A job whose key is read-only has no such file.
        (self.folder / "fleet.key.started").unlink()
        self.assertIn("--create-until has passed", self.maintain("--create-until", past, code=1).stderr)
        self.date_key("2000-01-01")
        self.wait_for_job("the fleet's key is from 2000-01-01")
        self.assertFalse(new.health().startswith("ok"))
        self.certify(old.launch(), new)
        self.assertEqual([self.statuses(it) for it in (old, new)], [[403, 200]] * 2)

    def test_a_late_first_node_needs_a_new_date(self):
        # [FLT-18]
        self.date_key("2000-01-01")
        (self.folder / "fleet.key.started").write_text("the ID of an earlier fleet")
        node = self.add_node().launch()
        self.wait_for_job("the roster has no nodes")
        self.date_key(re.search(r"`created (\S+)`", self.maintain(code=1).stderr)[1])
        self.certify(node)

    def check_refill(self, lose, is_stopped):
        # [FLT-18]
        carl, dora = (self.api_key("add", name).stdout.strip() for name in ("carl", "dora"))
        *nodes, revoked = self.start(3)
        for node in nodes:
            link = node.call(self.bob, b"kept")
            node.call(carl, b"erased before")
            node.call(dora, b"erased after")
        revoked.stop()
        self.fleet("retire", revoked.name, "--revoke", "--yes")
        self.api_key("remove", "carl")
        self.distribute_keys()
        self.fleet("erase", "--user", "api_key/carl", "--yes")
        until("it is done", lambda: "done on every node" in self.maintain().stdout)
        # This one stays open while the nodes have the key.
        self.fleet("erase", "--user", "api_key/dora", "--yes")
        self.fleet("block", "api_key/ada")
        states = {it["did"]: it["state"] for it in self.status()["nodes"]}
        for node in nodes if is_stopped else []:
            node.stop()
        lose()
        if is_stopped:
            # It takes the empty bucket for that of a new fleet.
            for _ in range(20):
                self.maintain(code=None)
            for node in nodes:
                node.launch()
        self.certify(*nodes)
        until("the calls are archived again", lambda: self.maintain(code=None).returncode == 0 and self.cmtp("audit", "search", self.url, "--keys", self.keys_url, "--text", "kept", "--json", code=None).stdout.count("\n") == 2)
        # Without its report, the revoked node may still be uploading.
        until("the job has searched the revoked node", lambda: self.maintain() and "job does that" not in self.fleet("status", code=1).stderr)
        self.wait_for_problems(*(f"{it.name}{end}" for it in nodes for end in (": an erasure waits", " (node")))
        self.assertEqual({it["did"]: it["state"] for it in self.status()["nodes"]}, states)
        self.assertRegex(self.fleet("status", code=1).stderr, rf"warning: the archive of {revoked.name} \(node \d\) is lost")
        self.assertRegex(nodes[0].log.read_text(), r"(?s)offered this node's roster.*has a roster again")
        self.assertEqual(revoked.launch().process.wait(60), 1)
        self.api_key("remove", "dora")
        self.distribute_keys()
        until("the open erasure is done", lambda: "done on every node: 2 messages" in self.maintain().stdout)
        self.restart(nodes[0])
        for node in *nodes, *self.start(1):
            self.assertEqual([*self.statuses(node), node.get("/", carl).status], [403, 200, 401])
            self.assertEqual(node.get(link, self.bob).status, 200)
        for node in nodes:
            until("its archive is whole", lambda node=node: self.is_whole("--node", self.number(node)))
            self.assertEqual(self.search("--text", "erased", "--node", self.number(node)), [])

    @short_silence
    def test_running_nodes_refill_an_emptied_bucket(self):
        self.check_refill(self.empty, is_stopped=False)

    @short_silence
    def test_stopped_nodes_refill_an_emptied_bucket(self):
        self.check_refill(self.empty, is_stopped=True)

    @short_silence
    def test_nodes_fill_a_new_place(self):
        self.check_refill(self.move, is_stopped=True)

    def test_either_place_alone_is_refilled(self):
        # [FLT-18]
        [node] = self.start(1)
        node.call(self.bob, b"kept")
        self.fleet("block", "api_key/ada")
        for place in "records", "keys":
            self.restart(node)
            self.maintain()
            self.empty(place)
            until("the archive is whole", lambda: self.maintain(code=None).returncode == 0 and self.is_whole())
            self.wait_for_problems()
            self.assertEqual((self.texts("kept"), self.status()["blocked"]), (1, 1))

    def test_a_removed_key_stays_removed_after_a_lost_bucket_and_a_lost_disk(self):
        # [ARC-11] [LOG-30]
        node = self.add_node()
        node.config.write_text(re.sub(', api-keys = ".*?"', "", node.config.read_text()))
        self.certify(node.launch())
        self.ada, self.bob = (node.cmtpd("api-key", "add", name, "--this-node").stdout.strip() for name in ("ada", "bob"))
        node.cmtpd("backup", self.folder / "backup")
        node.cmtpd("api-key", "remove", "ada", "--this-node")
        self.restart(node)
        path = f"keys/{node.directory}/api-keys"
        node.call(self.bob)
        node.wait_for_archive()
        self.empty()
        until("all is archived", lambda: self.maintain(code=None) and path in self.objects() and self.is_whole())
        node.stop()
        shutil.rmtree(node.data)
        self.assertIn("stay removed: orders/ada", node.cmtpd("restore", self.folder / "backup").stdout)
        self.assertEqual(self.statuses(node.start()), [401, 200])

    def leave_one_behind(self):
        """Returns two stopped nodes, of which only the second knows of a block, a revocation and an erasure."""
        behind, informed, revoked = self.start(3)
        for node in behind, informed:
            node.call(self.bob, b"private")
        behind.stop()
        revoked.stop()
        self.fleet("retire", revoked.name, "--revoke", "--yes")
        self.fleet("erase", "--user", "api_key/bob", "--yes")
        self.fleet("block", "api_key/ada")
        informed.stop()
        self.empty()
        behind.launch()
        self.wait_for_job("there is no copy from api-")
        return behind, informed, revoked

    def check_nothing_is_lost(self, behind, informed, revoked):
        self.certify(behind, informed)
        until("the block applies", lambda: self.maintain(code=None) and self.statuses(behind) == self.statuses(informed) == [403, 200])
        self.assertEqual([it["state"] for it in self.status()["nodes"] if it["did"] == revoked.did], ["revoked"])
        self.api_key("remove", "bob")
        self.distribute_keys()
        until("the erasure is done", lambda: "done on every node" in self.maintain(code=None).stdout)
        for node in behind, informed:
            self.assertEqual(self.cmtp("audit", "search", node.data, "--text", "private").stdout, "")

    @short_silence
    def test_an_older_copy_does_not_win(self):
        # [FLT-18]
        behind, informed, revoked = self.leave_one_behind()
        new = self.add_node().launch()
        self.wait_for_job("there is no copy from api-")
        self.assertIn("the roster was lost", self.fleet("status", code=1).stderr)
        for node in behind, new:
            self.assertRaises(ConnectionRefusedError, node.call, self.ada)
        informed.launch()
        self.check_nothing_is_lost(behind, informed, revoked)

    @short_silence
    def test_a_late_copy_adds_what_a_recovery_lacked(self):
        # [FLT-18]
        behind, informed, revoked = self.leave_one_behind()
        self.assertIn("pass --yes", self.fleet("recover", code=1).stderr)
        self.fleet("recover", "--yes")
        self.certify(behind)
        self.assertIn("api-1 has not confirmed", self.fleet("block", "corp/eve", code=1).stderr)
        # The new roster gets a higher number than the lost one.
        for _ in range(20):
            self.maintain(code=None)
        informed.launch()
        self.check_nothing_is_lost(behind, informed, revoked)
        self.assertEqual(self.status()["blocked"], 2)

    def check_erasure_across_recovery(self, is_before_loss):
        """One node has done an erasure that the other has never read, and their rosters are from both sides of a loss."""
        # [FLT-18]
        early, late = nodes = self.start(2)
        for node in nodes:
            node.call(self.bob, b"private")
        self.fleet("erase", "--text", "closed", "--yes")
        until("it is closed", lambda: "found no message" in self.maintain().stdout)
        early.stop()

        def erase(node):
            self.fleet("erase", "--text", "private", "--yes")
            until("one node has done it", lambda: self.status()["erasures"][-1]["messages"] == 1)
            self.restart(node)

        def run_job_beyond(number):
            while self.status()["roster"] <= number:
                self.maintain(code=None)

        if is_before_loss:
            erase(late)
        else:
            run_job_beyond(self.status()["roster"] + 5)
            self.restart(late)
        late.stop()
        lost = self.status()["roster"]
        self.empty()
        early.launch()
        # The job would count up the rosters of the empty bucket.
        until("it offers its copy", lambda: f"keys/{early.directory}/roster" in self.objects())
        self.fleet("recover", "--yes")
        early.wait_until_ready()
        if is_before_loss:
            run_job_beyond(lost)
        else:
            erase(early)
            self.assertLess(self.status()["roster"], lost)
        self.certify(late.launch())
        self.wait_until_closed()
        for node in nodes:
            self.assertEqual(self.cmtp("audit", "search", node.data, "--text", "private").stdout, "")
        until("the order is gone", lambda: self.maintain(code=None) and not self.erasure_orders())

    def test_an_erasure_that_only_a_late_node_has_done_is_opened_again(self):
        self.check_erasure_across_recovery(is_before_loss=True)

    def test_a_late_copy_with_a_higher_number_closes_no_later_erasure(self):
        self.check_erasure_across_recovery(is_before_loss=False)

    def test_an_older_copy_does_not_open_a_closed_erasure(self):
        # [FLT-18]
        stopped, running = self.start(2)
        self.api_key("remove", "bob")
        self.distribute_keys()
        self.fleet("erase", "--user", "api_key/bob", "--yes")
        self.wait_for_problems()
        stopped.stop()
        self.assertIn("found no message", self.maintain().stdout)
        self.bob = self.api_key("add", "bob", "--same-user").stdout.strip()
        self.distribute_keys()
        self.restart(running)
        self.empty()
        self.wait_for_job("there is no copy from api-0")
        self.fleet("recover", "--yes")
        self.certify(stopped.launch())
        self.maintain(code=None)
        self.assertEqual(self.status()["erasures"], [])

    def test_an_old_copy_needs_the_operator(self):
        # [FLT-18]
        [node] = self.start(1)
        node.stop()
        self.empty()
        self.assertIn("no node has offered", self.fleet("recover", "--yes", code=1).stderr)
        # The storage rejects a clock that is so far off, so the roster is signed here.
        path = node.data / "s3/roster"
        stored = json.loads(path.read_text())
        text = re.sub(r"\ntime \d+", "\ntime 1", stored["roster"]).rsplit("signature ", 1)[0]
        signature = ed25519.sign(bytes.fromhex(self.key.read_text().split()[1]), "fleet-roster", text.encode())
        path.write_text(json.dumps({**stored, "roster": f"{text}signature {base64.b64encode(signature).decode()}\n"}))
        node.launch()
        self.wait_for_job("the newest copy is")
        self.fleet("recover", "--yes")
        self.certify(node)

    def test_a_rolled_back_volume_does_not_refill_the_bucket(self):
        # [FLT-18]
        rolled_back, other = self.start(2)
        rolled_back.stop()
        shutil.copytree(rolled_back.data, self.folder / "snapshot")
        rolled_back.start()
        for _ in range(10):
            rolled_back.call(self.ada)
        self.restart(rolled_back)
        self.maintain()
        rolled_back.stop()
        self.fleet("block", "api_key/ada")
        shutil.rmtree(rolled_back.data)
        (self.folder / "snapshot").rename(rolled_back.data)
        self.empty()
        rolled_back.launch()
        until("it exits", lambda: self.maintain(code=None) and rolled_back.process.poll() == 1)
        self.assertIn("older copy", rolled_back.log.read_text())
        self.assertEqual(self.statuses(other), [403, 200])

    def test_a_restarted_node_rejects_an_older_roster(self):
        # [FLT-18]
        [node] = self.start(1)
        put_back = self.remove(f"records/{self.prefix}/fleet/roster", f"keys/{self.prefix}/fleet/roster-copy")
        put_back()
        self.fleet("block", "api_key/ada")
        node.stop()
        put_back()
        for _ in range(5):
            self.maintain()
        self.assertEqual(self.status()["blocked"], 0)
        self.certify(node.launch())
        self.assertEqual(self.status()["blocked"], 1)
        self.assertEqual(self.statuses(*self.start(1)), [403, 200])
