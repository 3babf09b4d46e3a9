"""The steps of a restore, from the leader's plan to a node that has other users."""

import asyncio
from types import SimpleNamespace

import pytest

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.data.kinds.restore import plan_restore
from swarm_agent.data.leader.volume_steps import list_steps
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.storage import VolumeStorage
from tests.unit.data.test_managed_volumes import MOVES, ManagedSwarm

RESPONSES = {
    "/volumes/data": {"Name": "data", "Driver": "local", "Mountpoint": "/data"},
    "/containers/json": [{"Id": "c1", "Mounts": [{"Type": "volume", "Name": "data", "RW": True}]}],
    "/containers/c1/json": {"Id": "c1", "Name": "/blog-db-1", "State": {"Running": False}},
}


@pytest.fixture
def plan_fetch(monkeypatch):
    monkeypatch.setattr("swarm_agent.data.kinds.restore.check_secrets", lambda *_: None)

    def plan(node):
        swarm = ManagedSwarm()
        swarm.start(MOVES)
        swarm.report(node, volume_tools=("restic",), volumes=("data",))
        policy = BackupPolicy(repository="/backups", secret="password")
        swarm.write(
            *plan_restore(swarm.planner, "data", swarm.node(node), policy, "latest", "data", force=False)
        )
        return next(step for step in list_steps(swarm.store, node) if step.action == "fetch")

    return plan


def test_restore_does_not_displace_the_volume_of_an_unrelated_container(plan_fetch, tmp_path):
    async def call(method, path, **_):
        return RESPONSES[path]

    storage = VolumeStorage(SimpleNamespace(call=call), tmp_path, "")
    assert asyncio.run(storage.check_replaceable(plan_fetch("n1")))  # the owner
    with pytest.raises(VolumeError, match="unrelated volume named data, which container blog-db-1 uses"):
        asyncio.run(storage.check_replaceable(plan_fetch("n2")))


def test_node_receives_the_mounts_of_the_service(plan_fetch):
    assert [mount.source for mount in plan_fetch("n2").writer.mounts] == ["data"]
