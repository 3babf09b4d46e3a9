"""Tasks and updates that wait for a volume."""

import pytest

from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount
from swarm_agent.core.objects.stored.records import UpdateStatus
from swarm_agent.core.objects.stored.volume_records import BackupLookup
from swarm_agent.data.placement.update_volumes import lacks_volume, may_resume
from tests.lib.data_world import BACKUP, operate
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec


@pytest.mark.parametrize("size", [1, 3])
def test_reasons_of_a_waiting_task_count_each_node_once(size):
    cluster = ModelCluster.of(*(f"n{number}" for number in range(size)))
    cluster.keeps_volumes = True
    container = ContainerSpec(image="app", mounts=(Mount(type="volume", source="a", target="/data"),))
    service_id = cluster.create(a_spec(container_spec=container))
    cluster.advance(10)
    cluster.set_node(cluster.running(service_id)[0].node_id, availability="drain")
    cluster.advance(60)
    (task,) = (task for task in cluster.tasks(service_id) if not task.node_id)
    assert [reason.nodes for reason in task.reasons] == [1, size - 1]
    assert task.reasons[-1].code == "volume"


@pytest.mark.parametrize(
    ("record", "is_lacking"),
    [
        ({}, False),
        ({"operations": operate("move", "n2", "copy")}, False),
        ({"operations": operate("move", "n2", "stop", holds=True)}, True),
        ({"broken_at": 1}, True),
        ({"lookup": BackupLookup(location="s3:r", state="found")}, True),
    ],
)
def test_managed_volume_is_lacking_while_no_task_may_use_it(world, record, is_lacking):
    service = world.place("db", "a", "n1", BACKUP)
    world.record("a", "n1", **record)
    assert lacks_volume(world.store, service) is is_lacking


@pytest.mark.parametrize(
    ("awaits_volume", "lost", "resumes"), [(True, "n2", True), (True, "n1", False), (False, "n2", False)]
)
def test_update_that_was_paused_for_its_volume_resumes_with_it(world, awaits_volume, lost, resumes):
    status = UpdateStatus(state="paused", message="", awaits_volume=awaits_volume)
    service = world.edit(world.place("db", "a", "n1"), update_status=status)
    world.lose(lost)
    assert may_resume(world.store, service) is resumes
