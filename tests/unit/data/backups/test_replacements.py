"""Which changes of a volume's data leave it without a backup, and what then shows that."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.defaults import HOUR
from swarm_agent.core.objects.stored.volume_records import DumpLoad, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.data.backups.control import (
    backup_first,
    backup_order,
    backup_results,
    backups,
    first_backups,
    replacements,
    verification,
)
from swarm_agent.data.backups.control import retention as backup_retention
from swarm_agent.data.backups.repository import retention, shrinking
from swarm_agent.data.backups.restore import plans
from swarm_agent.data.findings import managed_volumes
from swarm_agent.data.kinds import verify
from swarm_agent.data.operations import advice
from swarm_agent.diagnostics.metrics import manager_metrics
from tests.lib.data_world import BACKUP, DAILY, NOW, POLICY, STOP_BACKUP, operate, repository, result

OLDER, LAST = VolumeBackup(id="older", at=NOW - 2 * HOUR), VolumeBackup(id="last", at=NOW - HOUR)
LOADED = DumpLoad(state="loaded", backup_id="last", at=LAST.at)


def record(world, **fields):
    known = repository(verified=LAST, attempted_at=LAST.at, load=LOADED)
    return world.record("a", "n1", last_backup=LAST, history="h", repository=known, backup_due=NOW, **fields)


def switch(world, **fields):
    world.write(replacements.record_switch(world.store, record(world, **fields), "n2", NOW))
    return world.volume()


@pytest.mark.parametrize(
    ("described", "is_same"),
    [
        ({"volumes": ("a",)}, False),
        ({"hostname": "n1", "volumes": ("a",)}, True),
        ({"hostname": "n1"}, False),
        ({"hostname": "n1", "volumes": ("a",), "empty_volumes": ("a",)}, False),
    ],
)
def test_only_a_host_that_returns_with_its_data_keeps_the_backup(world, described, is_same):
    world.describe("n2", **described)
    assert switch(world).own_backup == (LAST if is_same else None)


@pytest.mark.parametrize(
    ("fields", "has_backup"),
    [
        ({"restored": LAST}, True),
        ({"restored": OLDER}, True),
        ({"restored": LAST, "backup_of": "b"}, False),
        ({"restored": LAST, "backup": replace(POLICY, repository="s3:other")}, False),
        ({"backup": None, "backup_of": ""}, False),
    ],
)
@pytest.mark.parametrize("begin", [record, switch])
def test_restored_data_has_a_backup_if_it_is_from_the_own_repository(world, begin, fields, has_backup):
    (operation,) = operate("restore", "n1", **{"backup": POLICY, "backup_of": "a"} | fields)
    assert bool(replacements.record_restore(begin(world), operation, NOW).own_backup) == has_backup


@pytest.mark.parametrize(
    ("snapshot", "loss", "has_backup", "history"),
    [(0, 0, False, "h"), (OLDER.at, HOUR, True, ""), (OLDER.at, 0, True, "h"), (LAST.at, HOUR, True, "h")],
)
def test_failover_spares_a_backup_that_has_lost_writes(world, snapshot, loss, has_backup, history):
    (operation,) = operate("failover", "n2", snapshot=snapshot, loss=loss)
    volume = replacements.record_failover(record(world), operation, NOW)
    assert (bool(volume.own_backup), volume.history) == (has_backup, history)


def test_backup_of_a_deleted_volume_counts_until_another_takes_its_name(world):
    volume = replacements.record_deletion(record(world))
    world.describe("n1", volumes=())
    assert replacements.record_creation(world.store, volume, NOW).own_backup.id == "last"
    world.report("a", "n1")
    assert replacements.record_creation(world.store, volume, NOW).own_backup is None
    restoring = replace(volume, operations=operate("restore", "n1", "activate"))
    assert replacements.record_creation(world.store, restoring, NOW) == restoring


def test_other_data_is_not_reported_as_backed_up(world):
    service = world.place("db", "a", "n1", STOP_BACKUP | DAILY)
    volume = switch(world)
    assert first_backups.is_planned(volume, POLICY)
    assert [one.code for one in managed_volumes.find_problems(world.store, service, NOW)] == [
        "VOLUME_BACKUP_MISSING"
    ]
    assert backup_results.describe_result(volume, POLICY, NOW).state == "none"
    assert str(LAST.at // 10**9) not in str(manager_metrics.collect_backups(world.store))
    assert (volume.repository.health.verified, volume.repository.health.load) == (None, None)


def test_backup_of_other_data_does_not_count_for_a_migration(world):
    world.place("db", "a", "n1", BACKUP)
    switch(world, results=result("backup", started_at=LAST.at))
    assert backup_first._judge_volume(world.store, "a", OLDER.at, OLDER.at).due == "a"


def test_first_backup_of_files_waits_for_that_of_a_replaced_database(world):
    world.place("db", "a", "n1", BACKUP | DAILY)
    assert backup_order._is_awaited(world.store, switch(world), NOW, NOW, is_first=True)


def test_verification_of_other_data_neither_counts_nor_postpones_the_next(world):
    running = operate("verify", "n1", backup=POLICY, backup_id="latest")[0]
    report = VolumeReport(id="op-verify", backups=(LAST,))
    volume = verify.apply_report(switch(world, verification=running), "n1", report, NOW)
    health = volume.repository.health
    assert (volume.results["verify"].error, health.verified, health.attempted_at) == ("", None, 0)


@pytest.mark.parametrize("started_at", [NOW + 1, OLDER.at])
def test_first_backup_is_marked_and_counts_whatever_the_clock_shows(world, started_at):
    (operation,) = operate("backup", "n1", "backup", backup=POLICY, started_at=started_at)

    def is_marked():
        step = VolumeStep(id="", action="backup", volume="a")
        tags = retention.build_tags(backup_retention.complete_step(world.store, operation, step))
        return shrinking.REPLACEMENT in tags

    volume, report = switch(world), VolumeReport(id="", backups=(VolumeBackup(id="new"),))
    assert is_marked()
    volume, _ = verification.apply_backup_report(volume, operation, report, NOW)
    world.write(backups.apply_report(volume, operation, report))
    assert (world.volume().own_backup.id, is_marked()) == ("new", False)


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({}, ""),
        ({"replaced_at": NOW}, "is of other data, which was replaced at 1970-01-12T13:46:40Z"),
        ({"gaps": ((OLDER.at, NOW),)}, "has the writes that the restore of 1970-01-12T13:46:40Z has undone"),
        ({"gaps": ((LAST.at, NOW),)}, ""),
        ({"gaps": ((LAST.at - 1, NOW),), "results": result("restore", restored=LAST)}, ""),
    ],
)
def test_plan_and_advice_name_the_origin_of_a_backup(world, fields, text):
    world.place("db", "a", "n1", BACKUP)
    volume = record(world, **fields)
    remarks = [(one.code, one.message) for one in plans.list_other_data(world.store, {"a": LAST})]
    assert remarks == ([("other-data", f"a: backup last {text}")] if text else [])
    world.lose("n1")
    assert ("(that backup " in advice.format_recovery(world.store, volume)) == bool(text)
