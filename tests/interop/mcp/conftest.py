"""A node in front of each server, with an agent that may search."""

from types import SimpleNamespace

import pytest
from world import SDKS, Node, Server, World


@pytest.fixture
def world(tmp_path):
    with World(tmp_path) as world:
        yield world


@pytest.fixture(scope="module", params=SDKS)
def shop(request, tmp_path_factory):
    """Its `ways` are the URL and the credential for each way to the endpoint."""
    with World(tmp_path_factory.mktemp(request.param)) as world:
        server = Server(world, request.param)
        node = Node(world, server)
        key = node.cmtpd("api-key", "add", "bot", "--for", "tools", "--group", "agents")
        node.allow_agent("--group", "api_key/agents")
        node.allow_agent("--as", node.persona())
        ways = {
            "listener": (f"{node.origin}/mcp", key),
            "https-door": (f"{node.door(node.origin, '--token', key)}/mcp", "none"),
            "quic-door": (f"{node.quic_door()}/mcp", "none"),
        }
        yield SimpleNamespace(world=world, server=server, node=node, ways=ways)
