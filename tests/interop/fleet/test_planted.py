"""Objects that someone has planted in the archive of a node that no longer runs. The job destroys no key on their word."""

import copy
import json

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from fleets import Fleet
from imitation import Imitation
from parts import (
    ASYNC,
    FORGOTTEN,
    REDACTED,
    SUMMARY,
    Commit,
    Parts,
    Record,
    expiry_text,
)
from scene import Orders
from storage import until
from test_older_keys import copy_of, parts_of, put_back

HOUR = 3_600_000_000


class Planted(Fleet):
    def setUp(self):
        self.storage = Imitation()
        self.addCleanup(self.storage.close)
        super().setUp()

    def retire(self, node, *flags):
        """Afterwards, `reset` returns to the time before the job's first run."""
        node.stop()
        self.fleet("retire", node.name, "--yes", *flags)
        self.intact = dict(self.storage.objects)

    def reset(self):
        self.storage.objects = dict(self.intact)

    def has_keys(self, node, entries):
        records = Parts(self.storage, node).records()
        return all(any(records[it].keys[:32]) for it in entries)

    def has_missed(self):
        return any("may have missed erasures" in it for it in self.status()["problems"])


class Notes(Planted):
    def prepare(self):
        """Starts a node that erases one of two calls."""
        [node] = [self.node] = self.start(1)
        node.call(self.ada, b"private")
        node.call(self.bob, b"preserved")
        until("they are archived", lambda: self.texts("preserved"))
        parts = Parts(self.storage, node)
        self.erased, self.kept = parts.message(b"private"), parts.message(b"preserved")
        self.older = parts_of(copy_of(self, "keys"))
        node.cmtpd("erase", "--forget", "--user", "api_key/ada", "--yes", "--this-node")
        node.call(self.bob)

    def note(self, parts):
        return next(index for index, it in parts.records().items() if it.entry[1] in (REDACTED, FORGOTTEN))

    def expiry(self, parts, index=None):
        """Returns a commit that expires the kept call. By default, it follows the last entry."""
        last = parts.all()[-1]
        index = index or last.end
        return Commit(index, last.time, [Record.expiry(index, self.kept)])

    def unsigned(self, parts):
        parts.add(self.expiry(parts))

    def signed(self, parts):
        parts.add(self.expiry(parts).sign(parts.key, parts.origin))

    def signed_by_a_stranger(self, parts):
        parts.add(self.expiry(parts).sign(Ed25519PrivateKey.generate(), parts.origin))

    def signed_for_another_log(self, parts):
        parts.add(self.expiry(parts).sign(parts.key, parts.origin + b"7"))

    def other_content(self, parts):
        commit = self.expiry(parts)
        commit.records = [Record.expiry(commit.first, self.erased)]
        commit.records[0].write(expiry_text(self.kept))
        parts.add(commit.sign(parts.key, parts.origin))

    def in_place(self, parts):
        commit = parts.all()[-1]
        commit.records[-1] = Record.expiry(commit.end - 1, self.kept)
        return commit

    def signed_in_place(self, parts):
        self.in_place(parts).sign(parts.key, parts.origin)

    def disputed(self, parts):
        parts.add(self.expiry(parts, parts.all()[-1].end - 1).sign(parts.key, parts.origin), "records")

    def other_pieces(self, parts, pieces=None):
        parts.records()[self.note(parts)].write(f"pieces {' '.join(map(str, pieces or self.kept))}\n".encode())

    def one_more_piece(self, parts):
        self.other_pieces(parts, [*self.erased, self.kept[0]])

    def other_pieces_and_entries(self, parts):
        self.other_pieces(parts)
        records = parts.records()
        for kept, erased in zip(self.kept, self.erased, strict=True):
            records[kept].entry = records[erased].entry

    def other_pieces_and_moved_commits(self, parts):
        self.other_pieces_and_entries(parts)
        for commit in map(parts.commit_of, self.kept):
            commit.mode = ASYNC
            commit.sign(parts.key, parts.origin)

    def hidden_note(self, parts):
        record = parts.records()[self.note(parts)]
        record.entry = bytes([0, SUMMARY]) + record.entry[2:]

    def check(self, *plantings):
        for plant in plantings:
            with self.subTest(plant.__name__):
                self.reset()
                parts = Parts(self.storage, self.node)
                plant(parts)
                parts.store()
                self.maintain()
                self.assertTrue(self.has_keys(self.node, self.kept))
                self.assertTrue(self.has_missed())
                # The job keeps its own objects through the repair.
                own = {path: it for path, it in self.storage.objects.items() if "/nodes/" not in path}
                self.storage.objects = self.intact | own
                self.check_older_keys()

    def check_older_keys(self):
        put_back(self, self.older)
        self.maintain()
        self.assertEqual([self.has_keys(self.node, it) for it in (self.erased[:1], self.kept)], [False, True])

    def test_a_note_needs_the_nodes_signature_on_all_that_it_says(self):
        # [FLT-23]
        self.prepare()
        self.retire(self.node)
        self.check(
            *(self.unsigned, self.signed_by_a_stranger, self.signed_for_another_log, self.other_content, self.in_place, self.disputed),
            *(self.other_pieces, self.one_more_piece, self.other_pieces_and_entries, self.other_pieces_and_moved_commits, self.hidden_note),
        )
        with self.subTest("the job's own objects"):
            self.reset()
            stretch = {"entries": {"start": 0, "end": 1000}, "destroyed": [{"entries": {"start": 0, "end": 1000}, "kind": "expired"}]}
            path = f"records/{self.node.directory.replace('/nodes/', '/fleet/notes/')}/{0:020}"
            self.storage.request("PUT", path, f"{'A' * 86}==\n{json.dumps(stretch)}".encode())
            self.check_older_keys()
            self.assertFalse(self.has_missed())
        with self.subTest("a note that the node has signed"):
            self.reset()
            parts = Parts(self.storage, self.node)
            self.signed(parts)
            parts.store()
            self.maintain()
            self.assertEqual([self.has_keys(self.node, self.kept), self.has_missed()], [False, False])

    def test_a_revoked_nodes_note_needs_the_listed_tree(self):
        # [FLT-23]
        self.prepare()
        self.retire(self.node, "--revoke")
        self.check_older_keys()
        self.assertFalse(self.has_missed())
        self.check(self.signed, self.signed_in_place, self.other_pieces)

    def test_a_stolen_keys_note_needs_the_listed_tree(self):
        # [FLT-23]
        self.prepare()
        self.node.wait_for_archive()
        stolen, path = Parts(self.storage, self.node).key, f"records/{self.node.directory}/key-list"
        older_list = self.storage.request("GET", path)
        self.node.cmtpd("keys", "rotate", "--now")
        until("the new list is archived", lambda: self.storage.request("GET", path) != older_list)
        self.retire(self.node)
        self.check_older_keys()
        self.assertFalse(self.has_missed())

        def signed_before_the_rotation(parts):
            commit = self.expiry(parts)
            commit.time = parts.commit_of(self.kept[0]).time
            parts.add(commit.sign(stolen, parts.origin))

        def with_the_older_list(parts):
            signed_before_the_rotation(parts)
            self.storage.request("PUT", path, older_list)

        self.check(signed_before_the_rotation, with_the_older_list)


