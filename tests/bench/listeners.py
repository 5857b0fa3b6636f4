"""A node with its three listeners in front of a service, and a WebSocket client."""

import base64
import http.client
import os
import re
import signal
import socket
import ssl
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from cluster import free_address, retry
from door import Servers, run

API = "bench"
CONCURRENCY = 4096
DAILY_BYTES = 1 << 40
# Only a call that hangs is silent for this long.
TIMEOUT_SECONDS = 120


@dataclass
class Listener:
    name: str
    address: str
    process: int
    tls: ssl.SSLContext | None = None
    key: str | None = None

    @property
    def port(self) -> int:
        return int(self.address.split(":")[1])

    @property
    def headers(self) -> dict[str, str]:
        return {"authorization": f"Bearer {self.key}"} if self.key else {}

    def connect(self) -> http.client.HTTPConnection:
        plain = socket.create_connection(("127.0.0.1", self.port), TIMEOUT_SECONDS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = http.client.HTTPConnection("localhost", self.port)
        connection.sock = self.tls.wrap_socket(plain, server_hostname="localhost") if self.tls else plain
        return connection

    def memory_mib(self, field: str) -> float:
        """Returns a size from the status of the process, such as VmRSS."""
        status = Path(f"/proc/{self.process}/status").read_text()
        return int(re.findall(rf"{field}:\s*(\d+) kB", status)[0]) / 1024


@dataclass(frozen=True)
class Setup:
    """The service of a stage, and the calls that a user may have in flight."""

    # The service gets its port as a further argument.
    command: tuple[str | Path, ...] = ("node", Path(__file__).with_name("duplex_service.mjs"))
    # The service's response to a POST to /.
    ready_status: int = 200
    concurrency: int = CONCURRENCY


class Stage:
    """The service and the node. The limits of a user are raised, and `route` has further keys of the route."""

    def __init__(self, servers: Servers, route: str, setup: Setup) -> None:
        self.setup = setup
        self.servers, self.folder, self.data = servers, servers.folder, servers.folder / "node"
        self.cmtp = servers.cmtpd.with_name("cmtp")
        self.tls = ssl.create_default_context(cafile=servers.cert)
        address = free_address()
        process = servers.start("service", address, *setup.command, address.split(":")[1])
        self.service = Listener("direct", address, process)
        self.node = self.start_node(route)
        self.did = run(servers.cmtpd, "did", "--data", self.data).strip()

    def start_node(self, route: str) -> Listener:
        servers, address, config = self.servers, free_address(), self.folder / "cmtpd.toml"
        config.write_text(f"""
            listen = "127.0.0.1:0"
            data = "{self.data}"
            [[route]]
            api = "{API}"
            to = "http://{self.service.address}"
            public = ["localhost"]
            {route}
            [https]
            listen = "{address}"
            cert = "{servers.cert}"
            key = "{servers.key}"
            rate = 1000000
            concurrency = {self.setup.concurrency}
            daily-bytes = {DAILY_BYTES}
        """)
        self.data.mkdir(0o700)
        (self.data / "policies").mkdir(0o700)
        (self.data / "policies/all.cedar").write_text("permit (principal, action, resource);")
        process = servers.start("node", address, servers.cmtpd, "serve", "--config", config)
        key = run(servers.cmtpd, "api-key", "add", "bench", "--data", self.data).strip()
        return wait_until_ready(Listener("gateway", address, process, self.tls, key), self.setup.ready_status)

    def start_own_door(self) -> Listener:
        address = free_address()
        node = re.findall(r"listens on (\S+)", (self.folder / "node.log").read_text())[0]
        options = ["--for", API, "--listen", address, "--write", f"0xS:{API}:**", "--pin", self.did]
        process = self.servers.start("own-door", address, self.cmtp, "door", f"cmtp://{node}", *options)
        return wait_until_ready(Listener("own door", address, process), self.setup.ready_status)

    def start_shared_door(self) -> Listener:
        servers, address = self.servers, free_address()
        state = ["--for", API, "--state", str(self.folder / "doors")]
        key = run(servers.cmtpd, "api-key", "add", "bench", *state).strip()
        options = ["--listen", address, "--data", self.data, "--cert", servers.cert, "--key", servers.key]
        limits = ["--rate", "1000000", "--concurrency", str(self.setup.concurrency), "--daily-bytes", "1024GiB"]
        process = servers.start("shared-door", address, servers.cmtpd, "door", *state, *options, *limits)
        return wait_until_ready(Listener("shared door", address, process, self.tls, key), self.setup.ready_status)


@contextmanager
def start_stage(binaries: Path, route: str = "", setup: Setup | None = None) -> Iterator[Stage]:
    with open_servers(binaries) as servers:
        yield Stage(servers, route, setup or Setup())


@contextmanager
def open_servers(binaries: Path) -> Iterator[Servers]:
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    with tempfile.TemporaryDirectory() as folder, Servers(Path(folder), binaries.resolve() / "cmtpd", "") as servers:
        os.environ["CMTP_HOME"] = f"{folder}/home"
        yield servers


def wait_until_ready(listener: Listener, ready_status: int) -> Listener:
    def call() -> bool:
        connection = listener.connect()
        connection.request("POST", "/", b"ready?", listener.headers)
        status = connection.getresponse().status
        connection.close()
        return status == ready_status

    retry(call)
    return listener


class WebSocket:
    """A client for binary messages of under 126 bytes. It never sends a ping, and takes one for a wrong echo."""

    def __init__(self, listener: Listener) -> None:
        self.socket = listener.connect().sock
        self.reader = self.socket.makefile("rb")
        headers = {
            "host": f"localhost:{listener.port}",
            "connection": "upgrade",
            "upgrade": "websocket",
            "sec-websocket-version": "13",
            "sec-websocket-key": base64.b64encode(os.urandom(16)).decode(),
            **listener.headers,
        }
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        self.socket.sendall(f"GET / HTTP/1.1\r\n{lines}\r\n".encode())
        status = self.reader.readline().decode().strip()
        length = int(http.client.parse_headers(self.reader).get("content-length", 0))
        if not status.startswith("HTTP/1.1 101"):
            raise ConnectionError(f"the handshake failed: {status} {self.reader.read(length).decode()}")

    def echo(self, message: bytes) -> None:
        # A mask of zeros leaves the message unchanged.
        self.socket.sendall(bytes([0x82, 0x80 | len(message), 0, 0, 0, 0]) + message)
        if (received := self.reader.read(2 + len(message))) != bytes([0x82, len(message)]) + message:
            raise ConnectionError(f"expected an echo, got {received!r}" if received else "the WebSocket is closed")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()
