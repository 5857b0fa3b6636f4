"""The files of docs/gateway/existing-proxy.md, with other names and folders."""

import base64
import hashlib
import json
import re
import socket
import threading

import httpx
import pytest
from authority import PrivateAuthority
from blocks import fenced
from servers import TOOLS
from shop import CATALOG, TIMEOUT_SECONDS, words_in
from world import until

NODE = ("127.0.0.1", 8443)
HELLO = b"\x81\x05hello"


def is_open(address):
    with socket.socket() as probe:
        return probe.connect_ex(address) == 0


def serve_sockets(listener, heads):
    """Accepts WebSockets, and sends one message on each."""
    while True:
        connection, _ = listener.accept()
        with connection, connection.makefile("rb") as lines:
            heads.append(b"".join(iter(lines.readline, b"\r\n")))
            key = re.search(rb"(?i)sec-websocket-key: (\S+)", heads[-1])[1]
            accept = base64.b64encode(hashlib.sha1(key + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest())
            connection.sendall(b"HTTP/1.1 101 OK\r\nupgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-accept: %s\r\n\r\n%s" % (accept, HELLO))
            connection.recv(1)


@pytest.fixture(params=["nginx", "caddyfile"])
def site(request, world, servers, tmp_path):
    """Starts the guide's node and one of its proxies. The shop's paths begin with /v1, in place of /api."""
    authority = PrivateAuthority(tmp_path / "tls", "localhost")
    (tmp_path / "index.html").write_text("home")
    sockets, heads = socket.create_server(("127.0.0.1", 0)), []
    threading.Thread(target=serve_sockets, args=[sockets, heads], daemon=True).start()
    blocks = dict(fenced("gateway/existing-proxy.md"))
    for old, new in {
        "shop.example.com": "localhost",
        '"http://127.0.0.1:8080"': f'"{servers.shop.url}"\npaths = {{ "/v1/socket" = "http://127.0.0.1:{sockets.getsockname()[1]}" }}',
        "/api": "/v1",
        "(api|": "(v1|",
        "/etc/ssl/shop/chain.pem": authority.certificate,
        "/etc/ssl/shop/key.pem": authority.key,
        "/srv/shop": tmp_path,
    }.items():
        blocks = {language: text.replace(old, str(new)) for language, text in blocks.items()}
    data = tmp_path / "data"
    node = world.start("cmtpd", "serve", "--data", data, "--listen", "127.0.0.1:0", "--config", servers.write("guide.toml", blocks["toml"]))
    did = node.says(r"cmtpd listens on \S+ as (did:key:\w+)\s")[1]
    if request.param == "nginx":
        proxy = world.start(*servers.nginx("guide", blocks["nginx"]))
    else:
        file = servers.write("Caddyfile", "{\nadmin off\nauto_https disable_redirects\n}\n" + blocks["caddyfile"])
        proxy = world.start(TOOLS / "caddy/caddy", "run", "--config", file, XDG_DATA_HOME=str(tmp_path), XDG_CONFIG_HOME=str(tmp_path))
    until(lambda: proxy.poll() is not None or (is_open(("127.0.0.1", 443)) and is_open(NODE)))
    assert proxy.poll() is None, proxy.log.read_text()
    yield authority, did, data, heads
    proxy.drain()
    node.stop()


def test_only_the_apis_paths_reach_the_node(world, shop, site, tmp_path):
    authority, did, data, heads = site
    with httpx.Client(base_url="https://localhost", verify=authority.client, trust_env=False, timeout=TIMEOUT_SECONDS) as client:
        home = client.get("/")
        assert (home.text, home.headers.get("cmtp-proof")) == ("home", None)
        assert client.get("/v1x").status_code == 404
        assert client.get("/v1/catalog").json() == CATALOG
        large = {"note": "a" * 3_000_000}
        order = client.post("/v1/orders", json=large, headers={"authorization": "Bearer ada"})
        assert (order.status_code, order.json()) == (201, large | {"id": 7})
        proof = client.get(order.headers["cmtp-proof"], headers={"authorization": "Bearer ada"})
        (tmp_path / "order.cmtp").write_bytes(proof.content)
        assert "authentic" in world.run("cmtp", "verify", tmp_path / "order.cmtp", "--pin", did)
        with client.stream("GET", "/v1/events") as events:
            shop.follow(words_in(events.iter_lines()))
    assert json.loads(world.run("cmtp", "call", "https://localhost/v1/catalog", SSL_CERT_FILE=str(authority.root), CMTP_HOME=str(tmp_path / "home"))) == CATALOG

    connection = socket.create_connection(("127.0.0.1", 443), TIMEOUT_SECONDS, ("127.0.0.9", 0))
    with authority.client.wrap_socket(connection, server_hostname="localhost") as secure, secure.makefile("rb") as lines:
        upgrade = "upgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA=="
        secure.sendall(f"GET /v1/socket HTTP/1.1\r\nhost: localhost\r\nx-forwarded-for: 10.9.9.9\r\n{upgrade}\r\n\r\n".encode())
        assert b" 101 " in b"".join(iter(lines.readline, b"\r\n"))
        assert lines.read(len(HELLO)) == HELLO
    assert b"x-forwarded-for: 127.0.0.9\r\n" in heads[0].lower() and b"x-forwarded-proto: https\r\n" in heads[0].lower()

    calls = world.run("cmtp", "audit", "search", data, "--target", "shop/**", "--target", "shop")
    assert len(calls.splitlines()[1:]) == calls.count(":shop:v1:") == 5, calls
