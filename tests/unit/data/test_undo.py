"""The data of a failover whose task cannot start goes back only if that certainly loses nothing."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.stored.records import PoolState
from swarm_agent.data.engine.operations import CANCELLED
from swarm_agent.data.kinds import undo
from tests.lib.data_world import GROUP, NOW, STANDBYS, keep, operate, result

FAILOVER = result("failover", source="n2", snapshot=5, started_at=NOW - 1, finished_at=NOW)
RECORD = {"copies": (keep("n2", at=NOW),), "results": FAILOVER}


def fail_over(world, state=TaskState.REJECTED, mounts="a", **record):
    """The volume a has failed over from n2 to n1, where its task has this state."""
    service = world.declare("db", mounts, STANDBYS | GROUP)
    world.report("a", "n2")
    for node in ("n1", "n2"):
        world.describe(node, pool=PoolState())
    world.record("a", "n1", {}, **RECORD | record)
    world.run(service, "n1", state=state)
    return service


def plan(world, now=NOW):
    return [volume.operation for volume in undo.plan_undo(world.store, world.usage, world.volume(), now)]


def test_return_begins_with_the_promoted_snapshot(world):
    fail_over(world)
    (operation,) = plan(world)
    assert (operation.id, operation.source, operation.target, operation.snapshot) == ("old", "n2", "n1", 5)
    assert (operation.automatic, operation.failures, undo.find_retry_time(world.volume())) == (True, 0, 0)
    assert undo.is_return(world.volume(), operation)
    assert undo.forget_source(world.store, world.volume()) == world.volume()


@pytest.mark.parametrize(
    ("state", "delay", "is_due"),
    [
        (TaskState.PREPARING, 10 * MINUTE - 1, False),
        (TaskState.PREPARING, 10 * MINUTE, True),
        (TaskState.STARTING, 10 * MINUTE, False),
    ],
)
def test_task_that_does_not_fail_has_time_to_start(world, state, delay, is_due):
    fail_over(world, state)
    assert bool(plan(world, NOW + delay)) is is_due


@pytest.mark.parametrize(
    ("state", "record"),
    [
        (TaskState.SHUTDOWN, {}),
        (TaskState.RUNNING, {}),
        (TaskState.REJECTED, {"copies": (keep("n2", at=NOW - 1),)}),
        (TaskState.REJECTED, {"results": FAILOVER | result("restore", "failed", finished_at=NOW)}),
    ],
)
def test_source_is_forgotten_once_the_copies_may_differ(world, state, record):
    fail_over(world, state, **record)
    assert plan(world, NOW + 10 * MINUTE) == []
    assert undo.get_undoable(undo.forget_source(world.store, world.volume())) is None


@pytest.mark.parametrize(
    "fields",
    [
        {"pool": None},
        {"pool": PoolState(fault="read-only")},
        {"pool": PoolState(is_unchecked=True)},
        {"volumes": ()},
    ],
)
def test_return_waits_for_the_sources_pool_and_copy(world, fields):
    fail_over(world)
    world.describe("n2", **fields)
    assert plan(world) == []
    assert undo.forget_source(world.store, world.volume()) == world.volume()


@pytest.mark.parametrize(
    ("other", "count"),
    [({}, 2), ({"operations": operate("backup", "n1", "backup")}, 0), ({"results": {}}, 0)],
)
def test_group_returns_as_a_whole(world, other, count):
    fail_over(world, mounts="a b")
    world.report("b", "n2")
    world.record("b", "n1", {}, **RECORD | {"copies": (keep("n2", "b", at=NOW),)} | other)
    assert len(plan(world)) == count


def test_next_attempt_has_another_id_and_a_longer_delay(world):
    fail_over(world, results=FAILOVER | result("move", "down", failures=1, finished_at=NOW + 1))
    assert undo.find_retry_time(world.volume()) == NOW + 1 + 30 * SECOND
    assert [(operation.id, operation.failures) for operation in plan(world)] == [("old-2", 2)]


@pytest.mark.parametrize(
    ("step", "reported", "is_final"),
    [
        ("compare", "differs", True),
        ("compare-source", "differs", True),
        ("compare", "", False),
        ("seal", "busy", False),
        ("stop", CANCELLED, True),
    ],
)
def test_only_a_failed_comparison_or_a_cancellation_is_final(world, step, reported, is_final):
    fail_over(world)
    operation = replace(plan(world)[0], steps=(step, "return"), error=reported)
    volume = replace(world.volume(), operations=(operation,))
    (ended,) = undo.UNDO.end_step(world.store, [(volume, operation)], reported or "timed out", NOW + 1)
    assert (ended.owner, undo.get_undoable(ended) is None) == ("n1", is_final)


@pytest.mark.parametrize(
    ("later", "is_latest"),
    [
        ({}, True),
        (result("restore", finished_at=NOW + 1), False),
        (result("restore", finished_at=NOW - 1), True),
        (result("restore", "failed", finished_at=NOW + 1), True),
    ],
)
def test_failover_is_the_latest_until_its_data_is_replaced(world, later, is_latest):
    volume = world.record("a", "n1", results=FAILOVER | later)
    assert undo.is_latest(volume, FAILOVER["failover"]) is is_latest
    assert not undo.is_latest(replace(volume, owner="n2"), FAILOVER["failover"])
