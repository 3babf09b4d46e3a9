"""Each test starts with four ready nodes and the eight tasks of service.yml, and leaves them so."""

from pathlib import Path

import pytest

from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import play


def declare_echo(inventory):
    done = play(inventory, playbook=str(Path(__file__).with_name("service.yml")))
    assert done.code == 0, done.said


@pytest.fixture(scope="session")
def echo(inventory):
    declare_echo(inventory)


@pytest.fixture(autouse=True)
def converged(swarm, echo):
    def is_converged():
        states = [node["Status"]["State"] for node in swarm.nodes(1).values()]
        return states == ["ready"] * 4 and sum(map(len, swarm.running(1, "echo").values())) == 8

    wait_for("four nodes and eight tasks", is_converged, timeout=90)


@pytest.fixture
def spread_echo(swarm, inventory, converged):
    """Tasks on every host: they do not return by themselves to one that was drained or down."""
    swarm.docker(1, "service", "rm", "echo")
    declare_echo(inventory)
