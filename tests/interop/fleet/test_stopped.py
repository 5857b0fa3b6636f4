"""The fleet's waits, and what the job and the status make of a node that is stopped."""

import json
import shutil

from fleets import Fleet, short_silence
from storage import until


class Stopped(Fleet):
    def states(self):
        return {it["name"]: it["state"] for it in self.status()["nodes"]}

    def report(self, node):
        return json.loads(self.storage.request("GET", f"keys/{node.directory}/report").split(b"\n")[2])

    @short_silence
    def test_everyone_takes_the_silence_from_the_roster(self):
        # [FLT-17]
        for silence, code in ("8s", 1), ("91s", 1), ("9500ms", 2), ("9s", 0), ("90s", 0):
            self.run_program("cmtpd", "fleet", "init", self.folder / silence, "--silence", silence, code=code)
        [node] = self.start(1)
        first_line = self.key.read_text().splitlines()[0]
        for other in "silence 9", "":
            self.key.write_text(f"{first_line}\n{other}")
            self.maintain()
            self.restart(node)
            self.assertEqual(self.report(node)["silence"], 12)
        node.kill()
        self.remove(f"keys/{node.directory}/report")
        self.assertIn("repeat this command in 13 s", self.fleet("retire", "1", "--yes", code=1).stderr)
        self.assertIn("is lost", self.retire_once_silent("1"))

    def test_another_key_file_does_not_shorten_the_silence(self):
        # [FLT-17]
        [node] = self.start(1)
        self.key.write_text(f"{self.key.read_text()}silence 9\n")
        self.maintain()
        node.kill()
        self.remove(f"keys/{node.directory}/report")
        self.assertIn("repeat this command in 91 s", self.fleet("retire", "1", "--yes", code=1).stderr)

    @short_silence
    def test_the_job_retires_only_a_clean_stop_while_another_node_runs(self):
        # [FLT-19]
        last, stopped, killed, waiting = self.start(4)
        link = stopped.call(self.ada)
        for node in stopped, waiting, last:
            node.stop()
        waiting.line.cut(rb"GET \S*/fleet/roster ")
        waiting.launch()
        killed.kill()
        self.wait_for_problems("api-2 does not report", "api-3 has tried to start")
        self.assertNotIn("retired", self.maintain("--retire-after", "1s").stdout)
        last.start()
        for option in [], ["--retire-after", "never"], ["--retire-after", "1h"]:
            self.assertNotIn("retired", self.maintain(*option).stdout)
        self.maintain("--retire-after", "35", code=2)
        until("the job retires it", lambda: "retired api-1" in self.maintain("--retire-after", "1s").stdout)
        self.assertNotIn("retired", self.maintain("--retire-after", "1s").stdout)
        self.assertEqual([self.states()[it.name] for it in (stopped, killed, waiting)], ["retired", "silent", "stopped"])
        self.assertEqual(last.get(link, self.ada).status, 200)
        self.assertEqual(stopped.launch().process.wait(60), 1)
        self.audit()

    @short_silence
    def test_an_erasure_waits_for_the_volume_of_a_node_that_the_job_has_retired(self):
        # [FLT-19]
        _, node = self.start(2)
        node.call(self.ada, b"private")
        node.stop()
        until("the job retires it", lambda: "retired api-1" in self.maintain("--retire-after", "1s").stdout)
        self.wait_for_problems()
        self.fleet("erase", "--text", "private", "--yes")
        until("the archive is erased", lambda: "1 messages" in self.maintain().stdout)
        self.assertIn("erasure and retention do not reach", self.fleet("status", code=1).stderr)
        self.fleet("retire", self.number(node), "--yes")
        self.wait_for_problems()

    @short_silence
    def test_the_job_does_not_retire_a_node_with_a_damaged_archive(self):
        # [FLT-19]
        _, node = self.start(2)
        node.stop()
        self.remove(self.storage.list(f"keys/{node.directory}/recent/")[0])
        until("the job tries", lambda: "the archive of api-1 is incomplete" in self.maintain("--retire-after", "1s", code=None).stderr)
        self.maintain("--retire-after", "1s")
        self.wait_for_problems("has not finished retiring api-1")
        node.start()
        self.wait_for_problems()

    def test_an_erasure_fails_if_its_period_may_or_may_not_have_a_call(self):
        # [ERA-14]
        [node] = self.start(1)

        def fails(*period, **options):
            filters = "--text", "private", "--dry-run", *period
            on_fleet = self.fleet("erase", *filters, code=None, **options)
            on_node = node.cmtpd("erase", "--forget", "--this-node", *filters, code=None, **options)
            for done in on_fleet, on_node:
                self.assertEqual(done.returncode, int("the clock has been ahead" in done.stderr), done.both)
            return on_fleet.returncode, on_node.returncode

        node.call(self.ada, b"private")
        node.stop()
        # To a node whose clock is behind, the journal is ahead. A fleet's command uses the storage's clock.
        behind = self.clock("-10m")
        self.assertEqual(fails(environment=behind), (0, 0))
        self.assertEqual(fails("--until", "0s", environment=behind), (0, 1))
        self.assertEqual(fails("--until", "5m"), (0, 0))
        # The node's clock is set back. The command's clock has passed the date of the next call.
        node.start(**behind).call(self.ada, b"private")
        node.stop()
        self.assertEqual([fails("--since", it) for it in ("5m", "0s")], [(1, 1), (0, 0)])
        self.assertEqual([fails("--until", it) for it in ("5m", "0s")], [(1, 1), (0, 0)])
        refused = self.fleet("erase", "--text", "private", "--until", "5m", "--yes", code=1)
        self.assertIn("nothing was erased", refused.stderr)
        self.assertEqual(self.status()["erasures"], [])

    def test_status_names_a_rolled_back_node_and_ignores_its_own_clock(self):
        [node] = self.start(1)
        self.wait_for_problems()
        self.fleet("status", environment=self.clock("+10m"))
        node.stop()
        shutil.copytree(node.data, self.folder / "snapshot")
        node.start().call(self.ada)
        node.stop()
        self.wait_for_problems()
        shutil.rmtree(node.data)
        (self.folder / "snapshot").rename(node.data)
        self.assertEqual(node.launch().process.wait(60), 1)
        self.wait_for_problems("api-0 has tried to start")

    @short_silence
    def test_a_single_node_grows_into_a_fleet_and_its_old_calls_count(self):
        # [RET-6] S3 rejects requests from a wrong clock, so the node archives later.
        node = self.add_node()
        config = node.config.read_text()
        node.configure("")
        node.start(**self.clock("-5h"))
        key = node.cmtpd("api-key", "add", "carl").stdout.strip()
        link = node.call(key)
        proof = self.save(node.get(link, key))
        node.stop()
        shutil.copy(node.data / "doors/orders/api-keys.json", self.api_keys)
        self.distribute_keys()
        node.config.write_text(config)
        self.certify(node.launch())
        [other] = self.start(1)
        self.assertEqual([it.get(link, key).status for it in (node, other)], [200, 404])
        self.cmtp("verify", proof, "--pin", self.pin, code=4)
        self.cmtp("verify", proof, "--pin", self.pin, "--pin", node.did)
        other.stop()
        node.stop()
        self.wait_for_problems()
        self.config.write_text(f'{self.config.read_text()}retention.age = "2h"')
        self.wait_for_problems("api-0 is stopped, and keeps its calls beyond retention.age")
