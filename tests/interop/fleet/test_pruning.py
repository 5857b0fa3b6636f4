"""Nodes that prune their journals, with an archive or in a fleet: chapter 17 of the specification, section Pruning."""

import asyncio
import base64
import email.utils
import hashlib
import http.server
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import threading
import time
import unittest
from pathlib import Path

import nats
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from imitation import Handler, Imitation
from parts import keys_path
from scene import Api, Node
from storage import free_port, until
from test_archive import UNCHECKED, Single
from test_console import Console

RETENTION = 'retention = { age = "3h", log-age = "4h", clock-wait = "0s" }\n'
SEGMENT = 1 << 16
# More entries than a tile of the log has, because a node keeps those of the last tile.
CALLS = 150
UNCHECKED_PERIOD = "not checked: the period up to"
BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"


def field(base, name):
    return int(next(line.split()[1] for line in base.splitlines() if line.startswith(f"{name} ")))


def base_of(node, name="index"):
    file = node.data / "journal/base"
    return field(file.read_text(), name) if file.exists() else 0


def length_of(node):
    return int(node.metric("journal_length"))


def add_calls(node, key):
    """Returns the link of a call that pruning can remove, and the number of entries that it can then pass."""
    link = [node.call(key, b"an expired call") for _ in range(CALLS)][10]
    end = length_of(node)
    for _ in range(3):
        node.call(key, os.urandom(SEGMENT))
    return link, end


def wait_for_base(node, end):
    """Waits until the node has pruned `end` entries and their hashes, and the archive has that base."""
    until("the base has moved", lambda: base_of(node) >= end and base_of(node, "log-start") >= end // 256 * 256)

    def is_uploaded():
        return node.scene.storage.request("GET", f"records/{node.directory}/base") == (node.data / "journal/base").read_bytes()

    until("the archive has the base", is_uploaded)
    node.wait_for_archive()


def signed(base, node):
    """Returns the base with a signature of this node's layer key."""
    seed, text = re.search(r"\nlayer (\w{64})", (node.data / "online.keys").read_text())[1], base[: base.rindex("signature ")]
    key = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(seed))
    number, name = int.from_bytes(b"\xed\x01" + key.public_key().public_bytes_raw()), ""
    while number:
        number, digit = divmod(number, 58)
        name = BASE58[digit] + name
    signature = key.sign(b"cmtp/0 base\0" + hashlib.sha256(text.encode()).digest())
    return f"{text}signature did:key:z{name} {signature.hex()}\n"


