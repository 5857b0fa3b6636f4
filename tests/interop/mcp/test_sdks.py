"""Each official client calls each official server, through the listener and through both kinds of a caller's door."""

import json

import pytest
from world import BIN, CURRENT, PREVIOUS, SDKS, check_agent

AGENTS = [(sdk, PREVIOUS) for sdk in SDKS] + [(sdk, CURRENT) for sdk in SDKS if sdk.endswith("2")]


@pytest.mark.parametrize("way", ["listener", "https-door", "quic-door"])
@pytest.mark.parametrize(("sdk", "revision"), AGENTS)
def test_a_denied_tool_is_an_error_and_the_session_continues(shop, sdk, revision, way):
    # [MCP-5] [MCP-9] [MCP-10]
    url, credential = shop.ways[way]
    shop.server.take_runs()
    seen = shop.world.agent(sdk, url, revision, credential)
    # A client falls back to the revision of an older server.
    check_agent(seen, revision if shop.server.sdk.endswith("2") else PREVIOUS)
    assert shop.server.take_runs() == ["search", "search"]


def test_the_release_verifies_the_proofs_and_audits_the_decisions(shop):
    world, node = shop.world, shop.node
    for url, credential in shop.ways.values():
        world.agent("typescript-1", url, PREVIOUS, credential)
    calls = node.calls()
    expected = {
        ("0xS:tools:mcp:initialize", 200),
        ("0xS:tools:mcp:response", 202),
        ("0xSW:tools:mcp:tools:call:search", 200),
        ("0xSW:tools:mcp:tools:call:refund", 403),
        # [MCP-22] A user of the listener needs no permit for this.
        ("0xSW:tools:mcp:session", 200),
    }
    assert expected <= {(call["target"], call["status"]) for call in calls}

    report = json.loads(world.run(BIN / "cmtp", "audit", "verify", node.data, "--pin", node.did, "--policies", "journal", "--json"))
    assert report["verdict"] == "sound" and report["counts"]["decisions"] >= len(calls), report
    assert report["counts"]["decisions-not-checked"] == 0, report

    for folder in node.proofs:
        lines = world.run(BIN / "cmtp", "verify", "--pin", node.did, *sorted(folder.glob("*.cmtp")))
        assert "consistent" not in lines
        assert "POST tools/mcp/tools/call/search" in lines and "POST tools/mcp/tools/call/refund" in lines
