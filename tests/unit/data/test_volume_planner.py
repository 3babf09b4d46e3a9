"""The checks before an operation that replaces or deletes data."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.defaults import HOUR, SECOND
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.kinds.failover import plan_failover
from swarm_agent.data.kinds.move import plan_move
from swarm_agent.data.kinds.prune import plan_prune
from swarm_agent.data.kinds.remove import plan_removal
from swarm_agent.data.kinds.restore import plan_restore
from swarm_agent.data.map.managed import find_backup
from swarm_agent.data.operations import selection
from swarm_agent.data.operations.cancellation import plan_cancellation
from tests.lib.data_world import BACKUP, MOVES, STANDBYS, keep, operate


@pytest.fixture(autouse=True)
def without_secrets(monkeypatch):
    monkeypatch.setattr("swarm_agent.data.kinds.restore.check_secrets", lambda *_: None)


def plan(world):
    return OperationPlanner(world.store, world.usage, world.now, "op")


def refused(text):
    return pytest.raises(FailedPrecondition, match=text)


def restore(world, target="", force=False):
    node, backup = world.store.nodes.get(target), find_backup(world.store, "a")
    return plan_restore(plan(world), "a", node, backup, "b1", "old", force=force)[0].operation


def lose_owner(world, **more):
    """The standby n2 lacks 32 s and n3 lacks 22 s, including the lease."""
    world.place("db", "a", "n1", STANDBYS | BACKUP, **more)
    world.lose("n1")
    snapshots = {"n2": world.now - 20 * SECOND, "n3": world.now - 10 * SECOND}
    return world.record("a", "n1", snapshots, lost_at=world.now)


@pytest.mark.parametrize(
    ("asked", "where", "target", "loss_s"), [("", "", "n3", 22), ("n2", "", "n2", 32), ("", "!=n3", "n2", 32)]
)
def test_failover_takes_the_newest_suitable_standby_within_the_loss(world, asked, where, target, loss_s):
    volume = lose_owner(world, where=where)
    with refused(f"--accept-loss {loss_s}s"):
        plan_failover(plan(world), volume, asked, loss_s * SECOND - 1, force=True)
    operation = plan_failover(plan(world), volume, asked, loss_s * SECOND, force=True)[0].operation
    assert (operation.target, operation.loss, operation.existing) == (target, loss_s * SECOND, "keep")


def test_failover_needs_a_standby_and_a_fenced_owner(world):
    volume = lose_owner(world)
    with refused("its tasks may not have stopped"):
        plan_failover(plan(world), volume, "", HOUR)
    with refused("no available standby with a snapshot on n4"):
        plan_failover(plan(world), volume, "n4", HOUR)


@pytest.mark.parametrize(
    ("snapshots", "reason", "existing"),
    [({}, "moved", "replace"), ({}, "diverged", "keep"), (None, "moved", "keep")],
)
def test_move_replaces_only_an_earlier_state_of_a_replicated_volume(world, snapshots, reason, existing):
    world.place("db", "a", "n1", MOVES)
    volume = world.record("a", "n1", snapshots, copies=(keep("n3"), keep("n2", reason=reason)))
    assert plan_move(plan(world), volume, world.node("n2"))[0].operation.existing == existing
    assert plan_move(plan(world), volume, world.node("n1")) == []


def test_restore_passes_over_a_standby_only_by_force(world):
    lose_owner(world)
    with refused("may have the last copy"):
        restore(world)
    world.describe("n3", volume_tools=("restic",))
    world.describe("n2", volume_tools=("restic",))
    operation = restore(world, force=True)
    assert (operation.target, operation.backup_id, operation.backup_of) == ("n4", "b1", "old")
    assert "seal" not in operation.steps


def test_restore_stays_beside_the_other_volumes_of_its_task(world):
    world.place("db", "a b", "n2", BACKUP)
    with refused("other volumes are on another node"):
        restore(world, "n1")
    operation = restore(world)
    assert (operation.target, operation.existing) == ("n2", "keep")
    assert "seal" in operation.steps


def test_prune_deletes_diverged_copies_only_by_force(world):
    world.place("db", "a", "n1", MOVES)
    world.lose("n4")
    volume = world.record(
        "a", "n1", copies=(keep("n2", reason="diverged"), keep("n3"), keep("n4", "", "partial"))
    )
    for force, nodes in ((False, ["n3"]), (True, ["n2", "n3"])):
        operation = plan_prune(plan(world), volume, "", force=force)[0].operation
        assert [operation.target, *operation.remaining] == nodes
    with refused("a on n2 may have data"):
        plan_prune(plan(world), volume, "n2", force=False)


def test_removal_deletes_the_current_copy_last(world):
    volume = world.record("a", "n1", {"n3": 5}, copies=(keep("n1", "a.kept"), keep("n2")))
    with refused("pass --force"):
        plan_removal(plan(world), volume, force=False)
    operation = plan_removal(plan(world), volume, force=True)[0].operation
    assert (operation.target, operation.remaining, operation.forced) == ("n2", ("n3", "n1"), True)
    world.declare("db", "a")
    with refused("in use by db"):
        plan_removal(plan(world), volume, force=True)


def test_installation_is_cancelled_only_by_force_on_a_lost_node(world):
    world.record("a", "n1", operations=operate("restore", "n1", "activate"))
    with refused("n1 is replacing"):
        plan_cancellation(plan(world), "a", force=True)
    world.lose("n1")
    with refused("n1 is replacing"):
        plan_cancellation(plan(world), "a", force=False)
    assert plan_cancellation(plan(world), "a", force=True)[0].operation.error


def test_choice_of_the_present_copy_only_ends_its_warning(world):
    world.claim(world.declare("db", "a"), "a", "n1", previous=(world.copy("n2"),))
    (claim,) = world.store.volume_claims.all()
    assert selection.use_copy(world.store, world.usage, [claim], world.node("n1")) == [
        replace(claim, previous=())
    ]
