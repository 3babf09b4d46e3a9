import pytest

from tests.cluster.swarms import restored


@pytest.fixture
def cleanup(lab):
    """For tests that share a swarm: each leaves it as it found it, even after a failure."""
    with restored(lab):
        yield
