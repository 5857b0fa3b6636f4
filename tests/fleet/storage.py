"""SeaweedFS on loopback, and a line to it that a test can cut."""

import contextlib
import json
import os
import random
import re
import socket
import subprocess
import threading
import time
import urllib.request


def until(what, attempt, seconds=60):
    """Returns the first true result of `attempt`. An OSError counts as false."""
    end, error = time.monotonic() + seconds, None
    while time.monotonic() < end:
        try:
            if result := attempt():
                return result
        except OSError as raised:
            error = raised
        time.sleep(0.1)
    raise AssertionError(f"timed out until {what}; the last error was {error}")


def free_port(taken=set()):  # noqa: B006
    """Returns a port that the kernel does not hand out by itself, and that no other test uses."""
    while True:
        port = random.randrange(5000, 9000)
        with contextlib.suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            if port not in taken:
                taken.add(port)
                return port


class Storage:
    def __init__(self, folder, host="127.0.0.1"):
        folder.mkdir()
        self.port = free_port()
        self.url = f"http://{host}:{self.port}"
        # The tests' own requests are not signed.
        identities = [
            {"name": "test", "actions": ["Admin"], "credentials": [{"accessKey": "test", "secretKey": "test-secret"}]},
            {"name": "anonymous", "actions": ["Admin", "Read", "Write", "List"]},
        ]
        (folder / "s3.json").write_text(json.dumps({"identities": identities}))
        command = [os.environ["CMTP_WEED"], "server", "-dir=.", f"-ip={host}", f"-ip.bind={host}", "-master.telemetry=false"]
        command += ["-master.volumeSizeLimitMB=1000", "-volume.max=200", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]
        command += [f"-s3.port={self.port}", f"-s3.port.grpc={free_port()}"]
        command += [f"-{name}.port{kind}={free_port()}" for name in ("master", "volume", "filer") for kind in ("", ".grpc")]
        with open(folder / "log", "w") as log:
            self.process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)
        for bucket in ("records", "keys"):
            until("SeaweedFS is up", lambda bucket=bucket: self.request("PUT", bucket) is not None)
            until("SeaweedFS stores objects", lambda bucket=bucket: self.request("PUT", f"{bucket}/ready", b"yes") is not None)

    def close(self):
        self.process.kill()
        self.process.wait()

    def environment(self, url=None):
        """Static credentials keep the client away from the cloud's metadata address."""
        return {"AWS_ENDPOINT_URL": url or self.url, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test-secret"}

    def request(self, method, path, body=None):
        request = urllib.request.Request(f"{self.url}/{path}", body, {"content-type": "application/octet-stream"}, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
            return response.read()

    def sizes(self, prefix):
        """Returns the size of each object, by its path with the bucket."""
        bucket, prefix = prefix.split("/", 1)
        sizes, last = {}, ""
        while True:
            listed = self.request("GET", f"{bucket}?list-type=2&prefix={prefix}&start-after={last}").decode()
            for last, size in re.findall("<Key>(.*?)</Key>.*?<Size>(.*?)</Size>", listed):
                sizes[f"{bucket}/{last}"] = int(size)
            if "<IsTruncated>true" not in listed:
                return sizes

    def list(self, prefix):
        return sorted(self.sizes(prefix))

    def create_versioned(self, bucket):
        self.request("PUT", bucket)
        self.request("PUT", f"{bucket}?versioning", b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")


class Line:
    """A TCP proxy.

    `blocked` is a pattern of requests that it drops, `stalled` of those that get no response, and `delayed` of one
    that it keeps. `before` is a pattern, and a function to call before the next such request.
    """

    def __init__(self, storage):
        self.listener = socket.create_server(("127.0.0.1", free_port()))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        self.target, self.blocked, self.dropped = ("127.0.0.1", storage.port), None, 0
        self.stalled, self.before, self.delayed, self.kept, self.requests = None, None, None, None, 0
        threading.Thread(target=self.accept, daemon=True).start()

    def cut(self, pattern=b"^[A-Z]+ /"):
        self.blocked = re.compile(pattern)

    def mend(self):
        self.blocked = None

    def deliver(self):
        """Sends the request that was kept, and returns the status."""
        with socket.create_connection(self.target) as server:
            server.sendall(self.kept)
            return int(server.recv(15).split()[1])

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                server = socket.create_connection(self.target)
                for ends in (client, server), (server, client):
                    ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source, sink):
        with source, contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                self.requests += bool(re.match(b"[A-Z]+ /", data))
                if self.delayed and re.match(self.delayed, data):
                    self.delayed, self.kept = None, data
                    source.settimeout(1)
                    while data := source.recv(1 << 16):
                        self.kept += data
                    break
                if (before := self.before) and re.match(before[0], data):
                    self.before = None
                    before[1]()
                if self.stalled and re.match(self.stalled, data):
                    self.dropped += 1
                    while source.recv(1 << 16):
                        pass
                    break
                if (blocked := self.blocked) and blocked.search(data):
                    self.dropped += 1
                    break
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
