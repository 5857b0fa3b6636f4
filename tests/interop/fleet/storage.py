"""SeaweedFS or MinIO on loopback, and a line to it that a test can cut."""

import contextlib
import errno
import hashlib
import hmac
import json
import os
import random
import re
import shutil
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

from authority import PrivateAuthority


def until(what, attempt, seconds=60):
    """Returns the first true result of `attempt`. An OSError counts as false."""
    end, error = time.monotonic() + seconds, None
    while (begun := time.monotonic()) < end:
        try:
            if result := attempt():
                return result
        except OSError as raised:
            error = raised
        # An attempt that runs a command would otherwise take the cores from the nodes that it waits for.
        time.sleep(min(0.1 + time.monotonic() - begun, 1))
    raise AssertionError(f"timed out until {what}; the last error was {error}")


def free_port(claims=[]):  # noqa: B006
    """Returns a port that neither the kernel, the manual nor another test uses.

    A server may bind its port many seconds later. So this process claims the number until it ends, with an abstract socket.
    """
    while True:
        port, claim = random.randrange(5000, 7000), socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0cmtp-test-port-{port}")
            socket.create_server(("127.0.0.1", port)).close()
        except OSError as error:
            claim.close()
            if error.errno != errno.EADDRINUSE:
                raise
        else:
            claims.append(claim)
            return port


