"""One pass of the controller of managed volumes: groups of operations, claims, and kept copies."""

import msgspec
import pytest
from msgspec.structs import replace

from swarm_agent.core.control.transaction import RESCHEDULE, Key, KeyKind
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE, SECOND
from swarm_agent.core.objects.stored.one_off_records import OneOff
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeBackup
from swarm_agent.core.store import Change
from swarm_agent.data.api.volume_views import list_volumes
from swarm_agent.data.kinds import arrival
from swarm_agent.data.leader.volume_steps import list_steps
from swarm_agent.data.operations import controllers, ownership
from tests.lib.data_world import BACKUP, GLOBAL, JOB, MOVES, NOW, STANDBYS, keep, operate, result


def reconcile(world, name="a"):
    """Return the delay of the pass's first timer."""
    controller = ownership.ManagedVolumeController(world.store, world.controllers.memory)
    return world.transact(lambda tx: controller.reconcile(tx, Key(KeyKind.MANAGED_VOLUME, name)))


def restore(world, name, node="n1", step="activate", **fields):
    world.record(name, node, operations=operate("restore", node, step, **{"deadline": NOW + HOUR} | fields))


def list_epochs(world):
    return [world.volume(name).epoch for name in "ab"]


def test_restored_volumes_are_committed_together(world):
    restore(world, "a", done=True)
    restore(world, "b", "n2")
    assert (reconcile(world), list_epochs(world)) == (None, [1, 1])
    restore(world, "b", "n2", done=True)
    reconcile(world)
    assert list_epochs(world) == [2, 2]


def test_restore_does_not_wait_for_the_installation_on_a_lost_node(world):
    restore(world, "a", done=True)
    restore(world, "b", "n2")
    world.lose("n2")
    reconcile(world)
    assert list_epochs(world) == [2, 1]


def test_failed_installation_is_retried_once_another_volume_is_installed(world):
    restore(world, "a")
    restore(world, "b", error="full")
    assert reconcile(world) is None
    restore(world, "a", done=True)
    assert reconcile(world) == 15 * SECOND
    world.now += 15 * SECOND
    reconcile(world)
    assert (world.volume("b").operation.error, list_epochs(world)) == ("", [1, 1])


@pytest.mark.parametrize(
    ("step", "error", "shared"), [("fetch", "full", "volume b: full"), ("activate", "cancelled", "cancelled")]
)
def test_error_of_one_volume_ends_the_restore_of_all(world, step, error, shared):
    restore(world, "a", step=step)
    restore(world, "b", step=step, error=error)
    reconcile(world)
    assert [world.volume(name).results["restore"].error for name in "ab"] == [shared, shared]


def test_failed_installation_of_the_only_volume_ends_its_restore(world):
    restore(world, "a", error="full")
    reconcile(world)
    assert world.volume().results["restore"].error == "full"


@pytest.mark.parametrize(
    ("mounts", "steps", "error"), [("a b", ["adopt"], "full"), ("a", ["copy", "adopt"], "")]
)
def test_adoption_continues_without_a_volume_that_fails_or_opts_out(world, mounts, steps, error):
    world.declare("db", mounts, STANDBYS)
    world.record("a", "n1", operations=operate("adopt", "n1", *steps))
    world.record("b", "n1", operations=operate("adopt", "n1", *steps, error=error))
    reconcile(world)
    assert world.volume().operation
    assert world.volume("b").results["adopt"].error == (error or "cancelled")


def test_hold_replaces_the_running_task(world):
    service = world.place("db", "a", "n1")
    restore(world, "a", step="fetch")
    reconcile(world)
    assert world.running(service.id)
    restore(world, "a", step="stop", holds=True)
    reconcile(world)
    assert [task.desired_state for task in world.tasks(service.id)] == [TaskState.READY]


