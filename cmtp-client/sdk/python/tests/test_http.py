"""Unmodified HTTP clients, through the transports and the adapter."""

import asyncio
import io
import sys

import cmtp
import httpx
import httpx2
import openai
import pytest
import requests
import urllib3
from world import ROOT, Server, until

CHAT = {"messages": [{"role": "user", "content": "Hi"}]}


@pytest.fixture(params=[httpx, httpx2], ids=lambda it: it.__name__)
def library(request):
    return request.param


@pytest.fixture
def client(library, node):
    with library.Client(base_url="http://orders", transport=node.transport("orders"), timeout=None) as client:
        yield client


@pytest.fixture
def session(node):
    with requests.Session() as session:
        session.mount("http://orders/", node.adapter("orders"))
        yield session


def test_httpx_gets_a_proof_without_secrets(world, node, client):
    response = client.put("/v1/a%2Fb?x=1", content=b"tea", headers={"authorization": "s3cret", "x-tenant": "7"})
    seen, proof = response.json(), cmtp.proof_of(response)
    assert (seen["path"], seen["body"], seen["headers"]["authorization"]) == ("/v1/a%2Fb?x=1", "tea", "s3cret")
    asked = {"asked": "orders/v1/a%2Fb?x=1", "method": "PUT", "data": "tea", "fields": {"x-tenant": 7}}
    assert cmtp.verify(proof.path, node=node.did, id=proof.id, **asked).body == response.content
    for path in ["/v1/a%2Fb?x=1", "http://orders/v1/a%2Fb?x=1"]:
        with pytest.raises(cmtp.CmtpError, match="API's name"):
            cmtp.verify(proof.path, node=node.did, **asked | {"asked": path})
    # The service has repeated the secret in its body.
    assert proof.read().count(b"s3cret") == 1
    assert world.run("cmtp", "proofs", "--last") == str(proof.path)


def test_httpx_handles_redirects_cookies_and_encodings(client):
    seen = client.get("/redirect/there", follow_redirects=True).json()
    assert (seen["path"], seen["headers"]["cookie"]) == ("/v1/there", "flavor=oat")
    assert client.get("/gzip/it").content == b"z" * 100_000
    head = client.head("https://api.example.com/v1/a")
    assert (head.status_code, head.content, cmtp.proof_of(head).path.exists()) == (200, b"", True)


def test_errors_are_statuses(node, client, tmp_path):
    response = client.get("/status/404")
    assert (response.status_code, response.text) == (404, "as requested")
    assert cmtp.verify(cmtp.proof_of(response).read(), node=node.did).status == 404
    response = client.post("/drop/now")
    assert (response.status_code, response.json()["outcome-unknown"]) == (500, True)
    response = httpx.Client(transport=node.transport("absent", proofs=tmp_path), timeout=None).get("http://a/")
    with pytest.raises(cmtp.UsageError, match=r"status 403\) has no proof"):
        cmtp.proof_of(response)
    (tmp_path / "file").touch()
    with pytest.raises(cmtp.UsageError, match="can't store proofs"):
        httpx.Client(transport=node.transport("orders", proofs=tmp_path / "file"), timeout=None).get("http://a/")


def test_httpx_streams_and_has_the_proof_afterwards(node, client, gate):
    with client.stream("GET", f"/stream/{gate.name}") as response:
        lines, proof = response.iter_lines(), cmtp.proof_of(response)
        assert next(lines) == "one"
        with pytest.raises(cmtp.UsageError, match="still open"):
            proof.read()
        gate.opened.set()
        assert list(lines) == ["two"]
    exchange = cmtp.verify(proof.read(), node=node.did)
    assert (exchange.body, exchange.is_cut) == (b"one\ntwo\n", False)


def test_stream_that_is_closed_early_has_a_proof(node, client, gate):
    with client.stream("GET", f"/stream/{gate.name}") as response:
        assert next(response.iter_lines()) == "one"
    exchange = cmtp.verify(cmtp.proof_of(response).read(), node=node.did)
    assert (exchange.body, exchange.is_cut) == (b"one\n", True)


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_httpx_raises_its_own_errors(library, client, gate, method):
    with pytest.raises(library.ReadTimeout):
        client.get(f"/wait/{gate.name}", timeout=library.Timeout(None, read=0.05))
    with client.stream(method, f"/cut/{gate.name}") as response:
        lines = response.iter_lines()
        assert next(lines) == "one"
        gate.opened.set()
        with pytest.raises(library.ReadError) as caught:
            next(lines)
    assert ("may or may not have taken effect" in str(caught.value)) == (method == "POST")


def test_stopped_node_is_a_connect_timeout(world, upstream):
    server = Server(world, "stopped", upstream.routes).start()
    with cmtp.connect(server.url, home=world.home, login=True) as node, requests.Session() as session:
        client = httpx.Client(transport=node.transport("orders"), timeout=0.05)
        session.mount("http://", node.adapter("orders"))
        server.process.drain()

        def failure():
            with pytest.raises(httpx.TimeoutException) as caught:
                client.get("http://orders/v1/a")
            return caught.type

        # The client may not have seen the node's close yet.
        until(lambda: failure() is httpx.ConnectTimeout)
        for timeout in [0.05, (0.05, None), urllib3.Timeout(connect=0.05)]:
            with pytest.raises(requests.ConnectTimeout, match="not sent"):
                session.post("http://orders/v1/a", timeout=timeout)


