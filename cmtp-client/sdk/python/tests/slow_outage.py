"""An outage that is longer than a call's 30 seconds. `tests/run sdk-outage` runs this file."""

import cmtp
import pytest
from world import PATIENCE, Server


def test_streams_resume_after_a_long_outage(world):
    server = Server(world, "absent").start()
    with cmtp.connect(server.url, home=world.home, login=True) as node:
        streams = [node.subscribe("a"), node.group("a", "workers").subscribe(), node.state.watch("0x001")]
        assert next(streams[2]).kind == "caught-up"
        server.process.drain()
        # A read continues after its timeout, so all three see the whole outage.
        for stream, seconds in zip(streams, [0, 0, 35], strict=True):
            with pytest.raises(cmtp.Timeout):
                stream.get(seconds)
        server.start()
        node.publish("a", "back")
        node.state.put("0x001:a", "back")
        assert [stream.get(PATIENCE).data for stream in streams] == [b"back"] * 3
