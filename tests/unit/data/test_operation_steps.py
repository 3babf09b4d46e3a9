"""The steps of an operation: which reports count, when it is abandoned, and what its end changes."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.departure_records import ABSENT, Departure
from swarm_agent.core.objects.stored.volume_records import (
    BackupLookup,
    VolumeBackup,
    VolumeOperation,
    VolumeStandby,
)
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.data.engine import operations
from swarm_agent.data.kinds import table
from swarm_agent.data.kinds.switch import switch_copy
from swarm_agent.data.leader.recovery import reset_restored
from swarm_agent.data.leader.volume_steps import list_steps
from tests.lib import by_kind
from tests.lib.data_world import BACKUP, NOW, POLICY, keep, operate, repository, result


def begin(world, kind, target, *names, volume=None, **fields):
    """Return the record of a on n1 and its operation. ``volume``: further fields of the record."""
    record = world.record("a", "n1", operations=operate(kind, target, *names, **fields), **volume or {})
    return record, record.operations[0]


def report(world, node, **fields):
    volume = world.volume()
    sent = VolumeReport(id=operations.make_step_id(volume, volume.operations[0]), **fields)
    return table.apply_report(world.store, volume, node, sent)


def list_copies(volume):
    return sorted(f"{copy.node_id} {copy.id or '-'} {copy.reason}" for copy in volume.copies)


def list_standbys(volume):
    return {one.node_id: one.snapshot for one in volume.standbys if one.epoch == volume.epoch}


@pytest.mark.parametrize(
    ("kind", "step", "node", "sent", "state"),
    [
        ("move", "copy", "n2", {"done": True}, (True, "")),
        ("move", "copy", "n2", {}, (False, "")),
        ("move", "copy", "n1", {"done": True}, (False, "")),
        ("move", "seal", "n1", {"done": True}, (True, "")),
        ("move", "seal", "n2", {"done": True}, (False, "")),
        ("move", "copy", "n1", {"error": "full"}, (False, "copy on n1: full")),
        ("move", "copy", "n3", {"error": "full"}, (False, "")),
        ("move", "image", "n2", {"error": "gone"}, (False, "image on n2: gone")),
        ("restore", "image", "n2", {"error": "gone"}, (True, "")),
        ("restore", "sync", "n2", {"error": "gone"}, (False, "sync on n2: gone")),
        ("backup", "repair", "n2", {"error": "locked"}, (True, "")),
    ],
)
def test_only_the_executor_completes_a_step_but_the_owner_can_fail_it(world, kind, step, node, sent, state):
    begin(world, kind, "n2", step, "activate")
    operation = report(world, node, **sent).operation
    assert (operation.done, operation.error) == state


@pytest.mark.parametrize("ended", [{"done": True}, {"error": "first"}])
def test_second_report_of_a_step_is_ignored(world, ended):
    volume, _ = begin(world, "move", "n2", **ended)
    assert report(world, "n2", error="second") == volume


@pytest.mark.parametrize(
    ("at", "source", "last"),
    [(6, "a", "new"), (9, "a", "new"), (5, "a", "old"), (4, "a", "old"), (10, "a", "old"), (6, "b", "old")],
)
def test_fetched_backup_is_recorded_if_it_is_the_volumes_newest(world, at, source, last):
    world.declare("db", "a", BACKUP)
    known = {"last_backup": VolumeBackup(id="old", at=5), "repository": repository("s3:former")}
    known["results"] = result("backup", "failed", started_at=6) | result("move")
    begin(
        world, "restore", "n1", "fetch", "stop", backup=POLICY, backup_of=source, started_at=9, volume=known
    )
    volume = report(world, "n1", done=True, backups=(VolumeBackup(id="new", at=at),))
    assert (volume.last_backup.id, volume.operation.restored.id) == (last, "new")
    assert list(volume.results) == (["move"] if last == "new" else ["backup", "move"])
    assert (volume.repository.location == "s3:r") == (source == "a")


@pytest.mark.parametrize(
    ("step", "deadline"),
    [("copy", 13), ("fetch", 13), ("clone", 13), ("repair", 13), ("verify", 13), ("sync", 7)],
)
def test_progress_postpones_only_steps_that_stop_no_task(world, step, deadline):
    volume, operation = begin(world, "move", "n2", step, deadline=7)
    assert (
        operations.postpone(volume, operations.make_step_id(volume, operation), 6).operation.deadline
        == deadline
    )
    assert operations.postpone(volume, "other", 6) == volume


@pytest.mark.parametrize(
    ("kind", "names", "minutes"),
    [
        ("move", "snapshot stop seal activate adopt reattach return", 3),
        ("move", "check start", 10),
        ("move", "image prune repair verify", 60),
        ("move", "copy clone", 120),
        ("move", "sync", 3 + 3 * 2 + 1),
        ("restore", "fetch", 72 * 60),
        ("lookup", "lookup", 0.5),
        ("backup", "lookup", 3.5),
        ("backup", "seal", 3),
        ("backup", "backup forget rekey", 63),
    ],
)
def test_each_step_has_a_deadline(kind, names, minutes):
    fields = {
        "started_at": NOW - 2 * MINUTE,
        "size": 300_000_000,
        "backup": POLICY if kind == "backup" else None,
    }
    for name in names.split():
        assert (
            table.KINDS[kind].compute_deadline(*operate(kind, "n2", name, "end", **fields), NOW)
            == NOW + minutes * MINUTE
        )


def test_move_holds_its_tasks_from_the_stop_and_numbers_each_transfer(world):
    volume = world.record("a", "n1", {"n2": 5, "n3": 5}, last_snapshot=7)
    volume = by_kind.begin(volume, VolumeOperation(id="op", kind="move", target="n2"), 1)
    seen = []
    while operation := volume.operation:
        seen.append((operation.steps[0], operation.holds, operation.snapshot, volume.owner))
        volume = by_kind.advance(world.store, volume, operation, 2)
    assert seen == [
        ("check", False, 0, "n1"),
        ("image", False, 0, "n1"),
        ("copy", False, 8, "n1"),
        ("stop", True, 8, "n1"),
        ("seal", True, 8, "n1"),
        ("sync", True, 9, "n1"),
        ("activate", True, 9, "n1"),
    ]
    assert (volume.owner, volume.epoch, volume.lost_at, list_copies(volume)) == ("n2", 2, 0, ["n1 a moved"])
    assert list_standbys(volume) == {"n1": 9, "n3": 5}
    assert volume.standbys[-1].attempted_at == 2


def test_first_volume_takes_the_snapshots_of_its_set(world):
    volumes = [world.record("b", "n1", {}, last_snapshot=7), world.record("a", "n1", {})]
    (operation,) = operate("backup", "n1", "snapshot", "backup", **operations.plan_set(volumes, 1))
    begun = [by_kind.begin(volume, operation, 1) for volume in volumes]
    assert [(one.operation.done, one.last_snapshot) for one in begun] == [(True, 8), (False, 8)]


@pytest.mark.parametrize(("consistency", "snapshot"), [("snapshot", 7), ("stop", 0), ("auto", 0)])
def test_backup_takes_a_snapshot_only_if_its_policy_asks(world, consistency, snapshot):
    (operation,) = operate(
        "backup", "n1", "backup", "forget", backup=replace(POLICY, consistency=consistency)
    )
    assert by_kind.begin(world.record("a", "n1", {}), operation, 7).operation.snapshot == snapshot


@pytest.mark.parametrize(
    ("running", "nodes"),
    [
        (operate("backup", "n1", "stop"), "n2 n3"),
        (operate("prune", "n2", "prune"), "n3"),
        (operate("prune", "n1", "prune"), ""),
        (operate("move", "n2", "copy", source="n3"), "n3"),
        (operate("move", "n1", "start", source="n3"), "n2"),
        (operate("restore", "n2", "stop"), ""),
        (operate("adopt", "n2", "copy"), ""),
    ],
)
def test_operation_ends_the_replications_that_would_disturb_it(world, running, nodes):
    copying = tuple(VolumeOperation(id=node, kind="replicate", target=node) for node in ("n2", "n3"))
    volume = by_kind.begin(world.record("a", "n1", operations=copying), *running, 1)
    assert [one.id for one in volume.operations] == [*nodes.split(), "op"]


@pytest.mark.parametrize(
    ("running", "lost", "error"),
    [
        (operate("move", "n2", deadline=NOW + 1), "n3", ""),
        (operate("move", "n2", "copy", "stop", deadline=NOW), "n3", "copy on n2 timed out"),
        (operate("move", "n2", deadline=NOW, done=True), "n3", ""),
        (operate("move", "n2", "copy", "stop"), "n1", "copy: node n1 is unavailable"),
        (operate("move", "n2", done=True), "n2", "copy: node n2 is unavailable"),
        (operate("move", "n2", "activate"), "n1", ""),
        (operate("restore", "n1", "activate", deadline=1), "n1", ""),
        (operate("restore", "n2", "fetch", source="n1"), "n3", "node n1 is back"),
        (operate("restore", "n2", "fetch", source="n1"), "n1", "cancelled"),
        (operate("restore", "n2", "fetch"), "n1", ""),
        (operate("restore", "n2", "fetch"), "n3", ""),
        (operate("failover", "n2", "stop"), "n3", "node n1 is back"),
        (operate("failover", "n2", "stop"), "n1", ""),
        (operate("prune", "n2", "prune"), "n1", 'volume "a" is on node n1'),
        (operate("prune", "n2", "prune", done=True), "n1", ""),
        (operate("prune", "n2", "prune"), "n2", "prune: node n2 is unavailable"),
        (operate("prune", "n2", "prune"), "n3", ""),
        (operate("replicate", "n2", done=True), "n1", ""),
        (operate("replicate", "n2"), "n1", "copy: node n1 is unavailable"),
        (operate("adopt", "n1", "copy", "adopt"), "n3", "cancelled"),
        (operate("move", "n1", "start"), "n1", "the node is unavailable"),
        (operate("move", "n1", "start", deadline=1), "n3", "the task did not become healthy"),
        (operate("move", "n1", "start"), "n3", ""),
    ],
)
def test_operation_is_abandoned_once_it_cannot_succeed(world, running, lost, error):
    world.declare("db", "a")
    world.lose(lost)
    found = by_kind.find_error(world.store, world.record("a", "n1", operations=running), *running, NOW)
    assert found.startswith(error) if error else not found


def test_move_ends_when_its_target_is_drained_or_leaves(world):
    member = begin(world, "move", "n2")
    world.set_node("n2", availability="drain")
    assert by_kind.find_error(world.store, *member, NOW) == "node n2 was drained"
    assert not by_kind.find_error(world.store, *begin(world, "restore", "n2"), NOW)
    world.edit(world.node("n2"), departure=Departure(mode=ABSENT))
    assert by_kind.find_error(world.store, *member, NOW) == "node n2 is leaving the swarm"


def test_prune_ends_when_a_task_uses_the_copy(world):
    member = begin(world, "prune", "n2", "prune", volume={"copies": (keep("n2"),)})
    service = world.declare("db", "a")
    world.run(service, "n2", state=TaskState.SHUTDOWN)
    assert not by_kind.find_error(world.store, *member, NOW)
    world.run(service, "n2")
    assert "in use by db.1" in by_kind.find_error(world.store, *member, NOW)


@pytest.mark.parametrize(
    ("kind", "fields", "is_complete"),
    [
        ("failover", {"snapshot": 5}, False),
        ("failover", {}, True),
        ("restore", {}, False),
        ("restore", {"forced": True}, True),
    ],
)
def test_stop_of_an_unfenced_writer_needs_force_and_a_lost_owner(world, kind, fields, is_complete):
    world.place("db", "a", "n1")
    member = begin(world, kind, "n2", "stop", "activate", **fields)
    assert not by_kind.is_step_complete(world.store, *member)
    world.lose("n1")
    assert by_kind.is_step_complete(world.store, *member) == is_complete


def test_failover_protects_all_data_after_its_snapshot(world):
    record = {"snapshots": {"n2": 5, "n3": 6, "n4": 5}, "copies": (keep("n3", at=5), keep("n4", at=4))}
    volume = by_kind.advance(
        world.store, *begin(world, "failover", "n2", "activate", snapshot=5, volume=record), 9
    )
    assert list_copies(volume) == ["n1 a diverged", "n3 a diverged", "n4 a moved"]
    assert (list_standbys(volume), volume.diverged_since) == ({"n1": 5, "n4": 5}, 5)
    assert volume.standbys[-1].attempted_at == 0


def test_restore_keeps_the_replaced_data_and_the_standbys_snapshots(world):
    world.report("a.kept-op", "n1")
    record = {
        "snapshots": {"n2": 7, "n3": 0},
        "gaps": ((1, 2), (3, 5), (6, 7)),
        "history": "h",
        "surveyed": ("n2", "n4"),
    }
    member = begin(world, "restore", "n1", "activate", restored=VolumeBackup(id="b", at=5), volume=record)
    volume = by_kind.advance(world.store, *member, 9)
    assert list_copies(volume) == ["n1 a.kept-op diverged", "n2 7 diverged"]
    assert (volume.gaps, volume.history, volume.surveyed) == (((1, 2), (5, 9)), "", ("n2",))
    assert [one.epoch for one in volume.standbys] == [0, 0]


@pytest.mark.parametrize(
    ("copy", "gaps"), [(keep("n1", at=4), ((4, 9),)), (keep("n1", at=4, snapshot=3), ((3, 9),)), (None, ())]
)
def test_restored_copy_lacks_the_writes_since_it_was_saved(world, copy, gaps):
    assert by_kind.advance(world.store, *begin(world, "restore", "n1", "activate", copy=copy), 9).gaps == gaps


@pytest.mark.parametrize(
    ("running", "copies", "standbys"),
    [
        (operate("move", "n2", "check", "copy"), [], "n2 n3"),
        (operate("move", "n2", "copy"), ["n2 - partial"], "n2 n3"),
        (operate("move", "n2", "activate"), ["n2 - partial", "n2 a diverged"], "n2 n3"),
        (operate("move", "n2", "activate", done=True), ["n2 - partial", "n2 a moved"], "n2 n3"),
        (operate("restore", "n2", "activate", done=True), ["n2 - partial", "n2 a diverged"], "n2 n3"),
        (operate("restore", "n1", "activate"), ["n1 - partial", "n2 5 diverged", "n3 5 diverged"], ""),
        (operate("restore", "n1", "activate", done=True), ["n2 5 diverged", "n3 5 diverged"], ""),
        (operate("adopt", "n1", "reattach"), [], "n2 n3"),
        (operate("adopt", "n1", "copy"), ["n1 - partial"], "n2 n3"),
        (operate("remove", "n2", "prune"), ["n2 5 diverged"], "n3"),
        (operate("backup", "n1", "backup"), [], "n2 n3"),
    ],
)
def test_cancelled_operation_records_what_it_may_have_left(world, running, copies, standbys):
    volume = world.record("a", "n1", {"n2": 5, "n3": 5}, operations=running)
    volume = by_kind.abort(world.store, volume, *running, "cancelled", 9)
    assert (volume.owner, list_copies(volume), list(list_standbys(volume))) == (
        "n1",
        copies,
        standbys.split(),
    )
    assert volume.results[running[0].kind].error == "cancelled"
    assert not any(one.error or one.failures for one in volume.standbys)


def test_replication_changes_only_its_own_standby(world):
    volume, operation = begin(
        world, "replicate", "n3", snapshot=8, volume={"snapshots": {"n2": 5, "n3": 5, "n4": 5}}
    )
    for _ in range(2):
        volume = by_kind.abort(world.store, volume, operation, "full", 9)
    assert [(s.snapshot, s.failures, s.error) for s in volume.standbys] == [
        (5, 0, ""),
        (5, 2, "full"),
        (5, 0, ""),
    ]
    volume = by_kind.advance(world.store, volume, operation, 9)
    assert volume.standbys[1] == VolumeStandby(node_id="n3", snapshot=8, epoch=1)


def test_removal_visits_each_node_in_turn(world):
    record = {"snapshots": {"n2": 5, "n3": 5}, "copies": (keep("n2", reason="diverged"), keep("n3"))}
    member = begin(world, "remove", "n2", "prune", remaining=("n3", "n1"), forced=True, volume=record)
    volume = by_kind.advance(world.store, *member, 9)
    assert (volume.operation.target, volume.operation.remaining) == ("n3", ("n1",))
    assert (list_copies(volume), list_standbys(volume)) == (["n3 a moved"], {"n3": 5})


def test_switch_to_another_copy_keeps_all_others(world):
    volume = world.record(
        "a", "n1", {"n2": 5}, copies=(keep("n2"), keep("n3")), results=result("adopt") | result("move")
    )
    volume = switch_copy(world.store, volume, "n2", 9)
    assert list_copies(volume) == ["n1 a diverged", "n2 5 diverged", "n3 a diverged"]
    assert (volume.replicated, volume.standbys, list(volume.results)) == (False, (), ["move"])


@pytest.mark.parametrize(("epoch", "state"), [(0, "due"), (1, "failed")])
def test_restored_swarm_trusts_no_standby_and_repeats_lookups(world, epoch, state):
    lookup = BackupLookup(location="s3:r", state="failed")
    known = replace(repository(), other_writer=VolumeBackup(id="b"))
    volume = reset_restored(world.record("a", "n1", {"n2": 5}, epoch=epoch, lookup=lookup, repository=known))
    assert (volume.lookup.state, volume.standbys[0].epoch, volume.repository) == (state, 0, repository())


@pytest.mark.parametrize(
    ("fields", "needs_data"), [({}, True), ({"at": NOW}, False), ({"snapshot": 7}, False)]
)
def test_copy_of_unknown_age_must_have_data(world, fields, needs_data):
    begin(world, "restore", "n2", "clone", "activate", copy=keep("n2", **fields))
    assert [step.needs_data for step in list_steps(world.store, "n2")] == [needs_data]