class Pruning(Single):
    """S3 rejects requests from a wrong clock, so the node makes its old calls without an archive."""

    SEGMENT = SEGMENT

    def setUp(self):
        super().setUp()
        self.address = f"127.0.0.1:{free_port()}"
        self.configure("")
        self.start(**self.clock("-9h"))
        self.root, self.backup = self.export_root(), self.folder / "backup"
        home = {"CMTP_HOME": str(self.folder / "caller")}
        self.cmtp("id", "new", "--no-passphrase", environment=home)
        self.caller = json.loads(self.cmtp("id", "show", "--json", environment=home).stdout)["did"]
        self.base = f"records/{self.node.directory}/base"
        for key, value in ("color", "a current value"), ("secret", "an erased value"):
            self.store("put", key, value, environment=self.clock("-9h"))
        self.node.cmtpd("backup", self.backup, environment=self.clock("-9h"))
        self.link, self.end = add_calls(self.node, self.bob)
        self.assertEqual(self.node.stop(), 0)

    def configure(self, tables):
        self.node.configure(tables)
        self.node.config.write_text(self.node.config.read_text().replace('"127.0.0.1:0"', f'"{self.address}"'))

    def restart(self, tables, **environment):
        self.node.stop()
        self.configure(tables)
        self.node.start(**environment)

    def store(self, command, key, *arguments, code=0, environment=None):
        token = self.node.cmtpd("grant", "--to", self.caller, "--read", "0xS:**", "--write", "0xS:**", environment=environment).stdout.strip()
        url = f"cmtp://{self.address}/0x001:{key}"
        # [PRU-8] A client rejects a node that has pruned the hashes of its last checkpoint, so this one remembers none.
        home = shutil.copytree(self.folder / "caller", self.folder / os.urandom(8).hex())
        environment = {**(environment or {}), "CMTP_HOME": str(home)}
        return self.cmtp(command, url, *arguments, "--token", token, "--pin", self.pin, code=code, environment=environment)

    def archive_and_prune(self):
        self.restart(self.archive_table)
        self.node.wait_for_archive()
        self.restart(self.archive_table + RETENTION)
        wait_for_base(self.node, self.end)

    def prune_and_archive(self):
        self.restart(RETENTION)
        until("the hashes are pruned", lambda: base_of(self.node) >= self.end and base_of(self.node, "log-start"))
        self.restart(self.archive_table + RETENTION)
        wait_for_base(self.node, self.end)

    def erase_secret(self, **options):
        return self.node.cmtpd("erase", "--forget", "--of", "0xS:0x001:secret", "--yes", "--root", self.root, **options)

    def assert_restored(self):
        self.assertGreaterEqual(base_of(self.node), self.end)
        # [ARC-9]
        unstarted = self.cmtp("audit", "verify", self.node.data, "--pin", self.pin, "--since", "2h", code=None)
        self.assertIn(unstarted.returncode, (0, 5), unstarted.both)
        self.assertNotIn("no checkpoint", unstarted.both)
        self.node.start()
        self.assertEqual(self.store("get", "color").stdout.strip(), "a current value")
        self.assertIn("410", self.store("get", "secret", code=1).stderr)
        self.assertEqual(self.node.get(self.link, self.bob).status, 410)
        self.cmtp("verify", "--pin", self.pin, self.save(self.node.get(self.node.call(self.bob), self.bob)))
        self.assertEqual(self.node.stop(), 0)
        self.node.cmtpd("journal", "check")
        self.assertEqual(self.cmtp("audit", "search", self.node.data, "--text", "an erased value").stdout, "")
        restored = self.cmtp("audit", "verify", self.node.data, "--pin", self.pin, "--since", "2h", "--json", code=5)
        self.assertEqual(json.loads(restored.stdout)["reasons"], ["restore"])

    def assert_consistent(self):
        """[AUD-31] The audit names the period that the archive lacks."""
        report = self.audit("--since", "30d", code=5).stdout
        self.assertTrue(report.startswith("consistent") and UNCHECKED_PERIOD in report, report)
        self.audit("--since", "2h")

    def assert_complete(self):
        report = json.loads(self.audit("--json", code=None).stdout)
        self.assertLessEqual(set(report["reasons"]), {"expired", "restore"}, report)
        self.assertIn(report["verdict"], ["sound", "consistent"], report)


class OnlyCopy(Pruning):
    """These are among the default tests."""

    def test_a_damaged_part_is_replaced_before_its_entries_are_pruned(self):
        # [PRU-2] [ARC-11]
        self.restart(self.archive_table)
        self.fill()
        self.assertEqual(self.node.stop(), 0)
        records = self.objects("records", "records")[0]
        intact = self.storage.request("GET", records)
        self.storage.request("PUT", records, intact[:5000] + bytes(4096) + intact[9096:])
        self.restart(self.archive_table + RETENTION)
        wait_for_base(self.node, self.end)
        self.assert_complete()
        self.assertIn("the part is damaged", self.node.log.read_text())
        until("the warnings end", lambda: self.node.health() == "ok\n")

    def test_the_warning_about_a_lost_part_lasts_until_the_part_is_back(self):
        # [PRU-11]
        self.archive_and_prune()
        put_back = self.remove(self.objects("records", "records")[0])
        until("health warns", lambda: "has lost the entries" in self.node.health())
        until("the archive has the kept commits", lambda: UNCHECKED_PERIOD in self.audit("--since", "30d", code=None).stdout)
        self.restart(self.archive_table + RETENTION)
        until("health warns again", lambda: "has lost the entries" in self.node.health())
        put_back()
        until("the warning ends", lambda: "has lost the entries" not in self.node.health())


