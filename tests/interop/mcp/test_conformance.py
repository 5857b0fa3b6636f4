"""MCP's conformance suite gives the same results through a node as directly, except as listed here."""

import json
import re

import pytest
from world import CURRENT, MODULES, NODE_JS, PREVIOUS, Node, Server

SUITE = MODULES / "@modelcontextprotocol/conformance/dist/index.js"
# The example server accepts any Host. A node and a door accept only their own.
DIFFERENCES = {"typescript-everything": {"dns-rebinding-protection localhost-host-rebinding-rejected": (["FAILURE"], ["SUCCESS"])}}
# [MCP-13] The node denies `tasks/list` and unknown tasks itself, where the current revision expects "method not found".
DENIED = ["tasks-dispatch-and-envelope sep-2663-tasks-result-removed-method-not-found", "tasks-dispatch-and-envelope tasks-removed-tasks-list"]
# [DOR-31] For the listener's anonymous caller, that denial is a 401, whose body is no JSON-RPC message.
CHALLENGED = ["tasks-capability-negotiation wire-schema-valid", "tasks-dispatch-and-envelope wire-schema-valid"]


def results(world, url, revision):
    """Returns the sorted statuses of each check, by its scenario and its ID."""
    folder = world.folder / re.sub(r"\W", "-", url)
    world.run(NODE_JS, SUITE, "server", "--url", f"{url}/mcp", "--requirements", revision, "--output-dir", folder, codes=(0, 1))
    found = {}
    for file in folder.glob("*/checks.json"):
        scenario = re.fullmatch(r"server-(.*)-\d{4}-\d\d-\d\dT.*", file.parent.name)[1]
        for check in json.loads(file.read_text()):
            if check["status"] != "INFO":
                found.setdefault(f"{scenario} {check['id']}", []).append(check["status"])
    return {name: sorted(statuses) for name, statuses in found.items()}


@pytest.mark.parametrize(("sdk", "revision"), [("typescript-2", CURRENT), ("typescript-2", PREVIOUS), ("python-2", CURRENT), ("typescript-everything", PREVIOUS)])
def test_the_results_are_those_of_the_server(world, sdk, revision):
    server = Server(world, sdk)
    node = Node(world, server, "plain = true\nanonymous = true", route="mcp-resume = true")
    for who in [("--user", "anonymous"), ("--as", node.persona())]:
        node.cmtpd("policy", "allow", "tools", *who, "--write")
    direct = results(world, server.url, revision)
    passed = sum(statuses.count("SUCCESS") for statuses in direct.values())
    print(f"{passed} of {sum(map(len, direct.values()))} checks pass directly")
    assert passed >= 40
    for url, names in [(node.origin, DENIED + CHALLENGED), (node.quic_door(), DENIED)]:
        denied = dict.fromkeys(names if revision == CURRENT else [], (["SUCCESS"], ["FAILURE"]))
        through = results(world, url, revision)
        different = {name: (direct.get(name), through.get(name)) for name in direct | through if direct.get(name) != through.get(name)}
        assert different == DIFFERENCES.get(sdk, {}) | denied, url
