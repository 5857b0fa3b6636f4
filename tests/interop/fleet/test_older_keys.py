"""Erased keys come back with an older copy of a bucket, and are destroyed again."""

import itertools
import json
import re
import time

from fleets import Fleet
from imitation import Imitation, Stored
from storage import until
from test_archive import Single


def copy_of(test, *places):
    return {it: test.storage.request("GET", it) for place in places for it in test.storage.list(f"{place}/{test.prefix}/")}


def put_back(test, copy):
    for item in copy.items():
        test.storage.request("PUT", *item)


def parts_of(copy):
    return {path: content for path, content in copy.items() if re.search(r"/\d{20}-\d{20}$", path)}


class OneNode(Single):
    """The imitation lists the same time for every object, so an older copy looks as it did before."""

    def setUp(self):
        self.storage = Imitation()
        self.addCleanup(self.storage.close)
        self.reads = []
        get = self.storage.get
        self.storage.get = lambda path, query: self.reads.append(path) or get(path, query)
        super().setUp()

    def merge(self):
        """Returns the keys of the merged parts. The first upload after a start makes one."""
        self.node.stop()
        self.node.start().call(self.bob)
        paths = until("there is a merged part", lambda: self.objects("keys", "keys"))
        return {it: self.storage.request("GET", it) for it in paths}

    def wait_for_a_step(self):
        """Makes a call, and waits for a step that follows it."""
        self.node.wait_for_archive()
        noted = int(self.storage.request("GET", f"records/{self.node.directory}/checkpoint").split(b"\n\n")[1].split()[1])
        self.node.call(self.bob)
        until("the node has checked its keys", lambda: json.loads(self.file.read_bytes())["noted"] > noted)

    def test_a_node_destroys_them_again_and_reads_no_other_object(self):
        # [ARC-19]
        self.start()
        node, self.file = self.node, self.node.data / "s3/checked-keys"
        for key, body in (self.ada, b"private"), (self.bob, b"personal"), (self.bob, b"kept"):
            node.call(key, body)
        older = self.merge()
        self.wait_for_a_step()
        remembered = self.file.read_bytes()
        self.erase_ada()
        node.cmtpd("erase", "--redact", "--text", "personal", "--yes")
        erased = {it: self.storage.request("GET", it) for it in older}
        self.assertNotEqual(erased, older)
        for case, file in ("running", None), ("it remembers that copy as clean", remembered), ("its file is damaged", b"{"):
            with self.subTest(case):
                if file:
                    node.kill()
                    self.file.write_bytes(file)
                put_back(self, older)
                if file:
                    node.start()
                until("the keys are as after the erasure", lambda: all(self.storage.request("GET", it) == erased[it] for it in older))
        self.assertEqual([self.texts(it) for it in ("private", "personal", "kept")], [0, 0, 1])
        self.audit()
        self.wait_for_a_step()
        self.assertIn("destroyed erased keys again", node.log.read_text())
        node.stop()
        self.reads.clear()
        node.start()
        self.wait_for_a_step()
        self.assertEqual([it for it in self.reads if it in older], [])

    def test_an_idle_node_destroys_them_despite_an_older_claim(self):
        # [ARC-18] [ARC-19]
        self.start()
        self.node.call(self.ada, b"private")
        older = self.merge()
        claim = f"keys/{self.node.directory}/claim"
        older[claim] = self.storage.request("GET", claim)
        self.erase_ada()
        self.node.wait_for_archive()
        # The node relies on its own claim for five seconds.
        time.sleep(6)
        put_back(self, older)
        until("they are erased again", lambda: self.texts("private") == 0)

    def test_a_pass_gets_on_although_its_listings_take_all_the_time_of_a_step(self):
        # [ARC-19]
        self.start()
        self.node.call(self.ada, b"private")
        older = self.merge()
        self.erase_ada()
        self.node.stop()
        put_back(self, older)
        respond = self.storage.respond

        def respond_slowly(method, target, *request):
            if re.match(r"/keys/?\?.*prefix=[^&]*keys", target):
                time.sleep(0.3)
            return respond(method, target, *request)

        self.storage.respond = respond_slowly
        self.node.start()
        until("they are erased again", lambda: self.texts("private") == 0)

    def test_a_pass_reaches_every_page(self):
        # [ARC-19]
        self.start()
        for _ in range(23):
            self.node.call(self.bob, b"kept")
        self.node.call(self.ada, b"private")
        older = self.merge()
        self.erase_ada()
        erased = {it: self.storage.request("GET", it) for it in older}
        self.assertNotEqual(erased, older)
        directory = self.node.directory
        with self.storage.lock:
            for first, end in itertools.combinations(range(47), 2):
                self.storage.objects[f"keys/{directory}/keys/{end:020}-{first:020}"] = Stored(bytes(64 * (end - first)))
        put_back(self, older)
        until("the keys are as after the erasure", lambda: all(self.storage.request("GET", it) == erased[it] for it in older))


