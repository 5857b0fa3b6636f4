"""Restores from a copy of an archive, and the advice of a restore that fails."""

from test_restore import Restoring, serve


class Copies(Restoring):
    def move_archive(self):
        """Moves the records and the keys to another prefix, and configures the node for it."""
        for path in self.storage.list(f"records/{self.prefix}/") + self.storage.list(f"keys/{self.prefix}/"):
            self.storage.request("PUT", path.replace(self.prefix, f"{self.prefix}-copy", 1), self.storage.request("GET", path))
            self.storage.request("DELETE", path)
        self.node.configure(self.archive_table.replace(self.prefix, f"{self.prefix}-copy"))
        self.url, self.keys_url = f"{self.url}-copy", f"{self.keys_url}-copy"

    def test_a_node_from_a_copy_erases_in_that_copy(self):
        # [ARC-10] [ARC-15]
        self.start()
        node = self.node
        keys_place = f"records/{node.directory}/keys-url".replace(self.prefix, f"{self.prefix}-copy", 1)
        node.call(self.ada, b"private")
        self.stop_and_lose_disk()
        self.move_archive()
        rejected = node.cmtpd("restore", self.url, "--root", self.root, code=1).stderr
        with self.subTest("the advice keeps the only copy of the keys"):
            self.assertNotIn("delete the keys", rejected)
            self.assertIn(f"delete only the object s3://{keys_place}", rejected)
        self.remove(keys_place)
        node.cmtpd("restore", self.url, "--root", self.root)
        config = node.data / "restored.toml"
        serve(node, config).wait_until_ready()
        self.run_program("cmtpd", "erase", "--forget", "--user", "api_key/ada", "--yes", "--root", self.root, "--config", config)
        self.assertEqual(self.storage.list(f"keys/{self.prefix}/"), [])
        self.assertEqual(self.texts("private"), 0)

    def test_only_a_restore_with_a_backup_advises_using_it_alone(self):
        self.start()
        node, backup = self.node, self.folder / "backup"
        checkpoint = f"records/{node.directory}/checkpoint"
        node.cmtpd("backup", backup)
        self.stop_and_lose_disk()
        self.remove(checkpoint)
        for source, is_advised in (backup, True), (self.url, False):
            error = node.cmtpd("restore", source, "--root", self.root, code=1).stderr
            self.assertEqual("without [archive]" in error, is_advised, error)
