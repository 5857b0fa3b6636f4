"""Three years of a pruning node on a small volume, a week at a time:  tests/run years

CMTP_WEEKS shortens each year to that many weeks, at least 12.

The node has `age = "10d"` and `log-age = "182d"`. Each week has HTTPS calls, NATS calls, a stream, and writes to State
and a contract. Each year has key rotations, erasures, four kills and a lost index. The second year has a restore.
"""

import collections
import http.client
import json
import os
import random
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

import libfaketime
from scene import BIN, Api, Orders
from storage import until

WEEKS = int(os.environ.get("CMTP_WEEKS", "52"))
VOLUME = 64 << 20
WEEK = 7 * 86_400
PIECES = 40
SERVER = Path(__file__).resolve().parents[3] / "cmtp-server"
# The ports are free, because `run` gives the suite its own network. The calls of this week and the last are unexpired.
CONFIG = """
    bus = "nats://127.0.0.1:4222"
    console = "127.0.0.1:9435"
    journal.segment-bytes = 1048576
    retention = {{ age = "10d", log-age = "{log_days}d", clock-wait = "0s" }}
    log = {{ interval-ms = 100, witness = [{{ key = "{witness}", url = "http://127.0.0.1:7380" }}] }}
    http.listen = "127.0.0.1:9433"
    https = {{ listen = "127.0.0.1:8443", rate = 100000 }}
    route = [
        {{ api = "orders", to = "http://127.0.0.1:8080", public = ["localhost"] }},
        {{ api = "shop", to = "nats:shop", public = ["shop.localhost"] }},
    ]
"""
Call = collections.namedtuple("Call", "week host link text")
Year = collections.namedtuple("Year", "calls written sizes files memory start backup")


class Upstream(Orders):
    """Sends each event of /stream once the caller has the previous one, so that the node cannot join them."""

    def stream(self):
        received = Upstream.received = threading.Semaphore(0)
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n")
        for number in range(PIECES):
            self.wfile.write(b"data: %d\n" % number)
            received.acquire(timeout=60)
        self.close_connection = True


