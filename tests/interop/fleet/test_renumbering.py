"""A recovery lacks a node, and gives its number to another."""

from fleets import Fleet, short_silence
from storage import until


class Renumbering(Fleet):
    def recover_with(self, first):
        """Empties the bucket, and continues from the copy of `first`. A new node takes the next number."""
        self.empty(blocked=b"^[A-Z]+ /")
        first.line.mend()
        first.launch()
        until("it offers its copy", lambda: f"keys/{first.directory}/roster" in self.objects())
        self.fleet("recover", "--yes")
        self.certify(first, self.add_node().launch())

    def stored(self, node):
        return self.cmtp("audit", "search", node.data, "--text", "private", "--json").stdout.count("\n")

    @short_silence
    def test_an_open_erasure_ends_by_the_clock_of_a_renumbered_node(self):
        # [FLT-11] [FLT-22]
        [first] = self.start(1)
        first.stop()
        ahead = self.add_node()
        self.certify(ahead.launch(**self.clock("+10m")))
        [informed] = self.start(1)
        ahead.call(self.bob, b"private")
        ahead.stop()
        self.fleet("erase", "--text", "private", "--yes")
        self.wait_for_problems("api-0 (node 1) has not done", "api-1 (node 2) has not done")
        informed.stop()
        self.recover_with(first)
        for node in informed, ahead:
            node.line.mend()
            self.certify(node.launch())
        self.wait_until_closed()
        self.assertEqual((self.number(ahead), self.stored(ahead)), (4, 0))

    @short_silence
    def test_a_node_that_cannot_take_its_new_number_misses_no_block_and_no_erasure_silently(self):
        # [FLT-17] [FLT-22]
        [first] = self.start(1)
        first.stop()
        [late] = self.start(1)
        late.cmtpd("keys", "export-root", self.folder / "root.key", "--no-passphrase")
        self.recover_with(first)
        self.fleet("erase", "--text", "private", "--yes")
        late.line.mend()
        until("it has another number", lambda: self.maintain(code=None) and "api-1" in self.fleet("status", code=None).stdout)
        self.assertEqual(self.number(late), 3)
        with self.subTest("the order has no end by its clock"):
            self.assertIn("api-1 (node 3) may have missed erasures", self.fleet("status", code=1).stderr)
        self.fleet("block", "api_key/ada")
        self.assertEqual(self.statuses(late), [403, 200])
        until("it has no new certificate", lambda: "root key" in late.health())
