"""Services of a stack that share a new volume start on one node."""

import pytest

from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec, StackSpec
from swarm_agent.core.objects.stored.records import Stack
from tests.unit.data.test_volume_claims import Swarm, mount


def declare(volumes, replicas=1, constraints=()):
    container = {"Image": "app", "Mounts": [mount(name, Target=f"/{name}") for name in volumes]}
    return {
        "Labels": {STACK_LABEL: "shop"},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {"ContainerSpec": container, "Placement": {"Constraints": list(constraints)}},
    }


def deploy(services, stack="shop"):
    """Create the services at once, and return the nodes of their tasks."""
    swarm = Swarm()
    swarm.write(Stack(id=stack, spec=StackSpec()))
    for number, raw in enumerate(services):
        swarm.create(normalise({**raw, "Name": f"s{number}"}, ServiceSpec))
    swarm.advance(60)
    hosts = [swarm.hosts(f"s{number}") for number in range(len(services))]
    assert all(hosts)
    return set().union(*hosts)


@pytest.mark.parametrize(
    ("services", "nodes"),
    [
        ([declare("a"), declare("a")], 1),
        ([declare("a", 3), declare("a")], 1),
        ([declare("a"), declare("b"), declare("ab")], 1),
        ([declare("a"), declare("a", constraints=["node.hostname==n3"])], 1),
        ([declare("a", constraints=[f"node.hostname=={name}"]) for name in ("n1", "n2")], 2),
        ([declare("a"), declare("b")], 2),
        ([declare("a", 3), declare("a", 3)], 3),
    ],
)
def test_sharing_services_start_together(services, nodes):
    assert len(deploy(services)) == nodes


def test_docker_stack_starts_together():
    assert len(deploy([declare("a"), declare("a")], stack="other")) == 1