class OneNode(Pruning):
    def test_only_archived_entries_leave_the_disk(self):
        # [PRU-2] [PRU-6] [PRU-9]
        node = self.node
        segments = set(node.data.glob("journal/0*.entries"))
        node.line.cut()
        self.restart(self.archive_table + RETENTION, **UNCHECKED)
        until("pruning fails", lambda: "because pruning fails" in node.health())
        self.assertEqual(base_of(node), 0)
        self.assertLessEqual(segments, set(node.data.glob("journal/0*.entries")))
        node.line.mend()
        # The entries must be in a merged part.
        self.fill()
        wait_for_base(node, self.end)
        until("the old files are gone", lambda: not min(segments).exists())
        until("the warnings end", lambda: node.health() == "ok\n")
        self.assertEqual(node.get(self.link, self.bob).status, 410)
        link = node.call(self.bob, b"a new call")
        node.wait_for_archive()
        self.assertEqual([self.texts(it) for it in ("an expired call", "a new call")], [0, 1])
        self.assertEqual(node.get(link, self.bob).status, 200)
        self.assert_complete()

    def test_an_archive_is_added_after_pruning(self):
        # [PRU-9] [AUD-31]
        self.prune_and_archive()
        link = self.node.call(self.bob, b"a new call")
        self.erase_secret()
        self.node.wait_for_archive()
        self.assert_consistent()
        found = self.cmtp("audit", "search", self.url, "--keys", self.keys_url, "--text", "a current value")
        self.assertIn("color", found.stdout)
        self.assertIn("has pruned the expired calls up to", found.stderr)
        self.show(link, "--save", self.folder / "saved.cmtp")
        self.assertIn("proved", self.cmtp("verify", self.folder / "saved.cmtp", "--pin", self.pin).stdout)
        # [PRU-1] The node signs its base again when its key changes.
        older = self.storage.request("GET", self.base)
        self.node.cmtpd("keys", "rotate", "--now", "--root", self.root)
        until("the archive has a base with the new key", lambda: self.storage.request("GET", self.base).split()[-2] != older.split()[-2])
        self.assertEqual(self.node.stop(), 0)
        shutil.rmtree(self.node.data)
        self.restore()
        self.assert_restored()
        self.assert_consistent()

    def test_a_restore_is_pruned(self):
        # [PRU-9]
        self.archive_and_prune()
        self.assertEqual(self.node.stop(), 0)
        # [ARC-5] An erasure of a kept commit during an outage completes later.
        unreachable = {"AWS_ENDPOINT_URL": self.node.line.url}
        self.node.line.cut()
        self.assertIn("archive still has the keys", self.erase_secret(code=1, environment=unreachable).stderr)
        self.node.line.mend()
        self.node.start()
        until("the keys are gone", lambda: self.texts("an erased value") == 0)
        self.assertEqual(self.node.stop(), 0)
        for restore in lambda: self.node.cmtpd("restore", self.backup, "--root", self.root), self.restore:
            shutil.rmtree(self.node.data)
            restore()
            self.assert_restored()
            self.assert_complete()

    def test_the_bucket_loses_objects_before_the_base(self):
        # [PRU-9] [ARC-11] [ARC-19] [AUD-31]
        self.archive_and_prune()
        node = self.node
        records = self.objects("records", "records")[0]
        keys = keys_path(records)
        older = self.storage.request("GET", keys)
        self.erase_secret()
        erased = self.storage.request("GET", keys)
        self.assertNotEqual(erased, older)
        for case in ("PUT", keys, older), ("DELETE", keys):
            self.storage.request(*case)
            until(f"the keys are repaired after {case[0]}", lambda: self.storage.request("GET", keys) == erased)
            self.assertEqual([self.texts(it) for it in ("an erased value", "a current value")], [0, 1])
            self.assert_complete()

        self.remove(records)
        until("health warns", lambda: "has lost the entries" in node.health())
        until("the archive has the kept commits", lambda: UNCHECKED_PERIOD in self.audit("--since", "30d", code=None).stdout)
        self.assert_consistent()
        self.assertEqual(node.stop(), 0)
        shutil.rmtree(node.data)
        self.restore()
        self.assert_restored()

    def test_the_bucket_loses_a_whole_part_and_the_base(self):
        # [PRU-9] [ARC-11] [AUD-31]
        self.archive_and_prune()
        records = self.objects("records", "records")[0]
        self.remove(self.base, records, keys_path(records))
        until("the archive has the kept commits", lambda: UNCHECKED_PERIOD in self.audit("--since", "30d", code=None).stdout)
        until("health warns", lambda: "has lost the entries" in self.node.health())
        self.assert_consistent()

    def test_both_buckets_lose_everything(self):
        # [PRU-9] [ARC-11]
        self.archive_and_prune()
        self.node.line.cut()
        while objects := [it for place in ("records", "keys") for it in self.storage.list(f"{place}/{self.node.directory}/")]:
            for path in objects:
                self.storage.request("DELETE", path)
        self.node.line.mend()
        add_calls(self.node, self.ada)
        until("health warns", lambda: "has lost the entries" in self.node.health())
        until("the archive has the kept commits", lambda: UNCHECKED_PERIOD in self.audit("--since", "30d", code=None).stdout)

    def test_a_forged_base_is_not_used(self):
        # [PRU-1] [PRU-9]
        self.prune_and_archive()
        self.assertEqual(self.node.stop(), 0)
        stranger = Node(self, "stranger", "")
        stranger.start().stop()
        base = self.storage.request("GET", self.base).decode()
        self.assertEqual(signed(base, self.node), base)
        forgeries = {
            "an edit": re.sub(r"log-start \d+", "log-start 0", base),
            "another key": signed(base, stranger),
            "another node": signed(base.replace(self.pin, stranger.did), stranger),
        }
        shutil.rmtree(self.node.data)
        for case, forged in forgeries.items():
            with self.subTest(case):
                self.storage.request("PUT", self.base, forged.encode())
                self.assertTrue(self.audit("--since", "2h", code=4).stdout.startswith("invalid"))
                found = self.cmtp("audit", "search", self.url, "--keys", self.keys_url, code=None)
                self.assertNotIn("has pruned", found.both)
                restore = self.run_program("cmtpd", "restore", self.url, "--root", self.root, "--data", self.node.data, code=1)
                self.assertIn("can't restore from the archive", restore.stderr)
        self.assertIn("has not signed its object base", self.node.cmtpd("restore", self.backup, "--root", self.root, code=1).stderr)
        self.storage.request("PUT", self.base, base.encode())
        self.assert_consistent()


