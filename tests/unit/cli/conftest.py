import pytest

from swarm_agent.cli import client


@pytest.fixture(autouse=True)
def close_links():
    """A test that calls the client directly has no ``main`` to do this."""
    yield
    client.close_links()
