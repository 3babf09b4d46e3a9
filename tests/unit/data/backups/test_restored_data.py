"""Data after a loss or a restore: its inventory, giving it up, and migrations."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import NodeRemoved
from swarm_agent.core.objects.labels.backup_scope import name_path_volume
from swarm_agent.core.objects.stored.departure_records import ABSENT, LOST, Departure
from swarm_agent.core.objects.stored.path_records import HostPath, PathState
from swarm_agent.core.objects.stored.volume_records import BackupLookup, VolumeBackup
from swarm_agent.data.backups.control import backup_first, migrations
from swarm_agent.data.backups.restore import giving_up, inventory
from swarm_agent.data.departures import finality
from swarm_agent.data.map import managed
from swarm_agent.wiring.control import CONTROL
from tests.lib.data_world import (
    BACKUP,
    DUMP,
    GLOBAL,
    JOB,
    NOW,
    SHOP,
    label,
    operate,
    refused,
    result,
)

FIRST, DEPENDS = label("backup-first=true"), label("depends-on=db:started")
LAST = VolumeBackup(id="b1", at=5)


def list_states(world):
    return {item.name: item.state for item in inventory.list_data(world.store)}


@pytest.mark.parametrize(
    ("labels", "record", "lost", "state", "backup"),
    [
        ({}, None, "n2", "present", ""),
        ({}, None, "n1", "missing", ""),
        (BACKUP, {}, "n2", "present", ""),
        (BACKUP, {}, "n1", "restorable", "b1"),
        (BACKUP, {"lookup": BackupLookup(location="s3:r", state="found")}, "n2", "restorable", "b1"),
        (BACKUP, {"results": result("restore", restored=VolumeBackup(id="b0"))}, "n2", "restored", "b0"),
        (BACKUP, {"results": result("restore", "full", restored=LAST)}, "n2", "present", ""),
        (BACKUP, {"results": result("restore", target="n2")}, "n2", "present", ""),
    ],
)
def test_inventory_shows_whether_a_volume_is_back(world, labels, record, lost, state, backup):
    world.place("db", "a", "n1", labels)
    world.declare("web", "new")
    if record is not None:
        world.record("a", "n1", last_backup=LAST, **record)
    world.lose(lost)
    (item,) = inventory.list_data(world.store)
    assert (item.kind, item.state, item.backup, item.services, item.is_excluded) == (
        "volume",
        state,
        backup,
        ("db",),
        False,
    )


def test_inventory_lists_lost_data_that_no_task_waits_for(world):
    world.declare("agent", "logs", mode=GLOBAL)
    world.report("logs", "n1")
    world.record("saved", "n1", last_backup=LAST)
    world.record("unsaved", "n1")
    assert list_states(world) == {"logs": "present"}
    world.lose("n1")
    assert list_states(world) == {"logs": "empty", "saved": "unused"}


def test_only_the_named_lost_volume_is_given_up_beside_its_siblings(world):
    service = world.declare("db", "a b")
    world.claim(service, "a", "n1")
    world.claim(service, "b", "n3")
    world.place("web", "c", "n1", where="==n1")
    world.lose("n1")
    (claim,) = giving_up.give_up(world.store, ["a", "b"], CONTROL.filters)
    world.write(claim)
    assert (claim.current.node_id, list_states(world)) == (
        "n3",
        {"a": "empty", "b": "present", "c": "missing"},
    )
    with refused(r"all users of c \(web\)"):
        giving_up.give_up(world.store, ["c"], CONTROL.filters)


@pytest.mark.parametrize(
    ("path", "mode", "nodes"),
    [("/srv/x", None, [("n3",)]), ("/srv/x", GLOBAL, [("n3", "n4")]), ("/dev/x", None, [])],
)
def test_lost_path_is_created_empty_once_all_nodes_have_checked(world, path, mode, nodes):
    world.declare("db", path, label(f"host-paths.require={path}"), mode=mode, where="!=n2")
    world.lose("n1")
    record = HostPath(id=path, seen={"n1": "n1"}, absent=dict.fromkeys(("n2", "n3"), PathState()))
    world.write(record)
    assert list_states(world) == {}
    world.edit(record, absent=record.absent | {"n4": PathState()})
    rows = giving_up.give_up(world.store, [path], CONTROL.filters)
    assert [row.creating for row in rows] == nodes
    for row in rows:
        world.write(replace(row, present=row.creating))
        assert list_states(world) == {path: "empty"}


@pytest.mark.parametrize(
    ("record", "state", "gate"),
    [
        ({}, "RUNNING", "waits due"),
        ({}, "STARTING", "waits"),
        ({}, "SHUTDOWN", "waits due"),
        ({"epoch": 0}, "STARTING", "waits"),
        ({"epoch": 0}, "SHUTDOWN", ""),
        ({"operations": operate("move", "n2")}, "RUNNING", "waits"),
        ({"results": result("backup", started_at=NOW)}, "RUNNING", "waits due"),
        ({"results": result("backup", started_at=NOW + 1)}, "RUNNING", ""),
        (
            {"results": result("backup", "down", started_at=NOW + 1), "last_backup": LAST},
            "RUNNING",
            "waits due",
        ),
        ({"results": result("backup", "down", started_at=NOW + 2)}, "RUNNING", "error"),
        (
            {
                "results": result("backup", "down", started_at=NOW + 2),
                "last_backup": replace(LAST, at=NOW + 1),
            },
            "RUNNING",
            "",
        ),
    ],
)
def test_migration_waits_for_a_backup_from_its_own_run(world, record, state, gate):
    job = world.declare("migrate", labels=FIRST | SHOP, mode=JOB)
    world.run(job, "n2", state=TaskState.REJECTED)
    task = world.run(job, "n2", state=TaskState.READY)
    world.run(world.declare("db", "a", DUMP | SHOP), "n1", state=TaskState[state])
    world.record("a", "n1", **record)
    found = backup_first.judge(world.store, job, task, world.now)
    assert [key for key, value in found._asdict().items() if value] == gate.split()
    assert not backup_first.is_due(world.store, "a", world.now)
    world.edit(task, desired_state=TaskState.READY)
    assert backup_first.is_due(world.store, "a", world.now) == ("due" in gate)


@pytest.mark.parametrize(
    ("labels", "error"), [({}, ""), (FIRST, "none of the volumes that it depends on has backups")]
)
def test_migration_without_backups_is_rejected(world, labels, error):
    job = world.declare("migrate", "a", labels, mode=JOB)
    assert (
        backup_first.judge(world.store, job, world.run(job, "n1"), NOW).error.partition(", but ")[2] == error
    )
    assert backup_first.list_warnings(world.store, job) == []


@pytest.mark.parametrize(
    ("labels", "mode", "gap", "undone"),
    [
        (DEPENDS | SHOP, JOB, (4, 6), {"a": "swarmctl run migrate, or deploy its stack again"}),
        (SHOP, JOB, (4, 6), dict.fromkeys("ab", "swarmctl run migrate")),
        ({}, JOB, (4, 6), {}),
        (SHOP, None, (4, 6), {}),
        (SHOP, JOB, (5, 6), {}),
        (SHOP, JOB, (3, 5), {}),
        (SHOP | label("schedule=@daily"), JOB, (4, 6), {}),
    ],
)
def test_restore_undoes_a_migration_that_completed_in_its_gap(world, labels, mode, gap, undone):
    for name, mounts, stack in (("db", "a c:ro", SHOP), ("web", "b", SHOP), ("other", "c", {})):
        world.declare(name, mounts, stack)
        world.record(mounts[0], "n1", gaps=(tuple(NOW + at for at in gap),))
    world.now += 4
    task = world.run(world.declare("migrate", labels=labels, mode=mode), "n1", state=TaskState.COMPLETE)
    world.edit(task, status=replace(task.status, finished_at=world.now, timestamp=world.now))
    found = migrations.list_all_undone(world.store)
    assert {one.volume: one.advice.partition("repeat it with ")[2] for one in found} == undone


@pytest.mark.parametrize(
    ("departure", "steps", "is_due"),
    [
        (None, "stop activate", False),
        (Departure(mode=ABSENT), "stop activate", False),
        (Departure(mode=LOST), "stop activate", True),
        (Departure(mode=LOST), "fetch stop", False),
        (Departure(mode=LOST, is_final=True), "stop", False),
        (Departure(mode=LOST, has_returned=True), "stop", False),
    ],
)
def test_departure_becomes_final_just_before_data_is_replaced(world, departure, steps, is_due):
    node = world.edit(world.node("n1"), departure=departure)
    volume = world.record("a", "n1", operations=operate("restore", "n2", *steps.split(), source="n1"))
    assert (finality.is_due(world.store, node), finality.is_due(world.store, world.node("n2"))) == (
        is_due,
        False,
    )
    assert finality.is_cancelled(world.store, volume) == (departure in (None, Departure(mode=ABSENT)))


def test_lost_host_may_return_until_its_departure_is_final(world):
    def rejoin(**fields):
        return finality.record_return(replace(world.node("n1"), departure=Departure(**fields))).departure

    assert [rejoin(mode=mode).has_returned for mode in (ABSENT, LOST)] == [False, True]
    with pytest.raises(NodeRemoved):
        rejoin(mode=LOST, is_final=True)


@pytest.mark.parametrize(("labels", "is_excluded"), [({}, False), (label("no-backup=a"), True)])
def test_inventory_marks_only_data_that_has_opted_out(world, labels, is_excluded):
    world.place("db", "a /srv/x", "n1", labels | label("host-paths.require=/srv/x"))
    world.write(HostPath(id="/srv/x", present=("n1",)))
    assert [(one.is_excluded, one.saved_at) for one in inventory.list_data(world.store)] == [
        (is_excluded, 0),
        (False, 0),
    ]


def test_backed_up_path_is_listed_once(world):
    world.place("db", "/srv/x", "n1", BACKUP | label("host-paths.require=/srv/x host-paths.backup=/srv/x"))
    world.write(HostPath(id="/srv/x", present=("n1",)))
    assert [(one.kind, one.volume) for one in inventory.list_data(world.store)] == [
        ("host path", name_path_volume("/srv/x"))
    ]
    assert not managed.is_missing(world.store, world.record(name_path_volume("/srv/x"), "n1"))
    world.write(HostPath(id="/srv/x", absent={"n1": PathState()}))
    assert managed.is_missing(world.store, *world.store.volumes.all())


@pytest.mark.parametrize(
    ("is_restored", "left", "state"), [(True, "n2", "empty"), (True, "", "present"), (False, "n2", "present")]
)
def test_task_that_left_its_copy_after_a_restore_is_listed_as_empty(world, is_restored, left, state):
    world.claim(
        world.declare("db", "a"),
        "a",
        "n1",
        restored=is_restored,
        previous=tuple(map(world.copy, left.split())),
    )
    assert list_states(world) == {"a": state}