def test_hold_waits_for_a_one_off_writer_and_names_it_at_the_deadline(world):
    service = world.place("db", "a", "n1")
    world.run(world.edit(world.declare("fix", "a", mode=JOB), one_off=OneOff(task_id="t")), "n1")
    world.record("a", "n1", operations=operate("move", "n2", "stop", "seal", holds=True, deadline=NOW + HOUR))
    world.now += reconcile(world)
    assert world.running(service.id)
    reconcile(world)
    assert "one-off task fix is still writing" in world.volume().results["move"].error


@pytest.mark.parametrize(
    ("outcome", "node", "is_restored"), [({"done": True}, "n2", False), ({"error": "full"}, "n1", True)]
)
def test_claim_follows_only_a_completed_move(world, outcome, node, is_restored):
    previous = (world.copy("n3", untracked=True), world.copy("n2", untracked=True))
    world.claim(world.declare("db", "a"), "a", "n1", restored=True, awaits_host=True, previous=previous)
    world.claim(world.declare("other"), "a", "n4")
    world.report("a", "n2")
    world.record("a", "n1", operations=operate("move", "n2", "activate", **outcome))
    reconcile(world)
    own, other = sorted(world.store.volume_claims.all(), key=lambda claim: claim.id)
    assert (own.current, own.pending, own.confirmed, other.pending) == (world.copy(node), True, True, False)
    assert own.restored == own.awaits_host == is_restored
    assert own.previous == (previous if is_restored else previous[:1])


@pytest.mark.parametrize(
    ("copy", "snapshots", "reasons"),
    [
        (keep("n2", at=NOW), None, []),
        (keep("n2", reason="diverged", at=NOW - MINUTE), None, ["diverged"]),
        (keep("n2", reason="diverged", at=NOW - MINUTE - 1), None, []),
        (keep("n2"), {}, ["diverged"]),
        (keep("n2", "", "partial"), None, ["partial"]),
        (keep("n3"), None, ["moved"]),
        (keep("removed"), {}, []),
    ],
)
def test_copy_is_forgotten_only_once_its_data_is_gone(world, copy, snapshots, reasons):
    world.lose("n3")
    world.record("a", "n1", snapshots, copies=(copy,))
    reconcile(world)
    assert [one.reason for one in world.volume().copies] == reasons


def test_data_that_an_abandoned_step_has_renamed_is_recorded(world):
    world.describe("n2", volumes=("a.kept-12345678", "a.other", "b.kept-12345678"))
    world.record("a", "n1", copies=(keep("n2", "", "partial"),))
    reconcile(world)
    assert world.volume().copies[1:] == (keep("n2", "a.kept-12345678", "diverged", at=NOW),)


def test_copy_is_protected_once_it_is_written_or_the_last_one(world):
    world.place("db", "a", "n1")
    world.place("other", "a", "n2")
    world.report("a", "n3")
    world.record("a", "n1", copies=(keep("n2"), keep("n3")))
    reconcile(world)
    assert {one.node_id: one.reason for one in world.volume().copies} == {"n2": "diverged", "n3": "moved"}
    world.describe("n1", volumes=())
    reconcile(world)
    assert {one.reason for one in world.volume().copies} == {"diverged"}


@pytest.mark.parametrize(
    ("fields", "is_kept"),
    [
        ({}, False),
        ({"replicated": True}, True),
        ({"last_backup": VolumeBackup(id="b")}, True),
        ({"copies": (keep("n2", "", "partial"),)}, True),
        ({"epoch": 0, "results": result("restore", "full")}, True),
        ({"results": result("restore")}, False),
        ({"replicated": True, "results": result("remove")}, False),
        ({"replicated": True, "results": result("remove", "busy")}, True),
    ],
)
def test_record_of_a_deleted_volume_stays_while_it_is_of_use(world, fields, is_kept):
    world.record("a", "n1", **fields)
    world.describe("n1", volumes=())
    reconcile(world)
    assert bool(world.volume()) == is_kept


