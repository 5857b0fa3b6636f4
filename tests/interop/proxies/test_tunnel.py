"""Signed calls to the sample shop from networks that pass no UDP. The suite tunnel-proxies runs these tests."""

import json
import os
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import httpx
import pytest
from blocks import fenced
from servers import ADDRESSES, DOMAIN, SQUID, SQUID_PASSWORD, SQUID_WITH_LOGIN, TOOLS
from world import BIN, PATIENCE, ROOT, until

VENV = Path(os.environ["CMTP_VENV"], "bin")
TARGET, ORDER, ACCEPTED = "0xSW:shop:orders:create", '{"qty": 2}', {"qty": 2, "status": "accepted"}
# Nothing listens on the UDP port of this number.
FORWARDED = "127.0.0.1:8443"


class Node(NamedTuple):
    name: str
    did: str
    host: str
    listener: str


class Buyer:
    """A new identity that may order from one node."""

    def __init__(self, world, servers, node, folder):
        self.world, self.node, self.proof = world, node, folder / "order.cmtp"
        self.did = world.identity(folder / "home")
        self.variables = {"CMTP_HOME": str(folder / "home"), "SSL_CERT_FILE": str(servers.authority.root), "RUST_LOG": "warn"}

    def permit(self):
        # Only in the node's network can the command wait until the node has loaded the policy.
        cmtpd = [shutil.which("ip"), "netns", "exec", "operator", BIN / "cmtpd"]
        self.world.run(*cmtpd, "policy", "allow", "shop", "--as", self.did, "--write", "--data", self.node.name)
        return self

    def attempt(self, authority, **variables):
        call = ["call", f"cmtp://{authority}/{TARGET}", "--data", ORDER, "--login", "--save", self.proof]
        return self.world.attempt("cmtp", *call, **self.variables | variables)

    def order(self, authority, **variables):
        called = self.attempt(authority, **variables)
        assert called.returncode == 0 and json.loads(called.stdout) == ACCEPTED, called
        self.check_proof()

    def fail(self, authority, **variables):
        """Returns the error, after checking that the node got no order."""
        before = self.count_orders()
        called = self.attempt(authority, **variables)
        assert called.returncode == 3 and self.count_orders() == before, called
        return called.stderr

    def check_proof(self):
        expected = ["--pin", self.node.did, "--asked", TARGET, "--by", self.did]
        (body := self.proof.with_name("order.json")).write_text(ORDER)
        verdict = self.world.run("cmtp", "verify", self.proof, *expected, "--body", body, **self.variables)
        assert "authentic" in verdict and "signed by caller" in verdict, verdict
        self.proof.unlink()

    def count_orders(self):
        found = self.world.attempt("cmtp", "audit", "search", self.node.name, "--target", "shop/**", "--caller", self.did)
        assert found.returncode in (0, 1), found
        return found.stdout.count(":shop:orders:create")


@pytest.fixture(scope="session")
def bus(servers):
    servers.start_listening("operator", "127.0.0.1:4222", VENV / "nats-server", "--addr", "127.0.0.1")
    servers.start("operator", VENV / "python", ROOT / "cmtp-server/examples/shop.py").says("shop is ready")
    return "nats://127.0.0.1:4222"


@pytest.fixture(scope="session")
def direct(servers, bus):
    """A node that ends TLS itself. Its UDP port is open too."""
    address, host = ADDRESSES["direct"], f"direct.{DOMAIN}"
    config = servers.write("direct.toml", f"""
        listen = "{address}:4433"
        bus = "{bus}"
        route = [{{ api = "shop", to = "nats:shop", public = ["{host}"] }}]
        [https]
        listen = "{address}:443"
        cert = "{servers.authority.certificate}"
        key = "{servers.authority.key}"
        tunnel = true
    """)
    return Node("direct", servers.start_node("direct", "--config", config), host, f"{address}:443")


