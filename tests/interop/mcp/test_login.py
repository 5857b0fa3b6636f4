"""Each official client finds the identity provider from the listener's 401, registers itself, and logs in."""

from types import SimpleNamespace

import pytest
from world import (
    CURRENT,
    HERE,
    NODE_JS,
    PREVIOUS,
    SDKS,
    Node,
    Server,
    World,
    check_agent,
)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with World(tmp_path_factory.mktemp("login")) as world:
        provider = world.start("provider", NODE_JS, HERE / "provider.mjs")
        issuer = f"""
            [[issuer]]
            name = "corp"
            iss = "{provider}"
            audience = "ORIGIN/mcp"
            algorithms = ["RS256"]
            jwks = "{provider}/jwks"
            groups = "groups"
        """
        server = Server(world, "typescript-2")
        node = Node(world, server, 'issuers = ["corp"]', issuer)
        node.allow_agent("--group", "corp/agents")
        yield SimpleNamespace(world=world, server=server, node=node)


@pytest.mark.parametrize("sdk", SDKS)
def test_a_client_logs_in_and_a_door_takes_its_token(site, sdk):
    # [DOR-31]
    world, node = site.world, site.node
    revision = CURRENT if sdk.endswith("2") else PREVIOUS
    site.server.take_runs()
    seen = world.agent(sdk, f"{node.origin}/mcp", revision, "login")
    check_agent(seen, revision)
    door = node.door(node.origin, "--token", seen["token"])
    check_agent(world.agent(sdk, f"{door}/mcp", revision, "none"), revision)
    assert site.server.take_runs() == ["search"] * 4
    assert {call["user"] for call in node.calls() if call["target"].endswith(":search")} == {"corp/ada"}
