"""A node whose log shrinks, because its data directory is replaced by an older copy."""

import shutil

import cmtp
import httpx
import pytest
from world import PATIENCE, Server, until


def test_node_with_a_shrunk_log_is_untrusted(world, upstream):
    # [QUI-28]
    server = Server(world, "shrinking", upstream.routes).start()
    data, copy, home = (world.folder / name for name in ["shrinking", "shrinking-copy", "shrinking-home"])
    world.identity(home.name)
    server.process.drain()
    shutil.copytree(data, copy, ignore=shutil.ignore_patterns("*.sock"))
    server.start()

    def known_size():
        with cmtp.connect(server.url, home=home, login=True) as node:
            node.state.put("0x001:count", "more")
        # The second line of a checkpoint is its size.
        return max((int(file.read_text().split("\n")[1]) for file in home.glob("logs/[!.]*")), default=0)

    until(lambda: known_size() >= 10)
    node = cmtp.connect(server.url, home=home, login=True)
    events, api = node.subscribe("quiet"), httpx.Client(transport=node.transport("orders"), timeout=None)
    server.process.drain()
    shutil.rmtree(data)
    copy.rename(data)
    server.start()

    for use in [
        lambda: events.get(PATIENCE),
        lambda: node.state.put("0x001:count", "lost"),
        lambda: api.post("http://orders/v1"),
        lambda: cmtp.connect(server.url, home=home, login=True),
    ]:
        with pytest.raises(cmtp.Untrusted, match=f"log is inconsistent.*cmtp audit accept {server.did}"):
            use()
    world.run("cmtp", "audit", "accept", server.did, CMTP_HOME=str(home))
    with cmtp.connect(server.url, home=home, login=True) as node:
        assert node.state.get("0x001:count") is None
