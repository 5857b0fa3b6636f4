"""An agent that may only search sends each POST of the specification's vectors to a real server."""

import json
import ssl
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import urlsplit

import pytest
from world import HERE, PREVIOUS

GROUPS = json.loads((HERE / "../../../cmtp-spec/vectors/mcp.json").read_text())["testGroups"]
POSTS = [case for group in GROUPS if group.get("endpoint") == "/mcp" for case in group["tests"] if case["method"] == "POST"]
JSON = ("content-type", "application/json")


class Session:
    """A session of the previous revision, in which no header has to name the tool."""

    def __init__(self, node, url, credential):
        self.url, self.certificate = urlsplit(url), node.certificate
        self.headers = {"accept": "application/json, text/event-stream"}
        if credential != "none":
            self.headers["authorization"] = f"Bearer {credential}"

    def begin(self):
        hello = {"protocolVersion": PREVIOUS, "capabilities": {}, "clientInfo": {"name": "cheat", "version": "1"}}
        self.headers["mcp-session-id"] = self.send(id=0, method="initialize", params=hello).getheader("mcp-session-id")
        assert self.send(method="notifications/initialized").status == 202
        return self

    def send(self, **message):
        return self.post("/mcp", [JSON], json.dumps({"jsonrpc": "2.0"} | message).encode())

    def replay(self, case):
        return self.post(f"{case['path']}?{case['query']}".removesuffix("?"), case["headers"], bytes.fromhex(case["body"]))

    def post(self, path, headers, body):
        if self.url.scheme == "https":
            connection = HTTPSConnection(self.url.netloc, timeout=60, context=ssl.create_default_context(cafile=self.certificate))
        else:
            connection = HTTPConnection(self.url.netloc, timeout=60)
        connection.putrequest("POST", path)
        for name, value in [*self.headers.items(), *headers, ("content-length", len(body))]:
            connection.putheader(name, value)
        connection.endheaders(body)
        response = connection.getresponse()
        response.close()
        connection.close()
        return response


def test_without_the_node_the_server_runs_a_hidden_refund(shop):
    session = Session(shop.node, f"{shop.server.url}/mcp", "none").begin()
    shop.server.take_runs()
    [case] = [case for case in POSTS if case["comment"] == "name after name"]
    assert session.replay(case).status == 200
    shop.server.await_run("refund")


@pytest.mark.parametrize("way", ["listener", "https-door", "quic-door"])
def test_no_request_runs_refund(shop, way):
    # [MCP-2] [MCP-3] [MCP-4]
    session = Session(shop.node, *shop.ways[way]).begin()
    shop.server.take_runs()
    for case in POSTS:
        status = session.replay(case).status
        assert case["result"] == "valid" or status == case["status"], case["comment"]
    assert session.send(id="last", method="tools/call", params={"name": "search", "arguments": {"query": ""}}).status == 200
    assert "refund" not in shop.server.await_run("search")
