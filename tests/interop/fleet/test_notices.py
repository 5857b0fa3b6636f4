"""A command says so if its result may be incomplete."""

import re

from fleets import Fleet, short_silence
from storage import until


class Notices(Fleet):
    def test_a_search_names_a_node_whose_entries_are_missing(self):
        [node] = self.start(1)
        node.call(self.ada, b"private")
        node.stop()
        self.maintain()
        search = ["audit", "search", self.url, "--keys", self.keys_url, "--text", "private"]
        self.assertNotIn("warning", self.cmtp(*search).stderr)
        self.remove(*(it for it in self.objects() if re.search(r"/\d{20}-\d{20}$", it)))
        self.assertRegex(self.cmtp(*search, code=4).stderr, r"node 1 has only 0 of its \d+ entries")
        self.remove(*self.storage.list(f"records/{node.directory}/"), *self.storage.list(f"keys/{node.directory}/"))
        self.assertIn("lacks the certificate of node 1", self.cmtp(*search).stderr)

    @short_silence
    def test_a_preview_names_a_node_whose_uploads_fail_or_that_is_silent(self):
        # [FLT-11]
        [node] = self.start(1)
        node.line.cut(b"^PUT /records/")
        node.call(self.ada, b"private")
        self.wait_for_problems("api-0")
        self.assertIn("api-0 may have calls", self.erase_ada("--dry-run").stderr)
        node.line.mend()
        until("the warning is gone", lambda: "may have calls" not in self.erase_ada("--dry-run").stderr)
        node.kill()
        self.wait_for_problems("does not report")
        self.assertIn("api-0 may have calls", self.erase_ada("--dry-run", environment=self.clock("-10m")).stderr)

    def test_a_block_says_that_the_name_is_not_checked(self):
        self.start(1)
        self.assertIn("check the spelling", self.fleet("block", "api_key/adda").stderr)