class ColdStorage(Pruning):
    def setUp(self):
        self.storage = Imitation()
        self.addCleanup(self.storage.close)
        super().setUp()

    def test_frozen_records_before_the_base_stay(self):
        # [PRU-9]
        self.archive_and_prune()
        records = self.objects("records", "records")[0]
        self.storage.freeze(records)
        until("health warns", lambda: "can't upload again" in self.node.health())
        self.erase_secret()
        self.storage.freeze(records, "STANDARD")
        self.assertEqual([self.texts(it) for it in ("an erased value", "a current value")], [0, 1])
        self.assert_complete()


class TimestampAuthority(http.server.BaseHTTPRequestHandler):
    """RFC 3161 by OpenSSL, with the files in the server's `folder`."""

    CONFIG = """
        [tsa]
        default_tsa = own
        [own]
        serial = serial
        signer_cert = tsa.pem
        signer_key = tsa.key
        signer_digest = sha256
        default_policy = 1.2.3.4
        digests = sha256
        ess_cert_id_alg = sha256
    """

    @classmethod
    def start(cls, test):
        """Returns its URL."""
        server = Api(("127.0.0.1", 0), cls)
        server.folder = test.folder
        (test.folder / "tsa.cnf").write_text(cls.CONFIG)
        command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-subj", "/CN=Test"]
        command += ["-keyout", "tsa.key", "-out", "tsa.pem", "-addext", "extendedKeyUsage=critical,timeStamping"]
        subprocess.run(command, cwd=test.folder, check=True, capture_output=True)
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        test.addCleanup(server.server_close)
        test.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}/"

    def do_POST(self):
        query = self.rfile.read(int(self.headers["content-length"]))
        command = ["openssl", "ts", "-reply", "-config", "tsa.cnf", "-queryfile", "/dev/stdin"]
        reply = subprocess.run(command, cwd=self.server.folder, input=query, check=True, capture_output=True).stdout
        self.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-type: application/timestamp-reply\r\ncontent-length: %d\r\n\r\n%s" % (len(reply), reply))

    def log_message(self, *arguments):
        pass


