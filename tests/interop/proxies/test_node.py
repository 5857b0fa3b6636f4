"""A node whose only way out is Squid. Its provider, identity provider, timestamp authority and S3 are all beyond that."""

import base64
import json
import re
import subprocess
import sys
import time

import httpx
from imitation import Imitation
from servers import ADDRESSES, DOMAIN, SQUID
from shop import SECRET, TIMEOUT_SECONDS, WORDS
from world import ROOT, until

HOST = f"outside.{DOMAIN}"
STORAGE = "import imitation, time; print(imitation.Imitation().url, flush=True); time.sleep(3600)"


def encoded(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments):
    return subprocess.run(["openssl", *arguments], check=True, capture_output=True).stdout


def token_of(key):
    claims = {"iss": f"https://{HOST}", "aud": "llm", "sub": "ada", "iat": int(time.time()), "exp": int(time.time()) + 600}
    signed = ".".join(encoded(json.dumps(it).encode()) for it in ({"alg": "EdDSA", "kid": "1"}, claims))
    message = key.with_name("signed")
    message.write_text(signed)
    signature = openssl("pkeyutl", "-sign", "-rawin", "-inkey", key, "-in", message)
    return f"{signed}.{encoded(signature)}"


def start_outside(servers, key):
    storage = servers.start("operator", sys.executable, "-c", STORAGE).says(r"http://\S+(?=\s)")[0]
    authority = servers.start("operator", sys.executable, ROOT / "cmtp-server/examples/authority.py", servers.folder / "tsa", "serve")
    authority = authority.says(r"127\S+(?=\s)")[0]
    public = openssl("pkey", "-in", key, "-pubout", "-outform", "DER")[-32:]
    keys = {"keys": [{"kid": "1", "kty": "OKP", "crv": "Ed25519", "x": encoded(public)}]}
    address = ADDRESSES["outside"]
    command = servers.nginx("outside", f"""
        ssl_certificate {servers.authority.certificate}; ssl_certificate_key {servers.authority.key};
        server {{ listen {address}:80; location / {{ proxy_pass http://{authority}; }} }}
        server {{ listen {address}:8443 ssl; location / {{ proxy_pass {storage}; }} }}
        server {{
            listen {address}:443 ssl;
            location /keys {{ return 200 '{json.dumps(keys)}'; }}
            location / {{ proxy_pass http://{servers.shop.url}; proxy_set_header Host $host; }}
        }}
    """)
    servers.start_listening("operator", f"{address}:443", *command)


def test_a_node_reaches_every_other_party(world, servers, squid_log):
    key = servers.folder / "issuer.pem"
    openssl("genpkey", "-algorithm", "ed25519", "-out", key)
    (servers.folder / "tsa").mkdir()
    start_outside(servers, key)
    config = servers.write("inside.toml", f"""
        listen = "127.0.0.1:0"
        http = {{ listen = "127.0.0.1:8445" }}
        https = {{ listen = "127.0.0.1:8444", plain = true, issuers = ["corp"] }}
        timestamp = {{ url = "http://{HOST}/tsr", interval-ms = 1000 }}
        archive = {{ url = "s3://records/inside", interval-ms = 200 }}
        issuer = [{{ name = "corp", iss = "https://{HOST}", audience = "llm", algorithms = ["EdDSA"], jwks = "https://{HOST}/keys" }}]
        [[route]]
        api = "llm"
        to = "https://{HOST}"
        public = ["localhost"]
        external = true
        send = {{ authorization = {{ file = "{servers.write("provider.key", f"Bearer {SECRET}")}" }} }}
    """)
    roots = servers.authority.root.read_text() + (servers.folder / "tsa/root.pem").read_text()
    variables = {
        "HTTPS_PROXY": "http://{}:{}".format(*SQUID),
        "CMTPD_USE_PROXY": "true",
        "SSL_CERT_FILE": str(servers.write("inside-roots.pem", roots)),
        "AWS_ENDPOINT_URL": f"https://{HOST}:8443",
        "AWS_ACCESS_KEY_ID": Imitation.ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": Imitation.SECRET,
    }
    node = world.start("cmtpd", "serve", "--data", "inside", "--config", config, **variables)
    node.says("cmtpd listens on")
    world.run("cmtpd", "policy", "allow", "llm", "--user", "corp/ada", "--write", "--data", "inside")

    with httpx.Client(base_url="http://localhost:8444", headers={"authorization": f"Bearer {token_of(key)}"}, timeout=TIMEOUT_SECONDS) as client:
        chat = client.post("/v1/chat/completions", json={})
        assert chat.status_code == 200, chat.text + node.log.read_text()
        assert chat.json()["choices"][0]["message"]["content"] == "".join(WORDS)

    until(lambda: f"POST http://{HOST}/tsr" in squid_log.read_text())
    until(lambda: "chat" in world.attempt("cmtp", "audit", "search", "s3://records/inside", **variables).stdout)
    until(lambda: re.search(r"(?m)^cmtpd_log_unstamped_age_seconds 0(\.0)?$", httpx.get("http://127.0.0.1:8445/metrics").text))
    assert not re.search(r"\bWARN\b", node.log.read_text())
