"""When backups are verified, loaded and repaired, and what keeps retention from deleting them."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.stored.volume_records import BackupHealth, DumpLoad, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.data.backups.control import dump_loads, verification
from swarm_agent.data.backups.control import health as backup_health
from swarm_agent.data.backups.control import retention as backup_retention
from swarm_agent.data.kinds import verify
from tests.lib import by_kind
from tests.lib.data_world import (
    BACKUP,
    NOW,
    POLICY,
    TARGET,
    DataWorld,
    label,
    operate,
    refused,
    repository,
    result,
)

WEEK = 7 * 24 * HOUR
LAST, OLDER = VolumeBackup(id="last", at=NOW), VolumeBackup(id="older", at=5)
FAILED = DumpLoad(state="failed", image="postgres:16", at=7)
LOADED = replace(FAILED, state="loaded")
STEP = VolumeStep(id="", action="forget", volume="a", backup=POLICY, started_at=5)


def begin_verification(world, **fields):
    (operation,) = operate("verify", "", **{"backup": POLICY, "backup_id": "latest"} | fields)
    return verify.begin(world.store, world.volume(), operation, NOW)


def finish(volume, **sent):
    return verify.apply_report(volume, "n1", VolumeReport(id="op-verify", **sent), NOW)


def start_if_due(world):
    world.transact(lambda tx: verify.start_if_due(tx, world.volume(), "op", lambda at: at <= tx.now))
    return world.volume().verification


def test_verification_runs_on_the_owner_or_else_a_manager(world):
    world.declare("db", "a", BACKUP, where="!=n4 !=n1")
    world.record("a", "n2")
    assert begin_verification(world).verification.target == "n2"
    world.lose("n2")
    assert begin_verification(world).verification.target == "n4"
    assert begin_verification(world, load=FAILED).verification.target == "n3"
    world.describe("n3", volume_tools=())
    with refused("without --load"):
        begin_verification(world, load=FAILED)


@pytest.mark.parametrize("steps", [("forget",), ("repair", "verify")])
def test_verification_waits_for_a_change_of_the_repository_and_for_another_request(world, steps):
    world.record("a", "n1", operations=operate("backup", "n1", *steps))
    with refused("is changing its repository"):
        begin_verification(world)
    world.record("a", "n1", operations=operate("backup", "n1", "backup", "forget"))
    world.write(begin_verification(world, automatic=True))
    world.write(begin_verification(world))
    with refused("is being verified"):
        begin_verification(world)


@pytest.mark.parametrize(
    ("sent", "error", "health"),
    [
        ({"backups": (OLDER,)}, "", {"verified": OLDER, "verified_at": NOW}),
        ({}, "no backup was read", {"verified": LAST, "error": "no backup was read", "failures": 2}),
        ({"error": "pack", "damage": "pack"}, "pack", {"verified": LAST}),
    ],
)
def test_only_an_undecided_verification_counts_as_a_failure(world, sent, error, health):
    world.record("a", "n1", repository=repository(verified=LAST, failures=1))
    volume = finish(begin_verification(world), **sent)
    assert (volume.verification, volume.results["verify"].error) == (None, error)
    assert volume.repository == repository(attempted_at=NOW, **health)


def test_verified_older_backup_does_not_displace_the_newest(world):
    world.record(
        "a",
        "n1",
        repository=repository(verified=LAST, damaged_backups=("bad", "older", "worse")),
        last_backup=LAST,
    )
    volume = finish(begin_verification(world, backup_id="old", load=FAILED), backups=(OLDER,), load=FAILED)
    assert volume.repository == repository(verified=LAST, damaged_backups=("bad", "worse"))
    assert volume.results["verify"].backup_id == "older"


@pytest.mark.parametrize("location", ["s3:a", "s3:z"])
def test_health_belongs_to_one_repository(world, location):
    volume = world.record("a", "n1", repository=repository(location, damage="old"))
    assert finish(begin_verification(world), backups=(LAST,)).repository == volume.repository
    assert verification.get_health(volume, POLICY) == BackupHealth()
    damage = VolumeReport(id="", damage="pack")
    assert verification.record_damage(world.store, volume, STEP, damage, 9) == volume
    world.declare("db", "a", BACKUP)
    assert verification.record_damage(world.store, volume, STEP, damage, 9).repository == repository(
        damage="pack", damaged_at=9
    )
    assert verification.record_damage(world.store, volume, STEP, VolumeReport(id=""), 9) == volume


@pytest.mark.parametrize(("backup", "damage"), [("12345678f", ""), ("12345679", "pack"), ("", "pack")])
def test_known_damage_of_a_backup_is_not_recorded_again(backup, damage):
    health, step = BackupHealth(damaged_backups=("12345678",)), replace(STEP, backup_id=backup)
    assert backup_health.record_damage(health, step, VolumeReport(id="", damage="pack"), 9).damage == damage


@pytest.mark.parametrize(
    ("planned", "sent", "state", "is_failed"),
    [
        ("expected", LOADED, "loaded", False),
        ("expected", FAILED, "failed", True),
        ("expected", None, "skipped", True),
        ("possible", None, None, True),
    ],
)
def test_only_a_successful_load_ends_a_failed_one(world, planned, sent, state, is_failed):
    world.record("a", "n1", repository=repository(failed_load=FAILED))
    volume = finish(begin_verification(world, load=DumpLoad(state=planned)), backups=(LAST,), load=sent)
    health = volume.repository.health
    assert (health.load and health.load.state, bool(health.failed_load)) == (state, is_failed)
    assert ("does not load" in volume.results["verify"].error) == (state == "failed")


def test_verification_without_progress_times_out(world):
    world.record("a", "n1", last_backup=LAST)
    world.write(verify.postpone(begin_verification(world), "op-verify", MINUTE))
    assert verify.postpone(world.volume(), "other", MINUTE) == world.volume()
    assert verify.apply_report(world.volume(), "n2", VolumeReport(id="op-verify"), NOW) == world.volume()
    assert world.transact(lambda tx: verify.advance(tx, world.volume())) == 61 * MINUTE
    world.now += 61 * MINUTE
    world.transact(lambda tx: verify.advance(tx, world.volume()))
    assert world.volume().repository.health.error == "node n1 has made no progress"


@pytest.mark.parametrize(("automatic", "errors"), [(True, []), (False, ["node n1 is unavailable"])])
def test_lost_node_fails_only_a_requested_verification(world, automatic, errors):
    world.record("a", "n1")
    world.write(begin_verification(world, automatic=automatic))
    world.lose("n1")
    world.transact(lambda tx: verify.advance(tx, world.volume()))
    assert (world.volume().verification, [one.error for one in world.volume().results.values()]) == (
        None,
        errors,
    )


@pytest.mark.parametrize(
    ("health", "due"),
    [
        ({}, NOW + 10 * MINUTE),
        ({"attempted_at": NOW}, NOW + WEEK),
        ({"attempted_at": NOW, "failures": 1}, NOW + HOUR),
        ({"attempted_at": NOW, "failures": 4}, NOW + 8 * HOUR),
        ({"attempted_at": NOW, "failures": 9}, NOW + 32 * HOUR),
    ],
)
def test_verification_is_weekly_and_retried_sooner(world, health, due):
    world.declare("db", "a", BACKUP)
    world.record("a", "n1", last_backup=LAST, repository=repository(**health))
    world.now = due - 1
    assert not start_if_due(world)
    world.now = due
    assert start_if_due(world).automatic


@pytest.mark.parametrize(
    "prevent",
    [
        lambda world: world.edit(world.volume(), last_backup=None),
        lambda world: world.edit(world.volume(), repository=repository(damage="pack")),
        lambda world: world.edit(world.volume(), repository=repository("s3:old")),
        lambda world: world.record("b", "n1", verification=operate("verify", "n1")[0]),
        lambda world: world.describe("n1", volume_tools=()),
        lambda world: world.lose("n1"),
    ],
)
def test_scheduled_verification_needs_a_sound_repository_and_an_idle_owner(world, prevent):
    world.declare("db", "a", BACKUP)
    world.record("a", "n1", last_backup=OLDER)
    prevent(world)
    assert not start_if_due(world)


@pytest.mark.parametrize(
    ("age", "backup", "number"),
    [(WEEK - HOUR, "latest", 4), (WEEK, "latest", 4), (WEEK - HOUR - 1, "latest", 0), (WEEK, "older", 0)],
)
def test_older_backups_are_checked_weekly(world, age, backup, number):
    volume = world.record("a", "n1", repository=replace(repository(), checks=3, checked_at=NOW - age))
    assert (
        verify.build_step(volume, begin_verification(world, backup_id=backup).verification).check_number
        == number
    )


@pytest.mark.parametrize(
    ("labels", "image", "health", "state", "due"),
    [
        (TARGET, "postgres:16", {}, "expected", NOW + MINUTE),
        (TARGET, "postgres:16", {"damage": "pack"}, "expected", 0),
        (TARGET, "postgres:16", {"load": LOADED}, "expected", 7 + WEEK),
        (TARGET, "postgres:17", {"load": LOADED}, "expected", NOW + MINUTE),
        (TARGET, "postgres:16", {"load": FAILED, "failed_load": FAILED}, "expected", 7 + 6 * HOUR),
        (
            TARGET,
            "postgres:16",
            {"load": replace(FAILED, at=NOW), "failed_load": FAILED},
            "expected",
            NOW + WEEK,
        ),
        (TARGET, "postgres:16", {"load": replace(LOADED, state="no-dump")}, "expected", 0),
        (TARGET, "app", {}, "possible", 0),
        (TARGET, "app", {"load": replace(LOADED, state="no-dump")}, "possible", 0),
        (TARGET, "app", {"load": LOADED}, "expected", NOW + MINUTE),
        (TARGET | label("volume.backup.consistency=stop"), "app", {"load": LOADED}, None, 0),
        (TARGET | label("volume.backup.load=false"), "postgres:16", {}, None, 0),
        (BACKUP, "postgres:16", {}, None, 0),
    ],
)
def test_dump_is_loaded_after_the_first_backup_and_a_new_image(world, labels, image, health, state, due):
    world.add_target()
    world.declare("db", "a", labels, image=image)
    given = world.store, world.record("a", "n1", last_backup=LAST), BackupHealth(**health)
    assert dump_loads.plan_automatic(*given) == (state and DumpLoad(state=state, image=image))
    assert dump_loads.find_due_time(*given, NOW + 1) == due


@pytest.mark.parametrize(
    ("health", "error", "due"),
    [
        ({}, "", MINUTE),
        ({"repaired_at": NOW}, "", 6 * HOUR),
        ({}, "down", 10 * MINUTE),
        ({}, "cancelled", 6 * HOUR),
    ],
)
def test_repair_is_delayed_after_each_attempt(world, health, error, due):
    known = repository(damage="pack", damaged_at=NOW, **health)
    volume = world.record("a", "n1", repository=known, results=result("backup", error, finished_at=NOW))
    assert verification.find_repair_time(volume, POLICY) == NOW + due
    assert verification.find_repair_time(volume, replace(POLICY, consistency="stop")) == 0


@pytest.mark.parametrize(("error", "damage"), [("", ""), ("locked", "pack")])
def test_damage_ends_with_a_repair_and_a_verified_backup(world, error, damage):
    volume = world.record("a", "n1", repository=repository(damage="pack"))
    (operation,) = operate(
        "backup", "n1", "repair", "backup", "verify", "forget", backup=POLICY, started_at=NOW
    )
    for sent in ({"error": error}, {"backups": (LAST,)}, {"backups": (LAST,), "damaged_backups": ("bad",)}):
        assert not volume.last_backup
        assert not verification.is_skipped(volume, operation)
        volume, operation = verification.apply_backup_report(
            volume, operation, VolumeReport(id="", **sent), NOW
        )
        operation = replace(operation, steps=operation.steps[1:])
    health = volume.repository.health
    assert (health.damage, health.verified, volume.last_backup) == (damage, LAST, LAST)
    assert (operation.error.rpartition(": ")[2], health.damaged_at) == (error, 0)
    assert health.damaged_backups == (() if error else ("bad",))
    volume, _ = verification.apply_backup_report(
        volume, operation, VolumeReport(id="", damaged_backups=()), NOW
    )
    assert volume.repository.health.damaged_backups == ()


@pytest.mark.parametrize(("step", "is_skipped"), [("repair", True), ("verify", True), ("backup", False)])
def test_sound_volume_skips_the_repair_of_its_group(world, step, is_skipped):
    volume = by_kind.begin(
        world.record("a", "n1"), *operate("backup", "n1", step, "forget", backup=POLICY), NOW
    )
    assert volume.operation.done == is_skipped


@pytest.mark.parametrize(
    ("fields", "deletes", "after_damage"),
    [
        ({}, True, False),
        ({"repository": repository(repaired_at=5)}, True, True),
        ({"repository": repository(repaired_at=6)}, True, True),
        ({"repository": repository(damage="pack")}, False, False),
        ({"repository": repository(failed_load=FAILED)}, False, False),
        ({"verification": operate("verify", "n1")[0]}, False, False),
    ],
)
def test_retention_is_suspended_while_the_backups_are_in_doubt(world, fields, deletes, after_damage):
    step = verification.complete_step(world.record("a", "n1", **fields), STEP)
    assert (bool(step.backup.keep), step.after_damage) == (deletes, after_damage)


def test_retention_keeps_the_verified_backups_of_the_whole_group():
    world, running = DataWorld(), operate("backup", "n1", "forget")
    for name, backup in (("a", LAST), ("b", OLDER), ("c", None)):
        world.record(name, "n1", operations=running, repository=repository(verified=backup))
    world.record("d", "n1", operations=(replace(running[0], id="other"),))
    step = backup_retention.complete_step(world.store, *running, STEP)
    assert (step.companions, sorted(step.protected_backups), step.unscheduled) == (
        ("b", "c"),
        ["last", "older"],
        True,
    )
    assert not backup_retention.complete_step(
        world.store, *running, replace(STEP, action="backup")
    ).companions


@pytest.mark.parametrize(
    ("health", "deletes"), [({}, True), ({"damage": "pack"}, False), ({"failed_load": FAILED}, False)]
)
def test_doubt_about_one_volume_suspends_retention_for_its_group(world, health, deletes):
    running = operate("backup", "n1", "forget", backup=POLICY)
    world.record("a", "n1", operations=running, repository=repository())
    world.record("b", "n1", operations=running, repository=repository(**health))
    assert bool(backup_retention.complete_step(world.store, *running, STEP).backup.keep) == deletes


@pytest.mark.parametrize(("loads", "ids"), [(None, ("last", "older")), (False, ("last",))])
def test_loaded_backup_stays_after_a_verification_without_a_load(loads, ids):
    health = BackupHealth(verified=LAST, load=replace(LOADED, backup_id="older"))
    assert backup_retention.list_protected(health, replace(POLICY, load=loads)) == ids


@pytest.mark.parametrize(
    ("step", "source", "conflicts"), [("fetch", "a", True), ("stop", "a", False), ("fetch", "c", False)]
)
def test_retention_and_a_download_exclude_each_other(world, step, source, conflicts):
    restore = world.record("b", "n1", operations=operate("restore", "n1", step, backup_of=source)).operation
    volume = world.record("a", "n1", operations=operate("backup", "n1", "backup", "forget", backup=POLICY))
    assert not backup_retention.is_waiting(world.store, restore)
    assert not backup_retention.may_have_deleted(volume, 0)
    assert (
        bool(backup_retention.spare_readers(world.store, volume, volume.operation).backup.keep) != conflicts
    )
    volume = world.edit(volume, operations=operate("backup", "n1", "forget", backup=POLICY))
    assert backup_retention.is_waiting(world.store, restore) == conflicts
    assert backup_retention.may_have_deleted(volume, 0)


def test_last_deleted_backups_are_recorded(world):
    sent = VolumeReport(id="", deleted=(OLDER, *[LAST] * 20))
    operation = backup_retention.record_deleted(*operate("backup", "n1", finished_at=5), sent)
    assert (operation.deleted, operation.deleted_count) == ((LAST,) * 20, 21)
    volume = world.record("a", "n1", results={"backup": operation})
    assert [backup_retention.may_have_deleted(volume, since) for since in (4, 5, 6)] == [True, True, False]


def test_cancelled_verification_is_not_a_failure_and_skips_its_load(world):
    world.record("a", "n1", last_backup=LAST)
    health = verify.cancel(begin_verification(world, load=DumpLoad(state="expected")), NOW).repository.health
    assert (health.failures, health.load.detail) == (0, "the verification did not finish: cancelled")


@pytest.mark.parametrize("action", ["backup", "verify"])
def test_steps_after_damage_are_marked(world, action):
    volume = world.record("a", "n1", repository=repository(damage="pack", damaged_backups=("bad",)))
    step = verification.complete_step(volume, replace(STEP, action=action))
    assert (step.after_damage, step.damaged_backups) == (True, ("bad",))


@pytest.mark.parametrize(("load", "failed"), [(None, FAILED), (True, FAILED), (False, None)])
def test_label_dismisses_a_failed_load(load, failed):
    assert (
        backup_health.get_failed_load(BackupHealth(failed_load=FAILED), replace(POLICY, load=load)) == failed
    )


@pytest.mark.parametrize(("step", "continues"), [("check", True), ("repair", False), ("stop", True)])
def test_only_a_repair_ends_a_running_verification(world, step, continues):
    world.record("a", "n1", repository=repository(damage="pack"))
    volume = by_kind.begin(
        begin_verification(world), *operate("backup", "n1", step, "backup", backup=POLICY), NOW
    )
    assert bool(volume.verification) == continues
