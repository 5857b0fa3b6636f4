"""Nodes in front of an API, and the commands around them."""

import collections
import http.client
import http.server
import json
import os
import secrets
import signal
import subprocess
import tempfile
import threading
import unittest
from pathlib import Path

from storage import Line, Storage, free_port, until

BIN = Path(os.environ["CMTP_BIN"])
Response = collections.namedtuple("Response", "status link body")


class Orders(http.server.BaseHTTPRequestHandler):
    """Echoes a body. /as/NAME names its user, and /fail fails.

    /slow responds once the test sets `go_on`. /stream sends one event before that, and another afterwards.
    """

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    go_on = threading.Event()

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0))) or b"ok"
        if self.path == "/stream":
            return self.stream()
        if self.path == "/slow":
            self.go_on.wait(60)
        if self.path == "/fail":
            return self.send_error(500)
        user = b"cmtp-user: %s\r\n" % self.path[4:].encode() if self.path.startswith("/as/") else b""
        self.wfile.write(b"HTTP/1.1 200 OK\r\n%scontent-length: %d\r\n\r\n%s" % (user, len(body), body))

    do_POST = do_GET

    def stream(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\ndata: first\n\n")
        self.go_on.wait(60)
        self.wfile.write(b"data: last\n\n")
        self.close_connection = True

    def log_message(self, *arguments):
        pass


class Api(http.server.ThreadingHTTPServer):
    request_queue_size = 256

    def handle_error(self, *arguments):
        """The tests kill nodes in the middle of calls."""


def send(port, path, key, body=None):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        credentials = {} if key is None else {"authorization": f"Bearer {key}"}
        connection.request("POST" if body else "GET", path, body, {**credentials, "host": "api.test"})
        response = connection.getresponse()
        return Response(response.status, response.getheader("cmtp-proof"), response.read())
    finally:
        connection.close()


class Node:
    def __init__(self, scene, name, tables, host="127.0.0.1", http_port=None):
        self.scene, self.name, self.process = scene, name, None
        self.data, self.config, self.log = (scene.folder / f"{name}{end}" for end in ("", ".toml", ".log"))
        self.port, self.http, self.line = free_port(), (host, http_port or free_port()), Line(scene.storage)
        self.environment = scene.storage.environment(None if scene.IS_DIRECT else self.line.url)
        self.configure(tables)
        scene.addCleanup(self.close)

    def configure(self, tables):
        self.config.write_text(f"""
            listen = "127.0.0.1:0"
            data = "{self.data}"
            journal.segment-bytes = {self.scene.SEGMENT}
            log = {{ interval-ms = {self.scene.INTERVAL // 5}, merge-delay = 2 }}
            http = {{ listen = "{self.http[0]}:{self.http[1]}" }}
            https = {{ listen = "127.0.0.1:{self.port}", plain = true, rate = 1000000, concurrency = 1000, daily-bytes = 1000000000000 }}
            route = [{{ api = "orders", to = "http://127.0.0.1:{self.scene.api_port}", public = ["api.test"], auth = "{self.scene.AUTH}" }}]
            {tables}
        """)

    def launch(self, **environment):
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(
                [BIN / "cmtpd", "serve", "--config", self.config],
                stdout=log,
                stderr=log,
                env={**self.scene.environment, **self.environment, **environment},
            )
        return self

    def start(self, **environment):
        self.launch(**environment).wait_until_ready()
        return self

    def wait_until_ready(self):
        def is_ready():
            assert self.process.poll() is None, self.log.read_text()
            return self.health().startswith("ok") and send(self.port, "/.cmtp/healthz", "").status == 200

        until(f"{self.name} is ready", is_ready)

    def stop(self, how=signal.SIGTERM):
        self.process.send_signal(how)
        return self.process.wait(60)

    def kill(self):
        self.stop(signal.SIGKILL)

    def close(self):
        if self.process:
            self.kill()
            # unittest shows this only for a test that fails.
            print(f"\n== {self.name}", *self.log.read_text().splitlines()[-self.scene.LOG_LINES :], sep="\n", file=self.scene.out)
        self.line.close()

    def page(self, path):
        connection = http.client.HTTPConnection(*self.http, timeout=30)
        try:
            connection.request("GET", path)
            return connection.getresponse().read().decode()
        finally:
            connection.close()

    def health(self):
        return self.page("/healthz")

    def metric(self, name):
        return next(float(line.split()[1]) for line in self.page("/metrics").splitlines() if line.startswith(f"cmtpd_{name} "))

    def wait_for_archive(self):
        until(f"{self.name} has archived everything", lambda: self.metric("archive_lag") == 0)

    def cmtpd(self, *arguments, **options):
        return self.scene.run_program("cmtpd", *arguments, "--config", self.config, **options)

    @property
    def did(self):
        return self.cmtpd("did").stdout.strip()

    @property
    def directory(self):
        return f"{self.scene.prefix}/nodes/{self.did.removeprefix('did:key:')}"

    def call(self, key, body=None):
        response = send(self.port, "/v1/orders", key, body)
        assert response.status == 200, response
        return response.link

    def open_stream(self, key):
        """Returns the response to a call with the body `private`, which ends once the test sets `Orders.go_on`."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port)
        self.scene.addCleanup(connection.close)
        connection.request("POST", "/stream", b"private", {"authorization": f"Bearer {key}", "host": "api.test"})
        stream = connection.getresponse()
        assert b"first" in stream.readline()
        return stream

    def get(self, link, key):
        return send(self.port, link, key)


class Scene(unittest.TestCase):
    INTERVAL, SEGMENT, LOG_LINES = 250, 1 << 20, 25
    # Whether the nodes bypass their `Line`.
    IS_DIRECT = False
    AUTH = "node"
    storage, out = None, None

    @classmethod
    def setUpClass(cls):
        if Scene.storage is None:
            folder = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
            Scene.storage = Storage(Path(folder.name) / "s3")
            api = Api(("127.0.0.1", 0), Orders)
            threading.Thread(target=api.serve_forever, daemon=True).start()
            Scene.api_port = api.server_port
            for cleanup in folder.cleanup, Scene.storage.close, api.server_close, api.shutdown, lambda: setattr(Scene, "storage", None):
                unittest.addModuleCleanup(cleanup)

    def setUp(self):
        folder = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        self.addCleanup(folder.cleanup)
        self.folder, self.prefix = Path(folder.name), secrets.token_hex(4)
        self.url, self.keys_url = f"s3://records/{self.prefix}", f"s3://keys/{self.prefix}"
        self.environment = {"PATH": os.environ["PATH"], "HOME": folder.name, **self.storage.environment()}
        self.archive_table = f'archive = {{ url = "{self.url}", keys = "{self.keys_url}", interval-ms = {self.INTERVAL} }}\n'
        Orders.go_on.clear()

    def run_program(self, program, *arguments, code=0, environment=None):
        """Fails unless the program exits with `code`, or that is None."""
        command = [BIN / program, *map(str, arguments)]
        variables = {**self.environment, **(environment or {})}
        done = subprocess.run(command, capture_output=True, text=True, timeout=600, env=variables, stdin=subprocess.DEVNULL, check=False)
        self.assertIn(code, (None, done.returncode), f"{arguments}: {done.stdout}{done.stderr}")
        done.both = done.stdout + done.stderr
        return done

    def cmtp(self, *arguments, **options):
        return self.run_program("cmtp", *arguments, **options)

    def audit(self, *arguments, **options):
        """Without `code`, fails unless the archive is whole."""
        done = self.cmtp("audit", "verify", self.url, "--keys", self.keys_url, "--pin", self.pin, *arguments, **{"code": None, **options})
        self.assertTrue("code" in options or done.returncode == 0 or self.is_whole(*arguments, **options), done.both)
        return done

    def is_whole(self, *arguments, **options):
        """Returns whether the audit passes, or would once a person has accepted its restores and lost nodes."""
        done = self.audit(*(it for it in arguments if it != "--json"), "--json", code=None, **options)
        if done.returncode != 5:
            return done.returncode == 0
        report = json.loads(done.stdout)
        return {reason for node in report.get("nodes", [report]) for reason in node["reasons"]} <= {"restore", "lost-node"}

    def search(self, *arguments):
        found = self.cmtp("audit", "search", self.url, "--keys", self.keys_url, "--json", *arguments).stdout
        return [json.loads(line) for line in found.splitlines()]

    def texts(self, text):
        return len(self.search("--text", text))

    def remove(self, *paths):
        """Deletes objects, and returns a function that puts them back."""
        intact = {path: self.storage.request("GET", path) for path in paths}
        for path in paths:
            self.storage.request("DELETE", path)
        return lambda: [self.storage.request("PUT", *it) for it in intact.items()]

    def show(self, *arguments, **options):
        return self.cmtp("audit", "show", self.url, "--keys", self.keys_url, "--pin", self.pin, *arguments, **options)

    def save(self, response):
        self.assertEqual(response.status, 200, response.body)
        path = self.folder / f"{secrets.token_hex(8)}.cmtp"
        path.write_bytes(response.body)
        return path

    def clock(self, offset):
        """Returns the variables for a clock that is off, such as by -3h."""
        import libfaketime

        library = Path(libfaketime.__path__[0]) / "vendor/libfaketime/src/libfaketimeMT.so.1"
        return {"LD_PRELOAD": str(library), "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