def test_requests_gets_proofs(node, session):
    for body in [b"tea", "tea", io.BytesIO(b"tea"), iter([b"t", b"ea"])]:
        response = session.post("http://orders/v1/a", data=body)
        exchange = cmtp.verify(cmtp.proof_of(response).read(), node=node.did, asked="orders/v1/a", data="tea")
        assert (exchange.body, response.json()["body"]) == (response.content, "tea")
    assert session.get("http://orders/redirect/there").json()["headers"]["cookie"] == "flavor=oat"
    assert session.get("http://orders/gzip/it").content == b"z" * 100_000
    assert session.head("http://orders/v1/a").content == b""
    with pytest.raises(requests.HTTPError, match="404 Client Error: Not Found"):
        session.get("http://orders/status/404").raise_for_status()


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_requests_streams(node, session, gate, method):
    with pytest.raises(requests.ReadTimeout):
        session.get(f"http://orders/wait/{gate.name}", timeout=(None, 0.05))
    whole, cut = (session.request(method, f"http://orders/{it}/{gate.name}", stream=True) for it in ["stream", "cut"])
    lines, cut_lines = whole.iter_lines(), cut.iter_lines()
    assert next(lines) == next(cut_lines) == b"one"
    gate.opened.set()
    assert list(lines) == [b"two"]
    assert cmtp.verify(cmtp.proof_of(whole).read(), node=node.did).body == b"one\ntwo\n"
    with pytest.raises(requests.exceptions.ChunkedEncodingError):
        next(cut_lines)


def test_openai_gets_proofs(library, node, gate):
    http = library.Client(transport=node.transport("llm"))
    with openai.OpenAI(base_url="http://llm/v1", api_key="s3cret", http_client=http) as ai:
        raw = ai.chat.completions.with_raw_response.create(model="small", **CHAT)
        assert raw.parse().choices[0].message.content == "Hello, world"
        check_chat(node, cmtp.proof_of(raw.http_response).read(), b"Hello, world")
        stream = ai.chat.completions.create(model=gate.name, stream=True, **CHAT)
        assert next(stream).choices[0].delta.content == "Hello"
        gate.opened.set()
        assert [chunk.choices[0].delta.content for chunk in stream] == [", world"]
        check_chat(node, cmtp.proof_of(stream.response).read(), b"[DONE]")


def test_async_openai_gets_proofs(world, server, library, gate, tmp_path):
    async def main():
        async with await cmtp.aio.connect(server.url, home=world.home, login=True) as node:
            http = library.AsyncClient(transport=node.transport("llm"))
            async with openai.AsyncOpenAI(base_url="http://llm/v1", api_key="s3cret", http_client=http) as ai:
                stream = await ai.chat.completions.create(model=gate.name, stream=True, **CHAT)
                assert (await anext(stream)).choices[0].delta.content == "Hello"
                gate.opened.set()
                assert [chunk.choices[0].delta.content async for chunk in stream] == [", world"]
                await cmtp.proof_of(stream.response).asave(tmp_path / "chat.cmtp")

    asyncio.run(main())
    check_chat(server, (tmp_path / "chat.cmtp").read_bytes(), b"[DONE]")
    world.run("cmtp", "verify", tmp_path / "chat.cmtp", "--pin", server.did)


def check_chat(node, proof, part):
    exchange = cmtp.verify(proof, node=node.did)
    assert (exchange.method, exchange.path, exchange.status) == ("POST", "/v1/chat/completions", 200)
    assert b'"Hi"' in exchange.request
    assert part in exchange.body
    assert b"s3cret" not in proof


def test_proofs_get_timestamps_and_inclusion_proofs(world, server, tmp_path):
    authority = world.start(sys.executable, ROOT / "cmtp-server/examples/authority.py", tmp_path, "serve")
    url = f"http://{authority.says(r'127.0.0.1:[0-9]+').group()}"
    (tmp_path / "policy").write_text(server.cmtpd("did", "--log", "0") + "\nquorum none\n")
    with cmtp.connect(server.url, home=world.home, login=True) as node:
        for option in ["tsa", "witnesses"]:
            with pytest.raises(cmtp.CmtpError, match=f"invalid {option}"):
                node.transport("orders", **{option: "nowhere"})
        transport = node.transport("orders", proofs=tmp_path / "proofs", tsa=url, witnesses=tmp_path / "policy")
        proof = cmtp.proof_of(httpx.Client(transport=transport).get("http://orders/v1/a")).path
        until(lambda: "(R1)" in (it := world.attempt("cmtp", "verify", proof, "--pin", server.did, "--tsa-roots", tmp_path / "root.pem").stdout) and "existed by" in it)