class Followers(Pruning):
    def start_nats(self):
        port = free_port()
        command = [Path(sys.executable).with_name("nats-server"), "--addr", "127.0.0.1", "--port", str(port), "-js", "-sd", self.folder / "nats"]
        process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        until("NATS is up", lambda: socket.create_connection(("127.0.0.1", port)).close() is None)
        self.bus = f"nats://127.0.0.1:{port}"

    def published(self):
        """Returns the indexes of the entries in the audit stream."""

        async def read():
            async with await nats.connect(self.bus) as connection:
                streams, indexes = connection.jetstream(), []
                for stream in await streams.streams_info():
                    for sequence in range(1, stream.state.last_seq + 1):
                        message = await streams.get_msg(stream.config.name, sequence)
                        first = int(message.headers["cmtp-index"])
                        indexes += range(first, first + len(message.data) // 68)
                return indexes

        return asyncio.run(read())

    def test_the_audit_stream_and_timestamps_continue_at_the_base(self):
        # [PRU-6] [PRU-7]
        node, past = self.node, self.clock("-8h")
        self.start_nats()
        stream = f'bus = "{self.bus}"\naudit.stream = true\n'
        self.restart(stream, **past)
        until("the stream has the entries", lambda: len(self.published()) >= self.end)
        self.restart("", **past)
        before = self.published()
        _, self.end = add_calls(node, self.bob)
        self.restart(RETENTION)
        until("the hashes are pruned", lambda: base_of(node, "log-start") > len(before) and base_of(node) >= self.end)
        # Without retention, the base stays where it is.
        self.restart(f'{stream}timestamp = {{ url = "{TimestampAuthority.start(self)}", interval-ms = 1000 }}')
        node.call(self.bob)
        end = length_of(node)
        until("the stream continues", lambda: end - 1 in self.published())
        expected = before + list(range(base_of(node), end))
        self.assertEqual(self.published()[: len(expected)], expected)
        until("the log has a timestamp", lambda: any(node.data.glob("log/*/stamps/*")) and node.metric("log_unstamped_age_seconds") == 0)
        until("the warnings end", lambda: node.health() == "ok\n")


class LaterHandler(Handler):
    def date_time_string(self, timestamp=None):
        return email.utils.formatdate(time.time() + self.server.storage.ahead, usegmt=True)


class LaterStorage(Imitation):
    """A storage whose clock is `ahead` by some seconds."""

    def __init__(self):
        super().__init__()
        self.ahead, self.server.RequestHandlerClass = 0, LaterHandler

    def put(self, path, headers, body):
        response = super().put(path, headers, body)
        if response[0] == 200:
            self.objects[path].time += self.ahead
        return response


class InAFleet(Console):
    SEGMENT = SEGMENT

    def setUp(self):
        self.storage = LaterStorage()
        self.addCleanup(self.storage.close)
        super().setUp()

    def add_node(self):
        node = super().add_node()
        node.config.write_text(RETENTION + node.config.read_text())
        return node

    def skip_to(self, hours, *nodes):
        """Sets all clocks ahead while the nodes are stopped."""
        self.assertEqual({node.stop() for node in nodes}, {0})
        self.storage.ahead = hours * 3600
        self.environment.update(self.clock(f"+{hours}h"))
        self.certify(*(node.launch() for node in nodes))

    def listed_size(self, node):
        """Returns the size of the node's checkpoint in the roster."""
        roster = self.storage.request("GET", f"records/{self.prefix}/fleet/roster").decode()
        note = next(line.split()[-1] for line in roster.splitlines() if line.startswith(f"node {node.name} "))
        return 0 if note == "-" else int(base64.b64decode(note).splitlines()[1])

    def prune(self):
        """Starts two nodes, and lets them prune their first calls."""
        nodes = self.start(2)
        old = [add_calls(node, self.bob) for node in nodes]
        self.old = [link for link, _ in old]
        self.skip_to(5, *nodes)
        for node, (_, end) in zip(nodes, old, strict=True):
            wait_for_base(node, end)

    def call_and_list(self):
        """Makes new calls, and waits until the roster's checkpoints cover them."""
        calls = (self.ada, b"a private call"), (self.bob, b"a new call")
        self.links = [node.call(*it) for node in self.nodes for it in calls]
        self.settle()
        for node in self.nodes:
            end = length_of(node)
            until("the roster has a new checkpoint", lambda node=node, end=end: self.maintain(code=None) and self.listed_size(node) >= end)
        self.maintain()

    def assert_served(self):
        """Checks the links and the console at every node."""
        for node in self.nodes:
            self.assertEqual([node.get(it, self.bob).status for it in self.old + self.links[1::2]], [410, 410, 200, 200])
            calls = self.calls([node])
            self.assertEqual(sorted(it["user"] for it in calls), ["api_key/ada"] * 2 + ["api_key/bob"] * 2)
            self.assertEqual(len(self.calls([node], text="a new call")), 2)
            self.assertEqual(self.missing(node), [])
            self.assertEqual(sum(it["calls"] for it in self.page(node, "/orders/usage")["usage"]), 4)
            for call in calls:
                self.verify(self.get(node, f"/orders/proofs/{call['name']}", user=call["user"]).body)

    def retire_and_erase(self):
        first, second = self.nodes
        self.assertEqual(second.stop(), 0)
        self.fleet("retire", second.name, "--yes")
        self.api_key("remove", "ada")
        self.distribute_keys()
        self.erase_ada("--for", "orders")
        self.wait_until_closed()
        again = self.api_key("add", "ada", "--same-user").stdout.strip()
        self.distribute_keys()
        until("the node has the new key", lambda: first.get(self.links[0], again).status != 401)
        found = [self.search("--target", "orders/**", "--text", it) for it in ("an expired call", "a private call", "a new call")]
        self.assertEqual([len(it) for it in found], [0, 0, 2])
        self.assertEqual([first.get(it, again).status for it in self.links[::2]], [410, 410])
        self.assertEqual([first.get(it, self.bob).status for it in (self.old[1], self.links[3])], [410, 200])
        self.assertEqual(len(self.calls([first], user="api_key/bob", method="POST")), 2)
        self.wait_for_problems()

    def test_the_job_the_audit_and_the_console_work_after_pruning(self):
        # [PRU-6] [PRU-7] [PRU-9]
        self.prune()
        self.call_and_list()
        self.wait_for_problems()
        self.assert_served()
        self.retire_and_erase()
        self.audit("--since", "2h")
        self.assertNotIn(UNCHECKED_PERIOD, self.audit(code=0).stdout)

    def test_pruned_nodes_refill_an_emptied_bucket(self):
        # [PRU-6] [PRU-9] [ARC-11] [AUD-31]
        self.prune()
        self.empty("records")
        for node in self.nodes:
            node.line.mend()
        until("the archive is whole again", lambda: self.maintain(code=None) and self.is_whole("--since", "2h"))
        self.call_and_list()
        self.assert_served()
        self.retire_and_erase()
        self.assertIn(UNCHECKED_PERIOD, self.audit("--since", "30d", code=5).stdout)
        # [AUD-32] The fleet's statement for the retired node does not say whether a call was erased or has expired.
        report = self.audit("--since", "2h", "--erasures", "0", code=5).stdout
        self.assertRegex(report, r"consistent, \d+ entries, retired.*erased call")
        self.assertRegex(report, r"\d+ entries, active")


if __name__ == "__main__":
    unittest.main(buffer=True)
