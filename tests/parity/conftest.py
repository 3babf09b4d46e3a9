import pytest

from tests.parity.swarm import start_swarm


@pytest.fixture(scope="module")
def ours(tmp_path_factory):
    with start_swarm(tmp_path_factory.mktemp("ours"), ours=True) as hosts:
        yield hosts


@pytest.fixture(scope="module")
def docker(tmp_path_factory):
    with start_swarm(tmp_path_factory.mktemp("docker"), ours=False) as hosts:
        yield hosts
