import pytest

from swarm_agent.cli import client


@pytest.fixture(autouse=True)
def reap_tunnels():
    """swarmctl leaves its last ssh or docker process to end with the connection."""
    yield
    while client._tunnels:
        client._tunnels.pop().wait(30)
