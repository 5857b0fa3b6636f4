"""The console of a fleet, which shows the calls of all nodes."""

import csv
import http.client
import io
import json
import queue
import random
import threading
import time
import zipfile
from urllib.parse import urlencode

from fleets import Fleet, short_silence
from scene import Orders, Response
from storage import until


class Console(Fleet):
    def setUp(self):
        super().setUp()
        self.staff = self.run_program("cmtpd", "api-key", "add", "staff", "--group", "console", "--file", self.folder / "console.json").stdout.strip()

    def add_node(self):
        node = super().add_node()
        node.config.write_text('console = "console.test"\n' + node.config.read_text())
        (self.folder / f"{node.name}.secret/console.json").symlink_to(self.folder / "console.json")
        return node

    def open(self, node, path, key=None, **query):
        connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)
        self.addCleanup(connection.close)
        headers = {"authorization": f"Bearer {key or self.staff}", "host": "console.test"}
        connection.request("GET", f"{path}?{urlencode(query)}", headers=headers)
        return connection.getresponse()

    def get(self, *arguments, **query):
        response = self.open(*arguments, **query)
        return Response(response.status, None, response.read())

    def page(self, node, path="/orders/calls", key=None, **query):
        response = self.get(node, path, key, **query)
        self.assertEqual(response.status, 200, response.body)
        page = json.loads(response.body)
        room = query.get("limit", 50) - len(page.get("calls", []))
        # On a busy machine, a page ends after a second.
        if page.get("cursor") and room:
            rest = self.page(node, path, key, **{**query, "cursor": page["cursor"], "limit": room})
            return {**rest, "calls": page["calls"] + rest["calls"], "erased": page.get("erased", 0) + rest.get("erased", 0)}
        return page

    def calls(self, nodes, *arguments, **query):
        """Returns the calls of all pages, each from the next node."""
        calls, cursor = [], {}
        for turn in range(1000):
            page = self.page(nodes[turn % len(nodes)], *arguments, **query, **cursor)
            calls += page["calls"]
            if not page["cursor"]:
                return calls
            cursor = {"cursor": page["cursor"]}
        raise AssertionError("the pages do not end")

    def missing(self, node, **query):
        page = self.page(node, **query)
        self.assertEqual(page["complete"], not page["missing_nodes"])
        return [(it["name"], it["reason"]) for it in page["missing_nodes"]]

    def settle(self, *nodes):
        for node in nodes or self.nodes:
            node.wait_for_archive()

    def fill(self, node, parts=1):
        for _ in range(5 * parts):
            node.call(self.bob, b"x" * 500_000)

    def stored(self, node, directory):
        return self.storage.list(f"records/{node.directory}/{directory}/")

    def wait_for_summaries(self, node):
        node.wait_for_archive()
        until("each part has a summary", lambda: len(self.stored(node, "summaries-3")) == len(self.stored(node, "records")))
        return self.stored(node, "summaries-3")

    def downloaded(self, node, **query):
        before = node.line.downloaded
        return self.calls([node], **query), node.line.downloaded - before

    def verify(self, content):
        self.assertIn("authentic", self.cmtp("verify", self.save(Response(200, None, content)), "--pin", self.pin).stdout)


