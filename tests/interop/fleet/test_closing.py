"""The maintenance job is interrupted while it does or closes an erasure."""

import json
import threading

from fleets import Fleet
from scene import Orders, send
from storage import until


class Closing(Fleet):
    def test_an_erasure_keeps_its_result_whichever_write_fails(self):
        # [FLT-11] [FLT-21]
        [node] = self.start(1)
        steps = [rb"^PUT \S*/fleet/outcome ", rb"^PUT \S*/fleet/roster-copy "]
        for step in range(len(steps)):
            node.call(self.ada, b"private %d" % step)
        node.stop()
        self.fleet("retire", "1", "--yes")
        for step, blocked in enumerate(steps):
            with self.subTest(blocked=blocked):
                order = json.loads(self.fleet("erase", "--text", f"private {step}", "--yes", "--json").stdout)["erasure"]
                # The roster that closes it follows this request.
                node.line.before = (rb"^PUT \S*/fleet/orders/", lambda blocked=blocked: node.line.cut(blocked))
                self.maintain(code=1, environment=node.environment)
                node.line.mend()
                # A status that has read the previous roster needs the order or the outcome.
                self.assertIn(f"keys/{self.prefix}/fleet/orders/{order}", self.erasure_orders())
                for _ in range(2):
                    self.assertEqual([it["messages"] for it in self.status()["erasures"] if it["id"] == order], [1])
                    self.assertNotIn("lost its order", self.fleet("status", code=None).stderr)
                    self.assertNotIn(order[:8], self.maintain().stdout)

    def test_the_first_run_after_a_loss_records_the_erasure_that_it_closes(self):
        # [FLT-21]
        self.start(1)
        self.remove(f"keys/{self.prefix}/fleet/outcome")
        order = json.loads(self.fleet("erase", "--text", "private", "--yes", "--json").stdout)["erasure"]
        self.wait_for_problems()
        self.assertIn(order[:8], self.maintain().stdout)
        orders = self.storage.list(f"keys/{self.prefix}/fleet/orders/")
        self.assertIn(order.encode(), b"".join(self.storage.request("GET", it) for it in orders))


class Paused(Fleet):
    AUTH = "api"

    def test_a_pass_restarts_without_an_order_that_is_gone(self):
        # [FLT-8] [FLT-11]
        [node] = self.start(1)
        for name in "ada", "carl", "dora":
            send(node.port, f"/as/{name}", f"sk_{name}", b"early")
        # The pass stops before the API has had the chance to name this call's user.
        slow = threading.Thread(target=send, args=(node.port, "/slow", None, b"early"))
        slow.start()
        until("they are in parts", lambda: self.texts("early") == 4)
        early = self.storage.list(f"keys/{node.directory}/recent/")
        Orders.go_on.set()
        slow.join()
        send(node.port, "/as/dora", "sk_dora", b"late")
        node.stop()
        self.fleet("retire", "1", "--yes")
        self.maintain()
        late = [it for it in self.storage.list(f"keys/{node.directory}/recent/") if it not in early]
        for gone, other, count, is_cancelled in ("api/ada", "anonymous", 1, True), ("api/carl", "api/dora", 2, False):
            with self.subTest(is_cancelled=is_cancelled):
                ids = [json.loads(self.fleet("erase", "--user", it, "--yes", "--json").stdout)["erasure"] for it in (gone, other)]
                put_back = self.remove(*late)
                self.assertIn("put it back", self.maintain(code=1).stderr)
                put_back()
                self.remove(f"keys/{self.prefix}/fleet/orders/{ids[0]}")
                if is_cancelled:
                    self.fleet("recover", "--yes")
                self.assertIn(f"{ids[1][:8]} is done on every node: {count} messages", self.maintain().stdout)
                self.assertEqual(self.search("--user", other), [])
