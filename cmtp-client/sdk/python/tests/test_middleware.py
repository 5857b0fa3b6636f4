"""The middleware in unmodified frameworks and servers, behind a real node and its doors."""

import hashlib
import http.client
import json
import os
import random
import re
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from cmtp import _jwks

SECRET = "0123456789abcdef0123456789abcdef"
MAX_BODY = 3 << 20
# Each service, and where it gets its key.
SERVICES = {"fastapi-uvicorn": "url", "flask-gunicorn": "file", "django-gunicorn": "secret", "flask-waitress": "secret"}


class Service(NamedTuple):
    name: str
    door: int
    direct: int


class Site:
    """A node with an API route, a door and a server for each service."""

    def __init__(self, stack, folder):
        self.stack, self.folder = stack, folder
        own = {name: value for name, value in os.environ.items() if not name.startswith("CMTP")}
        self.environment = own | {"CMTP_HOME": str(folder / "home"), "CMTPD_DATA": str(folder / "data"), "RUST_LOG": "info"}
        self.run("cmtp", "id", "new", "--no-passphrase")
        self.caller = self.run("cmtp", "id", "show")
        listeners = {name: stack.enter_context(socket.create_server(("127.0.0.1", 0))) for name in SERVICES}
        ports = {name: listener.getsockname()[1] for name, listener in listeners.items()}
        address, keys_url = self.start_node(ports)
        keys = {"url": {"jwks": keys_url}, "file": {"jwks": str(self.write_keys())}, "secret": {"secret": SECRET + "\n"}}
        doors = {}
        for name, listener in listeners.items():
            options = {"service": f"0xS:{name}:**", "max_body": MAX_BODY, **keys[SERVICES[name]]}
            script, descriptor = Path(__file__).with_name("middleware_apps.py"), listener.fileno()
            self.start(sys.executable, script, name, str(descriptor), json.dumps(options), pass_fds=[descriptor])
            listener.close()
            door = ["door", address, "--for", name, "--listen", "127.0.0.1:0", "--write", f"0xS:{name}:**"]
            doors[name] = self.start(program("cmtp"), *door, stdout=subprocess.PIPE)
        self.services = {name: Service(name, port_in(door.stdout.readline()), ports[name]) for name, door in doors.items()}

    def start_node(self, ports):
        (self.folder / "secret").write_text(SECRET)
        (self.folder / "data/policies").mkdir(parents=True)
        (self.folder / "data/policies/all.cedar").write_text("permit (principal, action, resource);")
        config = self.folder / "cmtpd.toml"
        with config.open("w") as file:
            for name, port in ports.items():
                signer = f'secret = {{ file = "{self.folder}/secret" }}' if SERVICES[name] == "secret" else "sign = true"
                print(f'[[route]]\napi = "{name}"\nto = "http://127.0.0.1:{port}"\ntimeout-ms = 600000\n{signer}', file=file)
        serve = ["serve", "--config", config, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"]
        log = self.folder / "node.log"
        with log.open("w") as file:
            words = self.start(program("cmtpd"), *serve, stdout=subprocess.PIPE, stderr=file).stdout.readline().split()
        assert words, log.read_text()
        self.did = words[5]
        pages = until(lambda: re.search(r"/metrics are served address=(\S+)", log.read_text()))[1]
        return f"cmtp://{self.did}@{words[3]}", f"http://{pages}/.well-known/jwks.json"

    def write_keys(self):
        path = self.folder / "node.jwks"
        path.write_text(self.run("cmtpd", "keys", "jwks"))
        return path

    def run(self, name, *arguments):
        return subprocess.check_output([program(name), *arguments], env=self.environment, text=True).strip()

    def start(self, *command, **options):
        process = self.stack.enter_context(subprocess.Popen(command, env=self.environment, text=True, **options))
        self.stack.callback(process.terminate)
        return process


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with ExitStack() as stack:
        yield Site(stack, tmp_path_factory.mktemp("middleware"))


@pytest.fixture(params=SERVICES)
def service(request, site):
    return site.services[request.param]


def test_the_application_gets_the_caller(site, service):
    seen = accepted(service.door, "POST", "/v1/orders/7", b"{}")
    assert seen["did"] == site.caller
    assert seen["caller"] == {
        "caller": site.caller,
        "node": site.did,
        "user": None,
        "peer": None,
        "target": f"0xSW:{service.name}:v1:orders:7",
        "action": "write",
        "service": f"0xS:{service.name}:**",
        "message_id": seen["headers"]["cmtp-message-id"],
        "origin": seen["headers"]["cmtp-origin"],
        "idempotency_key": seen["caller"]["idempotency_key"],
    }
    # The header would let a proxy repeat the write, so the middleware derives the key.
    assert "idempotency-key" not in seen["headers"]
    other = accepted(service.door, "POST", "/v1/orders/7", b"{}")
    assert len(seen["caller"]["idempotency_key"]) == 43
    assert seen["caller"]["idempotency_key"] != other["caller"]["idempotency_key"]
    assert accepted(service.door, "GET", "/v1/orders/7")["caller"]["idempotency_key"] is None


def test_paths_are_checked_as_they_were_sent(service):
    for path in ["/a%2Fb", "/a%2fb", "/%41%20%C3%A9;v=1", "/a?", "/a?q=%2F|{x}'+&b=?", "/admin/a%2Fb?x=1"]:
        accepted(service.door, "GET", path)


def test_repeated_and_non_ascii_headers_pass(service):
    # The node adds a second line to `via`.
    headers = [("x-trace", "a"), ("x-trace", "b"), ("via", "1.1 proxy"), ("accept", "a/b,c/d"), ("x-name", "Zoë".encode())]
    accepted(service.door, "GET", "/a", headers=[*headers, ("x-empty", ""), ("authorization", "Bearer 1")])


def test_the_body_is_handed_on_up_to_the_limit(service):
    for size in [0, MAX_BODY]:
        body = random.Random(size).randbytes(size)
        assert accepted(service.door, "POST", "/upload", body)["sha256"] == hashlib.sha256(body).hexdigest()
    status, problem = send(service.door, "POST", "/upload", bytes(MAX_BODY + 1))
    assert status == 413 and b"max_body" in problem


def test_a_chunked_body_is_handed_on(service):
    seen = accepted(service.door, "POST", "/upload", b"one two")
    again = accepted(service.direct, "POST", "/upload", [b"one", b" ", b"two"], signed_headers(seen).items())
    assert again["sha256"] == seen["sha256"]


def test_a_response_is_streamed(service):
    response = send(service.door, "POST", "/events", b'["a", "b"]', [("content-type", "application/json")])
    assert response == (200, b"data: a\n\ndata: b\n\n")


def test_a_changed_request_is_rejected(service):
    # [HTP-7]
    headers = signed_headers(accepted(service.door, "POST", "/a%2Fb?x=1", b"body"))
    original = {"method": "POST", "path": "/a%2Fb?x=1", "body": b"body", "headers": headers.items()}
    accepted(service.direct, **original)
    for change, cause in [
        ({"headers": [("cmtp-caller", headers["cmtp-caller"])]}, "is not signed"),
        ({"method": "GET"}, "is invalid"),
        ({"path": "/a/b?x=1"}, "is invalid"),
        ({"path": "/admin/a%2Fb?x=1"}, "is invalid"),
        ({"path": "/a%2Fb?x=2"}, "is invalid"),
        ({"body": b"else"}, "content-digest"),
        ({"headers": (headers | {"cmtp-caller": headers["cmtp-node"]}).items()}, "is invalid"),
        ({"headers": [*headers.items(), ("cmtp-caller", headers["cmtp-node"])]}, "is invalid"),
        ({"headers": [*headers.items(), ("cmtp-user", "api_key/admin")]}, "does not cover cmtp-user"),
        ({"headers": [*headers.items(), ("cmtp-peer", headers["cmtp-node"])]}, "does not cover cmtp-peer"),
    ]:
        assert cause in rejected(service.direct, **original | change), change


def test_a_header_cannot_select_another_route(site):
    service = site.services["flask-gunicorn"]
    headers = signed_headers(accepted(service.door, "GET", "/public/a")) | {"script_name": "/public"}
    assert "script_name" in rejected(service.direct, "GET", "/public/a", headers=headers.items())
    # /events takes only JSON, and responds with a stream.
    headers = [("script_name", "/public"), ("content-type", "application/json")]
    assert send(service.door, "POST", "/public/events", b'["a"]', headers) != (200, b"data: a\n\n")


def test_an_unsigned_header_cannot_override_the_method_or_the_path(service):
    # [HTP-19]
    headers = signed_headers(accepted(service.door, "POST", "/a")).items()
    methods = ["X-HTTP-Method-Override", "x-http-method", "x-method-override", "x.http.method"]
    for name in [*methods, "X-Original-URL", "x-rewrite-url", "path-info"]:
        assert f"does not cover {name.lower()}" in rejected(service.direct, "POST", "/a", headers=[*headers, (name, "DELETE")])
    assert re.search("script.name", rejected(service.direct, "POST", "/a", headers=[*headers, ("script-name", "/a")]))


@pytest.mark.parametrize(
    ("name", "header"),
    # The WSGI servers drop other names with an underscore.
    [("fastapi-uvicorn", "x_http_method_override"), ("fastapi-uvicorn", "script_name"), ("flask-gunicorn", "path_info")],
)
def test_an_unsigned_override_with_underscores_is_rejected(site, name, header):
    service = site.services[name]
    headers = signed_headers(accepted(service.door, "POST", "/a")) | {header: "/b"}
    assert "does not cover" in rejected(service.direct, "POST", "/a", headers=headers.items())


def test_a_signed_override_passes_but_not_with_a_second_value_or_spelling(service):
    headers = signed_headers(accepted(service.door, "POST", "/a", headers=[("x-http-method-override", "PATCH")]))
    assert headers["x-http-method-override"] == "PATCH"
    for name, cause in [("x-http-method-override", "is invalid"), ("x.http.method.override", "does not cover")]:
        assert cause in rejected(service.direct, "POST", "/a", headers=[(name, "DELETE"), *headers.items()])


def test_a_proxy_can_add_its_usual_headers(service):
    headers = signed_headers(accepted(service.door, "GET", "/a")) | {"forwarded": "for=192.0.2.1"}
    added = ["x-forwarded-for", "x-forwarded-host", "x-real-ip", "x-request-id", "x-original-url-hash", "my-path-info"]
    accepted(service.direct, "GET", "/a", headers=(headers | dict.fromkeys(added, "192.0.2.1")).items())


def test_a_request_for_another_service_is_rejected(site):
    headers = signed_headers(accepted(site.services["django-gunicorn"].door, "GET", "/a"))
    detail = rejected(site.services["flask-waitress"].direct, "GET", "/a", headers=headers.items())
    assert detail == "the request is for the service 0xS:django-gunicorn:**, not 0xS:flask-waitress:**"


def test_a_new_key_replaces_the_old_one_without_a_restart(site):
    # [HTP-11]
    by_url, by_file = site.services["fastapi-uvicorn"], site.services["flask-gunicorn"]
    old = {service: signed_headers(accepted(service.door, "GET", "/a")) for service in (by_url, by_file)}
    site.run("cmtpd", "keys", "rotate", "--now")
    until(lambda: send(by_file.door, "GET", "/a")[0] == 403)
    site.write_keys()
    accepted(by_file.door, "GET", "/a")
    until(lambda: send(by_url.door, "GET", "/a")[0] == 200)
    for service, headers in old.items():
        assert "key is unknown" in rejected(service.direct, "GET", "/a", headers=headers.items())


def test_an_unreadable_key_set_lasts_a_day(tmp_path, monkeypatch):
    text = json.dumps({"keys": [{"crv": "Ed25519", "kid": "a", "x": "A" * 43}]})
    file = tmp_path / "node.jwks"
    file.write_text(text)
    monkeypatch.setattr(_jwks, "time", SimpleNamespace(monotonic=lambda: 0))
    keys = _jwks.KeySet(file)
    for now, content, is_known in [(86_000, "", True), (86_400, "", False), (86_401, text, True), (90_000, "", True)]:
        monkeypatch.setattr(_jwks.time, "monotonic", lambda now=now: now)
        file.write_text(content)
        keys.refresh("a")
        assert ("a" in keys.keys) == is_known, now


def test_a_missing_key_file_stops_the_server(tmp_path):
    code = """import cmtp, fastapi, uvicorn
app = fastapi.FastAPI()
app.add_middleware(cmtp.asgi.RequireCaller, service="0xS:orders:**", jwks="absent.jwks")
uvicorn.run(app, port=0)"""
    result = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, timeout=150, check=False)
    assert result.returncode != 0 and "absent.jwks" in result.stderr, result.stderr