class Lists(Console):
    def test_every_node_selects_the_calls_that_a_search_of_the_archive_does(self):
        # [LOK-12] [LOK-13]
        nodes = self.start(3)
        chance = random.Random(87)
        stream = nodes[1].open_stream(self.ada)
        for step in range(120):
            node = chance.choice(nodes)
            if step % 5:
                node.call(chance.choice([self.ada, self.bob]), chance.choice([None, b"order 7", b"order 8"]))
            else:
                node.get("/fail", self.ada)
            if step % 30 == 10:
                self.fill(nodes[step // 30 % 2])
            if step % 10 == 0:
                node.wait_for_archive()
        Orders.go_on.set()
        stream.read()
        self.assertEqual(nodes.pop().stop(), 0)
        self.fleet("retire", "api-2", "--yes")
        summaries = [it for node in nodes for it in self.wait_for_summaries(node)]
        self.assertGreaterEqual(len(summaries), 4)
        everything = self.calls(nodes, limit=1000)
        times = [it["time"] for it in everything]
        self.assertEqual((len(times), times), (141, sorted(times, reverse=True)))
        self.assertEqual([it["outcome"] for it in everything if it["path"] == "/stream"], [None])
        choices = {
            "user": ["api_key/ada", "api_key/bob"],
            "method": ["GET", "POST"],
            "status": ["5xx", "200"],
            "text": ["order 7", "data: last"],
            "since": times[40:],
            "until": times[:40],
        }
        filters = [{name: chance.choice(choices[name]) for name in chance.sample(list(choices), 2)} for _ in range(8)]
        expected = []
        for own in filters:
            options = [it for name, value in own.items() for it in (f"--{name}", value)]
            found = {it["message_id"].replace("-", "") for it in self.search("--target", "orders/**", *options)}
            expected.append([it for it in everything if it["id"].replace("-", "") in found])
            self.assertEqual(len(found), len(expected[-1]))
        self.assertTrue(sum(map(bool, expected)) >= 5, filters)
        self.assertEqual([self.calls(nodes, limit=17, **it) for it in filters], expected)
        usage = self.page(nodes[0], "/orders/usage")
        self.assertEqual((sum(it["calls"] for it in usage["usage"]), usage["complete"]), (141, True))
        for node in nodes:
            node.line.cut(rb"^PUT /\S+/summaries-3/")
        self.remove(*summaries[1:])
        self.storage.request("PUT", summaries[0], b"damaged")
        self.assertEqual([self.calls(nodes, limit=40, **it) for it in filters], expected)

    def test_a_customer_gets_only_their_own_calls_and_proofs_from_all_nodes(self):
        # [LOK-5] [LOK-12]
        first, second = self.start(2)
        for node in first, second:
            node.cmtpd("policy", "allow", "console/orders/my", "--group", "api_key/orders")
        for node in first, second, second:
            node.call(self.ada, b"of ada")
            node.call(self.bob, b"of bob")
        self.settle()
        own = self.calls([first, second], "/orders/my/calls", self.ada, limit=1)
        self.assertEqual([it["user"] for it in own], ["api_key/ada"] * 3)
        for call in self.calls([first]):
            proof = self.get(first, f"/orders/my/proofs/{call['name']}", self.ada)
            self.assertEqual(proof.status, 200 if call in own else 404)
        bundle = zipfile.ZipFile(io.BytesIO(self.get(first, "/orders/my/proofs", self.ada).body))
        self.assertEqual(bundle.namelist(), [f"{it['name']}.cmtp" for it in own] + ["calls.csv"])
        for name in bundle.namelist()[:-1]:
            self.verify(bundle.read(name))
        self.settle()
        looks = self.calls([second], "/console/calls", user="api_key/ada")
        self.assertIn("/orders/my/proofs", [it["path"] for it in looks])

    def test_a_call_opens_at_another_node_before_it_is_archived(self):
        first, second = self.start(2)
        first.line.cut(rb"^PUT /\S+/checkpoint")
        first.call(self.ada, b"new")
        [call] = self.page(first)["calls"]
        threading.Timer(1, first.line.mend).start()
        self.verify(self.get(second, f"/orders/proofs/{call['name']}", user=call["user"]).body)

    def test_proofs_are_valid_from_before_and_after_a_restore(self):
        first, second = self.start(2)
        first.cmtpd("keys", "export-root", self.folder / "root.key", "--no-passphrase")
        for backup in "first", "second":
            first.call(self.ada, b"before")
            self.fill(first)
            first.cmtpd("backup", self.folder / backup)
            self.assertEqual(first.stop(), 0)
            first.cmtpd("restore", self.folder / backup, "--root", self.folder / "root.key")
            first.start()
        first.call(self.ada, b"after")
        self.settle()
        bundle = zipfile.ZipFile(io.BytesIO(self.get(second, "/orders/proofs", user="api_key/ada").body))
        self.assertEqual(len(bundle.namelist()), 4)
        for name in bundle.namelist()[:-1]:
            self.verify(bundle.read(name))


class Live(Console):
    def follow(self, node, cursor):
        """Returns a queue of lines, which continues at the last cursor as the page does."""
        lines = queue.Queue()

        def read(cursor):
            try:
                while True:
                    for line in map(json.loads, self.open(node, "/orders/calls", live="true", cursor=cursor)):
                        cursor = line.get("cursor", cursor)
                        if "call" in line:
                            lines.put(line["call"])
            except (OSError, ValueError, AttributeError, http.client.HTTPException):
                pass

        threading.Thread(target=read, args=[cursor], daemon=True).start()
        return lines

    def test_new_calls_of_all_nodes_arrive_also_from_one_that_joins(self):
        # [LOK-12]
        first, second = self.start(2)
        second.call(self.bob)
        self.settle()
        cursor = self.page(first)["live"]
        first.get("/early", self.ada)
        calls = self.follow(second, cursor)
        self.assertEqual(calls.get(timeout=60)["path"], "/early")
        second.get("/own", self.ada)
        self.assertEqual(calls.get(timeout=60)["path"], "/own")
        stream = first.open_stream(self.ada)
        opened = calls.get(timeout=60)
        Orders.go_on.set()
        stream.read()
        ended = calls.get(timeout=60)
        self.assertEqual((opened["outcome"], ended["outcome"], ended["name"]), ("open", None, opened["name"]))
        [third] = self.start(1)
        third.get("/joined", self.ada)
        self.assertEqual(calls.get(timeout=60)["path"], "/joined")

    def test_a_cursor_includes_a_node_that_has_come_and_gone(self):
        [first] = self.start(1)
        cursor = self.page(first)["live"]
        [second] = self.start(1)
        second.get("/brief", self.ada)
        self.assertEqual(second.stop(), 0)
        self.fleet("retire", "api-1", "--yes")
        self.restart(first)
        self.assertEqual(self.follow(first, cursor).get(timeout=60)["path"], "/brief")


class Summaries(Console):
    def test_a_list_reads_little_and_an_erasure_leaves_no_summary_readable(self):
        # [LOK-10] [LOK-13]
        first, second = self.start(2)
        first.get("/private", self.ada)
        self.fill(first, 2)
        summaries = self.wait_for_summaries(first)
        self.calls([second])
        calls, size = self.downloaded(second)
        self.assertEqual((len(calls), calls[-1]["path"]), (11, "/private"))
        self.assertLess(size, 500_000)
        first.get("/recent", self.ada)
        self.settle()
        self.assertEqual(len(self.calls([second], user="api_key/ada")), 2)
        old = self.storage.request("GET", summaries[0])
        self.assertNotIn(b"private", old)
        first.line.cut(rb"^PUT /\S+/summaries-3/")
        # The storage's times have whole seconds.
        time.sleep(1)
        self.api_key("remove", "ada")
        self.distribute_keys()
        self.erase_ada("--for", "orders")
        self.wait_until_closed()
        self.assertEqual(self.storage.request("GET", summaries[0]), old)
        page = self.page(second)
        self.assertEqual({it["user"] for it in page["calls"]}, {"api_key/bob"})
        self.assertGreaterEqual(page["erased"], 2)
        self.assertEqual(self.get(second, f"/orders/proofs/{calls[-1]['name']}", user="api_key/ada").status, 410)
        first.line.mend()
        until("the summary is replaced", lambda: self.storage.request("GET", summaries[0]) != old)
        calls, size = self.downloaded(second)
        self.assertEqual(calls, page["calls"])
        self.assertLess(size, 500_000)
        self.assertNotIn("summar", self.audit().stderr)

    def test_an_erasure_with_a_crash_reaches_the_summaries_and_the_looks_of_all_nodes(self):
        # [LOK-9] [LOK-10] [LOK-13]
        first, second, retired = self.start(3)
        for node in second, retired:
            node.get("/private", self.ada)
            self.fill(node)
            self.wait_for_summaries(node)
        self.assertEqual(retired.stop(), 0)
        self.fleet("retire", "api-2", "--yes")
        self.assertEqual(len(self.calls([second], user="api_key/ada")), 2)
        self.api_key("remove", "ada")
        self.distribute_keys(first, second)
        is_killed = threading.Event()
        second.line.before = (rb"PUT /keys/\S+/nodes/[^/]+/keys/", lambda: (second.kill(), is_killed.set()))
        erasing = threading.Thread(target=self.erase_ada, args=["--for", "orders"], kwargs={"code": None})
        erasing.start()
        until("the node is killed during the erasure", is_killed.is_set)
        second.start()
        erasing.join()
        self.wait_until_closed()
        for node in first, second:
            shown = json.dumps([self.calls([node]), self.calls([node], "/console/calls")])
            self.assertNotRegex(shown, "api_key/ada|private")
        stored = [self.storage.request("GET", it) for it in self.objects()] + [it.read_bytes() for it in second.data.rglob("*") if it.is_file()]
        self.assertFalse([it for it in stored if b"/private" in it])

    def test_a_node_writes_lost_summaries_again_and_deletes_strays(self):
        # [LOK-13]
        [node] = self.start(1)
        self.fill(node, 3)
        summaries = self.wait_for_summaries(node)
        self.remove(summaries[0])
        self.storage.request("PUT", summaries[0][:-1] + "1", b"stray")
        until("the summaries are as before", lambda: self.stored(node, "summaries-3") == summaries)

    def test_bytes_from_the_storage_count_towards_the_daily_limit(self):
        first, second = self.start(2)
        self.fill(first, 2)
        self.wait_for_summaries(first)
        second.config.write_text(second.config.read_text().replace("1000000000000", "3000000"))
        self.restart(second)
        # On a busy machine, a page ends before it has downloaded much.
        cursor = None
        for _ in range(100):
            response = self.get(second, "/orders/calls", text="absent", **({"cursor": cursor} if cursor else {}))
            if response.status != 200:
                break
            cursor = json.loads(response.body)["cursor"]
        self.assertEqual(response.status, 429, response.body)


class MissingNodes(Console):
    def check_downloads(self, node, note):
        for path, query in ("/orders/calls", {"format": "csv"}), ("/orders/proofs", {}):
            rejected = self.get(node, path, **query)
            self.assertEqual(rejected.status, 409)
            self.assertIn(note, rejected.body.decode())
        rows = list(csv.DictReader(io.StringIO(self.get(node, "/orders/calls", format="csv", partial="true").body.decode())))
        self.assertIn(note, rows[-1]["note"])
        return len(rows) - 1

    @short_silence
    def test_lists_name_a_silent_node_and_then_a_lost_one(self):
        # [LOK-8] [LOK-12]
        first, second, third = self.start(3)
        second.call(self.ada)
        self.settle()
        self.assertEqual(third.stop(), 0)
        self.assertEqual(self.missing(first), [])
        second.kill()
        until("the node is silent", lambda: self.missing(first) == [("api-1", "silent")])
        self.assertEqual(self.check_downloads(first, "api-1 (silent)"), 1)
        self.retire_once_silent("api-1")
        until("the node is lost", lambda: self.missing(first) == [("api-1", "lost")])
        self.assertEqual(self.check_downloads(first, "api-1 (lost)"), 1)
        self.assertFalse(self.page(first, "/orders/usage")["complete"])
        page = self.page(first, limit=1)
        while page["cursor"]:
            page = self.page(first, cursor=page["cursor"])
        self.assertEqual((page["complete"], len(page["missing_nodes"])), (False, 1))
        self.assertEqual(self.missing(first, until="2020-01"), [])
        until("a later period is complete", lambda: self.missing(first, since="1s") == [])

    def test_lists_name_a_node_with_trouble_or_damage_and_fail_without_the_storage(self):
        # [LOK-8] [LOK-12]
        first, second = self.start(2)
        first.call(self.ada)
        self.fill(second)
        self.wait_for_summaries(second)
        second.line.cut(rb"^PUT /\S+/records/")
        second.call(self.ada)
        until("the node has trouble", lambda: self.missing(first) == [("api-1", "trouble")])
        second.line.mend()
        self.assertEqual(second.stop(), 0)
        self.assertEqual(self.missing(first), [])
        put_back = self.remove(self.storage.list(f"keys/{second.directory}/keys/")[0])
        self.assertEqual(self.missing(first), [("api-1", "damaged")])
        self.assertIn("api-1 (damaged)", self.get(first, "/orders/proofs").body.decode())
        lines = self.open(first, "/orders/calls", live="true", cursor=f"1_{self.number(second)}-0")
        until("the stream names the node", lambda: json.loads(lines.readline()).get("missing_nodes"))
        put_back()
        first.line.cut()
        for path in "calls", "usage", "proofs":
            self.assertEqual(self.get(first, f"/orders/{path}").status, 503)

    def test_older_and_stray_objects_hide_no_call(self):
        # [ARC-8] [ARC-12] [LOK-12]
        first, second = self.start(2)
        self.settle()
        checkpoint = f"records/{second.directory}/checkpoint"
        old = self.storage.request("GET", checkpoint)
        self.fill(second)
        self.wait_for_summaries(second)
        self.assertEqual(second.stop(), 0)
        new = self.storage.request("GET", checkpoint)
        self.storage.request("PUT", checkpoint, old)
        self.assertEqual(self.missing(first), [("api-1", "damaged")])
        self.storage.request("PUT", checkpoint, new)
        self.fleet("retire", "api-1", "--yes")
        self.storage.request("PUT", checkpoint, old)
        for place, directory in ("keys", "recent/keys"), ("records", "summaries-3"):
            self.storage.request("PUT", f"{place}/{second.directory}/{directory}/{1 << 40:020}-{0:020}", b"stray")
        until("the node has read the roster", lambda: self.missing(first) == [])
        self.assertEqual(len(self.calls([first])), 5)

    def test_a_retired_node_without_an_archive_spoils_only_its_own_time(self):
        first, second = self.start(2)
        second.call(self.ada)
        self.assertEqual(second.stop(), 0)
        self.fleet("retire", "api-1", "--yes")
        self.remove(*[it for it in self.objects() if second.directory in it])
        until("the node has read the roster", lambda: self.missing(first) == [("api-1", "damaged")])
        until("a later period is complete", lambda: self.missing(first, since="1s") == [])

    def test_a_node_that_catches_up_is_named(self):
        # [LOK-12]
        first, second = self.start(2)
        self.settle()
        second.line.cut(rb"^PUT /\S+/claim")
        second.call(self.ada)
        second.kill()
        second.line.mend()
        second.line.stalled = rb"PUT /\S+/checkpoint"
        second.start(**self.clock("+1m"))
        report = f"keys/{second.directory}/report"
        until("the node says so", lambda: b'"is_behind":true' in self.storage.request("GET", report))
        self.assertEqual(self.missing(first), [("api-1", "trouble")])

    @short_silence
    def test_a_revoked_node_has_only_the_calls_under_the_rosters_checkpoint(self):
        # [FLT-6] [LOK-12]
        first, second = self.start(2)
        second.get("/listed", self.ada)
        self.settle()
        before = set(self.objects())
        checkpoint = f"records/{second.directory}/checkpoint"
        listed = self.storage.request("GET", checkpoint)
        second.get("/by-a-thief", self.ada)
        self.assertEqual(second.stop(), 0)
        # The thief uploads these after the revocation.
        upload = self.remove(checkpoint, *[it for it in self.objects() if it not in before and second.directory in it])
        self.storage.request("PUT", checkpoint, listed)
        self.fleet("retire", "api-1", "--revoke", "--yes")
        upload()
        until("the node is revoked", lambda: self.missing(first) == [("api-1", "revoked")])
        self.assertEqual([it["path"] for it in self.calls([first])], ["/listed"])
