"""A fleet merges the copies of its roster, whichever of them has lost a fact."""

import itertools

from fleets import Fleet, short_silence
from storage import until


class Merge(Fleet):
    def snapshot(self, part):
        """Returns a function that puts back the objects with `part` in their path, and deletes the later ones."""
        earlier = {it: self.storage.request("GET", it) for it in self.objects() if part in it}

        def put_back():
            self.remove(*(it for it in self.objects() if part in it))
            for item in earlier.items():
                self.storage.request("PUT", *item)

        return put_back

    def run_job_beyond(self, number):
        while self.status()["roster"] <= number:
            self.maintain(code=None)

    def stored(self, node, text):
        return self.cmtp("audit", "search", node.data, "--text", text, "--json").stdout.count("\n")

    def test_an_erasure_that_only_a_stopped_node_knows_returns(self):
        # [FLT-21]
        unaware, informed = nodes = self.start(1) + self.start(1)
        self.api_key("add", "carl")
        self.api_key("remove", "carl")
        for is_done, part in itertools.product((True, False), ("/fleet/roster", "/fleet/")):
            with self.subTest(is_done=is_done, part=part):
                key = self.api_key("add", "carl", "--same-user").stdout.strip()
                self.distribute_keys()
                for node in nodes:
                    until("it knows the key", lambda node=node, key=key: node.get("/", key).status == 200)
                    node.call(key, b"private")
                unaware.stop()
                self.api_key("remove", "carl")
                self.distribute_keys(*(nodes if is_done else [unaware]))
                put_back = self.snapshot(part)
                self.fleet("erase", "--user", "api_key/carl", "--yes")
                self.wait_for_problems("api-0 (node 1) has not done", *([] if is_done else ["an erasure waits", "api-1 (node 2)"]))
                informed.stop()
                number = self.status()["roster"]
                put_back()
                self.distribute_keys()
                self.run_job_beyond(number)
                unaware.start()
                self.certify(informed.launch())
                self.wait_until_closed()
                self.assertEqual([self.stored(it, "private") for it in nodes], [0, 0])

    def test_a_closed_erasure_never_takes_later_calls(self):
        # [FLT-21]
        [node] = self.start(1)
        node.call(self.bob, b"earlier")
        self.api_key("remove", "bob")
        self.distribute_keys()
        self.fleet("erase", "--user", "api_key/bob", "--yes")
        put_back = self.snapshot("/fleet/")
        roster = self.storage.request("GET", f"records/{self.prefix}/fleet/roster")
        orders = {it: self.storage.request("GET", it) for it in self.erasure_orders()}
        self.wait_until_closed()
        self.bob = self.api_key("add", "bob", "--same-user").stdout.strip()
        self.distribute_keys()
        self.restart(node)
        node.call(self.bob, b"later")
        self.api_key("remove", "bob")
        self.distribute_keys()

        def offer():
            self.remove(f"keys/{self.prefix}/fleet/outcome")
            for item in *orders.items(), (f"keys/{node.directory}/roster", roster):
                self.storage.request("PUT", *item)

        for replay in offer, put_back:
            node.stop()
            number = self.status()["roster"]
            replay()
            self.run_job_beyond(number)
            self.certify(node.launch())
            self.wait_until_closed()
            self.assertEqual((self.stored(node, "earlier"), self.stored(node, "later")), (0, 1))

    def test_an_erasure_without_its_order_holds_up_nothing(self):
        # [FLT-11] [FLT-21]
        node, retired = self.start(2)
        for it in node, retired:
            it.call(self.bob, b"private")
            it.stop()
        self.fleet("retire", retired.name, "--yes")
        self.fleet("erase", "--text", "private", "--yes")
        self.remove(*self.erasure_orders())
        node.start()
        self.assertIn("has lost its order", self.fleet("status", code=1).stderr)
        self.fleet("erase", "--text", "private", "--yes")
        until("the repetition is done", lambda: "done on every node: 2 messages" in self.maintain().stdout)
        self.assertIn("is cancelled", self.fleet("recover", code=1).stderr)
        self.assertIn("must be repeated", self.fleet("recover", "--yes").stderr)
        self.restart(node)
        self.wait_for_problems()
        self.assertEqual(len(self.status()["erasures"]), 1)

    @short_silence
    def test_a_node_that_a_recovery_lacked_is_named_for_the_erasures_since(self):
        # [FLT-22]
        [first] = self.start(1)
        first.stop()
        [late] = self.start(1)
        late.call(self.bob, b"private")
        late.stop()
        self.empty()
        first.launch()
        until("it offers its copy", lambda: f"keys/{first.directory}/roster" in self.objects())
        self.fleet("recover", "--yes")
        self.certify(first)
        # A new node takes its name, as in a StatefulSet.
        self.nodes.remove(late)
        for path in late.data, late.config, self.folder / "api-1.secret":
            path.rename(f"{path}.late")
        [namesake] = self.start(1)
        self.fleet("erase", "--text", "private", "--yes")
        self.wait_until_closed()
        namesake.stop()
        namesake.data.rename(f"{namesake.data}.new")
        for path in late.data, late.config:
            path.with_name(f"{path.name}.late").replace(path)
        self.certify(late.launch())
        until("it has refilled its archive", lambda: self.maintain(code=None).returncode == 0)
        self.wait_for_problems("api-1 (node 3) may have missed erasures")
        self.assertIn("pass the number", self.fleet("retire", "api-1", "--yes", code=1).stderr)
        self.fleet("retire", "2", "--yes")
        self.fleet("erase", "--text", "private", "--yes")
        self.wait_until_closed()
        self.fleet("recover", "--yes")
        self.wait_for_problems()
        self.assertEqual(self.stored(late, "private"), 0)

    @short_silence
    def test_a_copy_that_arrives_during_a_run_starts_no_new_roster(self):
        # [FLT-18]
        stopped, running = self.start(2)
        stopped.stop()
        self.empty(blocked=rb"^PUT \S*/(orders|roster) ")
        until("it has reported", lambda: f"keys/{running.directory}/report" in self.objects())

        def offer():
            running.line.mend()
            until("it offers its copy", lambda: f"keys/{running.directory}/roster" in self.objects())

        stopped.line.mend()
        stopped.line.before = (rb"^GET \S*/report ", offer)
        self.assertNotIn("certified", self.maintain(code=None, environment=stopped.environment).stdout)
        self.assertIn(f"there is no copy from {stopped.name}", self.maintain(code=1).stderr)

    def test_an_erasure_that_closes_during_a_status_has_not_lost_its_order(self):
        # [FLT-11]
        [node] = self.start(1)
        self.fleet("erase", "--text", "private", "--yes")
        self.wait_for_problems()
        node.stop()
        node.line.before = (rb"^GET \S*/fleet/orders/", self.maintain)
        self.assertEqual(self.fleet("status", environment=node.environment).stderr, "")
        self.assertEqual(self.erasure_orders(), [])

    def check_number_given_twice(self, is_higher, is_revoked):
        """A recovery lacks the second node. Its copy `is_higher` in number than the roster that it meets."""
        # [FLT-22]
        [first] = self.start(1)
        first.stop()
        late, informed = self.start(1) + self.start(1)
        proof = self.save(late.get(late.call(self.bob, b"private"), self.bob))
        late.stop()
        if is_revoked:
            self.fleet("retire", late.name, "--revoke", "--yes")
        self.run_job_beyond(self.status()["roster"] + (20 if is_higher else 0))
        self.fleet("block", "api_key/ada")
        informed.stop()
        lost = self.status()["roster"]
        put_back = self.snapshot(f"records/{self.prefix}/fleet/roster")
        self.empty()
        first.launch()
        until("it offers its copy", lambda: f"keys/{first.directory}/roster" in self.objects())
        self.fleet("recover", "--yes")
        new = self.add_node().launch()
        until("it has reported", lambda: len(self.status()["nodes"]) == 2)
        self.maintain()
        new.wait_until_ready()
        link = new.call(self.bob)
        if is_higher:
            self.assertLess(self.status()["roster"], lost)
        else:
            self.run_job_beyond(lost)
        returned = [informed] if is_revoked else [informed, late]
        for node in returned:
            self.certify(node.launch())
        for _ in range(2):
            self.assertEqual([self.number(it) for it in (first, new, late, informed)], [1, 2, 4, 3])
            put_back()
            self.maintain(code=None)
        until("the block applies", lambda: self.maintain(code=None) and self.statuses(first) == self.statuses(new) == [403, 200])
        for name in link, *(it.call(self.bob) for it in returned):
            for node in first, informed:
                until("the link works", lambda node=node, name=name: node.get(name, self.bob).status == 200)
        self.cmtp("verify", proof, "--pin", self.pin)
        if is_revoked:
            self.assertEqual(self.status()["nodes"][3]["state"], "revoked")
            self.assertEqual(late.launch().process.wait(60), 1)
            return
        self.fleet("erase", "--text", "private", "--yes")
        until("the erasure is done", lambda: "done on every node: 1 messages" in self.maintain().stdout)
        until("the archive is whole", lambda: self.maintain() and self.is_whole())

    @short_silence
    def test_a_node_whose_number_was_given_away_gets_another(self):
        self.check_number_given_twice(is_higher=False, is_revoked=False)

    @short_silence
    def test_a_later_copy_takes_no_number_back_and_keeps_a_revocation(self):
        self.check_number_given_twice(is_higher=True, is_revoked=True)
