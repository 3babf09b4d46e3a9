"""The operations that a volume's labels begin, and the lookup of a new volume's backups."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.labels.backup_scope import name_path_volume
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE, SECOND
from swarm_agent.core.objects.stored.pool_records import PoolState
from swarm_agent.core.objects.stored.volume_records import BackupLookup, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.data.backups.control import backup_first, first_backups
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.kinds.backup import plan_backup
from swarm_agent.data.kinds.lookup import LOOKUP
from swarm_agent.data.map import data_map
from swarm_agent.data.operations import selection
from swarm_agent.data.policy.starts import VolumePolicyPass
from tests.lib.data_world import (
    BACKUP,
    DAILY,
    DUMP,
    GROUP,
    JOB,
    MOVES,
    NOW,
    POLICY,
    SHOP,
    STANDBYS,
    STOP_BACKUP,
    TARGET,
    label,
    operate,
    repository,
    result,
)

MIDNIGHT = 12 * 24 * HOUR  # the first after NOW
LAST = VolumeBackup(id="b", at=NOW)
UNVERIFIED = label("volume.backup.verify=off")


@pytest.fixture(autouse=True)
def password(world):
    world.add_secret()


def run(world):
    """Return the kind of the operation that a pass begins, or else the delay of its timer."""
    method = VolumePolicyPass.run if world.volume() else VolumePolicyPass.create
    policy = data_map.find_policy(world.store, "a")
    delay = world.transact(lambda tx: method(VolumePolicyPass(tx, "a", policy)))
    return world.volume().operation.kind if world.volume() and world.volume().operation else delay


def look_up(world, state, **fields):
    return world.record(
        "a", "n1", **{"epoch": 0, "lookup": BackupLookup(location="s3:r", state=state)} | fields
    )


@pytest.mark.parametrize(
    ("labels", "holders", "record"),
    [
        (MOVES, "", None),
        (MOVES, "n3", ("n3", 1, "")),
        (MOVES, "n2 n3", None),
        (STANDBYS, "", ("n2", 0, "")),
        (BACKUP, "", ("n2", 0, "due")),
        (BACKUP, "n3", ("n3", 1, "due")),
        (BACKUP, "n2 n3", None),
        (BACKUP | STANDBYS, "", ("n2", 0, "due")),
        (BACKUP | STANDBYS, "n3", ("n3", 1, "due")),
    ],
)
def test_first_record_names_the_only_copy_or_a_suitable_node(world, labels, holders, record):
    world.declare("db", "a", labels, where="!=n1")
    world.report("a", *holders.split())
    run(world)
    volume = world.volume()
    assert (volume and (volume.owner, volume.epoch, lookups.get_state(volume))) == record


def test_first_record_waits_for_the_claim_of_a_placed_writer(world):
    service = world.declare("db", "a", BACKUP)
    world.run(service, "n2", state=TaskState.ASSIGNED)
    world.report("a", "n3")
    run(world)
    assert world.volume() is None
    world.claim(service, "a", "n2")
    run(world)
    assert (world.volume().owner, world.volume().lookup) == ("n2", None)


def test_new_volume_waits_for_the_lost_node_of_its_group(world):
    world.place("web", "b", "n3", GROUP)
    world.declare("db", "a", GROUP)
    world.lose("n3")
    assert (run(world), world.volume()) == (15 * SECOND, None)
    world.set_node("n3", state=NodeState.READY)
    run(world)
    assert world.volume().owner == "n3"


@pytest.mark.parametrize(
    ("fields", "outcome", "owner"),
    [
        ({}, "adopt", "n1"),
        ({"epoch": 0}, "adopt", "n2"),
        ({"lost_at": 1}, None, "n1"),
        ({"epoch": 0, "results": result("restore", "full")}, None, "n1"),
    ],
)
def test_volume_enters_the_pool_unless_its_data_is_expected_back(world, fields, outcome, owner):
    world.declare("db", "a", STANDBYS, where="!=n1")
    world.record("a", "n1", **fields)
    assert (run(world), world.volume().owner) == (outcome, owner)


@pytest.mark.parametrize(
    ("last", "outcome"),
    [
        ({}, "move"),
        (result("move", "refused", finished_at=NOW), "move"),
        (result("move", "full", "copy", finished_at=NOW), 15 * SECOND),
        (result("move", "full", "copy", finished_at=NOW - 15 * SECOND), "move"),
        (result("move", "full", "copy", finished_at=NOW, failures=2), MINUTE),
        (result("move", "full", "sync", finished_at=NOW, holds=True), 10 * MINUTE),
        (result("move", "late", "start", finished_at=NOW), 10 * MINUTE),
        (result("move", "cancelled", "copy", finished_at=NOW), 10 * MINUTE),
    ],
)
def test_drain_retries_later_after_an_attempt_that_stopped_the_task(world, last, outcome):
    world.declare("db", "a", MOVES)
    world.record("a", "n1", results=last)
    assert run(world) is None
    world.set_node("n1", availability="drain")
    assert run(world) == outcome


def test_refusal_is_stored_once(world):
    world.declare("db", "a", MOVES, where="==n1")
    world.record("a", "n1")
    world.set_node("n1", availability="drain")
    assert run(world) == 15 * SECOND
    volume = world.volume()
    assert (volume.results["move"].error[:20], volume.results["move"].automatic) == (
        "no other active node",
        True,
    )
    run(world)
    assert world.volume() == volume


@pytest.mark.parametrize(("tried_at", "outcome"), [(4, "adopt"), (5, None), (6, None)])
def test_deleted_volume_is_looked_for_in_the_pool_once(world, tried_at, outcome):
    world.declare("db", "a", STANDBYS)
    world.record("a", "n1", {}, lost_at=5, results=result("adopt", started_at=tried_at))
    world.describe("n1", volumes=())
    assert run(world) == outcome


def test_older_pool_gets_no_operation_that_would_block_the_choice(world):
    world.declare("db", "a", STANDBYS)
    world.record("a", "n1", {"n2": 4}, lost_at=5)
    world.describe("n1", pool=PoolState(older={"a": 3}))
    run(world)
    assert world.volume().operation is None


def test_backup_begins_at_its_scheduled_time_for_the_whole_group(world):
    world.declare("db", "a b", STOP_BACKUP | DAILY | UNVERIFIED)
    for name in "ab":
        world.record(name, "n1", last_backup=LAST)
    assert [run(world), run(world)] == [None, MIDNIGHT - NOW]
    world.now = MIDNIGHT
    assert run(world) == "backup"
    other = world.volume("b")
    assert (other.operation.automatic, other.backup_due, other.awaits_first_backup) == (True, MIDNIGHT, False)


def test_removed_schedule_is_forgotten(world):
    world.declare("db", "a", BACKUP)
    world.record("a", "n1", backup_due=1, awaits_first_backup=True)
    assert (run(world), world.volume().backup_due, world.volume().awaits_first_backup) == (None, 0, False)


@pytest.mark.parametrize(
    ("labels", "state", "other", "outcome"),
    [
        (DUMP, TaskState.RUNNING, "", "backup"),
        (DUMP, TaskState.STARTING, "", 15 * SECOND),
        (DUMP, TaskState.RUNNING, "stop", 15 * SECOND),
        (DUMP, TaskState.RUNNING, "live", "backup"),
        (STOP_BACKUP, TaskState.STARTING, "", "backup"),
        (STOP_BACKUP, TaskState.RUNNING, "stop", 15 * SECOND),
    ],
)
def test_backup_waits_for_its_database_and_for_conflicting_backups(world, labels, state, other, outcome):
    world.run(world.declare("db", "a b", labels | DAILY), "n1", state=state)
    world.record("a", "n1", backup_due=1, last_backup=LAST)
    running = operate("backup", "n1", "backup", backup=replace(POLICY, consistency=other))
    world.record("b", "n1", operations=running if other else ())
    assert run(world) == outcome


@pytest.mark.parametrize(
    ("fields", "delay", "kind"),
    [
        (
            {"results": result("backup", "down", automatic=True, started_at=NOW, finished_at=NOW)},
            MINUTE,
            "backup",
        ),
        ({"repository": repository(damage="pack", damaged_at=NOW)}, MINUTE, "backup"),
        (
            {
                "repository": repository(),
                "backup_secret": "old",
                "results": result("rekey", "down", finished_at=NOW),
            },
            10 * MINUTE,
            "rekey",
        ),
    ],
)
def test_retries_and_repairs_begin_after_their_delay(world, fields, delay, kind):
    world.declare("db", "a", BACKUP | DAILY | UNVERIFIED | label("volume.backup.consistency=live"))
    world.record("a", "n1", backup_due=NOW, last_backup=replace(LAST, at=1), **fields)
    assert run(world) == delay
    world.now += delay
    assert run(world) == kind


@pytest.mark.parametrize(("other", "wait"), [({"labels": {}}, MINUTE), ({"labels": SHOP}, 15 * MINUTE)])
def test_first_backup_waits_until_its_task_and_stack_are_steady(world, other, wait):
    world.run(world.declare("web", **other), "n2", state=TaskState.STARTING)
    world.run(world.declare("db", "a", STOP_BACKUP | DAILY | SHOP), "n1")
    world.record("a", "n1")
    run(world)
    world.now += wait - 1
    assert run(world) == 15 * SECOND
    world.now += 1
    assert (run(world), world.volume().awaits_first_backup) == ("backup", False)


@pytest.mark.parametrize(("age", "is_new"), [(MINUTE, True), (MINUTE + 1, False)])
def test_volume_is_new_for_a_minute_after_its_first_task(world, age, is_new):
    world.run(world.declare("db", "a"), "n1")
    assert first_backups.is_new(world.store, world.record("a", "n1"), world.now + age) == is_new


@pytest.mark.parametrize(
    ("consistency", "fields", "state"),
    [
        ("live", {}, (True, False)),
        ("stop", {}, (False, True)),
        ("stop", {"awaits_first_backup": True}, (True, False)),
        ("live", {"results": result("backup", "down")}, (False, False)),
        ("live", {"last_backup": LAST, "repository": repository()}, (False, False)),
        ("live", {"last_backup": LAST, "repository": repository("s3:old")}, (True, False)),
        ("stop", {"operations": operate("backup", "n1")}, (False, False)),
    ],
)
def test_first_backup_is_planned_or_reported_as_missing(world, consistency, fields, state):
    given = world.record("a", "n1", backup_due=1, **fields), replace(POLICY, consistency=consistency)
    assert (first_backups.is_planned(*given), first_backups.is_missing(*given)) == state


@pytest.mark.parametrize(
    ("mode", "state", "is_ready"), [(JOB, "failed", True), (JOB, "late", False), (None, "none", False)]
)
def test_first_backup_needs_no_task_of_a_job(world, mode, state, is_ready):
    world.declare("db", "a", BACKUP, mode=mode)
    assert first_backups.is_ready(world.store, look_up(world, state, epoch=1), NOW) == is_ready


@pytest.mark.parametrize(
    ("sent", "state", "code", "text"),
    [
        ({}, "none", "", ""),
        (
            {"backups": (LAST,)},
            "found",
            "VOLUME_HAS_BACKUPS",
            "new and empty, but its repository s3:r/a has backups: to continue",
        ),
        ({"inaccessible": True}, "found", "VOLUME_HAS_BACKUPS", "rejects the password"),
        ({"unmounted": True}, "unmounted", "VOLUME_BACKUPS_UNMOUNTED", "Mount it on node n1"),
    ],
)
def test_task_waits_unless_the_lookup_finds_no_backups(world, sent, state, code, text):
    service = world.declare("db", "a", BACKUP)

    def find_obstacle():
        return lookups.find_obstacle(
            world.store, world.store, world.usage, service, slot_volumes.sketch_task(service, 1)
        )

    for outcome in (None, "lookup"):
        assert "is being checked" in find_obstacle().text
        assert run(world) == outcome
    volume, operation = LOOKUP.record_report(
        world.store, world.volume(), world.volume().operation, VolumeReport(id="", **sent), 0
    )
    world.write(volume)
    assert (volume.lookup.state, operation.error, list(dict(lookups.list_problems(volume)))) == (
        state,
        "",
        code.split(),
    )
    assert text in find_obstacle().text if text else find_obstacle() is None
    world.write(replace(volume, operations=()))
    assert run(world) == (30 * SECOND if state == "unmounted" else None)
    world.now += 30 * SECOND
    assert run(world) == ("lookup" if state == "unmounted" else None)


def test_backups_that_are_found_late_fail_the_backup_until_the_user_accepts(world):
    world.place("db", "a", "n1", BACKUP)
    volume = lookups.set_state(look_up(world, "due", epoch=1), "failed", "timeout")
    assert "could not be checked for earlier backups (timeout)" in lookups.describe(volume)
    (volume,) = plan_backup(world.planner, volume)
    volume, error = lookups.apply_report(volume, volume.operation, VolumeReport(id="", backups=(LAST,)))
    assert error.endswith("swarmctl volume accept a")
    world.write(replace(volume, results=result("backup", error) | result("move")))
    volume, _ = selection.accept_copies(world.store, selection.select_claims(world.store, "a"))
    assert (volume.lookup, list(volume.results), volume.operation.kind) == (None, ["move"], "backup")


def test_lookup_moves_off_a_lost_node_to_one_with_restic(world):
    world.declare("db", "a", BACKUP, where="==n1")
    volume = look_up(world, "due")
    world.lose("n1")
    assert lookups.note_failure(world.store, volume, "down") == volume
    run(world)
    assert world.volume().owner == "n4"
    world.describe("n4", volume_tools=())
    run(world)
    assert "has restic" in world.volume().lookup.error


@pytest.mark.parametrize(("state", "record"), [("none", None), ("failed", ("n2", 1))])
def test_record_of_a_lookup_follows_the_first_task(world, state, record):
    world.place("db", "a", "n2", BACKUP)
    look_up(world, state)
    run(world)
    assert (world.volume() and (world.volume().owner, world.volume().epoch)) == record


@pytest.mark.parametrize(
    ("labels", "state", "epoch", "after"),
    [
        (MOVES, "found", 0, None),
        (MOVES, "found", 1, ""),
        (BACKUP, "none", 1, ""),
        (BACKUP, "late", 1, "late"),
        (BACKUP | label("volume.backup.repository=s3:new"), "found", 1, "due"),
        (BACKUP | label("volume.backup.repository=s3:z"), "none", 0, "due"),
        (BACKUP | label("volume.backup.repository=s3:new"), "late", 1, "late"),
    ],
)
def test_lookup_follows_changed_labels_until_the_volume_is_used(world, labels, state, epoch, after):
    world.declare("db", "a", labels)
    look_up(world, state, epoch=epoch)
    run(world)
    assert (world.volume() and lookups.get_state(world.volume())) == after


@pytest.mark.parametrize(
    ("fields", "epoch"),
    [({"last_backup": LAST}, 1), ({}, 0), ({"last_backup": LAST, "results": result("restore", "full")}, 0)],
)
def test_backed_up_volume_counts_as_created(world, fields, epoch):
    world.declare("db", "a", BACKUP)
    world.report("a", "n1")
    world.record("a", "n1", epoch=0, **fields)
    run(world)
    assert world.volume().epoch == epoch


def test_backups_for_a_migration_begin_with_the_database(world):
    job = world.declare("migrate", labels=SHOP | label("backup-first=true"), mode=JOB)
    task = world.run(job, "n2", state=TaskState.READY)
    world.edit(task, desired_state=TaskState.READY)
    world.add_target("schedule=@daily verify=off")
    for name, volume, image in (("web", "a", "shop:1"), ("db", "b", "postgres:16")):
        world.run(world.declare(name, volume, TARGET | SHOP, image=image), "n1")
        world.record(volume, "n1")
    assert backup_first.judge(world.store, job, task, world.store.now).due == "b"


def test_backup_for_a_migration_counts_as_requested(world):
    job = world.declare("migrate", labels=SHOP | label("backup-first=true"), mode=JOB)
    world.edit(world.run(job, "n2", state=TaskState.READY), desired_state=TaskState.READY)
    world.place("db", "a", "n1", BACKUP | SHOP)
    world.record("a", "n1")
    assert (run(world), world.volume().operation.automatic) == ("backup", False)


@pytest.mark.parametrize(
    ("own", "other", "outcome"), [("RUNNING", "STARTING", "backup"), ("STARTING", "RUNNING", 15 * SECOND)]
)
def test_dump_waits_only_for_the_writer_with_the_database(world, own, other, outcome):
    world.add_target("schedule=@daily verify=off")
    world.run(world.declare("db", "a", TARGET, image="postgres:16"), "n1", state=TaskState[own])
    world.run(world.declare("helper", "a"), "n1", state=TaskState[other])
    world.record("a", "n1", backup_due=1, last_backup=LAST)
    assert run(world) == outcome


@pytest.mark.parametrize(("running", "kind"), [("rekey", "move"), ("backup", "backup")])
def test_drain_displaces_only_operations_that_can_begin_again(world, running, kind):
    world.declare("db", "a", MOVES)
    world.record("a", "n1", operations=operate(running, "n1", running, automatic=True))
    world.set_node("n1", availability="drain")
    assert run(world) == kind


def test_path_that_is_only_read_needs_no_lookup(world):
    world.declare(
        "web", "/srv/x:ro", BACKUP | label("host-paths.backup=/srv/x volume.backup.read-only-paths=/srv/x")
    )
    assert not lookups.is_needed(world.store, world.usage, name_path_volume("/srv/x"))
