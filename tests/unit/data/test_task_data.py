"""The copy that a task has to use, and the agreement of those who ask for it."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler import capacity
from swarm_agent.core.objects.stored.one_off_records import OneOff
from swarm_agent.core.objects.stored.records import Reason
from swarm_agent.data import migrations
from swarm_agent.data.api import volume_views
from swarm_agent.data.findings import volumes
from swarm_agent.data.map import other_copies, task_data
from tests.lib.data_world import HOME, JOB, MOVES, STANDBYS, keep


def locate(world, service):
    return task_data.locate_volumes(world.store, service, slot_volumes.sketch_task(service, 1))


@pytest.mark.parametrize(("labels", "node"), [(MOVES, "n2"), (None, "n1")])
def test_record_overrules_a_claim_only_if_the_volume_is_pinned(world, labels, node):
    service = world.declare("db", "a", labels)
    world.claim(service, "a", "n1")
    world.record("a", "n2")
    assert locate(world, service) == {"a": node}
    assert list(task_data.map_claims(world.store, "a")) == [node]


@pytest.mark.parametrize(("replicas", "places"), [(1, {"a": "n2"}), (2, {})])
def test_record_of_an_unused_volume_binds_a_single_replica(world, replicas, places):
    service = world.declare("db", "a", replicas=replicas)
    world.record("a", "n2")
    assert locate(world, service) == places
    world.describe("n2", volumes=())
    assert locate(world, service) == {}


@pytest.mark.parametrize(
    ("more", "places"), [({}, {"a": "n1"}), ({"where": "!=n1"}, {}), ({"replicas": 2}, {})]
)
def test_single_reader_follows_the_present_writer(world, more, places):
    world.claim(world.declare("former"), "a", "n2")
    world.place("db", "a", "n1")
    reader = world.declare("reader", "a:ro", **more)
    assert locate(world, reader) == places
    world.place("other", "a", "n3")
    assert locate(world, reader) == {}


def test_forecast_ignores_the_node_of_a_volume_that_is_no_longer_mounted(world):
    service = world.place("db", "a", "n1")
    world.claim(service, "dropped", "n2")
    task = replace(slot_volumes.sketch_task(service, 1), reasons=(Reason(code="volume", nodes=4, text=""),))
    assert capacity.list_candidates(world.store, world.usage, task) == [world.node("n1")]


def test_data_that_was_left_behind_is_found_on_its_rejoined_host(world):
    service = world.declare("db", "a")
    world.claim(service, "a", "n2", previous=(world.copy("n1"),))
    world.report("a", "n1", "n3")
    world.lose("n1")
    world.describe("n3", hostname="n1")
    assert "swarmctl volume use a n3" in next(volumes.find_moves(world.store, service)).do
    states = {copy.node_id: copy.state for copy in volume_views.list_volumes(world.store)[0].copies}
    assert states == {"n1": "previous", "n2": "current", "n3": "previous"}


def test_node_lists_its_current_kept_and_standby_data(world):
    world.place("db", "a", "n1")
    world.record("b", "n2", {"n1": 5})
    world.record("c", "n2", copies=(keep("n1", "", "partial"),))
    world.place("web", "d", "n2")
    assert other_copies.list_on_node(world.store, world.node("n1")) == ["a", "b", "c"]


@pytest.mark.parametrize(("moved_at", "count"), [(4, 0), (5, 1), (6, 1)])
def test_one_off_task_follows_a_move_after_its_creation(world, moved_at, count):
    job = world.edit(world.declare("fix", "a", mode=JOB), one_off=OneOff(task_id="t"))
    world.record("a", "n2", copies=(keep("n1", at=moved_at),))
    assert (
        len(task_data.list_binding(world.store, job, replace(slot_volumes.sketch_task(job, 0), created_at=5)))
        == count
    )


@pytest.mark.parametrize(
    ("claim", "snapshots", "ends"),
    [({}, {}, True), ({}, None, False), ({"pending": False}, {}, False), ({"confirmed": True}, {}, False)],
)
def test_earlier_choice_of_an_empty_volume_ends_its_replicated_history(world, claim, snapshots, ends):
    world.claim(world.declare("db", "a", STANDBYS), "a", "n1")
    world.edit(*world.store.volume_claims.all(), **{"pending": True, "confirmed": False} | claim)
    volume = world.record("a", "n1", snapshots)
    world.describe("n1", volumes=())
    converted = migrations.convert_choice(world.store, volume, 1)
    assert converted.epoch == volume.epoch + ends
    assert converted.replicated == (volume.replicated and not ends)


@pytest.mark.parametrize(
    ("writer", "more", "follows"),
    [
        ("former", {}, True),
        ("former", {"memory": 5}, False),
        ("former", {"where": "!=n2"}, False),
        ("app", {"memory": 5}, True),
    ],
)
def test_replica_follows_a_copy_that_has_a_replica_or_room_for_all(world, writer, more, follows):
    service = world.declare("app", "a", HOME, replicas=2, **more)
    world.claim(service if writer == "app" else world.declare(writer, "a", HOME), "a", "n2")
    found = task_data.list_inherited(world.store, service, slot_volumes.sketch_task(service, 2))
    assert [claim.current.node_id for claim in found] == ["n2"] * follows
