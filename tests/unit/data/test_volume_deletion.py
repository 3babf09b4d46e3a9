"""Without --force, a copy is deleted only while a newer one with the same history exists."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.labels.volume_options import TARGET_PREFIX, BackupPolicy
from swarm_agent.core.objects.spec.specs import SecretSpec
from swarm_agent.core.objects.stored.records import Content, Secret
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.data.backups.control import backups
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.kinds.failover import plan_failover
from swarm_agent.data.kinds.prune import plan_prune
from swarm_agent.data.kinds.remove import plan_removal
from swarm_agent.data.kinds.restore import plan_restore
from tests.unit.data.test_managed_volumes import MOVES, REPLICATED, ManagedSwarm, label
from tests.unit.data.test_volume_claims import PREFER

BACKED_UP = label("backup.repository=/backups backup.secret=password backup.consistency=stop")


@pytest.fixture
def swarm():
    return ManagedSwarm()


@pytest.mark.parametrize("labels", [PREFER, MOVES])
@pytest.mark.parametrize("removed", [False, True])
def test_prune_keeps_the_last_copy(swarm, labels, removed):
    swarm.start(labels)
    swarm.move("n2")
    if removed:
        swarm.undeploy()
    else:
        swarm.deploy(labels=labels, replicas=0)
    swarm.report("n2", volumes=())
    swarm.start(labels)
    if labels is MOVES:
        assert swarm.hosts() == []
        swarm.use("n2", allow_empty=True)
    else:
        assert "an older copy is kept on n1; to go back: swarmctl volume use data n1" in swarm.warnings()
    assert swarm.hosts() == ["n2"]
    with pytest.raises(UserError, match="data on n1 may have data that the current copy lacks"):
        plan_prune(swarm.planner, swarm.volume, "", force=False)


def test_prune_ends_when_the_owners_copy_is_deleted(swarm):
    swarm.start()
    swarm.move("n2")
    swarm.undeploy()
    swarm.write(*plan_prune(swarm.planner, swarm.volume, "", force=False))
    swarm.report("n2", volumes=())
    assert "missing on node n2" in swarm.volume.results["prune"].error


def test_source_of_a_move_is_kept_after_a_failover_to_an_older_snapshot(swarm):
    swarm.start(REPLICATED)
    swarm.move("n3")
    swarm.write(
        replace(swarm.volume, operations=(), standbys=(replace(swarm.volume.standbys[0], snapshot=1),))
    )
    swarm.change("n3", state=NodeState.DOWN)
    swarm.write(*plan_failover(swarm.planner, swarm.volume, "", 1 << 62, force=True))
    swarm.complete()
    assert swarm.volume.owner == "n2"
    assert {c.node_id: c.reason for c in swarm.volume.copies if c.name} == {
        "n1": "diverged",
        "n3": "diverged",
    }


def test_restore_does_not_discard_a_standby_with_the_last_copy(swarm, monkeypatch):
    monkeypatch.setattr("swarm_agent.data.kinds.restore.check_secrets", lambda *_: None)
    swarm.start(REPLICATED)
    swarm.report("n3", volume_tools=("btrfs", "restic"))
    swarm.remove_node("n1")
    request = ("data", None, BackupPolicy(repository="/backups", secret="password"), "latest", "data")
    with pytest.raises(UserError, match="standby on n2 may have the last copy"):
        plan_restore(swarm.planner, *request, force=False)
    assert plan_restore(swarm.planner, *request, force=True)


def start_without_backups(swarm):
    """The nodes have no restic, so this supplies the result of the check for earlier backups."""
    swarm.start(BACKED_UP)
    swarm.write(lookups.set_state(swarm.volume, "none"))
    swarm.complete()
    assert len(swarm.hosts()) == 1


@pytest.fixture
def pruned(swarm):
    """After docker stack rm and docker volume prune."""
    start_without_backups(swarm)
    swarm.write(replace(swarm.volume, last_backup=VolumeBackup(id="1", at=swarm.now)))
    swarm.undeploy()
    swarm.report("n1", volumes=())
    return swarm


@pytest.mark.parametrize("name", ["db", "renamed"])
@pytest.mark.parametrize("node", ["n1", "n2"])
def test_deleted_volume_with_a_backup_is_not_created_empty(pruned, name, node):
    pruned.deploy(name, labels=BACKED_UP)
    (task,) = pruned.tasks(pruned.find(name).id)
    assert not task.node_id
    assert "swarmctl volume restore data; to start empty, run" in task.reasons[0].text
    pruned.use(node, allow_empty=True)
    assert pruned.hosts(name) == [pruned.volume.owner] == [node]


def test_claim_of_a_removed_service_does_not_override_a_later_one(swarm):
    swarm.start()
    swarm.undeploy()
    swarm.move("n2")
    swarm.deploy("renamed", labels=PREFER)
    swarm.cycle("n2")
    swarm.undeploy("renamed")
    assert swarm.volume.owner == "n1"


def test_removed_volume_starts_empty(pruned):
    pruned.write(*plan_removal(pruned.planner, pruned.volume, force=True))
    pruned.complete()
    assert not len(pruned.store.volume_claims)
    start_without_backups(pruned)
    assert (len(pruned.hosts()), pruned.warnings()) == (1, "")


def test_deleted_volume_without_another_copy_is_forgotten(swarm):
    swarm.start(MOVES)
    swarm.undeploy()
    swarm.report("n1", volumes=())
    assert (swarm.volume, len(swarm.store.volume_claims)) == (None, 0)


@pytest.mark.parametrize("named_by", ["service", "target", "nothing"])
def test_earlier_passwords_of_backups_are_kept(named_by):
    swarm = ManagedSwarm()
    swarm.write(Secret(id="s", spec=SecretSpec(name="password")))
    if named_by == "service":
        swarm.start(BACKED_UP)
    elif named_by == "target":
        cluster, labels = swarm.store.cluster, {f"{TARGET_PREFIX}offsite.secret": "password"}
        swarm.write(replace(cluster, spec=replace(cluster.spec, labels=labels)))
    for number in range(1, 26):
        content = Content(id=f"s.{number}", owner="s", number=number, data=b"%d" % number)
        swarm.write(replace(swarm.store.secrets.get("s"), number=number), content)
    swarm.settle()
    former = backups.list_former_passwords(swarm.store, BackupPolicy(repository="/b", secret="password"))
    assert len(former) == (9 if named_by == "nothing" else 20)