class Site:
    """A node and its witness, and the clock that they share with all commands."""

    def __init__(self, folder):
        self.folder = folder
        self.data = folder / "volume/data"
        self.week = self.written = self.memory = 0
        self.first_day = time.time()
        self.environment = {
            "HOME": folder,
            "CMTPD_DATA": self.data,
            "CMTP_URL": "cmtp://127.0.0.1",
            "SSL_CERT_FILE": self.data / "certificates/localhost.pem",
            "LD_PRELOAD": Path(libfaketime.__path__[0]) / "vendor/libfaketime/src/libfaketimeMT.so.1",
            "FAKETIME_TIMESTAMP_FILE": folder / "clock",
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }
        self.set_clock(0)
        self.did = self.run("cmtpd did")
        self.logs = ""
        self.witness = None
        self.admit_log(0)
        key = self.run("cmtpd witness --vkey --data witness")
        (folder / "cmtpd.toml").write_text(CONFIG.format(log_days=7 * WEEKS // 2, witness=key))
        self.start()

    def set_clock(self, week):
        self.week = week
        (self.folder / "clock.new").write_text(f"+{week * WEEK}\n")
        (self.folder / "clock.new").replace(self.folder / "clock")

    def run(self, line, fails=False):
        """Returns the output of a command, or its error if it must fail."""
        program, *arguments = line.split()
        done = subprocess.run(
            [BIN / program, *arguments], cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=120, check=False
        )
        assert bool(done.returncode) == fails, f"week {self.week}: {line}: {done.stdout}{done.stderr}"
        return (done.stderr if fails else done.stdout).strip()

    def launch(self, command, options):
        with open(self.folder / f"{command}.log", "a") as log:
            return subprocess.Popen([BIN / "cmtpd", command, *options.split()], cwd=self.folder, env=self.environment, stdout=log, stderr=log)

    def admit_log(self, number):
        """Starts the witness with one more log in its policy."""
        if self.witness:
            self.witness.kill()
            self.witness.wait()
        self.logs += self.run(f"cmtpd did --log {number}") + "\n"
        (self.folder / "logs.policy").write_text(f"{self.logs}quorum none\n")
        self.witness = self.launch("witness", "--policy logs.policy --listen 127.0.0.1:7380 --data witness")

    def start(self):
        """Returns the seconds until the node is healthy."""
        begun = time.monotonic()
        self.node = self.launch("serve", "--config cmtpd.toml")
        until("the node is healthy", lambda: page("healthz").startswith("ok") and socket.create_connection(("127.0.0.1", 8443)))
        return time.monotonic() - begun

    def stop(self, how):
        self.written += metric("journal_written_bytes_total")
        status = Path(f"/proc/{self.node.pid}/status").read_text()
        self.memory = max(self.memory, int(status.split("VmHWM:")[1].split()[0]) << 10)
        self.node.send_signal(how)
        self.node.wait(60)

    def wait_for_pruning(self):
        """Waits until the base has reached the calls of two weeks ago, which is the newest week that has expired."""

        def base_time():
            times = [line for line in (self.data / "journal/base").read_text().splitlines() if line.startswith("time ")]
            return int(times[-1].split()[2]) / 1e6

        if self.week >= 2:
            until(f"week {self.week} is pruned", lambda: base_time() >= self.first_day + (self.week - 2) * WEEK)

    def connect(self, host):
        # The node replaces its certificate after 18 months. Only `cmtp call` has the clock to check the dates.
        context = ssl.create_default_context(cafile=self.environment["SSL_CERT_FILE"])
        context.verify_flags |= 0x200000  # X509_V_FLAG_NO_CHECK_TIME
        connection = http.client.HTTPConnection(host, 8443)
        connection.sock = context.wrap_socket(socket.create_connection(("127.0.0.1", 8443), timeout=60), server_hostname=host)
        connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection


class Users:
    """The node's callers, and the data that they expect it to have."""

    def __init__(self, site):
        self.site = site
        self.calls, self.erased_calls, self.removed_keys, self.removed_values = [], [], [], []
        self.values = {}
        self.greetings = 0
        site.run("cmtp id new --no-passphrase")
        self.did = site.run("cmtp id show")
        self.keys = {"localhost": site.run("cmtpd api-key add acme --for orders"), "shop.localhost": site.run("cmtpd api-key add acme --for shop")}
        self.get_token()
        site.run(f"cmtp contract deploy greeter {SERVER}/demo/greeter.wasm")
        site.run("cmtp name register hello.mcom 0xS:echo")
        self.put("first", "day")
        self.save_proof("first.cmtp")
        self.remove_guest = self.add_guest()

    def get_token(self):
        scopes = " ".join(f"--read {it} --write {it}" for it in ("0xS:**", "0xR:**", "0xA:**", "0xA:code:**"))
        self.site.environment["CMTP_TOKEN"] = self.site.run(f"cmtpd grant --to {self.did} {scopes}")

    def put(self, key, value):
        self.site.run(f"cmtp put 0x001:{key} {value}")
        self.values[key] = value

    def save_proof(self, file):
        """Saves a proof with the witness's cosignature."""
        site = self.site
        key = site.run("cmtpd witness --vkey --data witness")
        (site.folder / "witness.policy").write_text(f"{site.logs}witness auditor {key}\nquorum auditor\n")
        options = f"--pin {site.did} --receipt witnessed --witnesses witness.policy --save {file}"
        site.run(f"cmtp call https://localhost:8443/v1/orders --token {self.keys['localhost']} {options}")

    def post(self, connection, path, size, key=None):
        text = random.randbytes(16).hex()
        response = request(connection, path, key or self.keys[connection.host], json.dumps({"qty": 1, "note": text.ljust(size, ".")}))
        body = response.read()
        assert response.status == 200, f"week {self.site.week}: {response.status} {body}"
        return Call(self.site.week, connection.host, response.getheader("cmtp-proof"), text)

    def stream(self):
        response = request(self.site.connect("localhost"), "/stream", self.keys["localhost"])
        for number in range(PIECES):
            assert response.readline() == b"data: %d\n" % number
            yield
            Upstream.received.release()
        assert response.read() == b""
        self.calls.append(Call(self.site.week, "localhost", response.getheader("cmtp-proof"), f"data: {PIECES - 1}"))

    def work_for_a_week(self):
        site = self.site
        orders = site.connect("localhost")
        shop = site.connect("shop.localhost")
        # Large bodies fill the volume, and small calls and pieces fill the log.
        for _ in self.stream():
            self.calls.append(self.post(orders, "/v1/orders", 100_000))
            self.calls.append(self.post(orders, "/v1/orders", 1_000))
            self.calls.append(self.post(shop, "/orders/create", 10_000))
        site.run('cmtp call 0xSW:shop:orders:create --data {"qty":1}')
        self.put(f"slot-{site.week % 10}", f"week-{site.week}")
        site.run("cmtp contract call greeter greet Ada")
        self.greetings += 1

    def add_guest(self):
        """Stores an API key, a call and two values. Returns a function that removes them."""
        site = self.site
        name = f"guest-{site.week}"
        key = site.run(f"cmtpd api-key add {name} --for orders")
        first_call = self.post(site.connect("localhost"), "/v1/orders", 100, key)
        site.run(f"cmtp put 0x001:erased-{name} secret")
        site.run(f"cmtp put 0x001:deleted-{name} secret")
        site.run(f"cmtp del 0x001:deleted-{name}")
        self.removed_values.append(f"deleted-{name}")

        def remove():
            # An erasure needs a call that has not expired.
            call = first_call if first_call.week == site.week else self.post(site.connect("localhost"), "/v1/orders", 100, key)
            site.run(f"cmtpd api-key remove {name} --for orders")
            site.run(f"cmtpd erase --forget --user api_key/{name} --for orders --yes")
            site.run(f"cmtpd erase --forget --of 0xS:0x001:erased-{name} --yes")
            self.erased_calls.append(call)
            self.removed_keys.append(key)
            self.removed_values.append(f"erased-{name}")

        return remove

    def check(self):
        site = self.site
        connections = {host: site.connect(host) for host in self.keys}
        unexpired = [call for call in self.calls if call.week >= site.week - 1]
        for call in unexpired + self.calls[: -len(unexpired) : 97]:
            response = request(connections[call.host], call.link, self.keys[call.host])
            proof = response.read()
            if call.week >= site.week - 1:
                assert response.status == 200 and call.text.encode() in proof, (site.week, call, response.status, proof[:200])
            else:
                assert response.status == 410, (site.week, call, response.status, proof[:200])
        for key, value in self.values.items():
            assert site.run(f"cmtp get 0x001:{key}") == value, key
        for key in self.removed_values:
            assert site.run(f"cmtp get 0x001:{key}", fails=True).startswith(("404", "410")), key
        for call in self.erased_calls:
            if call.week >= site.week - 1:
                assert "forgotten" in site.run(f"cmtp audit show {call.link} --pin {site.did}"), call
        for key in self.removed_keys:
            assert request(site.connect("localhost"), "/v1/orders", key).status == 401
        assert site.run("cmtp call hello.mcom --data hi") == "hi"
        assert site.run('cmtp contract query greeter {"count":{}}') == str(self.greetings)
        self.save_proof(f"week-{site.week}.cmtp")


def live_a_year(site, users, number):
    calls = len(users.calls)
    site.written = site.memory = 0
    # The faults come early, so that one process runs for most of the year, and a leak shows in its memory.
    for week in range(WEEKS):
        site.set_clock(number * WEEKS + week)
        if week in (3, 4, 5, 6):
            crash(site, users, loses_index=week == 6)
        users.get_token()
        users.work_for_a_week()
        site.wait_for_pruning()
        if week % 13 == 2:
            # The guest's values are in kept commits by now.
            users.remove_guest()
            users.remove_guest = users.add_guest()
            site.run("cmtpd keys rotate")
            site.run("cmtp name renew hello.mcom")
            users.put(f"quarter-{site.week}", "stays")
        if (number, week) == (1, 7):
            restore(site, users)
        if week in (3, 7):
            users.check()
    # The node writes them at a low priority, so a busy machine needs minutes.
    until("the summaries are complete", lambda: metric("filter_lag") == 0, seconds=600)
    site.run("cmtpd backup backup")
    backup, _ = measure(site.folder / "backup")
    shutil.rmtree(site.folder / "backup")
    site.stop(signal.SIGTERM)
    sizes, files = measure(site.data)
    assert_no_stale_tiles(site.data)
    return Year(len(users.calls) - calls, site.written, sizes, files, site.memory, site.start(), backup.total() - backup["kept"])


def crash(site, users, loses_index):
    """Kills the node during a stream, within the second in which retention and pruning start."""
    stream = users.stream()
    next(stream)
    time.sleep(random.random())
    site.stop(signal.SIGKILL)
    if loses_index:
        (site.data / "index").unlink()
    site.start()


def restore(site, users):
    """Restores a backup that still has a removed API key and erased data, by the steps in the manual."""
    remove_guest = users.add_guest()
    site.run("cmtpd backup backup")
    remove_guest()
    site.stop(signal.SIGKILL)
    site.run("cmtpd restore backup --config cmtpd.toml")
    for old in site.folder / "backup", *site.data.glob("before-restore-*"):
        shutil.rmtree(old)
    site.start()
    site.admit_log(max(int(it.name) for it in (site.data / "log").iterdir() if it.name.isdigit()))
    assert "lost entries" in site.run(f"cmtp audit verify --pin {site.did}", fails=True)
    site.run(f"cmtp audit accept {site.did}")


def measure(folder):
    """Returns the bytes and the number of files of each part of a data directory."""
    sizes = collections.Counter()
    files = collections.Counter()
    for path in folder.rglob("*"):
        part = path.relative_to(folder).parts[0]
        if path.name.startswith("kept-"):
            part = "kept"
        elif path.parent.suffix == ".p":
            part = "partial tiles"
        sizes[part] += path.stat().st_size if path.is_file() else 0
        files[part] += 1
    return sizes, files


def print_table(years):
    print("| Year | Calls | Written | On disk | Kept commits | Files | Peak memory | Start | Backup |", "|--:" * 9 + "|", sep="\n")
    for number, it in enumerate(years, 1):
        sizes = f"{it.written / 1e6:.0f} MB | {(it.sizes.total() - it.sizes['kept']) / 1e6:.1f} MB | {it.sizes['kept'] / 1e6:.2f} MB"
        rest = f"{it.files.total()} | {it.memory / 1e6:.0f} MB | {it.start:.1f} s | {it.backup / 1e6:.1f} MB"
        print(f"| {number} | {it.calls:,} | {sizes} | {rest} |")
    for part in "journal", "log", "partial tiles", "index", "summaries":
        print(f"{part}:", "; ".join(f"{it.sizes[part] / 1e3:,.0f} kB in {it.files[part]} files" for it in years))


def assert_level(years):
    assert sum(it.written for it in years) >= 20 * VOLUME * WEEKS / 52
    last = years[-1]
    for earlier in years[:-1]:
        # Each part by itself, because the calls' bodies would hide the growth of a small one. A year's hashes have 480 kB.
        for part in last.files.keys() - {"kept", "partial tiles"}:
            assert last.sizes[part] <= 1.1 * earlier.sizes[part] + 250_000, f"{part} grows in bytes"
            assert last.files[part] <= 1.1 * earlier.files[part] + 15, f"{part} grows in files"
        assert last.backup <= 1.1 * earlier.backup, "the backup grows"
        assert last.memory <= 1.5 * earlier.memory, "memory grows"


def assert_no_stale_tiles(data):
    """A tile has up to 255 partial versions until it is full, which takes 65,536 entries on the second level."""
    for level in data.glob("log/*/tile/*"):
        partial = list(level.rglob("*.p"))
        assert len(partial) <= 1, partial


def request(connection, path, key, body=None):
    connection.request("POST" if body else "GET", path, body, {"authorization": f"Bearer {key}"})
    return connection.getresponse()


def page(name):
    with urllib.request.urlopen(f"http://127.0.0.1:9433/{name}", timeout=30) as response:
        return response.read().decode()


def metric(name):
    return next(float(line.split()[1]) for line in page("metrics").splitlines() if line.startswith(f"cmtpd_{name} "))


def main(folder):
    threading.Thread(target=Api(("127.0.0.1", 8080), Upstream).serve_forever, daemon=True).start()
    subprocess.Popen([Path(sys.executable).with_name("nats-server"), "--addr", "127.0.0.1"], stderr=subprocess.DEVNULL)
    until("NATS listens", lambda: socket.create_connection(("127.0.0.1", 4222)))
    subprocess.Popen([sys.executable, SERVER / "examples/shop.py"], stdout=subprocess.PIPE).stdout.readline()
    site = Site(folder)
    users = Users(site)
    years = [live_a_year(site, users, number) for number in range(3)]
    print_table(years)
    users.check()
    assert "warning" not in (health := page("healthz")), health
    assert site.run(f"cmtp verify first.cmtp --pin {site.did} --witnesses witness.policy").startswith("authentic")
    site.stop(signal.SIGTERM)
    site.run("cmtpd journal check")
    audit = site.run(f"cmtp audit verify --pin {site.did} --since 10d")
    assert audit.startswith("sound"), audit
    assert_level(years)


if __name__ == "__main__":
    # The processes end with the namespaces of `run`.
    with tempfile.TemporaryDirectory() as scratch:
        with open(f"{scratch}/image", "wb") as image:
            image.truncate(VOLUME)
        subprocess.run("mkfs.ext4 -q -m 0 image && mkdir volume && mount -o loop image volume", shell=True, cwd=scratch, check=True)
        try:
            main(Path(scratch))
        except BaseException:
            subprocess.run("tail -n 30 *.log; df volume", shell=True, cwd=scratch, check=False)
            raise
        finally:
            subprocess.run(["umount", "--lazy", f"{scratch}/volume"], check=True)
