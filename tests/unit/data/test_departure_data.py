"""Which data of a leaving node is needed, and how the rest is described."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.departure_records import ABSENT, LOST, Departure
from swarm_agent.core.objects.stored.records import VolumeDetails
from swarm_agent.data.departures import data
from swarm_agent.data.map import claims
from tests.lib.data_world import (
    BACKUP,
    GLOBAL,
    IGNORE,
    JOB,
    MOVES,
    REQUIRE,
    keep,
)


def list_needed(world, node="n1"):
    return {one.name: one.is_awaited for one in data.list_needed(world.store, world.node(node))}


@pytest.mark.parametrize(
    ("labels", "is_pending", "is_awaited"), [({}, False, False), (REQUIRE, False, True), ({}, True, True)]
)
def test_claimed_volume_is_needed_even_without_replicas(world, labels, is_pending, is_awaited):
    world.claim(world.declare("db", "a", labels, replicas=0), "a", "n1", pending=is_pending)
    world.describe("n1", volumes=())
    world.report("a", "n2")
    assert (list_needed(world), list_needed(world, "n2")) == ({"a": is_awaited}, {})


@pytest.mark.parametrize(("is_lost", "needed"), [(False, {}), (True, {"a": True})])
def test_chosen_empty_volume_is_not_needed_before_a_task_has_created_it(world, is_lost, needed):
    task = slot_volumes.sketch_task(world.declare("db", "a"), 1)
    world.write(replace(claims.make_claim(task, "a", world.copy("n1")), pending=True))
    if is_lost:
        world.lose("n1")
    assert list_needed(world) == needed


def test_deleted_volume_is_not_needed(world):
    world.claim(world.declare("db", "a"), "a", "n1", current=world.copy("n1", deleted=True))
    world.describe("n1", volumes=())
    assert list_needed(world) == {}


@pytest.mark.parametrize(
    ("source", "volume", "needed"), [("a", "a", {}), ("a{{.Task.Slot}}", "a2", {"a2": False})]
)
def test_surplus_slot_needs_only_a_volume_of_its_own(world, source, volume, needed):
    world.claim(world.place("db", source, "n2"), volume, "n1", slot=2)
    assert list_needed(world) == needed


@pytest.mark.parametrize(
    ("labels", "mode", "epoch", "needed"),
    [
        ({}, None, 1, {"a": False}),
        (MOVES, None, 0, {}),
        (BACKUP, GLOBAL, 1, {"a": True}),
        ({}, GLOBAL, 1, {}),
        (IGNORE, None, 1, {}),
    ],
)
def test_owners_copy_is_needed_by_followers_and_labels(world, labels, mode, epoch, needed):
    world.declare("db", "a", labels, mode=mode, where="==n1")
    world.record("a", "n1", epoch=epoch)
    world.report("a", "n1", "n2")
    assert (list_needed(world), list_needed(world, "n2")) == (needed, {})


@pytest.mark.parametrize(("labels", "needed"), [({}, {}), (MOVES, {"a": True})])
def test_missing_copy_is_needed_only_if_it_is_pinned(world, labels, needed):
    world.declare("db", "a", labels)
    world.record("a", "n1")
    world.describe("n1", volumes=())
    assert list_needed(world) == needed


def test_readers_volume_is_needed_once_unless_a_copy_stays(world):
    world.declare("reader", "a:ro")
    world.report("a", "n1", "n2")
    assert list_needed(world) == {}
    world.write(*(replace(world.node(name), departure=Departure(mode=ABSENT)) for name in ("n1", "n2")))
    assert (list_needed(world), list_needed(world, "n2")) == ({"a": False}, {})


def test_shared_volume_is_neither_needed_nor_left(world):
    world.place("db", "a", "n1")
    world.describe("n1", volume_details={"a": VolumeDetails(shared=True)})
    assert not any(world.plan(ABSENT))


@pytest.mark.parametrize("has_replica", [False, True])
def test_data_that_a_drain_left_is_named_with_the_way_back(world, has_replica):
    service = world.place("db", "a", "n3")
    slot = 1 + has_replica
    world.claim(service, "a", "n2", slot, previous=(world.copy("n1"),))
    world.report("a", "n1")
    (note,) = world.plan(ABSENT).notes
    assert note.startswith("do not wipe n1: it has earlier data of volume a, which the current copy lacks")
    assert note.endswith("swarmctl volume use a n1" + " --service db --slot 2" * has_replica)
    world.lose("n1")
    assert world.plan(LOST).notes == (note.partition(". ")[0],)


def test_host_path_of_a_service_without_tasks_is_named(world):
    world.declare("app", "/srv/a", replicas=0)
    plan = world.plan(ABSENT)
    assert plan.notes == (
        "n1 may have data in host path /srv/a of service app: check it before you wipe the host",
    )
    assert not plan.obstacles


def test_each_kind_of_remaining_data_has_its_note(world):
    world.claim(world.declare("former"), "unmounted", "n1")
    world.record(
        "a", "n2", copies=(keep("n1", "a.kept-1"), keep("n1", "", "partial"), keep("n0"), keep("n3"))
    )
    world.record("b", "n2", copies=(keep("n1", "", "diverged", snapshot=1),))
    world.describe("n1", volumes=("unmounted", "stray", "a.kept-1"))
    assert [note.removeprefix("n1 keeps ") for note in world.plan(ABSENT).notes] == [
        "the only current copies of volumes that are not in use: unmounted",
        "volumes that no task needs on that host: stray",
        (
            "older copies with data that the current ones may lack. The swarm stops tracking them: a "
            "snapshot of b"
        ),
        "earlier copies of volumes: a.kept-1",
    ]


def test_node_waits_until_a_new_volume_is_claimed_and_reported(world):
    world.run(world.declare("ended", "b"), "n1", state=TaskState.SHUTDOWN)
    world.run(world.declare("cache", "c", IGNORE), "n1")
    world.write(replace(world.run(world.declare("failing", "d"), "n1"), failures=1))
    service = world.declare("db", "a")
    world.run(service, "n1")
    world.report("a", "n1")
    assert world.plan(ABSENT).waiting == "db.1 is starting with a new volume"
    world.claim(service, "a", "n1")
    assert not world.plan(ABSENT).waiting
    world.describe("n1", volumes=())
    assert world.plan(ABSENT).waiting


def test_long_list_of_names_is_shortened():
    assert data.join_names(list("abcdefghijklmnopqrstu")) == "a, b, c, d, e, f, g, h, i, j and 11 more"


@pytest.mark.parametrize(("desired", "waits"), [(TaskState.READY, False), (TaskState.COMPLETE, True)])
def test_new_volume_of_a_job_counts_once_it_may_start(world, desired, waits):
    task = world.run(world.declare("job", "a", mode=JOB), "n1", state=TaskState.PREPARING)
    world.write(replace(task, desired_state=desired))
    assert bool(world.plan(ABSENT).waiting) == waits
