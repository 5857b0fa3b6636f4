"""A block reaches every node of a fleet."""

import contextlib
import http.client

from fleets import Fleet
from storage import until


class Blocks(Fleet):
    def test_a_block_reaches_running_stopped_and_new_nodes(self):
        # [FLT-17] [FLT-20]
        running, stopped = self.start(2)
        for place in ("--config", running.config), ("--data", running.data):
            for command in ("member", "remove", "api_key/ada"), ("api-key", "remove", "ada"), ("erase", "--forget", "--yes", "--user", "api_key/ada"):
                self.assertIn(f"only one node of {self.pin}", self.run_program("cmtpd", *command, *place, code=1).stderr)
        stream = running.open_stream(self.ada)
        stopped.stop()
        self.assertIn("on every node", self.fleet("block", "api_key/ada").stdout)
        self.assertEqual(self.statuses(running), [403, 200])
        with contextlib.suppress(http.client.IncompleteRead, ConnectionError):
            self.assertNotIn(b"last", stream.read())
        nodes = [running, stopped.start(), *self.start(1)]
        for node in nodes:
            self.assertEqual(self.statuses(node), [403, 200])
        self.wait_for_problems()
        self.assertEqual((self.status()["blocked"], self.status()["erasures"]), (1, []))
        stopped.stop()
        self.fleet("block", "api_key/ada", "--lift")
        stopped.start()
        for node in nodes:
            self.assertEqual(self.statuses(node), [200, 200])
        self.audit()

    def test_other_ids_for_users_lift_no_block(self):
        # [ISS-33] One node is new, and the other has missed the block.
        def launch(node, more):
            plain = node.config.read_text().split("[[issuer]]")[0]
            table = 'name = "corp"\niss = "https://login.example"\naudience = "api"\nalgorithms = ["EdDSA"]'
            node.config.write_text(f'{plain}\n[[issuer]]\n{table}\njwks = "http://127.0.0.1:{self.api_port}/jwks"\n{more}')
            return node.launch()

        running, stopped = (launch(self.add_node(), "") for _ in range(2))
        self.certify(running, stopped)
        stopped.stop()
        self.fleet("block", "corp/ada")
        self.certify(launch(self.add_node(), ""))
        cure = 'removals-cover = "corp/email"'
        changed = [launch(node, 'user = "email"') for node in (stopped, self.add_node())]
        until("both are rejected", lambda: self.maintain(code=None) and all(cure in it.log.read_text() for it in changed))
        for node in changed:
            self.assertFalse(node.health().startswith("ok"))
            node.stop()
        self.certify(*(launch(node, f'user = "email"\n{cure}') for node in changed))

    def test_a_node_that_has_not_confirmed_is_named(self):
        # [FLT-17]
        cut, other = self.start(2)
        cut.line.cut()
        self.assertIn("api-0 has not confirmed", self.fleet("block", "api_key/ada", code=1).stderr)
        self.assertEqual(self.statuses(other), [403, 200])
        self.assertIn("api-0", self.fleet("status", code=1).stderr)
        cut.line.mend()
        self.wait_for_problems()
        self.assertEqual(self.statuses(cut), [403, 200])

    def test_a_new_node_does_not_serve_without_the_list(self):
        # [FLT-17] [FLT-18]
        [first] = self.start(1)
        self.fleet("block", "api_key/ada")
        first.stop()
        self.remove(*self.storage.list(f"keys/{self.prefix}/fleet/orders/"))
        new = self.add_node().launch()
        until("the job has certified it", lambda: self.maintain(code=None) and self.status()["nodes"][-1]["number"] == 2)
        until("it says why it waits", lambda: "blocked users is missing" in self.fleet("status", code=1).stderr and "blocked users" in new.log.read_text())
        self.assertRaises(ConnectionRefusedError, new.call, self.ada)
        self.certify(first.start(), new)
        self.assertEqual(self.statuses(new), [403, 200])

    def test_a_block_outlasts_an_erasure_and_so_does_a_single_nodes_removal(self):
        # [FLT-17]
        node = self.add_node()
        config = node.config.read_text()
        node.configure("")
        node.start().cmtpd("member", "remove", "api_key/bob")
        node.stop()
        node.config.write_text(config)
        self.certify(node.launch())
        [other] = self.start(1)
        self.assertEqual(self.statuses(other), [200, 403])
        node.call(self.ada, b"private")
        self.assertIn("cmtpd fleet block", node.cmtpd("member", "remove", "api_key/ada", "--this-node", code=1).stderr)
        self.fleet("block", "api_key/ada")
        self.fleet("erase", "--text", "private", "--yes")
        self.wait_for_problems()
        self.assertIn("done on every node: 1 messages", self.maintain().stdout)
        node.stop()
        self.assertEqual(self.statuses(node.start()), [403, 403])
        self.assertEqual(self.status()["blocked"], 2)
        self.fleet("block", "api_key/bob", "--lift")
        self.assertEqual([self.statuses(it) for it in (node, other)], [[403, 200]] * 2)
        self.assertIn("has not blocked", self.fleet("block", "api_key/adda", "--lift", code=1).stderr)
        self.assertIn("only the API", self.fleet("block", "api/acme", code=1).stderr)
