"""The rules for the departure of a working node."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.conditions import VOLUME_POOL, NodeCondition
from swarm_agent.core.objects.stored.departure_records import ABSENT, LOST, Departure
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.steps import RETRY
from tests.lib.data_world import (
    GLOBAL,
    REQUIRE,
    SHOP,
    STANDBYS,
    keep,
    list_obstacles,
    list_transfers,
    operate,
)


def test_volumes_of_a_stack_move_together(world):
    world.place("db", "a", "n1", SHOP)
    world.place("web", "b", "n1", SHOP, where="!=n2")
    world.place("other", "c", "n1")
    world.declare("agent", "a:ro", mode=GLOBAL)
    plan = world.plan(ABSENT)
    assert list_transfers(plan) == ["move a b n3", "move c n2"]
    first = plan.transfers[0]
    assert (first.text, first.stack, len(first.records)) == (
        "move a, b from n1 to n3, which stops db, web once",
        "shop",
        2,
    )
    assert not any((plan.obstacles, plan.notes, plan.waiting))


def test_stack_that_fits_on_no_node_moves_in_groups(world):
    world.place("db", "a b", "n1", SHOP, memory=5)
    world.place("web", "c", "n1", SHOP, memory=5)
    assert list_transfers(world.plan(ABSENT)) == ["move a b n2", "move c n3"]


@pytest.mark.parametrize("state", ["due", "running"])
def test_two_moves_never_get_the_same_room(world, state):
    world.place("db", "a", "n1", memory=5)
    world.place("web", "b", "n1", memory=5)
    world.record("a", "n1", operations=operate("move", "n4") if state == "running" else ())
    plan = world.plan(ABSENT, "n2", "n3")
    assert (list_transfers(plan), list_obstacles(plan)) == (["move a n4"], ["no-target b"])
    assert (plan.transfers[0].state, plan.waiting) == (state, "")
    assert "web.1 cannot run on n4" in plan.obstacles[0].text


def test_pooled_volume_moves_to_its_standby(world):
    world.place("db", "a", "n1", STANDBYS)
    world.record("a", "n1", {"n3": 1})
    world.describe("n3", volume_tools=("btrfs",))
    assert list_transfers(world.plan(ABSENT)) == ["move a n3"]


@pytest.mark.parametrize(
    ("step", "fields", "delay"),
    [
        ("copy", {}, RETRY),
        ("sync", {"holds": True}, MINUTE),
        ("return", {}, 10 * MINUTE),
        ("copy", {"error": operations.CANCELLED}, 10 * MINUTE),
    ],
)
def test_failed_move_is_retried_later_on_another_node(world, step, fields, delay):
    world.place("db", "a", "n1")
    since = world.now
    (failure,) = operate("move", "n2", step, finished_at=since, source="n1", **{"error": "full"} | fields)
    world.record("a", "n1", results={"move": failure})
    (transfer,) = world.plan(ABSENT, since=since).transfers
    assert (transfer.target, transfer.state, transfer.retry_at, transfer.records) == (
        "n3",
        "failed",
        since + delay,
        (),
    )
    assert list_transfers(world.plan(ABSENT, since=since + 1)) == ["move a n2"]
    world.now += delay
    assert world.plan(ABSENT).transfers[0].records


def test_move_waits_for_another_operation(world):
    world.place("db", "a", "n1")
    world.record("0-moving", "n1", operations=operate("move", "n3"))
    world.record("0-elsewhere", "n3", operations=operate("backup", "n3"))
    world.record("a", "n1", operations=operate("backup", "n1"))
    plan = world.plan(ABSENT)
    assert (plan.waiting, plan.transfers[1].records) == ("volume a has an operation in progress (backup)", ())


def test_node_stays_until_the_moved_task_runs(world):
    service = world.declare("db", "a")
    world.run(service, "n2", state=TaskState.STARTING)
    (failure,) = operate("move", "n2", "start", source="n1", error="late", finished_at=5)
    world.record("a", "n2", results={"move": failure})
    assert "has moved, but its tasks do not run" in world.plan(ABSENT, since=5).waiting
    assert not world.plan(ABSENT, since=6).waiting


@pytest.mark.parametrize(
    ("source", "code", "kind"), [("a", "no-target", "volume"), ("/srv/a", "host-path", "host path")]
)
def test_data_that_cannot_move_is_an_obstacle_until_it_is_given_up(world, source, code, kind):
    world.place("db", source, "n1", where="==n1")
    assert list_obstacles(world.plan(ABSENT)) == [f"{code} {source}"]
    plan = world.plan(ABSENT, abandoned=(source,))
    assert (plan.obstacles, plan.notes) == (
        (),
        (f"{kind} {source} stays on n1, and its tasks start elsewhere without it",),
    )


def test_awaited_volume_cannot_be_given_up(world):
    world.place("db", "a", "n1", REQUIRE, where="==n1")
    plan = world.plan(ABSENT, abandoned=("a",))
    assert list_obstacles(plan) == ["no-target"]
    assert plan.obstacles[0].text.startswith("volume a of db cannot leave n1: db.1 cannot run on n2")
    assert "add a node" in plan.obstacles[0].text


def test_writers_with_separate_copies_need_a_choice(world):
    world.place("one", "a", "n1")
    world.place("two", "a", "n2")
    assert "swarmctl volume use a NODE" in world.plan(ABSENT).obstacles[0].text


def test_anonymous_volume_of_an_earlier_release_is_an_obstacle_of_a_request(world):
    service = world.declare("db")
    world.edit(service, image_paths=("/data",), kept_paths=("/data",))
    task = world.run(service, "n1")
    container = replace(task.status.container, anonymous_paths=("/data",))
    world.edit(world.store.tasks.get(task.id), status=replace(task.status, container=container))
    assert list_obstacles(world.plan(ABSENT, is_request=True)) == ["anonymous-volume db:/data"]
    world.lose("n1")
    assert not world.plan(ABSENT, is_request=True).obstacles


def test_data_on_a_node_that_is_down_is_an_obstacle(world):
    world.place("db", "a", "n1")
    world.lose("n1")
    assert list_obstacles(world.plan(ABSENT)) == ["node-down a"]


def test_data_of_a_global_service_stays_unless_it_is_the_only_copy(world):
    world.run(world.declare("agent", "a /srv/a", mode=GLOBAL), "n1")
    world.report("a", "n1", "n2")
    plan = world.plan(ABSENT)
    assert (plan.obstacles, ["the global service agent" in note for note in plan.notes]) == ((), [True, True])
    assert list_obstacles(world.plan(ABSENT, "n2")) == ["global-volume a"]


@pytest.mark.parametrize(
    ("a", "b", "count"),
    [
        ({"n1": 1}, {"n1": 1}, 2),
        ({"n1": 1}, {}, 1),
        ({"n1": 1, "n3": 1}, {"n1": 1}, 2),
        ({"n1": 1, "n3": 1}, {"n1": 1, "n3": 1}, 0),
        ({"n1": 0}, {}, 0),
    ],
)
def test_last_snapshot_of_a_lost_volume_keeps_its_node(world, a, b, count):
    world.place("db", "a b", "n2", STANDBYS)
    for name, snapshots in (("0-unused", a), ("a", a), ("b", b)):
        world.record(name, "n2", snapshots)
    assert not world.plan(ABSENT).obstacles
    world.lose("n2")
    assert list_obstacles(world.plan(ABSENT)) == ["last-copy"] * count


def test_source_of_a_move_stays_while_its_target_is_down(world):
    world.place("db", "a", "n2")
    world.record("a", "n2", copies=(keep("n1", at=5), keep("n1", "", "partial", at=9), keep("n3", at=9)))
    world.lose("n2")
    assert [list_obstacles(world.plan(ABSENT, since=at)) for at in (5, 6)] == [["last-copy"], []]
    world.write(replace(world.node("n2"), departure=Departure(mode=LOST)))
    plan = world.plan(ABSENT)
    assert (plan.obstacles, "last other copy" in plan.waiting) == ((), True)


@pytest.mark.parametrize(("is_pooled", "target"), [(True, "n3"), (False, "n2")])
def test_full_pool_refuses_only_a_pooled_volume(world, is_pooled, target):
    world.place("db", "a", "n1")
    world.record("a", "n1", replicated=is_pooled)
    full = (NodeCondition(type=VOLUME_POOL, message="full"),)
    world.describe("n2", conditions=full)
    assert list_transfers(world.plan(ABSENT)) == [f"move a {target}"]


def test_task_that_has_arrived_is_not_booked_again(world):
    world.place("db", "a", "n4", memory=3)
    world.record("a", "n4", operations=operate("move", "n4", "start", source="n1"))
    world.place("web", "b", "n1", memory=3)
    assert list_transfers(world.plan(ABSENT, "n2", "n3")) == ["move a n4", "move b n4"]
