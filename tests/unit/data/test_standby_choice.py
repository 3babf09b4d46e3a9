"""The rules by which a group's standbys are chosen, replaced and updated."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.conditions import VOLUME_POOL, NodeCondition
from swarm_agent.core.objects.stored.volume_records import VolumeStandby
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.failover import standby_ranking
from swarm_agent.data.kinds import replicate
from swarm_agent.data.map import data_map
from swarm_agent.data.policy.standbys import ReplicationPass, compute_due_time
from tests.lib.data_world import GROUP, NOW, STANDBYS, keep, operate, result


def run_replication(world, name="a"):
    """Return a volume's record after one pass."""
    tx = Transaction(world.store, world.controllers.memory, world.now, world.id)
    planner = OperationPlanner(tx.view, tx.usage, tx.now, "op")
    ReplicationPass(tx, "a", data_map.find_policy(tx.view, "a"), planner, lambda at: at <= tx.now).run()
    return tx.view.volumes.get(name)


def choose(world):
    return [standby.node_id for standby in run_replication(world).standbys]


def protect(world, labels=GROUP, age_s=0, **fields):
    """Create a volume on n1 whose standby is n2."""
    world.place("db", "a", "n1", labels)
    at = world.now - age_s * SECOND
    standby = VolumeStandby(**{"node_id": "n2", "snapshot": at, "epoch": 1, "attempted_at": at} | fields)
    world.record("a", "n1", {}, standbys=(standby,))


@pytest.mark.parametrize(
    ("labels", "availability", "count"),
    [(GROUP, "active", 1), (GROUP, "pause", 2), (STANDBYS, "pause", 1), (STANDBYS, "drain", 2)],
)
def test_standby_that_takes_no_tasks_gets_a_successor(world, labels, availability, count):
    protect(world, labels)
    node = world.node("n2")
    world.write(replace(node, spec=replace(node.spec, availability=availability)))
    assert choose(world) == ["n2", "n3"][:count]


@pytest.mark.parametrize(("age_s", "epoch", "count"), [(614, 1, 1), (615, 1, 2), (0, 0, 2)])
def test_lost_standby_with_a_snapshot_is_awaited_for_ten_minutes(world, age_s, epoch, count):
    protect(world, age_s=age_s, epoch=epoch)
    world.lose("n2")
    assert choose(world) == ["n2", "n3"][:count]


@pytest.mark.parametrize(
    ("labels", "failures", "age_s", "count"),
    [
        (STANDBYS, 3, 900, 1),
        (STANDBYS, 4, 0, 2),
        (GROUP, 1, 120, 1),
        (GROUP, 2, 120, 2),
        (GROUP, 3, 119, 1),
        (GROUP, 4, 0, 2),
    ],
)
def test_failing_standby_is_replaced_sooner_beyond_max_loss(world, labels, failures, age_s, count):
    protect(world, labels, age_s, failures=failures)
    assert choose(world) == ["n2", "n3"][:count]


@pytest.mark.parametrize(("snapshot", "standbys", "left"), [(0, ["n2", "n3"], []), (6, ["n3"], ["n2"])])
def test_unsuitable_standby_stays_until_its_successor_has_a_snapshot(world, snapshot, standbys, left):
    world.place("db", "a", "n1", STANDBYS, where="!=n2")
    world.record("a", "n1", {"n2": 5, "n3": snapshot})
    assert choose(world) == standbys
    assert [copy.node_id for copy in run_replication(world).copies] == left


@pytest.mark.parametrize(
    ("snapshots", "lacking", "standbys"),
    [
        ({"n2": 5, "n3": 5}, "", ["n2"]),
        ({"n2": 5, "n3": 5}, "n2", ["n3"]),
        ({"n2": 5, "n3": 0}, "n2", ["n2", "n3"]),
        ({"n2": 0, "n3": 5}, "", ["n2", "n3"]),
    ],
)
def test_surplus_standby_goes_once_the_better_one_has_a_snapshot(world, snapshots, lacking, standbys):
    world.place("db", "a", "n1", STANDBYS)
    world.record("a", "n1", snapshots)
    for node in snapshots:
        world.describe(node, standby_needs={"db": node != lacking})
    assert choose(world) == standbys