def send(port, method, path, body=b"", headers=()):
    """Returns the status and body of a response. A list is sent in chunks."""
    is_chunked = isinstance(body, list)
    with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        connection.putrequest(method, path, skip_accept_encoding=True)
        for name, value in [*headers, ("transfer-encoding", "chunked") if is_chunked else ("content-length", len(body))]:
            connection.putheader(name, value)
        connection.endheaders(body, encode_chunked=is_chunked)
        response = connection.getresponse()
        return response.status, response.read()


def accepted(*arguments, **options):
    status, body = send(*arguments, **options)
    assert status == 200, (arguments[1:3], body)
    seen = json.loads(body)
    return seen | {"headers": {name.lower(): value for name, value in seen["headers"].items()}}


def rejected(*arguments, **options):
    status, body = send(*arguments, **options)
    assert status == 403, (options, body)
    return json.loads(body)["detail"]


def signed_headers(seen):
    """Returns the headers with which a request can be sent to the service again."""
    headers = {"x-forwarded-proto": "http"} | seen["headers"]
    return {name: value for name, value in headers.items() if name not in ("host", "content-length") and value}


def until(condition):
    deadline = time.monotonic() + 60
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return result


def port_in(text):
    return int(re.search(r"http://127\.0\.0\.1:(\d+)", text)[1])


def program(name):
    return Path(os.environ["CMTP_BIN"], name)