class S3:
    """The tests' own requests to a storage at `url`, which has the buckets `records` and `keys`."""

    ACCESS_KEY, SECRET = "test", "test-secret"
    # A `PrivateAuthority`, if the storage has TLS.
    authority = None

    def environment(self, url=None):
        """Static credentials keep the client away from the cloud's metadata address."""
        trust = {"SSL_CERT_FILE": str(self.authority.root)} if self.authority else {}
        return {"AWS_ENDPOINT_URL": url or self.url, "AWS_ACCESS_KEY_ID": self.ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": self.SECRET, **trust}

    def connect(self):
        connection = socket.create_connection(("127.0.0.1", self.port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.authority.connect(connection) if self.authority else connection

    def credentials(self, method, path, body):
        """Returns the headers that authorize a request."""
        return {}

    def request(self, method, path, body=None):
        headers = {"content-type": "application/octet-stream", **self.credentials(method, path, body)}
        handlers = [urllib.request.ProxyHandler({})]
        handlers += [urllib.request.HTTPSHandler(context=self.authority.client)] if self.authority else []
        request = urllib.request.Request(f"{self.url}/{path}", body, headers, method=method)
        with urllib.request.build_opener(*handlers).open(request, timeout=30) as response:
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


class Server(S3):
    """A storage that is a process."""

    def launch(self, command, folder, environment=None):
        with open(folder / "log", "w") as log:
            self.process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log, env=environment)
        try:
            for bucket in ("records", "keys"):
                until("the storage stores objects", lambda bucket=bucket: self.prepare(bucket), seconds=180)
        except AssertionError as error:
            self.close()
            raise AssertionError(f"{error}\n{(folder / 'log').read_text()[-3000:]}") from None

    def prepare(self, bucket):
        assert self.process.poll() is None, f"the storage exited with {self.process.returncode}"
        try:
            self.request("PUT", bucket)
        except urllib.error.HTTPError as error:
            # An earlier attempt may have created the bucket, although it failed.
            if error.code != 409:
                raise
        return self.request("PUT", f"{bucket}/ready", b"yes") is not None

    def close(self):
        self.process.kill()
        self.process.wait()


class SeaweedFs(Server):
    def __init__(self, folder, host="127.0.0.1"):
        folder.mkdir()
        self.port = free_port()
        self.url = f"http://{host}:{self.port}"
        # The tests' own requests are not signed.
        identities = [
            {"name": "test", "actions": ["Admin"], "credentials": [{"accessKey": self.ACCESS_KEY, "secretKey": self.SECRET}]},
            {"name": "anonymous", "actions": ["Admin", "Read", "Write", "List"]},
        ]
        (folder / "s3.json").write_text(json.dumps({"identities": identities}))
        command = [os.environ["CMTP_WEED"], "server", "-dir=.", f"-ip={host}", f"-ip.bind={host}", "-master.telemetry=false"]
        command += ["-master.volumeSizeLimitMB=1000", "-volume.max=200", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]
        command += [f"-s3.port={self.port}", f"-s3.port.grpc={free_port()}"]
        command += [f"-{name}.port{kind}={free_port()}" for name in ("master", "volume", "filer") for kind in ("", ".grpc")]
        self.launch(command, folder)


class Minio(Server):
    """MinIO over TLS, with a private authority."""

    def __init__(self, folder, host="127.0.0.1"):
        folder.mkdir()
        self.port, self.authority = free_port(), PrivateAuthority(folder / "tls", host)
        self.url = f"https://{host}:{self.port}"
        (folder / "certs").mkdir()
        shutil.copy(self.authority.certificate, folder / "certs/public.crt")
        shutil.copy(self.authority.key, folder / "certs/private.key")
        environment = {"HOME": str(folder), "MINIO_ROOT_USER": self.ACCESS_KEY, "MINIO_ROOT_PASSWORD": self.SECRET}
        environment |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off"}
        self.launch([os.environ["CMTP_MINIO"], "server", "--address", f"{host}:{self.port}", "--certs-dir", "certs", "data"], folder, environment)

    def credentials(self, method, path, body):
        """Signs with AWS Signature Version 4, because MinIO lets no stranger create a bucket."""
        url, now = urllib.parse.urlsplit(f"{self.url}/{path}"), time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        digest = hashlib.sha256(body or b"").hexdigest()
        headers = {"host": url.netloc, "x-amz-content-sha256": digest, "x-amz-date": now}
        query = urllib.parse.urlencode(sorted(urllib.parse.parse_qsl(url.query, keep_blank_values=True)), quote_via=urllib.parse.quote)
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
        request = [method, url.path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, digest]
        text = ["AWS4-HMAC-SHA256", now, scope, hashlib.sha256("\n".join(request).encode()).hexdigest()]
        signature = f"AWS4{self.SECRET}".encode()
        for part in [*scope.split("/"), "\n".join(text)]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        authorization = f"AWS4-HMAC-SHA256 Credential={self.ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        return {**headers, "authorization": authorization}


# The storage of all tests.
Storage = Minio if "CMTP_MINIO" in os.environ else SeaweedFs


class Line:
    """A TCP proxy. If the storage has TLS, so have both of its sides.

    `blocked` is a pattern of requests that it drops, `stalled` of those that get no response, and `delayed` of one
    that it keeps. `before` is a pattern, and a function to call before the next such request.
    """

    def __init__(self, storage):
        self.listener = socket.create_server(("127.0.0.1", free_port()))
        self.url = f"{'https' if storage.authority else 'http'}://127.0.0.1:{self.listener.getsockname()[1]}"
        self.storage, self.blocked, self.dropped = storage, None, 0
        self.stalled, self.before, self.delayed, self.kept, self.requests = None, None, None, None, 0
        self.downloaded = 0
        threading.Thread(target=self.accept, daemon=True).start()

    def cut(self, pattern=b"^[A-Z]+ /"):
        self.blocked = re.compile(pattern)

    def mend(self):
        self.blocked = None

    def deliver(self):
        """Sends the request that was kept, and returns the status."""
        with self.storage.connect() as server:
            server.sendall(self.kept)
            return int(server.recv(15).split()[1])

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if self.storage.authority:
                    client = self.storage.authority.accept(client)
                server = self.storage.connect()
                for ends in (client, server, False), (server, client, True):
                    threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source, sink, is_download):
        with source, contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                self.downloaded += len(data) * is_download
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
