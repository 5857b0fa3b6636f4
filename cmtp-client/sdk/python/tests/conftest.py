"""One node with one HTTP service, which the tests share."""

import os

import cmtp
import pytest
from upstream import Upstream
from world import Server, World

for variable in ["CMTP_IDENTITY", "CMTP_PERSONA", "CMTP_TOKEN", "CMTP_URL"]:
    os.environ.pop(variable, None)


@pytest.fixture(scope="session")
def world(tmp_path_factory):
    with World(tmp_path_factory.mktemp("world")) as world:
        yield world


@pytest.fixture(scope="session")
def upstream():
    with Upstream() as upstream:
        yield upstream
        upstream.shutdown()


@pytest.fixture(scope="session")
def server(world, upstream):
    return Server(world, "node", upstream.routes).start()


@pytest.fixture(scope="session")
def node(world, server):
    with cmtp.connect(server.url, home=world.home, login=True) as node:
        yield node


@pytest.fixture
def gate(upstream, request):
    """A gate of the HTTP service, with its `name`."""
    name = "".join(filter(str.isalnum, request.node.name))
    gate = upstream.gates[name]
    gate.name = name
    yield gate
    gate.opened.set()
