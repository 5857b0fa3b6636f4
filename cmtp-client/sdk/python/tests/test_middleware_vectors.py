"""The middleware without a server: the specification's vectors, malformed requests, options and key sets."""

import asyncio
import base64
import hmac
import io
import json
import re
import socket
import time
from pathlib import Path

import cmtp
import pytest

VECTORS = json.loads((Path(__file__).parents[4] / "cmtp-spec/vectors/http-signature.json").read_text())
GROUP = next(group for group in VECTORS["testGroups"] if group["type"] == "http-check")
BY_KEY, BY_SECRET = (next(case for case in GROUP["tests"] if case["comment"] == f"by {it}: a write") for it in ("key", "secret"))
KEY_ID = re.search('keyid="([^"]+)"', dict(BY_KEY["headers"])["signature-input"])[1]
JWK = {"kty": "OKP", "crv": "Ed25519", "kid": KEY_ID, "x": base64.urlsafe_b64encode(bytes.fromhex(BY_KEY["key"])).decode()[:43]}


class Asgi:
    """Calls the ASGI middleware with a vector. Returns the status, and the caller or the problem's detail."""

    def __init__(self, **options):
        self.middleware = cmtp.asgi.RequireCaller(self.app, **{"service": GROUP["service"]} | options)

    async def app(self, scope, receive, send):
        self.result = 200, scope["cmtp"]

    def __call__(self, case, **changes):
        headers = [(name.encode(), value.encode()) for name, value in case["headers"]]
        scope = {"type": "http", "method": case["method"], "headers": headers}
        scope |= {"raw_path": case["path"].encode(), "query_string": case["query"].encode()}

        async def receive():
            return {"type": "http.request", "body": bytes.fromhex(case["payload"])}

        async def send(message):
            if "body" in message:
                problem = json.loads(message["body"])
                self.result = problem["status"], problem["detail"]
            elif message["type"] == "websocket.close":
                self.result = 403, "closed"

        asyncio.run(self.middleware(scope | changes, receive, send))
        return self.result


class Wsgi:
    """The same for WSGI, with headers joined as gunicorn does."""

    def __init__(self, **options):
        self.middleware = cmtp.wsgi.RequireCaller(lambda *_: [], **{"service": GROUP["service"]} | options)

    def __call__(self, case, **changes):
        body = bytes.fromhex(case["payload"])
        environ = {"REQUEST_METHOD": case["method"], "RAW_URI": f"{case['path']}?{case['query']}"}
        environ |= {"CONTENT_LENGTH": str(len(body)), "wsgi.input": io.BytesIO(body)}
        for name, value in case["headers"]:
            key, value = f"HTTP_{name.upper().replace('-', '_')}", value.strip().encode().decode("latin-1")
            environ[key] = f"{environ[key]},{value}" if key in environ else value
        environ |= changes
        for problem in map(json.loads, self.middleware(environ, lambda *_: None)):
            return problem["status"], problem["detail"]
        return 200, environ["cmtp"]


@pytest.fixture(params=[Asgi, Wsgi])
def guard(request):
    return request.param


@pytest.fixture(autouse=True)
def at_the_time_of_the_vectors(monkeypatch):
    monkeypatch.setattr(time, "time", lambda: BY_KEY["at"])


def test_the_vectors_give_their_results(guard, monkeypatch):
    # [HTP-7]
    assert len(GROUP["tests"]) >= 50
    for case in GROUP["tests"]:
        monkeypatch.setattr(time, "time", lambda case=case: case["at"])
        status, result = (guard(secret=case["secret"]) if "secret" in case else guard(jwks={"keys": [JWK]}))(case)
        assert status == (200 if case["result"] == "valid" else 403), (case["comment"], result)
        assert status == 403 or result.caller == case["caller"]


def test_optional_headers_count_only_if_they_are_covered(guard):
    check = guard(secret=BY_SECRET["secret"])
    added = [["cmtp-user", "api_key/ada"], ["cmtp-peer", "did:key:z6Mk"]]
    _, caller = check(signed(BY_SECRET["headers"] + added))
    assert (caller.user, caller.peer) == ("api_key/ada", "did:key:z6Mk")
    for name in ["cmtp-user", "cmtp-peer", "cmtp_user", "cmtp.user", "cmtp-new", "idempotency-key"]:
        status, detail = check(signed([*BY_SECRET["headers"], [name, "forged"]], without=name))
        assert status == 403 and "does not cover" in detail, name
    for name in ["@path", "content-digest", "cmtp-origin"]:
        assert check(signed(BY_SECRET["headers"], without=name)) == (403, f"the signature does not cover {name}")


