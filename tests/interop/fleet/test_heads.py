"""The heads of parts, with which readers download little."""

import hashlib
import json
import os
from datetime import UTC, datetime

from fleets import Fleet
from scene import Orders
from storage import Line, until
from test_archive import Single

PART = 4 << 20


class Heads(Single):
    def setUp(self):
        super().setUp()
        self.start()
        self.line = Line(self.storage)
        self.addCleanup(self.line.close)

    def wait_for_heads(self):
        def names(directory):
            return [it.rsplit("/", 1)[1] for it in self.objects("records", directory)]

        until("each part has a head", lambda: names("heads") == names("records"))
        return self.objects("records", "heads")

    def measured(self, command, *arguments):
        """Returns the output of `cmtp audit`, and the bytes that it has downloaded."""
        before, environment = self.line.downloaded, self.storage.environment(self.line.url)
        done = self.cmtp("audit", command, self.url, "--keys", self.keys_url, *arguments, environment=environment)
        return done.stdout, self.line.downloaded - before

    def saved(self, link):
        file = self.folder / "saved.cmtp"
        shown, size = self.measured("show", link, "--pin", self.pin, "--json", "--save", file)
        self.assertIn("proved", self.cmtp("verify", file, "--pin", self.pin).stdout)
        return shown, size


class Basics(Heads):
    def test_a_proof_and_a_period_need_few_parts(self):
        # [ARC-20] [ARC-21]
        first = self.node.call(self.ada, b"first")
        self.fill(20)
        since = datetime.now(UTC).isoformat()
        last = self.node.call(self.ada, b"last")
        self.node.wait_for_archive()
        self.assertGreaterEqual(len(self.wait_for_heads()), 4)
        self.node.stop()
        for link in first, last:
            self.assertLess(self.saved(link)[1], 1.5 * PART)
        found, size = self.measured("search", "--since", since, "--user", "api_key/ada", "--json")
        self.assertEqual(len(found.splitlines()), 1)
        self.assertLess(size, 2.75 * PART)
        self.assertNotRegex(self.audit().stderr, r"\bhead")


class Faults(Heads):
    def test_results_are_the_same_with_any_heads(self):
        # [ARC-20] [ARC-21]
        stream = self.node.open_stream(self.ada)
        links, times = [stream.getheader("cmtp-proof")], []
        for step in range(4):
            times.append(datetime.now(UTC).isoformat())
            links += [self.node.call(self.ada, b"small") for _ in range(150)][::149] + self.fill()[:1]
            if step == 1:
                self.node.cmtpd("keys", "rotate")
            if step == 2:
                Orders.go_on.set()
                stream.read()
                self.node.stop()
                self.node.start()
        heads = self.wait_for_heads()
        self.node.stop()

        def results():
            searches = [self.measured("search", "--since", it, "--json")[0] for it in times]
            return searches, [(self.saved(link)[0], (self.folder / "saved.cmtp").read_bytes()) for link in links[::2]]

        intact = {path: self.storage.request("GET", path) for path in heads}
        expected = results()
        self.assertNotRegex(self.audit().stderr, r"\bhead")
        self.storage.request("PUT", heads[1], b"damaged")
        self.remove(heads[-1])
        self.assertEqual(results(), expected)
        self.assertNotRegex(self.audit().stderr, r"\bhead")
        self.remove(*heads[:-1])
        self.assertEqual(results(), expected)
        self.node.start()
        self.assertEqual({path: self.storage.request("GET", path) for path in self.wait_for_heads()[: len(heads)]}, intact)
        self.remove(heads[1])
        self.storage.request("PUT", heads[0][:-1] + "1", b"stray")
        self.wait_for_heads()
        self.assertEqual(self.storage.request("GET", heads[1]), intact[heads[1]])

    def test_a_search_of_a_period_knows_the_earlier_names(self):
        # [ARC-21]
        self.cmtp("id", "new", "--no-passphrase")
        did = self.cmtp("id", "show", "--json").stdout
        self.node.cmtpd("member", "add", "zoe", json.loads(did)["did"])
        self.fill(15)
        since = datetime.now(UTC).isoformat()
        token = self.node.cmtpd("grant", "--to", json.loads(did)["did"], "--read", "0xS:**").stdout.strip()
        address = self.node.cmtpd("status", "--json").stdout
        self.cmtp("call", f"cmtp://{json.loads(address)['address']}/0xS:echo", "--token", token, "--pin", self.pin)
        self.node.wait_for_archive()
        self.wait_for_heads()
        found, size = self.measured("search", "--since", since, "--member", "zoe", "--json")
        self.assertEqual(len(found.splitlines()), 1)
        self.assertLess(size, 2.75 * PART)

    def test_an_audit_names_a_head_that_hides_entries(self):
        # [ARC-22]
        self.fill(10)
        heads = self.wait_for_heads()
        self.node.stop()
        merged, start = (int(it) for it in heads[1].rsplit("/", 1)[1].split("-"))
        self.assertTrue(len(heads) == 2 and merged + 50 < 128)
        directory = heads[0].rsplit("/", 1)[0]
        for first, end in (start, merged), (merged, merged + 50), (start + 1, merged):
            path = f"{directory}/{end:020}-{first:020}"
            # Its range in two varints, the last leaf, and six empty lists.
            body = b"cmtp-head/0\n" + bytes([first, end]) + bytes(32 + 6)
            intact = self.storage.request("GET", heads[1])
            self.storage.request("PUT", path, body + hashlib.sha256(body).digest())
            self.assertIn(f"{path.split('/', 1)[1]} differs from the entries", self.audit().stderr)
            self.storage.request("DELETE", path)
            self.storage.request("PUT", heads[1], intact)

    def test_uploads_and_erasures_continue_without_heads(self):
        # [ARC-20]
        self.node.line.cut(rb"^PUT /\S+/heads/")
        self.node.call(self.ada, b"private")
        self.fill()
        self.erase_ada()
        self.assertEqual((self.texts("private"), self.objects("records", "heads")), (0, []))
        self.node.line.mend()
        self.assertTrue(self.wait_for_heads())


class OtherNode(Fleet):
    def test_a_proof_costs_little_more_than_its_commits(self):
        # [FLT-10] [ARC-21]
        signer, other = self.start(2)
        link = signer.call(self.ada, b"first")
        for _ in range(10):
            signer.call(self.bob, os.urandom(500_000))
        until("the part has a head", lambda: self.storage.list(f"records/{signer.directory}/heads/"))
        before = other.line.downloaded
        proof = self.save(other.get(link, self.ada))
        self.assertLess(other.line.downloaded - before, 500_000)
        self.assertIn("authentic", self.cmtp("verify", proof, "--pin", self.pin).stdout)
