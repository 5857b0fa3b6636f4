"""The servers, which the tests share, and a new caller for each test."""

from contextlib import ExitStack

import pytest
from caller import Caller
from servers import SQUID, Servers
from shop import Shop
from world import World

LOG_LINES = 15


@pytest.fixture(scope="session")
def world(tmp_path_factory):
    with World(tmp_path_factory.mktemp("world")) as world:
        yield world


@pytest.fixture(scope="session")
def shop(world):
    return Shop(world.folder)


@pytest.fixture(scope="session")
def servers(world, shop):
    return Servers(world, shop)


@pytest.fixture(scope="session")
def squid_log(servers):
    return servers.start_squid()


@pytest.fixture(scope="session")
def listener(servers):
    return servers.start_listener()


@pytest.fixture
def caller_of(world, shop, servers, squid_log, tmp_path, monkeypatch):
    """Creates the caller of a site. From then on, every program uses Squid, and trusts the test authority."""

    def create(site):
        monkeypatch.setenv("HTTPS_PROXY", "http://{}:{}".format(*SQUID))
        monkeypatch.setenv("SSL_CERT_FILE", str(servers.authority.root))
        shop.calls.clear()
        return stack.enter_context(Caller(world, shop, tmp_path / "home", site))

    with ExitStack() as stack:
        sizes = {log: log.stat().st_size for log in world.folder.glob("*.log")}
        yield create
    # pytest shows this only for a test that fails.
    for log in sorted(world.folder.glob("*.log")):
        if lines := log.read_bytes()[sizes.get(log, 0) :].decode().splitlines():
            print(f"== {log.name}", *lines[-LOG_LINES:], sep="\n")
