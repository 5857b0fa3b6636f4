"""Changes of an API key's groups, in the archive and in a fleet."""

import json
import shutil

from fleets import Fleet
from storage import until
from test_restore import Restoring


def groups_at(node, name):
    keys = [json.loads(line) for line in node.cmtpd("api-key", "list", "--json").stdout.splitlines()]
    return [key["groups"] for key in keys if key["name"] == name]


class Archived(Restoring):
    def start_and_change(self):
        """Makes a backup, and then takes the default group from ada."""
        self.start()
        self.backup = self.folder / "backup"
        self.node.cmtpd("backup", self.backup)
        self.node.cmtpd("api-key", "set", "ada", "--group", "free")
        self.assertEqual(self.statuses(), [403, 200])

    def restore_backup(self, *arguments):
        return json.loads(self.node.cmtpd("restore", self.backup, "--root", self.root, "--json", *arguments).stdout)

    def test_a_restore_keeps_the_groups_that_only_the_archive_has(self):
        # [LOG-30] [ARC-15]
        self.start_and_change()
        self.stop_and_lose_disk()
        self.assertEqual(self.restore_backup()["regrouped_api_keys"], ["orders/ada"])
        self.assertEqual(self.statuses(self.node.start()), [403, 200])
        self.stop_and_lose_disk()
        self.restore()
        self.assertEqual(groups_at(self.node, "ada"), [["api_key/free"]])

    def test_a_writer_of_the_bucket_gives_no_key_a_group(self):
        # [LOG-30]
        self.start_and_change()
        path = f"keys/{self.node.directory}/api-keys"
        self.stop_and_lose_disk()
        records = json.loads(self.storage.request("GET", path))
        [free] = [groups for record in records for groups in record["groups"] if groups["names"] == ["free"]]
        free.update(names=["admins", "orders"], changed=free["changed"] + 1)
        self.storage.request("PUT", path, json.dumps(records).encode())
        self.assertEqual(self.restore_backup()["dropped_api_keys"], ["orders/ada"])
        shutil.rmtree(self.node.data)
        self.assertEqual(self.restore_backup("--keep-api-keys")["unconfirmed_api_keys"], ["orders/ada"])
        self.assertEqual(groups_at(self.node, "ada"), [["api_key/free"]])

    def test_a_file_with_older_groups_does_not_serve(self):
        # [ARC-16]
        self.start()
        file = self.node.data / "doors/orders/api-keys.json"
        older = shutil.copy2(file, self.folder / "older.json")
        until("a second has passed", lambda: (self.folder / "now").touch() or (self.folder / "now").stat().st_mtime > file.stat().st_mtime + 1)
        self.node.cmtpd("api-key", "set", "ada", "--group", "free")
        self.node.stop()
        shutil.copy2(older, file)
        self.assertEqual(self.node.launch().process.wait(60), 1)
        self.assertIn("groups were changed later: orders/ada", self.node.log.read_text())
        self.node.cmtpd("api-key", "set", "ada", "--group", "free")
        self.assertEqual(self.statuses(self.node.start()), [403, 200])


class InFleet(Fleet):
    def changes_at(self, node):
        lines = self.cmtp("audit", "entries", node.data, "--type", "api-keys", "--json").stdout.splitlines()
        return [[key["groups"] for key in json.loads(line)["api_keys"]["keys"]] for line in lines]

    def test_each_node_applies_and_journals_a_change_once_it_has_the_file(self):
        # [DOR-41] [DOR-43]
        one, other = self.start(2)
        self.api_key("set", "ada", "--group", "free")
        self.distribute_keys(one)
        self.wait_for_problems("api-1 does not have the keys of orders.json", options=["--api-keys", self.api_keys])
        self.assertEqual([self.statuses(one), self.statuses(other)], [[403, 200], [200, 200]])
        self.distribute_keys(other)
        self.wait_for_problems(options=["--api-keys", self.api_keys])
        expected = [[["api_key/orders"]] * 2, [["api_key/free"]]]
        until("both have journalled it", lambda: all(self.changes_at(it) == expected for it in (one, other)))

        trial = self.api_key("add", "trial", "--expires", "1s").stdout.strip()
        self.distribute_keys()
        until("both have the key", lambda: all(len(self.changes_at(it)) == 3 for it in (one, other)))
        until("the key expires", lambda: all(it.get("/", trial).status == 401 for it in (one, other)))
        self.restart(one, other)
        self.audit()
