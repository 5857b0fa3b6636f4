"""The blocks that need only loopback. Each test has the name of its page, and a test in tests/tests starts it."""

import base64
import hashlib
import http.server
import os
import re
import shutil
import subprocess
import tempfile
import threading
import unittest
from pathlib import Path

from blocks import ROOT, fenced, first
from shell import LISTENS, Shell, await_port, until

TESTS = ROOT / "tests/tests"


class Api(http.server.BaseHTTPRequestHandler):
    """An API with orders, completions and WebSockets, and a collector of spans."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.requests.append((self.path, self.headers))
        if key := self.headers["sec-websocket-key"]:
            digest = hashlib.sha1(f"{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest()
            accept = {"sec-websocket-accept": base64.b64encode(digest).decode(), "sec-websocket-protocol": "chat"}
            self.respond(101, {"connection": "upgrade", "upgrade": "websocket", **accept})
            self.close_connection = True
        else:
            self.respond(200, {"content-type": "application/json", "content-length": "9"}, b'{"id": 7}')

    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.do_GET()

    def respond(self, status, headers, body=b""):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


class Page(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))

    def shell(self, name="reader", path=(), **variables):
        return Shell(self, self.folder / name, path, **variables)

    def log_in(self, shell):
        """Gives the reader an identity, and a session that may do everything at the running node."""
        shell.type("cmtp id new --no-passphrase")
        permit = f'permit (principal == Persona::"{shell.value("cmtp id show")}", action, resource);'
        shell.write(".local/share/cmtpd/policies/reader.cedar", permit)
        shell.type("cmtpd reload && cmtp login cmtp://127.0.0.1 --yes")

    def serve_api(self, port=8080):
        """Returns the list to which the API adds the path and the headers of each request."""
        server = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", port), Api))
        server.requests = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        return server.requests

    def make_certificate(self, shell, host):
        """Writes chain.pem and key.pem. The shell's programs trust the certificate."""
        name = f"-subj /CN={host} -addext subjectAltName=DNS:{host} -addext basicConstraints=CA:FALSE"
        shell.type(f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes {name} -keyout key.pem -out chain.pem")
        shell.type("export SSL_CERT_FILE=chain.pem CURL_CA_BUNDLE=chain.pem NODE_EXTRA_CA_CERTS=chain.pem")

    def serve_https(self, shell, api, host):
        """Starts the API behind a node on port 443, and returns an API key."""
        self.requests = self.serve_api()
        self.make_certificate(shell, host)
        shell.start(f"cmtpd serve --api {api}=http://127.0.0.1:8080 --https {host} --cert chain.pem --key key.pem")
        return shell.value("cmtpd api-key add acme")

    def serve_shop(self, shell):
        """Starts the NATS service `shop` behind a node, and lets the reader call it."""
        tools = Path(os.environ["CMTP_VENV"], "bin")
        shell.start(f"{tools}/nats-server --addr 127.0.0.1", "Server is ready")
        shell.start(f"{tools}/python {ROOT}/cmtp-server/examples/shop.py", "is ready")
        shell.start("cmtpd serve --bus nats://127.0.0.1:4222 --api shop=nats:shop")
        shell.type("cmtp id new --no-passphrase && cmtpd policy allow shop --as $(cmtp id show) --write")


class Guides(Page):
    def test_console(self):
        shell = self.shell()
        shell.start("cmtpd serve --api orders=http://127.0.0.1:8080 --https localhost:8443 --console")
        self.assertIn("http://127.0.0.1:9435/#code=", shell.run("operations/console.md", "cmtpd console"))
        self.assertIn('Group::"corp/support"', shell.run("operations/console.md", "corp/support"))

    def test_duplex(self):
        shell = self.shell()
        key = self.serve_https(shell, "chat", "chat.example.com")
        above = f'const key = "{key}";\nconst socket = '
        shell.save("gateway/duplex.md", "new WebSocket", "chat.mjs", above)
        shell.type("echo 'socket.onopen = () => console.log(`opened ${socket.protocol}`);' >>chat.mjs")
        self.assertIn("opened chat", shell.type("node --experimental-websocket chat.mjs"))
        self.assertEqual([(path, it["sec-websocket-protocol"]) for path, it in self.requests], [("/room/1", "chat")])

    def test_external(self):
        shell, requests = self.shell(), self.serve_api()
        shell.write("llm.key", "Bearer sk-provider\n")
        shell.write("cmtpd.toml", first("evidence/external.md", "toml").replace("https://api.provider.example", "http://127.0.0.1:8080"))
        shell.start("cmtpd serve --config cmtpd.toml --https localhost:8443")
        shell.substitutions["cmtp_…"] = shell.value("cmtpd api-key add support-bot")
        shell.save("evidence/external.md", "openai.OpenAI", "chat.py", "import openai\nmessages = []\n")
        output = shell.type(f"SSL_CERT_FILE=~/.local/share/cmtpd/certificates/localhost.pem {os.environ['CMTP_PYTHON']} chat.py")
        self.assertIn("/.cmtp/", output)
        self.assertEqual([it["authorization"] for _, it in requests], ["Bearer sk-provider"])

    def test_grpc(self):
        shell = self.shell(path=[os.environ["CMTP_GRPC_TOOLS"]])
        shell.start(f"{os.environ['CMTP_PYTHON']} {Path(__file__).with_name('greeter.py')}", "is ready")
        shell.start("cmtpd serve --api greeter=http://127.0.0.1:50051 --https localhost:8443")
        shell.type("KEY=$(cmtpd api-key add acme) CERT=~/.local/share/cmtpd/certificates/localhost.pem")
        self.assertRegex(shell.run("gateway/grpc.md", "grpcurl"), r"(?s)cmtp-proof: /\.cmtp/.*Hello, Ada")
        shell.stop()

        shell = self.shell("second", path=[os.environ["CMTP_GRPC_TOOLS"]])
        shell.start("etcd", "serving insecure client requests|serving client traffic")
        steps = {
            "cmtp door": lambda: until("the node runs", lambda: shell.attempt("cmtpd status")[0] == 0),
            "etcdctl": lambda: await_port(9000),
        }
        self.assertIn("authentic", shell.run("gateway/grpc.md", "etcdctl", before=steps))

    @unittest.skipUnless("CMTP_ALL" in os.environ, "it takes 20 seconds, and the suite vectors has the same check")
    def test_implementing(self):
        shell = self.shell(path=[Path(os.environ["CMTP_VENV"], "bin")], PYTHONDONTWRITEBYTECODE="1")
        shell.type(f"cd {ROOT}")
        self.assertIn(" 0 differ", shell.run("quic/implementing.md", "make.py"))

    def test_jetstream(self):
        shell = self.shell(path=[Path(os.environ["CMTP_VENV"], "bin")])
        shell.start("nats-server --jetstream --store_dir nats", "Server is ready")
        shell.start("cmtpd serve")
        self.log_in(shell)
        shell.type("cmtp pub cmtp://127.0.0.1/orders first")
        shell.write("stream.py", STREAM)
        shell.type("python3 stream.py create")
        shell.run("services/jetstream.md", "jetstream export", serves={"cmtp jetstream": ""})
        self.assertIn("first", shell.type("python3 stream.py read"))
        self.assertIn("second", shell.type("cmtp sub cmtp://127.0.0.1/payments --from 1 --count 1"))

    def test_monitoring(self):
        shell, spans = self.shell(), self.serve_api(4318)
        self.serve_api()
        shell.write("cmtpd.toml", '[https]\nlisten = "127.0.0.1:8443"\n[[route]]\napi = "orders"\nto = "http://127.0.0.1:8080"\npublic = ["localhost"]\n')
        shell.run("operations/monitoring.md", "OTEL_TRACES_SAMPLER")
        shell.run("operations/monitoring.md", "OTEL_EXPORTER", serves={"cmtpd serve": LISTENS})
        call = 'curl -fsS --cacert ~/.local/share/cmtpd/certificates/localhost.pem -H "x-api-key: $KEY" https://localhost:8443/'
        # A ratio samples the traces with the lowest IDs.
        shell.type(f"KEY=$(cmtpd api-key add acme) && {call} -H 'traceparent: 00-{1:032x}-{1:016x}-00'")
        shell.stop()
        self.assertIn("/v1/traces", [path for path, _ in spans])

    def test_nats_callers(self):
        # [NAT-24] Both services get the user of an HTTPS call.
        shell = self.shell(path=[Path(os.environ["CMTP_VENV"], "bin")])
        shell.type(f"cp -R {ROOT}/cmtp-client/sdk/python/cmtp . && ln -s {os.environ['CMTP_BIN']}/libcmtp_python.so cmtp/_native.abi3.so")
        shell.type(f"mkdir node_modules && ln -s {os.environ['NODE_PATH']}/nats node_modules && ln -s {ROOT}/cmtp-client/sdk/node node_modules/cmtp")
        shell.start("nats-server", "Server is ready")
        shell.start("cmtpd serve --bus nats://127.0.0.1:4222 --api greeter=nats:greeter --https localhost:8443")
        shell.substitutions["did:key:z6Mk…"] = shell.value("cmtpd did")
        shell.save("quic/nats-callers.md", "RequireCaller", "greeter.py")
        shell.save("quic/nats-callers.md", "requireCaller", "greeter.mjs")
        curl = f"curl -fsS --cacert ~/.local/share/cmtpd/certificates/localhost.pem -H 'x-api-key: {shell.value('cmtpd api-key add acme')}'"
        for command in "python3 greeter.py", "node greeter.mjs":
            shell.start(command, "greeter listens")
            self.assertIn("Hello, api_key/acme!", shell.type(f"{curl} -d x https://localhost:8443/hello"))
            shell.stop()

    def test_nats_services(self):
        shell = self.shell(path=[Path(os.environ["CMTP_VENV"], "bin")])
        route = next(text for language, text in fenced("quic/nats-services.md") if language == "toml" and "streams" in text)
        shell.write("cmtpd.toml", route)
        shell.save("quic/nats-services.md", "async def invoice", "invoice.py")
        shell.write("main.py", STREAMING_SHOP)
        shell.type("cat invoice.py main.py >shop.py && head -c 1500000 /dev/urandom >invoice.pdf")
        shell.start("nats-server", "Server is ready")
        shell.start("python3 -u shop.py", "is ready")
        shell.start("cmtpd serve --config cmtpd.toml --bus nats://127.0.0.1:4222 --https localhost:8443")
        curl = f"curl -fsS --cacert ~/.local/share/cmtpd/certificates/localhost.pem -H 'x-api-key: {shell.value('cmtpd api-key add acme')}'"
        shell.type(f"{curl} https://localhost:8443/orders/invoice | cmp - invoice.pdf")

    def test_nodejs(self):
        shell = self.shell()
        library = Path(os.environ["CMTP_BIN"], "libcmtp_node.so")
        shell.type(f"{ROOT}/cmtp-client/sdk/node/assemble {library} node_modules/cmtp")
        shell.write("key", self.serve_https(shell, "orders", "api.example.com"))
        shell.substitutions["did:key:z6Mk…"] = shell.value("cmtpd did")
        shell.save("quic/nodejs.md", "@key", "client.mjs")
        self.assertIn("id: 7", shell.type("node client.mjs"))
        shell.type("cmtp verify 7.cmtp --pin $(cmtpd did)")
        shell.stop()

        self.serve_shop(shell)
        shell.save("quic/nodejs.md", "shop/orders/create", "order.mjs")
        self.assertIn("accepted", shell.type("node order.mjs"))
        shell.type("cmtp verify order.cmtp --pin $(cmtpd did)")

    def test_oidc(self):
        shell = self.shell(NODE_PATH=os.environ["NODE_PATH"])
        provider = re.search(r"http://127\S+", shell.start(f"node {TESTS}/oidc/provider.mjs --bind", r"http://127\S+\n"))[0]
        route = '[[route]]\napi = "orders"\nto = "http://127.0.0.1:8080"\n'
        self.serve_api()
        shell.write("node.toml", route)
        shell.start("cmtpd serve --config node.toml")
        shell.write("node.toml", route + first("identity/oidc.md", "toml").replace("https://login.example", provider))
        shell.run("identity/oidc.md", "cmtpd reload")

        def approve(found):
            subprocess.run(["node", TESTS / "oidc/user.mjs", found[1], "approve"], check=True)

        ada = self.shell("ada")
        ada.replies[r"Open (http\S+) "] = approve
        ada.type("cmtp id new --no-passphrase")
        self.assertIn("corp/editors", ada.run("identity/oidc.md", "cmtp login"))
        call = "cmtp call cmtp://node.example/orders/v1/orders --data hi"
        ada.type(call)
        shell.run("identity/oidc.md", "member remove")
        self.assertNotEqual(ada.attempt(call)[0], 0)

        # The command explains a failure, so it gets a token for another audience.
        token = f"curl -fsS -u billing:secret -d grant_type=client_credentials {provider}/token"
        shell.write("token.jwt", re.search('"access_token":"(.*?)"', shell.type(token))[1])
        with self.assertRaisesRegex(AssertionError, "(?s)audience.*exited 1"):
            shell.run("identity/oidc.md", "--token")

    def test_personas(self):
        shell = self.shell()
        shell.start("cmtpd serve")
        # An unlocked identity is in the kernel's keyring, which outlives the test.
        self.addCleanup(shell.attempt, "for home in ~/.config/cmtp ~/second ~/third; do CMTP_HOME=$home cmtp id lock; done")
        shell.replies["Type the 24 words"] = lambda _: " ".join(re.findall(r"(?m)^ ?\d+\. (\w+)$", shell.transcript))
        steps = {"on another host": lambda: shell.type("export CMTP_HOME=~/second")}
        main, *_, restored, _ = re.findall(r"did:key:\w+", shell.run("identity/personas.md", "cmtp id new", before=steps))
        self.assertEqual(restored, main)
        steps = {"on another host": lambda: shell.type("WORK=$(cmtp id show) && export CMTP_HOME=~/third")}
        shell.run("identity/personas.md", "persona add", before=steps)
        shell.type('[ "$(cmtp id show work)" = "$WORK" ]')

    def test_python(self):
        shell = self.shell()
        shutil.copytree(ROOT / "cmtp-client/sdk/python/cmtp", shell.home / "cmtp")
        (shell.home / "cmtp/_native.abi3.so").symlink_to(Path(os.environ["CMTP_BIN"], "libcmtp_python.so"))
        shell.write("key", self.serve_https(shell, "orders", "api.example.com"))
        shell.substitutions["did:key:z6Mk…"] = shell.value("cmtpd did")
        shell.save("quic/python.md", "@key", "client.py")
        shell.type(f"{os.environ['CMTP_PYTHON']} client.py")
        shell.type("cmtp verify 7.cmtp --pin $(cmtpd did)")
        shell.stop()

        self.serve_shop(shell)
        shell.save("quic/python.md", "shop/orders/create", "order.py")
        self.assertIn("accepted", shell.type(f"{os.environ['CMTP_PYTHON']} order.py"))
        shell.type("cmtp verify order.cmtp --pin $(cmtpd did)")

    def test_service_accounts(self):
        shell = self.shell()
        self.serve_api()
        shell.start("cmtpd serve --api orders=http://127.0.0.1:8080")
        shell.type("cmtp id new --no-passphrase && cmtp id persona add ci && cmtp id export ci -o ci.persona --no-passphrase")
        shell.type("export CI_DID=$(cmtp id show ci) CMTP_URL=cmtp://$(cmtpd did)@127.0.0.1 CMTP_IDENTITY=@ci.persona")
        self.assertIn('{"id": 7}', shell.run("identity/service-accounts.md", "cmtpd grant"))


STREAMING_SHOP = """
import asyncio, nats

async def main():
    global nc
    nc = await nats.connect()
    await nc.subscribe("shop.orders.invoice", cb=invoice)
    await nc.flush()
    print("shop is ready")
    await asyncio.Event().wait()

asyncio.run(main())
"""

STREAM = """
import asyncio, sys, nats

async def main():
    stream = (await nats.connect()).jetstream(timeout=200)
    if sys.argv[1] == "create":
        await stream.add_stream(name="SHOP", subjects=["shop.>"])
        await stream.publish("shop.paid.7", b"second")
    else:
        print((await (await stream.subscribe("shop.orders")).next_msg(timeout=200)).data)

asyncio.run(main())
"""
