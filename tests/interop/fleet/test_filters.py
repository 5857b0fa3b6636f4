"""`cmtpd fleet erase` selects what `cmtpd erase` does, on every node."""

import gzip
import http.client
import json
import os
import time

from fleets import Fleet
from scene import Orders, send
from storage import until


def unreadable_call(node, key):
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)
    connection.request("POST", "/v1/files", gzip.compress(os.urandom(900))[:300], {"authorization": f"Bearer {key}", "host": "api.test", "content-encoding": "gzip"})
    assert connection.getresponse().status == 200
    connection.close()


class Filters(Fleet):
    def plan(self, *filters, **options):
        return json.loads(self.run_program("cmtpd", "fleet", "erase", *filters, "--dry-run", "--json", "--config", self.config, **options).stdout)

    def calls(self):
        return {(it["node"], it["index"]) for it in self.search("--target", "orders/**") if it["method"]}

    def finish(self):
        until("the erasure is closed", lambda: self.maintain() and all(it["time"] for it in self.status()["erasures"]))

    def test_a_preview_by_text_counts_the_calls_with_a_mask(self):
        # [WHD-11]
        [node] = self.start(1)
        send(node.port, "/v1/login", self.ada, b"password=zoe@example.com")
        send(node.port, "/v1/notes", self.ada, b"for zoe@example.com")
        self.restart(node)
        plan = self.plan("--text", "zoe@example.com")
        self.assertEqual([len(plan[it]) for it in ("messages", "unsearched", "masked")], [1, 0, 1])
        self.assertIn("masked parts of 1 kept call", " ".join(plan["warnings"]))
        self.assertEqual(self.plan("--text", "zoe@example.com", "--target", "orders/v1/notes")["masked"], [])

    def test_each_filter_erases_its_preview_on_running_and_retired_nodes(self):
        # [ERA-10] [FLT-8] [FLT-11]
        running, retired = nodes = self.start(2)
        for node in nodes:
            for path in "/v1/users/ada", "/v1/users/ada/cards", "/v1/users/adam", "/v1/cards/1", "/fail":
                send(node.port, path, self.ada, b"x")
            send(node.port, "/v1/cards/2", self.ada)
            send(node.port, "/v1/notes", self.bob, b"for ZOE@example.com")
            send(node.port, "/v1/notes", self.bob, b"other")
            send(node.port, "/v1/notes", self.ada, b"other")
            link = node.call(self.ada, b"one")
        retired.stop()
        self.fleet("retire", retired.name, "--yes")
        self.restart(running)
        plan = self.plan("--text", "OE@example.com", code=1)
        self.assertEqual((len(plan["messages"]), len(plan["unsearched"])), (0, 2))
        for filters, count in [
            (["--of", "orders/v1/users/ada"], 4),
            (["--target", "orders/v1/cards/**", "--method", "POST", "--since", "1h"], 2),
            (["--target", "0xSW:orders:v1:cards:*"], 0),
            (["--text", "oe@example.com", "--ignore-case", "--within-words"], 2),
            (["--status", "5xx", "--writes"], 2),
            (["--user", "api_key/bob", "--for", "orders", "--target", "orders/v1/notes"], 2),
            (["--id", link], 1),
            (["--until", "1h"], 0),
            (["--member", "ada"], 0),
        ]:
            with self.subTest(filters):
                before = self.calls()
                planned = {(it["node"], it["entry"]) for it in self.plan(*filters)["messages"]}
                self.assertEqual(len(planned), count)
                alone = running.cmtpd("erase", "--forget", "--dry-run", "--json", "--this-node", *filters)
                number = self.number(running)
                self.assertEqual({(number, it["entry"]) for it in json.loads(alone.stdout)["messages"]}, {it for it in planned if it[0] == number})
                self.assertIn(f"messages to erase: {count}", self.fleet("erase", *filters, code=1).stderr)
                self.assertEqual(self.calls(), before)
                self.fleet("erase", *filters, "--yes")
                self.finish()
                self.assertEqual(before - self.calls(), planned)
                self.assertEqual(self.status()["erasures"][-1]["messages"], count)
        self.assertEqual(len(self.calls()), 7)
        self.assertEqual(self.cmtp("audit", "search", running.data, "--text", "ZOE@example.com").stdout, "")
        for filters in [], ["--of", "api_key/ada"], ["--of", running.did], ["--text", " "], ["--id", "12ab"], ["--ignore-case"]:
            self.fleet("erase", *filters, "--yes", code=2)
        self.audit()

    def test_a_message_that_was_not_searched_is_named(self):
        # [ERA-10] [FLT-11]
        [node] = self.start(1)
        unreadable_call(node, self.ada)
        self.restart(node)
        self.assertEqual(len(self.plan("--text", "zoe@example.com", code=1)["unsearched"]), 1)
        self.assertIn("could not be fully searched", self.fleet("erase", "--text", "zoe@example.com", "--yes", code=1).stderr)
        self.finish()
        self.wait_for_problems()
        node.line.cut()
        unreadable_call(node, self.ada)
        self.fleet("erase", "--text", "zoe@example.com", "--yes", code=1)
        node.line.mend()
        self.finish()
        self.wait_for_problems("could not be fully searched: 1/")
        self.assertEqual(len(self.status()["erasures"][-1]["unsearched"]), 1)
        # The status shows ten erasures, and any older one with such a notice.
        for _ in range(10):
            self.fleet("erase", "--user", "api_key/nobody", "--yes")
        self.wait_until_closed()
        self.assertIn("could not be fully searched: 1/", self.fleet("status", code=1).stderr)

    def test_an_order_waits_for_an_open_call_and_spares_later_ones(self):
        # [FLT-11]
        [node] = self.start(1)
        stream = node.open_stream(self.ada)
        node.call(self.bob, b"private")
        self.fleet("erase", "--text", "private", "--yes")
        [order] = self.erasure_orders()
        self.assertLess(json.loads(self.storage.request("GET", order))["filter"]["until"], (time.time() + 61) * 1e6)
        self.wait_for_problems("an erasure waits", "has not done erasure")
        Orders.go_on.set()
        stream.read()
        self.finish()
        self.assertEqual((self.texts("private"), self.status()["erasures"][-1]["messages"]), (0, 2))

    def test_an_order_ends_by_the_clock_of_each_node(self):
        # [FLT-11]
        ahead, retired, exact = (self.add_node() for _ in range(3))
        self.certify(ahead.launch(**self.clock("+10m")), retired.launch(**self.clock("+10m")), exact.launch())
        for node in self.nodes:
            node.call(self.ada, b"private")
        retired.stop()
        self.fleet("retire", retired.name, "--yes")
        ahead.line.cut()
        ahead.call(self.ada, b"private, and not archived")
        self.fleet("erase", "--text", "private", "--yes")
        [order] = self.erasure_orders()
        order = json.loads(self.storage.request("GET", order))
        ahead.line.mend()
        self.finish()
        self.assertEqual((self.texts("private"), self.status()["erasures"][-1]["messages"]), (0, 4))
        self.assertLess(order["ends"][self.number(exact) - 1], (time.time() + 62) * 1e6)

    def test_a_search_of_a_retired_node_continues_within_a_message(self):
        # [FLT-8]
        [node] = self.start(1)
        stream = node.open_stream(self.ada)
        for _ in range(3):
            count = len(self.storage.list(f"records/{node.directory}/recent/"))
            node.call(self.bob, b"kept")
            until("it has a part", lambda count=count: len(self.storage.list(f"records/{node.directory}/recent/")) > count)
        Orders.go_on.set()
        stream.read()
        node.stop()
        self.fleet("retire", "1", "--yes")
        self.fleet("erase", "--text", "private", "--yes")
        put_back = self.remove(self.storage.list(f"keys/{node.directory}/recent/")[-1])
        self.assertIn("put it back", self.maintain(code=1).stderr)
        put_back()
        self.assertIn("done on every node: 1 messages", self.maintain().stdout)
        self.assertEqual([self.texts(it) for it in ("private", "first", "kept")], [0, 0, 3])
        self.audit()


class Credentials(Fleet):
    AUTH = "api"

    def test_the_preview_has_the_credentials_of_an_apis_user(self):
        # [DOR-38]
        named, other = self.start(2)
        send(named.port, "/as/acme", "sk_1", b"private")
        send(other.port, "/fail", "sk_1", b"private")
        send(other.port, "/fail", "sk_2", b"kept")
        self.restart(named, other)
        for filters in [], ["--writes"]:
            shown = self.fleet("erase", "--user", "api/acme", *filters, "--dry-run").stdout
            self.assertRegex(shown, r"(?s)messages to erase: 2\n.*included without a name.*: credential/")
        self.fleet("erase", "--user", "api/acme", "--writes", "--yes")
        self.wait_for_problems()
        self.assertEqual((self.texts("private"), self.texts("kept")), (0, 1))
