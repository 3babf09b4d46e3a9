"""What is predicted for a volume with automatic failover, and what is advised while its node is down."""

import pytest
from msgspec.structs import replace

from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.labels.volume_options import GROUP_LABEL
from tests.unit.control.test_managed_volumes import ManagedSwarm


@pytest.fixture
def swarm():
    swarm = ManagedSwarm(level=12)
    swarm.start({GROUP_LABEL: "site"})
    return swarm


def test_what_if_tolerates_the_loss_of_a_writer_that_is_starting(swarm):
    (task,) = swarm.running(swarm.find().id)
    status = replace(task.status, state=TaskState.STARTING, lease=task.lease)
    swarm.write(replace(task, status=status))
    swarm.settle()
    outcome = swarm.suppose(lose=("n1",))
    assert (outcome.harm, outcome.stranded, outcome.interrupted[0].seconds > 120) == (False, (), True)
