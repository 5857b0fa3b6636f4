"""Services that count their calls, a load balancer for UDP, and the Python package."""

import asyncio
import collections
import contextlib
import http.client
import http.server
import importlib
import itertools
import selectors
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import nats
from scene import BIN, Api, send
from storage import free_port, until


def import_cmtp():
    """Imports the package from the checkout, with the library that was built."""
    with tempfile.TemporaryDirectory() as folder:
        package = shutil.copytree(Path(__file__).parents[3] / "cmtp-client/sdk/python/cmtp", Path(folder) / "cmtp")
        (package / "_native.abi3.so").symlink_to((BIN / "libcmtp_python.so").resolve())
        sys.path.insert(0, folder)
        return importlib.import_module("cmtp")


class Services:
    """An HTTP service, and `shop` and `stock` on NATS. They echo a body, and count it in `runs`.

    They respond to a body that starts with `hold` only after `release`. `shop.order` makes an inner call.
    """

    def __init__(self, scene):
        self.runs, self.nodes, self.lock, self.released = collections.Counter(), {}, threading.Lock(), threading.Event()
        self.serve_http(scene)
        port = free_port()
        self.bus = f"nats://127.0.0.1:{port}"
        server = subprocess.Popen([Path(sys.prefix) / "bin/nats-server", "--addr", "127.0.0.1", "--port", str(port)], stderr=subprocess.DEVNULL)
        scene.addCleanup(server.wait)
        scene.addCleanup(server.kill)
        until("NATS listens", lambda: socket.create_connection(("127.0.0.1", port)).close() or True)
        loop = asyncio.new_event_loop()
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        scene.addCleanup(loop.close)
        scene.addCleanup(thread.join)
        scene.addCleanup(loop.call_soon_threadsafe, loop.stop)
        client = asyncio.run_coroutine_threadsafe(self.serve_nats(), loop).result()
        scene.addCleanup(lambda: asyncio.run_coroutine_threadsafe(client.close(), loop).result())
        scene.addCleanup(self.release)

    def release(self):
        self.released.set()

    def count(self, body, headers):
        """Returns whether the response has to wait."""
        with self.lock:
            self.nodes[body.decode()] = headers["cmtp-node"]
            self.runs[body.decode()] += 1
        return body.startswith(b"hold")

    def serve_http(self, scene):
        services = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def do_POST(self):
                body = self.rfile.read(int(self.headers["content-length"]))
                if services.count(body, self.headers):
                    services.released.wait()
                self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))

            def log_message(self, *arguments):
                pass

        api = Api(("127.0.0.1", 0), Handler)
        threading.Thread(target=api.serve_forever, daemon=True).start()
        scene.addCleanup(api.server_close)
        scene.addCleanup(api.shutdown)
        self.port = api.server_port

    async def serve_nats(self):
        client, tasks = await nats.connect(self.bus), set()

        async def respond(message):
            body = message.data
            if self.count(body, message.headers):
                await asyncio.to_thread(self.released.wait)
            if message.subject == "shop.order":
                body = (await client.request(message.headers["cmtp-via"] + "stock.reserve", b"inner-" + body, timeout=30)).data
            await client.publish(message.reply, body)

        async def receive(message):
            tasks.add(asyncio.create_task(respond(message)))

        for subject in "shop.>", "stock.>":
            await client.subscribe(subject, cb=receive)
        await client.flush()
        return client


class UdpBalancer:
    """Passes each new source address to the next healthy node, as kube-proxy does."""

    def __init__(self, scene):
        self.nodes, self.is_down, self.flows, self.is_over = list(scene.nodes), {}, {}, threading.Event()
        self.front = socket.socket(type=socket.SOCK_DGRAM)
        self.front.bind(("127.0.0.1", free_port()))
        self.port = self.front.getsockname()[1]
        for work in self.relay, *(lambda node=node: self.check(node) for node in self.nodes):
            threading.Thread(target=work, daemon=True).start()
        scene.addCleanup(self.is_over.set)

    def check(self, node):
        while not self.is_over.wait(0.2):
            try:
                is_up = send(node.port, "/.cmtp/healthz", "").status == 200
            except (OSError, http.client.HTTPException):
                is_up = False
            self.is_down[node] = not is_up

    def relay(self):
        turns = itertools.cycle(self.nodes)
        with selectors.DefaultSelector() as selector, self.front, contextlib.ExitStack() as sockets:
            selector.register(self.front, selectors.EVENT_READ)
            while not self.is_over.is_set():
                for key, _ in selector.select(0.2):
                    # A node that is gone causes errors, which its callers never see.
                    with contextlib.suppress(OSError):
                        datagram, source = key.fileobj.recvfrom(65536, socket.MSG_DONTWAIT)
                        if key.data:
                            self.front.sendto(datagram, key.data)
                            continue
                        if source not in self.flows:
                            healthy = (it for it in itertools.islice(turns, len(self.nodes)) if not self.is_down.get(it))
                            if not (node := next(healthy, None)):
                                continue
                            self.flows[source] = sockets.enter_context(socket.socket(type=socket.SOCK_DGRAM))
                            self.flows[source].connect(("127.0.0.1", node.udp_port))
                            selector.register(self.flows[source], selectors.EVENT_READ, source)
                        self.flows[source].send(datagram)