class Selection(Planted):
    def test_erasure_and_retention_wait_at_a_changed_part(self):
        # [FLT-8]
        [node] = self.start(1)
        stream = node.open_stream(self.ada)
        node.call(self.bob, b"preserved")
        Orders.go_on.set()
        stream.read()
        self.retire(node)
        parts, config = Parts(self.storage, node), self.config.read_text()
        erased, kept = parts.message(b"private"), parts.message(b"preserved")

        def earlier_times(parts):
            for commit in parts.all():
                commit.time -= 5 * HOUR
            self.config.write_text(f'{config}retention.age = "2h"')

        def moved_commits(parts):
            earlier_times(parts)
            for commits in parts.commits.values():
                singles = [Commit(index, it.time, [record], ASYNC) for it in commits for index, record in enumerate(it.records, it.first)]
                commits[:] = [it.sign(parts.key, parts.origin) for it in singles]
            # A copy of a commit that has expired, and has ended a message.
            old = copy.deepcopy(parts.commit_of(kept[0] - 1))
            old.records[0].entry = parts.records()[kept[-1]].entry
            old.sign(parts.key, parts.origin)
            for index in kept[0] - 1, *kept:
                commit = parts.commit_of(index)
                commit.time, commit.signature = old.time, old.signature
                commit.records[0].entry, commit.records[0].begin = old.records[0].entry, index

        def other_first_entry(parts):
            parts.records()[kept[0]].begin = erased[0]
            self.erase_ada()

        for plant in earlier_times, moved_commits, other_first_entry:
            with self.subTest(plant.__name__):
                self.reset()
                self.config.write_text(config)
                parts = Parts(self.storage, node)
                plant(parts)
                parts.store()
                done = self.maintain(code=None)
                self.assertTrue(self.has_keys(node, kept))
                self.assertIn("erasure and retention wait", done.stderr)
        self.storage.objects |= {path: it for path, it in self.intact.items() if "/nodes/" in path}
        self.maintain()
        self.assertEqual([self.texts("private"), self.texts("preserved")], [0, 1])

    def test_a_statement_counts_only_for_its_own_node(self):
        # [FLT-8]
        erasing, other = self.start(2)
        for _ in range(5):
            erasing.call(self.ada, b"private")
            other.call(self.bob, b"preserved")
        self.retire(erasing)
        self.erase_ada()
        self.maintain()
        self.retire(other, "--revoke")
        # The job applies the statements again to a part that was merged last.
        parts = Parts(self.storage, other)
        commits = list({it.first: it for it in parts.all()}.values())
        parts.commits = {f"records/{other.directory}/records/{commits[-1].end:020}-{0:020}": commits}
        parts.store()
        [statement] = self.storage.list(f"records/{self.prefix}/fleet/erased/")
        names = (it.did.removeprefix("did:key:") for it in (erasing, other))
        self.storage.request("PUT", statement.replace(*names), self.storage.request("GET", statement))
        self.maintain()
        self.assertEqual(self.texts("preserved"), 5)


class Passes(Planted):
    def test_leftover_keys_stay_destroyed_and_a_versioned_bucket_gets_no_write(self):
        # [ARC-2] [ARC-6] [FLT-23]
        [node] = self.start(1)
        self.retire(node)
        end = Parts(self.storage, node).all()[-1].end
        path, keys = f"keys/{node.directory}/recent/keys/{end + 2:020}-{end:020}", b"k" * 128
        self.storage.request("PUT", path, keys)
        self.erase_ada()
        self.maintain()
        self.assertEqual(self.storage.request("GET", path), bytes(128))
        self.storage.request("PUT", path, keys)
        self.storage.quirks.add("versions")
        self.assertIn("is versioned", self.maintain(code=1).stderr)
        self.assertEqual(self.storage.request("GET", path), keys)
        self.assertFalse(self.status()["keys_checked"])
        self.storage.quirks.clear()
        self.assertIn("destroyed erased keys again", self.maintain().stdout)
        self.assertEqual(self.storage.request("GET", path), bytes(128))
