"""Objects that other programs leave in an archive."""

import contextlib
import itertools
import os
import urllib.error
import urllib.parse

from fleets import Fleet
from imitation import Imitation
from storage import SeaweedFs, until
from test_archive import Single
from test_storages import imitated

NAMES = [
    *("", ".", "..", "/", "a//b", "a/./b", "a/../b", "folder/", ".DS_Store", "notes.txt", "x" * 200),
    *("\0", "\1", "a\nb", "a\tb", "\x7f", "\x1b[2J/a", " ", "a b ", "é", "\ufffe", "%", "%2F", "a+b", "a?b#c", "a\\b"),
    *("&", "&#0;", "<Key>", "</Contents>", "]]>"),
    # Almost the names of parts.
    *(f"{9:020}-{0:020}{end}" for end in ("/", " ", ".bak", "/a")),
    *("9-0", f"{0:020}-{9:020}", f"{2**64 - 1}-{0:020}", f"{2**64}-{0:020}"),
]
# More than any object but a part may have.
LARGE = bytes(17 << 20)
# The DID of a node that does not exist.
STRANGER = "z6MkhaXgBZDvotDkL5257faiztiGiC2QtKLGpbnnEGta2doK"


def scatter(test, directories):
    """Stores an object with each name in each directory, and one with the directory's own name."""
    for bucket in "records", "keys":
        for directory in directories:
            path = f"{bucket}/{test.prefix}/{directory}".rstrip("/")
            for name in NAMES:
                store(test, f"{path}/{name}", b"stray")
            store(test, path, b"stray")
        for directory in "fleet/orders", directories[-1]:
            store(test, f"{bucket}/{test.prefix}/{directory}/large", LARGE)
            store(test, f"{bucket}/{test.prefix}/{directory}/{'a' * 64}", LARGE)


def store(test, path, content):
    """A real storage rejects some names. SeaweedFS needs seconds for that, if a directory has the name."""
    if isinstance(test.storage, SeaweedFs) and (path.endswith(("/.", "/..")) or test.storage.sizes(urllib.parse.quote(f"{path}/"))):
        return
    with contextlib.suppress(*([] if isinstance(test.storage, Imitation) else [urllib.error.HTTPError])):
        test.storage.request("PUT", urllib.parse.quote(path), content)


def directories_of(node):
    own = f"nodes/{node.did.removeprefix('did:key:')}"
    return ["", "nodes", own, *(f"{own}/{it}" for it in ("records", "keys", "recent", "recent/records", "recent/keys"))]


class Strays(Single):
    def check_names(self):
        self.start()
        self.node.cmtpd("backup", self.folder / "backup")
        self.node.call(self.ada, b"private")
        self.fill()
        self.node.call(self.ada, b"private")
        self.node.wait_for_archive()
        scatter(self, directories_of(self.node))
        self.erase_ada()
        self.node.stop()
        self.node.start().call(self.bob, b"kept")
        self.fill()
        self.node.stop()
        self.assertEqual((self.texts("private"), self.texts("kept")), (0, 1))
        self.audit()
        self.node.cmtpd("restore", self.folder / "backup")

    def test_no_name_stops_a_node_or_an_audit(self):
        # [ARC-12]
        self.check_names()

    def test_nor_does_a_name_that_only_s3_accepts(self):
        # [ARC-12]
        with imitated(self, page=7):
            self.check_names()

    def test_an_object_with_the_name_of_a_part_stops_no_upload(self):
        # [ARC-12]
        self.start()
        self.node.call(self.ada, b"private")
        self.fill()
        ranges = lambda _: (0, 10**9), lambda _: (10**9, 10**9 + 1), lambda end: (end, end + 1), lambda end: (1, end - 1)
        rows = itertools.product(["", "recent/"], ranges, [["records"], ["keys"], ["records", "keys"]])
        for number, (directory, entries, buckets) in enumerate(rows):
            self.node.call(self.bob, b"kept")
            self.node.stop()
            first, end = entries(max(int(it[-41:-21]) for shelf in ("records", "recent/records") for it in self.real_parts(shelf)))
            with self.subTest(directory=directory, first=first, end=end, buckets=buckets):
                for bucket in buckets:
                    self.storage.request("PUT", f"{bucket}/{self.node.directory}/{directory}{bucket}/{end:020}-{first:020}", os.urandom(100))
                self.node.start().wait_for_archive()
                self.assertEqual(self.texts("kept"), number + 1)
        self.erase_ada()
        self.node.stop()
        self.assertEqual(self.texts("private"), 0)
        self.audit()

    def real_parts(self, shelf):
        return [path for path, size in self.storage.sizes(f"records/{self.node.directory}/{shelf}/").items() if size != 100]

    def test_a_running_node_deletes_an_object_that_an_audit_would_take_for_a_part(self):
        # [ARC-12]
        self.start()
        self.node.wait_for_archive()
        paths = {f"records/{self.node.directory}/{shelf}/{10**9:020}-{0:020}" for shelf in ("records", "recent/records")}
        for path in paths:
            self.storage.request("PUT", path, b"stray")
        until("they are gone", lambda: not paths & set(self.storage.list(f"records/{self.node.directory}/")))
        self.audit()

    def test_no_content_of_the_nodes_other_objects_stops_an_upload(self):
        self.start()
        for content in b"", b"\xff\0stray", LARGE:
            self.node.stop()
            for bucket, names in ("records", ["key-list", "checkpoint", "keys-url"]), ("keys", ["claim", "probe", "api-keys"]):
                # An empty keys-url names a place.
                for name in (it for it in names if content or it != "keys-url"):
                    self.storage.request("PUT", f"{bucket}/{self.node.directory}/{name}", content)
            self.node.start().call(self.ada)
            self.node.wait_for_archive()
            until("the archive is whole", self.is_whole)


class FleetStrays(Fleet):
    def check_names(self):
        for bucket, name in ("records", "key-list"), ("keys", "report"):
            store(self, f"{bucket}/{self.prefix}/nodes/{STRANGER}/{name}", b"stray")
        scatter(self, ["nodes", "fleet/orders"])
        [retired] = self.start(1)
        retired.call(self.ada, b"private")
        retired.stop()
        self.fleet("retire", retired.name, "--yes")
        statements = f"fleet/erased/{retired.did.removeprefix('did:key:')}"
        scatter(self, [*directories_of(retired), "fleet", "fleet/orders", "fleet/progress", "fleet/erased", statements])
        self.api_key("remove", "ada")
        [running] = self.start(1)
        running.call(self.bob, b"kept")
        self.erase_ada()
        until("the erasure is done", lambda: "done on every node" in self.maintain().stdout)
        self.wait_for_problems()
        running.wait_for_archive()
        self.assertEqual((self.texts("private"), self.texts("kept")), (0, 1))
        self.audit()

    def test_no_name_stops_the_job(self):
        # [ARC-12]
        self.check_names()

    def test_nor_does_a_name_that_only_s3_accepts(self):
        # [ARC-12]
        with imitated(self, page=7):
            self.check_names()