def test_last_owner_is_preferred_unless_its_pool_is_nearly_full(world):
    world.place("db", "a", "n1", GROUP)
    world.record(
        "a", "n1", {}, copies=(keep("n2", reason="diverged", at=3), keep("n3", at=1), keep("n4", at=2))
    )
    assert choose(world) == ["n4"]
    world.describe("n4", conditions=(NodeCondition(type=VOLUME_POOL, message="full"),))
    assert choose(world) == ["n3"]


@pytest.mark.parametrize(("age_s", "epoch", "count"), [(14, 1, 0), (15, 1, 1), (0, 0, 1)])
def test_replication_begins_after_the_interval_or_for_a_new_history(world, age_s, epoch, count):
    protect(world, age_s=age_s, epoch=epoch)
    assert len(run_replication(world).operations) == count


@pytest.mark.parametrize(("failures", "delay_s"), [(1, 15), (2, 30), (9, 120)])
def test_delay_doubles_with_each_failure(failures, delay_s):
    standby = VolumeStandby(node_id="n2", error="full", failures=failures, attempted_at=3, failed_at=7)
    assert compute_due_time(standby, 60 * SECOND, current=True) == 7 + delay_s * SECOND


def test_group_is_replicated_as_one_set_or_not_at_all(world):
    world.place("db", "a b", "n1", GROUP)
    for name in "ab":
        world.record(name, "n1", {"n2": 5})
    (operation,) = run_replication(world, "b").operations
    assert (operation.group, operation.target, operation.automatic) == (("a", "b"), "n2", True)
    world.describe("n1", volumes=("a",))
    assert run_replication(world).operations == ()
    world.report("b", "n1")
    world.write(replace(world.store.volumes.get("b"), operations=operate("prune", "n1")))
    assert run_replication(world).operations == ()


@pytest.mark.parametrize(
    ("outage", "error", "first"),
    [
        ({"broken_at": 1}, "full", "n3"),
        ({"broken_at": 1}, "busy", "n2"),
        ({"broken_at": 1}, "slow", "n2"),
        ({"broken_at": 5}, "full", "n2"),
        ({"broken_at": 6}, "full", "n2"),
        ({}, "full", "n2"),
        ({"lost_at": 1}, "busy", "n3"),
        ({"lost_at": 1}, "", "n2"),
        ({"lost_at": 5}, "full", "n2"),
        ({"lost_at": 6}, "full", "n2"),
    ],
)
def test_standby_comes_last_only_after_a_failover_of_this_outage_has_failed(world, outage, error, first):
    volume = world.record(
        "a", "n1", {"n2": 4, "n3": 3}, results=result("failover", "full", finished_at=5), **outage
    )
    standbys = replace(volume.standbys[0], error=error, attempted_at=5), volume.standbys[1]
    assert standby_ranking.rank_standbys(world.store, replace(volume, standbys=standbys))[0].node_id == first


@pytest.mark.parametrize(
    ("other", "state"),
    [({"done": True}, (0, 8, "")), ({}, (1, 5, "")), ({"error": "full"}, (0, 5, "full")), (None, (0, 5, ""))],
)
def test_set_is_confirmed_for_all_its_volumes_or_for_none(world, other, state):
    fields = {"group": ("a", "b"), "snapshot": 8, "deadline": NOW + SECOND}
    world.record("a", "n1", {"n2": 5}, operations=operate("replicate", "n2", done=True, **fields))
    world.record(
        "b",
        "n1",
        {"n2": 5},
        operations=() if other is None else operate("replicate", "n2", **other, **fields),
    )
    changes = []
    delay = world.transact(lambda tx: changes.append(replicate.advance(tx, world.volume())))
    assert (changes, delay) == (([False], SECOND) if state[0] else ([True], None))
    assert {
        (len(v.operations), v.standbys[0].snapshot, v.standbys[0].error) for v in world.store.volumes.all()
    } == {state}


@pytest.mark.parametrize("other", [{"owner": "n1"}, {"owner": "n3", "snapshots": {}}])
def test_volume_outside_the_owners_pool_does_not_hold_up_its_group(world, other):
    world.declare("db", "a b", STANDBYS)
    world.record("a", "n1", {"n2": 5})
    world.record("b", **other)
    assert [one.group for one in run_replication(world).operations] == [()]