@pytest.mark.parametrize(
    ("age", "left_at", "more", "is_moved"),
    [
        (MINUTE, 0, {}, True),
        (MINUTE + 1, 0, {}, False),
        (HOUR, NOW + 1, {}, True),
        (HOUR, NOW, {}, False),
        (0, 0, {"where": "!=n1"}, False),
        (0, 0, {"mounts": "a:ro own"}, False),
        (0, 0, {"mode": GLOBAL}, False),
    ],
)
def test_reader_that_was_placed_earlier_joins_the_owner(world, age, left_at, more, is_moved):
    reader = world.declare("reader", **{"mounts": "a:ro"} | more)
    world.run(reader, "n2")
    world.report("a", "n2")
    world.place("db", "a", "n1", MOVES)
    world.record("a", "n1", copies=(keep("n2", at=left_at),) if left_at else ())
    world.now += age
    reconcile(world)
    assert bool(world.running(reader.id)) != is_moved


@pytest.mark.parametrize(
    ("states", "error"),
    [
        ("FAILED FAILED", ""),
        ("FAILED FAILED FAILED", "the task failed"),
        ("REJECTED", "the task failed"),
        ("SHUTDOWN SHUTDOWN SHUTDOWN", ""),
    ],
)
def test_moved_task_has_three_attempts_to_start(world, states, error):
    service = world.declare("db", "a")
    world.run(service, "n2", state=TaskState.REJECTED)
    volume = world.record("a", "n2", operations=operate("move", "n2", "start", started_at=world.now + 1))
    for state in states.split():
        task = world.run(service, "n2", state=TaskState[state])
        world.edit(task, status=replace(task.status, message=""))
    assert arrival.find_failure(world.store, volume, volume.operation) == error


@pytest.mark.parametrize(
    ("reason", "is_pending", "state", "owner"),
    [
        ("moved", True, TaskState.REJECTED, "n1"),
        ("diverged", True, TaskState.REJECTED, "n2"),
        ("moved", False, TaskState.REJECTED, "n2"),
        ("moved", True, TaskState.SHUTDOWN, "n2"),
    ],
)
def test_volume_returns_only_if_no_task_can_have_written_on_the_target(
    world, reason, is_pending, state, owner
):
    service = world.declare("db", "a", MOVES)
    world.claim(service, "a", "n2", pending=is_pending)
    world.run(service, "n2", state=state)
    world.report("a", "n1")
    world.record(
        "a",
        "n2",
        copies=(keep("n1", reason=reason),),
        operations=operate("move", "n2", "return", source="n1"),
    )
    reconcile(world)
    assert world.volume().owner == owner
    assert world.volume().results["move"].error.startswith("start on n2: ")


@pytest.mark.parametrize(
    ("more", "has_arrived"), [({}, False), ({"replicas": 0}, True), ({"mode": JOB}, True)]
)
def test_move_waits_only_for_writers_that_start_again(world, more, has_arrived):
    world.declare("db", "a", **more)
    assert arrival.has_arrived(world.store, world.record("a", "n2")) == has_arrived


def list_woken(world, kind, act):
    """Return the ids of the keys that a controller asks for after a change."""
    controller = kind(world.store, world.controllers.memory)
    tables = [world.store.tables[one] for one in kind.watches]
    before = {(type(row), row.id): row for table in tables for row in table.all()}
    act()
    rows = (row for table in tables for row in table.all())
    changes = [Change(old, row) for row in rows if (old := before.get((type(row), row.id))) != row]
    keys = (key for change in changes for key in controller.interests(change))
    return {"scheduler" if key == RESCHEDULE else key.id for key in keys}


