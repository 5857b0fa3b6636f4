"""Unmodified HTTP clients, in a network whose only way out is Squid."""

import errno
import json
import os
import shutil
import socket
import subprocess
from pathlib import Path

import cmtp
import httpx
import openai
import pytest
import requests
from servers import ADDRESSES, SQUID
from shop import CATALOG, REPORT, SECRET, TIMEOUT_SECONDS, WORDS, words_in
from world import BIN, ROOT, until

both_ways = pytest.mark.parametrize("way", ["package", "door"])


@pytest.fixture
def caller(caller_of, listener):
    return caller_of(listener)


@pytest.fixture(scope="session")
def listener_without_keys(servers):
    return servers.start_listener_without_keys()


@pytest.fixture(scope="session")
def node_script(world):
    """client.mjs, in a project that has the packages."""
    modules = world.folder / "project/node_modules"
    world.run(ROOT / "cmtp-client/sdk/node/assemble", BIN / "libcmtp_node.so", modules / "cmtp")
    (modules / "openai").symlink_to(Path(os.environ["NODE_PATH"]) / "openai")
    return shutil.copy(Path(__file__).with_name("client.mjs"), modules.parent)


def test_squid_is_the_only_way_out(world, caller, squid_log):
    routes = json.loads(world.run(shutil.which("ip"), "-json", "-4", "route"))
    assert [it["dst"] for it in routes] == ["10.0.1.0/24"]
    with socket.socket() as tcp:
        assert tcp.connect_ex((ADDRESSES["api"], 443)) == errno.ENETUNREACH
    for address in (ADDRESSES["api"], 4433), SQUID:
        with socket.socket(type=socket.SOCK_DGRAM) as udp, pytest.raises(PermissionError):
            udp.sendto(b"ping", address)

    url = f"{caller.site.url}/v1/catalog"
    for variable, cause in ("HTTPS_PROXY", "can't connect"), ("SSL_CERT_FILE", "SSL_CERT_FILE"):
        with pytest.MonkeyPatch.context() as patch:
            patch.delenv(variable)
            failed = caller.attempt("call", url)
        assert failed.returncode == 3 and cause in failed.stderr, failed
    assert caller.shop.calls == []

    start = squid_log.stat().st_size
    called = caller.attempt("call", url)
    assert called.returncode == 0 and json.loads(called.stdout) == CATALOG, called
    assert f"pinned {caller.site.web_did} as {caller.site.did}" in called.stderr
    until(lambda: f"CONNECT {caller.site.host}:443" in squid_log.read_text()[start:])


def call_the_shop(client, url):
    """Makes four calls, for which httpx and requests have the same interface."""
    catalog = client.get(f"{url}/v1/catalog", timeout=TIMEOUT_SECONDS)
    assert (catalog.status_code, catalog.headers["content-encoding"], catalog.json()) == (200, "gzip", CATALOG)
    report = client.get(f"{url}/files/report.txt", timeout=TIMEOUT_SECONDS)
    assert (report.headers["content-encoding"], report.content) == ("gzip", REPORT)
    order = client.post(f"{url}/v1/orders", json={"item": "tea"}, timeout=TIMEOUT_SECONDS)
    assert (order.status_code, order.json()) == (201, {"item": "tea", "id": 7})
    missing = client.get(f"{url}/v1/errors/404", timeout=TIMEOUT_SECONDS)
    assert (missing.status_code, missing.json()) == (404, {"detail": "as requested"})


def call_the_model(caller, way):
    """Makes three calls with the OpenAI client, which sends the shop's own key."""
    if way == "package":
        url, http = caller.site.url, openai.DefaultHttpxClient(transport=caller.connect().transport(caller.site.api))
    else:
        url, http = caller.start_door(), None
    question = {"model": "small", "messages": [{"role": "user", "content": "Count"}]}
    with openai.OpenAI(base_url=f"{url}/v1", api_key=SECRET, http_client=http, timeout=TIMEOUT_SECONDS) as ai:
        assert ai.chat.completions.create(**question).choices[0].message.content == "".join(WORDS)
        caller.shop.follow(it.choices[0].delta.content for it in ai.chat.completions.create(**question, stream=True))
        with pytest.raises(openai.AuthenticationError) as rejected:
            ai.with_options(api_key="sk-wrong").chat.completions.create(**question)
        assert rejected.value.body == {"detail": "invalid key"}


@both_ways
def test_httpx(caller, way):
    url, transport = (caller.site.url, caller.connect().transport("orders")) if way == "package" else (caller.start_door(), None)
    with httpx.Client(transport=transport, timeout=TIMEOUT_SECONDS) as client:
        call_the_shop(client, url)
        with client.stream("GET", f"{url}/v1/events") as events:
            caller.shop.follow(words_in(events.iter_lines()))
    assert {it.user for it in caller.check_proofs(5)} == {"api_key/ada"}


@both_ways
def test_requests(caller, way):
    url = caller.site.url if way == "package" else caller.start_door()
    with requests.Session() as session:
        if way == "package":
            session.mount(url, caller.connect().adapter("orders"))
        call_the_shop(session, url)
        with session.get(f"{url}/v1/events", stream=True, timeout=TIMEOUT_SECONDS) as events:
            caller.shop.follow(words_in(events.iter_lines(chunk_size=None, decode_unicode=True)))
    caller.check_proofs(5)


@both_ways
def test_openai(caller, way):
    call_the_model(caller, way)
    assert {it.user for it in caller.check_proofs(3)} == {"api_key/ada"}


@both_ways
def test_openai_with_auth_api(caller_of, listener_without_keys, way):
    caller = caller_of(listener_without_keys)
    call_the_model(caller, way)
    caller.check_proofs(3)


@both_ways
def test_fetch_and_openai_in_node(world, caller, node_script, way):
    url = caller.site.url if way == "package" else caller.start_door()
    options = world.options({"CMTP_HOME": str(caller.home), "API_KEY": caller.site.key, "SHOP_KEY": SECRET})
    command = ["timeout", str(2 * TIMEOUT_SECONDS), "node", node_script, way, url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, encoding="utf-8", **options) as script:
        caller.shop.follow(line.removesuffix("\n") for line in script.stdout)
    assert script.returncode == 0
    caller.check_proofs(5)


def test_a_shared_door_gets_no_call(servers, caller_of):
    # [INL-9]
    site = servers.start_shared_door("shared")
    caller = caller_of(site)
    for command in ["call", f"{site.url}/v1/orders", "--data", "{}"], ["door", site.url, "--listen", "127.0.0.1:0"]:
        failed = caller.attempt(*command, "--pin", site.did)
        assert failed.returncode == 3 and "does not send proofs over HTTPS" in failed.stderr, failed
    with pytest.raises(cmtp.Untrusted, match="does not send proofs over HTTPS"):
        caller.connect()
    assert caller.shop.calls == []

    plain = httpx.get(f"{site.url}/v1/catalog", headers={"authorization": f"Bearer {site.key}"}, timeout=TIMEOUT_SECONDS)
    assert (plain.json(), len(caller.shop.calls)) == (CATALOG, 1)
    assert plain.headers["cmtp-proof"].startswith("/.cmtp/")