def test_a_malformed_signature_is_rejected(guard):
    check, headers = guard(jwks={"keys": [JWK]}), dict(BY_KEY["headers"])
    for name, old, new in [
        ("signature", "cmtp=:", "cmtp=:é"),
        ("signature", "==:", ":"),
        ("signature-input", "cmtp=", "other="),
        ("signature-input", '"@path"', '"@path" "@path"'),
        ("signature-input", ";expires=", ";expires=" + "9" * 5000),
        ("signature-input", ";expires=", ";ends="),
        ("signature-input", 'tag="cmtp"', 'tag="other"'),
    ]:
        changed = headers | {name: headers[name].replace(old, new)}
        assert check(BY_KEY | {"headers": changed.items()}) == (403, "the signature is not in the node's format"), new[:20]
    assert "set `sign = true`" in check(BY_SECRET)[1]


def test_what_the_middleware_cannot_check_is_rejected():
    secret = BY_SECRET["secret"]
    assert Asgi(secret=secret)(BY_SECRET, type="websocket") == (403, "closed")
    for (status, detail), cause in [
        (Asgi(secret=secret)(BY_SECRET, raw_path=None), "raw_path"),
        (Wsgi(secret=secret)(BY_SECRET, RAW_URI=None), "RAW_URI"),
        (Wsgi(secret=secret)(BY_SECRET, **{"wsgi.input": io.BytesIO()}), "read before"),
    ]:
        assert status == 500 and cause in detail


def test_a_body_without_a_length_is_limited():
    unknown = {"CONTENT_LENGTH": "", "wsgi.input_terminated": True}
    assert Wsgi(secret=BY_SECRET["secret"], max_body=4)(BY_SECRET, **unknown)[0] == 413


def test_a_replaced_key_expires_and_a_failed_reload_keeps_the_keys(guard, tmp_path, monkeypatch, caplog):
    path, monotonic = tmp_path / "node.jwks", time.monotonic
    path.write_text(json.dumps({"keys": [JWK]}))
    check = guard(jwks=path)
    path.write_text("")
    monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 61)
    assert check(BY_KEY)[0] == 200 and "is not a JWK Set" in caplog.text
    path.write_text(json.dumps({"keys": [JWK | {"kid": "new"}]}))
    monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 122)
    assert check(BY_KEY)[0] == 403


def test_without_keys_the_service_is_unavailable(guard):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert guard(jwks=f"http://127.0.0.1:{closed.getsockname()[1]}/jwks.json")(BY_KEY)[0] == 503


def test_invalid_options_raise_at_once(guard, tmp_path):
    for options, cause in [
        ({}, "either jwks"),
        ({"jwks": {"keys": [JWK]}, "secret": "x" * 32}, "either jwks"),
        ({"secret": "greeter.secret"}, "32 or more"),
        ({"secret": "x" * 32, "max_body": -1}, "max_body"),
        ({"secret": "x" * 32, "service": "orders/v1"}, "route's pattern"),
        ({"jwks": {"keys": []}}, "not a JWK Set"),
        ({"jwks": __file__}, "not a JWK Set"),
        ({"jwks": "http://node.example/jwks.json"}, "use https://"),
    ]:
        with pytest.raises(ValueError, match=cause):
            guard(**options)
    with pytest.raises(FileNotFoundError):
        guard(jwks=tmp_path / "missing")


def signed(headers, without=None):
    """Returns the vector with these headers, and a valid signature over all but one component."""
    headers = [pair for pair in headers if not pair[0].startswith("signature")]
    covered = {"@method": BY_SECRET["method"], "@path": BY_SECRET["path"], "@query": "?"} | dict(headers)
    covered.pop(without, None)
    names = " ".join(f'"{name}"' for name in covered)
    parameters = f'({names});expires={BY_SECRET["at"] + 1};alg="hmac-sha256";tag="cmtp"'
    base = "\n".join(f'"{name}": {value}' for name, value in (covered | {"@signature-params": parameters}).items())
    signature = base64.b64encode(hmac.digest(BY_SECRET["secret"].encode(), base.encode(), "sha256")).decode()
    return BY_SECRET | {"headers": [*headers, ["signature-input", f"cmtp={parameters}"], ["signature", f"cmtp=:{signature}:"]]}
