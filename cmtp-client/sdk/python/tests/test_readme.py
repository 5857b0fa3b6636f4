"""The README, and the two interfaces' promise to be alike."""

import inspect

import cmtp
import pytest
from readme import run_examples


def test_examples_run_against_a_node(world, server):
    run_examples(world, server.url)


@pytest.mark.parametrize("name", ["Node", "State", "Group", "Names", "Contracts"])
def test_asyncio_has_the_same_methods(name):
    def methods(module):
        functions = inspect.getmembers(getattr(module, name), inspect.isfunction)
        # requests is not asynchronous.
        public = [(key, it) for key, it in functions if not key.startswith("_") and key != "adapter"]
        return {key: str(inspect.signature(it)).replace("AsyncStream", "Stream") for key, it in public}

    assert methods(cmtp.aio) == methods(cmtp)
    assert inspect.signature(cmtp.aio.connect).parameters == inspect.signature(cmtp.connect).parameters
