"""Stored host names stay few, and a restore does not rename a slot on a guess."""

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.core.store import Delete, Group
from swarm_agent.data.host_names import controller
from tests.unit.data.test_host_names import BIND, Swarm
from tests.unit.data.test_volume_claims import mount


def test_names_of_data_that_a_service_no_longer_uses_are_deleted(monkeypatch):
    monkeypatch.setattr(controller, "MAX_UNUSED", 1)
    swarm = Swarm()
    names = set()
    for number in range(5):
        labels = {"swarm-agent.leave-data": f"/srv/release-{number - 1}"}
        names.add(swarm.deploy(labels=labels, mounts=[BIND | {"Source": f"/srv/release-{number}"}])[0])
    assert len(names) == 1
    assert sorted(record.data[-1] for record in swarm.records) == ["2", "3", "4"]


def test_names_on_removed_nodes_are_deleted(monkeypatch):
    monkeypatch.setattr(controller, "MAX_UNUSED", 0)
    swarm = Swarm(nodes=("n1", "n2"))
    swarm.deploy(Mode={"Global": {}})
    swarm.set_node("n2", state=NodeState.DOWN)
    swarm.commit((Group("node", (Delete("node", "n2", swarm.store.nodes.get("n2").version),)),))
    swarm.advance(60)
    assert [record.node for record in swarm.records] == ["n1"]


def test_backup_without_names_does_not_rename_a_slot_with_other_data():
    swarm, mounts = Swarm(), [mount("messages", Target="/var/lib/rabbitmq"), mount()]
    swarm.deploy_without_name(mounts=mounts)
    backup = VolumeBackup(id="b", at=swarm.now)
    swarm.advance(1)
    swarm.deploy_without_name(mounts=mounts)
    names = swarm.deploy(mounts=mounts)
    swarm.fail(swarm.running(swarm.find("mq").id)[0])
    swarm.restore(restored=backup)
    swarm.advance(120)
    assert swarm.names() == names