@pytest.fixture(scope="session")
def behind_nginx(servers, bus):
    """The node and the nginx of docs/gateway/existing-proxy.md, with tunnels and the sample shop."""
    address, host = f"{ADDRESSES['front']}:443", f"front.{DOMAIN}"
    blocks = dict(fenced("gateway/existing-proxy.md"))
    for old, new in {
        "http://127.0.0.1:8080": "nats:shop",
        'auth = "api"\n': "",
        "[https]": "[https]\ntunnel = true",
        "shop.example.com": host,
        "listen 443": f"listen {address}",
        "/etc/ssl/shop/chain.pem": servers.authority.certificate,
        "/etc/ssl/shop/key.pem": servers.authority.key,
    }.items():
        blocks = {language: text.replace(old, str(new)) for language, text in blocks.items()}
    did = servers.start_node("behind", "--config", servers.write("behind.toml", blocks["toml"]), "--bus", bus)
    servers.start_listening("operator", address, *servers.nginx("tunnel", blocks["nginx"]))
    return Node("behind", did, host, "127.0.0.1:8443")


@pytest.fixture(params=["direct", "behind_nginx"])
def node(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def buyer_at(world, servers, tmp_path):
    sizes = {log: log.stat().st_size for log in world.folder.glob("*.log")}
    yield lambda node: Buyer(world, servers, node, tmp_path)
    # pytest shows this only for a test that fails.
    for log in sorted(world.folder.glob("*.log")):
        print(log.read_bytes()[sizes.get(log, 0) :].decode()[-1500:], end="")


@pytest.fixture
def firewall(world, tmp_path):
    """Turns Squid's machine into a router that silently drops UDP. Yields a function that lets UDP pass."""

    def ip(command):
        world.run(shutil.which("ip"), *command.split())

    with ExitStack() as undo:
        for command, do, reverse in [
            ("rule {} ipproto udp prohibit", "del", "add"),
            (f"route {{}} 10.0.2.0/24 via {SQUID[0]}", "add", "del"),
            ("-netns operator route {} 10.0.1.0/24 via 10.0.2.1", "add", "del"),
            ("-netns squid rule {} priority 100 ipproto udp blackhole", "add", "del"),
        ]:
            ip(command.format(do))
            undo.callback(ip, command.format(reverse))
        world.run(shutil.which("ip"), "netns", "exec", "squid", "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
        (tmp_path / "hosts").write_text("".join(f"{at} {name}.{DOMAIN}\n" for name, at in ADDRESSES.items()))
        world.run(shutil.which("mount"), "--bind", tmp_path / "hosts", "/etc/hosts")
        undo.callback(world.run, shutil.which("umount"), "/etc/hosts")

        def pass_udp():
            ip("-netns squid rule add priority 99 ipproto udp table main")
            undo.callback(ip, "-netns squid rule del priority 99")

        yield pass_udp


def proxy(address, password=None):
    login = f"ada:{quote(password)}@" if password else ""
    return {"HTTPS_PROXY": "http://{}{}:{}".format(login, *address)}


def test_the_firewall_drops_only_udp(firewall, direct, buyer_at):
    buyer, pinned = buyer_at(direct).permit(), f"{direct.did}@{direct.host}"
    buyer.fail(pinned, CMTP_TRANSPORT="udp")
    buyer.order(pinned, CMTP_TRANSPORT="tcp")
    firewall()
    buyer.order(pinned, CMTP_TRANSPORT="udp")
    assert buyer.count_orders() == 2


def test_a_call_falls_back_to_the_tunnel(firewall, node, buyer_at):
    """The first call trusts the certificate, and pins the DID. The second needs no valid certificate."""
    buyer = buyer_at(node).permit()
    buyer.order(node.host)
    buyer.order(node.host, SSL_CERT_FILE="/dev/null")
    assert buyer.count_orders() == 2


def test_an_unknown_node_needs_a_valid_certificate(firewall, node, buyer_at):
    buyer = buyer_at(node).permit()
    assert "certificate" in buyer.fail(node.host, SSL_CERT_FILE="/dev/null")
    buyer.order(f"{node.did}@{node.host}", SSL_CERT_FILE="/dev/null")


def test_a_local_proxy_gives_no_access(firewall, behind_nginx, buyer_at):
    called = buyer_at(behind_nginx).attempt(behind_nginx.host)
    assert called.returncode == 1 and "403" in called.stderr, called


def test_only_squid_resolves_the_name(squid_log, node, buyer_at):
    buyer = buyer_at(node).permit()
    buyer.fail(node.host)
    start = squid_log.stat().st_size
    buyer.order(node.host, **proxy(SQUID))
    until(lambda: f"CONNECT {node.host}:443" in squid_log.read_text()[start:])
    buyer.fail(node.host, **proxy(SQUID), NO_PROXY=DOMAIN)


def test_squid_with_a_password(squid_log, direct, buyer_at):
    buyer = buyer_at(direct).permit()
    for password in None, "wr0ng@home":
        error = buyer.fail(direct.host, **proxy(SQUID_WITH_LOGIN, password))
        assert "proxy authorization required" in error and "wr0ng" not in error, error
    start = squid_log.stat().st_size
    buyer.order(direct.host, **proxy(SQUID_WITH_LOGIN, SQUID_PASSWORD))
    until(lambda: f"CONNECT {direct.host}:443 ada" in squid_log.read_text()[start:])


def test_the_libraries_and_the_door_use_squid(world, squid_log, direct, buyer_at, tmp_path):
    buyer = buyer_at(direct).permit()
    url, variables = f"cmtp://{direct.did}@{direct.host}", buyer.variables | proxy(SQUID)
    python = f"import cmtp; cmtp.connect({url!r}, login=True).call({TARGET!r}, {ORDER!r}).save({str(buyer.proof)!r})"
    world.run(sys.executable, "-c", python, **variables)
    buyer.check_proof()

    world.run(ROOT / "cmtp-client/sdk/node/assemble", BIN / "libcmtp_node.so", tmp_path / "node_modules/cmtp")
    (tmp_path / "order.mjs").write_text(f"""
        import {{ connect }} from "cmtp";
        const node = await connect({url!r}, {{ login: true }});
        await (await node.call({TARGET!r}, {ORDER!r})).save({str(buyer.proof)!r});
    """)
    world.run(shutil.which("node"), tmp_path / "order.mjs", **variables)
    buyer.check_proof()

    door = world.start("cmtp", "door", url, "--for", "shop", "--write", "0xS:shop:**", "--listen", "127.0.0.1:0", **variables)
    local = door.says(r"(http://127\.0\.0\.1:\d+)\D")[1]
    order = httpx.post(f"{local}/orders/create", content=ORDER, trust_env=False, timeout=PATIENCE)
    assert order.json() == ACCEPTED
    door.drain()
    assert buyer.count_orders() == 3


def test_a_tcp_forward(world, servers, node, buyer_at):
    """Like kubectl port-forward, it leads from the caller's loopback to a connection inside the node's network."""
    socket = f"/run/forward-{node.name}"

    def haproxy(name, bind, to):
        rules = f"defaults\n timeout connect 1m\n timeout client 10m\n timeout server 10m\nlisten forward\n bind {bind}\n server next {to}\n"
        return [TOOLS / "haproxy/haproxy", "-db", "-f", servers.write(name, rules)]

    with ExitStack() as stack:
        stack.callback(servers.start("operator", *haproxy("inner.cfg", socket, node.listener)).stop)
        stack.callback(world.start(*haproxy("outer.cfg", FORWARDED, socket)).stop)
        until(lambda: Path(socket).exists() and world.run(shutil.which("ss"), "--no-header", "--listening", "--tcp", "src", FORWARDED))
        buyer = buyer_at(node).permit()
        buyer.order(f"{node.did}@{FORWARDED}")
        # A proxy is not used for loopback.
        buyer.order(f"{node.did}@{FORWARDED}", **proxy(SQUID_WITH_LOGIN))
        assert buyer.count_orders() == 2