@pytest.mark.parametrize(
    ("act", "woken"),
    [
        (lambda world: world.edit(world.volume(), standbys=()), "a"),
        (lambda world: world.edit(world.volume(), lost_at=1), "a scheduler"),
        (lambda world: world.record("c", "n1", epoch=0), "c scheduler"),
        (lambda world: world.lose("n3"), "a b"),
        (lambda world: world.add_node("n5"), "a b"),
        (lambda world: world.edit(world.node("n3")), ""),
        (lambda world: world.add_target(), "a b"),
        (lambda world: world.add_secret(), ""),
        (lambda world: world.write(HostPath(id="/srv")), "a b"),
        (lambda world: world.declare("web"), ""),
        (lambda world: world.declare("web", "c"), "a b n1"),
        (lambda world: world.declare("web", "b c"), "a b c n1"),
        (lambda world: (world.declare("web", "c", BACKUP), world.declare("app", "d", BACKUP)), "a b c d n1"),
        (lambda world: world.edit(*world.store.services.all()), ""),
        (lambda world: world.edit(*world.store.volume_claims.by("volume", "b")), "b"),
    ],
)
def test_change_wakes_the_volumes_that_it_can_affect(world, act, woken):
    world.place("db", "a b", "n1", STANDBYS)
    world.record("a", "n1", {"n2": 5})
    assert list_woken(world, ownership.ManagedVolumeController, lambda: act(world)) == set(woken.split())


@pytest.mark.parametrize(
    ("act", "woken"),
    [
        (lambda world: world.report("a", "n2"), {"a"}),
        (lambda world: world.report("b", "n1"), set()),
        (lambda world: world.lose("n1"), set()),
        (lambda world: world.record("a", "n1"), set()),
        (lambda world: world.edit(*world.store.services.all()), set()),
        (lambda world: world.edit(*world.store.volume_claims.all()), set()),
        (lambda world: world.edit(*world.store.volume_claims.all(), restored=True), {"a"}),
        (lambda world: world.edit(*world.store.volume_claims.all(), confirmed=False), {"a"}),
    ],
)
def test_change_wakes_the_claims_that_it_can_affect(world, act, woken):
    world.place("db", "a", "n1")
    assert list_woken(world, controllers.VolumeController, lambda: act(world)) == woken


EARLIER_RETURN = ("stop", "seal", "compare", "compare-source", "return")


@pytest.mark.parametrize("done", [False, True])
@pytest.mark.parametrize("position", range(len(EARLIER_RETURN)))
def test_return_of_a_failover_that_an_earlier_release_began_ends_with_both_copies(world, position, done):
    world.place("db", "a", "n1", STANDBYS)
    world.report("a", "n2")
    fields = {"source": "n2", "snapshot": 5, "automatic": True, "holds": True, "done": done}
    (operation,) = operate("move", "n1", *EARLIER_RETURN[position:], **fields)
    world.record(
        "a",
        "n1",
        {"n2": 5},
        operations=(replace(operation, id="old"),),
        copies=(keep("n2", at=NOW),),
        results=result("failover", source="n2", snapshot=5, finished_at=NOW),
    )
    assert [
        step for node in ("n1", "n2") for step in list_steps(world.store, node) if "compare" in step.action
    ] == []
    reconcile(world)
    volume = world.volume()
    assert (volume.operation, bool(volume.results["move"].error)) == (None, True)
    assert {volume.owner, *(copy.node_id for copy in volume.copies if copy.name == "a")} == {"n1", "n2"}


def test_stored_result_of_such_a_return_still_opens(world):
    world.place("db", "a", "n1", STANDBYS | MOVES)
    results = result("failover", source="n2", finished_at=NOW)
    results |= result("move", "compare on n1: it differs", *EARLIER_RETURN[2:], source="n2", finished_at=NOW)
    stored = msgspec.msgpack.encode(world.record("a", "n1", {"n2": 5}, results=results))
    world.write(msgspec.msgpack.decode(stored, type=ManagedVolume))
    world.edit(world.node("n1"), spec=replace(world.node("n1").spec, availability="drain"))
    reconcile(world)
    assert world.volume().results["move"].steps == EARLIER_RETURN[2:]
    assert "it differs" in msgspec.json.encode(list_volumes(world.store)).decode()