class Nodes(Fleet):
    def erase(self, text):
        self.fleet("erase", "--text", text, "--yes")
        self.wait_until_closed()

    def replace(self, copy, *places):
        """Makes these places exactly as they were."""
        self.remove(*(it for it in self.objects(*places) if it not in copy))
        put_back(self, {path: content for path, content in copy.items() if path.startswith(places)})

    def keys_of(self, node):
        return {path: content for path, content in parts_of(copy_of(self, "keys")).items() if node.directory in path}

    def test_each_node_or_the_job_destroys_them_again_and_the_status_says_which_has_not(self):
        # [ARC-19] [FLT-23]
        retired, stopped = self.start(1) + self.start(1)
        for node in retired, stopped:
            node.call(self.ada, b"private 1")
            node.call(self.ada, b"private 2")
            self.restart(node)
            node.call(self.bob)
            until("it has a merged part", lambda node=node: self.storage.list(f"keys/{node.directory}/keys/"))
            node.call(self.ada, b"private 2")
            node.call(self.ada, b"kept")
        until("they are archived", lambda: self.texts("kept") == 2)
        before_retirement = copy_of(self, "keys")
        self.erase("private 1")
        retired.stop()
        self.fleet("retire", "1", "--yes")
        self.maintain()
        before_statement = copy_of(self, "keys", "records")
        self.erase("private 2")
        until("all keys are checked", lambda: "done on every node: 4 messages" in self.fleet("status").stdout)
        erased = self.keys_of(retired)

        with self.subTest("only the parts"):
            stopped.stop()
            put_back(self, parts_of(before_retirement))
            self.assertNotEqual(self.keys_of(retired), erased)
            self.assertIn("node 1: destroyed erased keys again", self.maintain().stdout)
            self.assertEqual(self.texts("private"), 3)
            status = self.fleet("status").stdout
            self.assertIn("4 messages; not checked now in the archive of node 2\n", status)
            self.assertNotIn("on every node", status)
            stopped.start()
            until("all keys are checked", lambda: self.status()["keys_checked"])
            self.assertEqual([self.texts("private"), self.texts("kept")], [0, 2])

        for case, copy in ("the job's state", before_statement), ("no keys of the notes", before_retirement):
            with self.subTest(case):
                stopped.stop()
                self.replace(copy, "keys")
                self.maintain(code=None)
                self.assertEqual([path for path, content in self.keys_of(retired).items() if content != erased.get(path, content)], [])
                stopped.start()
                self.assertNotIn("missed", self.fleet("status", code=None).stderr)

        with self.subTest("no statement"):
            stopped.stop()
            self.replace(before_statement, "keys", "records")
            self.certify(stopped.launch())
            until("the running node is through", lambda: self.maintain(code=None).returncode == 0 and self.texts("private") == 2)
            self.wait_for_problems("api-0 (node 1) may have missed erasures")
            self.erase("private 2")
            self.fleet("recover", "--yes")
            self.wait_for_problems()
            self.assertEqual([self.texts("private"), self.texts("kept")], [0, 2])

    def test_a_retired_node_is_named_if_its_notes_are_lost(self):
        # [FLT-23]
        [node] = self.start(1)
        node.call(self.ada, b"private")
        until("it is archived", lambda: self.texts("private"))
        older = copy_of(self, "keys")
        self.erase("private")
        node.stop()
        self.fleet("retire", "1", "--yes")
        self.remove(*parts_of(copy_of(self, "keys")))
        put_back(self, parts_of(older))
        self.assertNotIn("on every node", self.fleet("status").stdout)
        self.maintain()
        self.wait_for_problems("api-0 (node 1) may have missed erasures")
        self.assertNotIn("on every node", self.fleet("status", code=1).stdout)

    def test_a_retired_node_is_named_if_it_lacks_a_part_in_the_middle(self):
        # [FLT-23]
        [node] = self.start(1)
        node.call(self.ada, b"private")
        until("it is archived", lambda: self.texts("private"))
        older = parts_of(copy_of(self, "keys"))
        self.erase("private")
        notes = parts_of(copy_of(self, "keys")).keys() - older.keys()
        node.call(self.bob)
        node.stop()
        self.fleet("retire", "1", "--yes")
        self.remove(*notes)
        put_back(self, older)
        self.maintain(code=None)
        self.wait_for_problems("api-0 (node 1) may have missed erasures")
