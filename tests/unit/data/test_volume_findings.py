"""The doctor's findings about managed volumes."""

import pytest

from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE, SECOND
from swarm_agent.core.objects.stored.records import PoolState
from swarm_agent.core.objects.stored.volume_records import InstantCopy, VolumeBackup, VolumeStandby
from swarm_agent.data.findings import managed_volumes
from tests.lib.data_world import BACKUP, MOVES, NOW, STANDBYS, label, operate, repository, result

LAST = VolumeBackup(id="b", at=NOW)
VERIFIED = BACKUP | label("volume.backup.verify=24h")


def find(world, service):
    return list(managed_volumes.find_problems(world.store, service, NOW))


def with_copy(**fields):
    return {"last_backup": VolumeBackup(id="b", at=NOW, instant=InstantCopy(room=100, **fields))}


@pytest.mark.parametrize(
    ("record", "code"),
    [
        ({}, ""),
        (with_copy(size=10), ""),
        (with_copy(size=90), "VOLUME_BACKUP_NEAR_LIMIT"),
        (with_copy(size=200, is_skipped=True), "VOLUME_BACKUP_OVER_LIMIT"),
        ({"last_backup": VolumeBackup(id="b", shrunk_from="a", former_size=9)}, "VOLUME_BACKUP_SHRUNK"),
        ({"repository": repository(damage="a pack", error="failed")}, "VOLUME_BACKUP_DAMAGED"),
        ({"repository": repository(error="timed out")}, "VOLUME_BACKUP_UNVERIFIED"),
        ({"repository": repository("s3:former", damage="a pack")}, ""),
        ({"operations": operate("restore", "n1", "activate")}, ""),
        ({"operations": operate("restore", "n1", "activate", deadline=NOW)}, "VOLUME_OPERATION_STUCK"),
        ({"operations": operate("restore", "n1", "activate", error="full")}, "VOLUME_OPERATION_STUCK"),
        ({"operations": operate("restore", "n1", "fetch", deadline=NOW)}, ""),
    ],
)
def test_each_fault_of_a_backup_or_restore_has_one_finding(world, record, code):
    service = world.place("db", "a", "n1", VERIFIED)
    world.record("a", "n1", **{"last_backup": LAST} | record)
    assert [one.code for one in find(world, service)] == code.split()


@pytest.mark.parametrize(
    ("availability", "error", "is_blocked"),
    [("drain", "full", True), ("drain", "", False), ("active", "full", False)],
)
def test_failed_move_blocks_a_drain(world, availability, error, is_blocked):
    service = world.place("db", "a", "n1", MOVES)
    world.record("a", "n1", results=result("move", error))
    world.set_node("n1", availability=availability)
    assert [one.code for one in find(world, service)] == ["VOLUME_DRAIN_BLOCKED"] * is_blocked


@pytest.mark.parametrize(
    ("standby", "expected"),
    [
        ({}, []),
        ({"snapshot": NOW - 3 * MINUTE}, []),
        ({"snapshot": NOW - 3 * MINUTE - SECOND}, [(False, "n1")]),
        ({"snapshot": 0, "epoch": 0}, [(True, "n1")]),
        ({"snapshot": NOW - HOUR, "error": "full"}, [(False, "n1")]),
        ({"node_id": "n3"}, [(False, "n3")]),
    ],
)
def test_only_a_missing_first_snapshot_is_no_fault_of_a_standby(world, standby, expected):
    service = world.place("db", "a", "n1", STANDBYS)
    for node in ("n1", "n2"):
        world.describe(node, pool=PoolState())
    world.lose("n3")
    fields = {"node_id": "n2", "snapshot": NOW, "epoch": 1} | standby
    world.record("a", "n1", {}, standbys=(VolumeStandby(**fields),))
    assert [(one.severity == "info", *one.hosts) for one in find(world, service)] == expected


@pytest.mark.parametrize(("owner", "is_warning"), [("n1", False), ("n2", True)])
def test_unusable_pool_is_only_a_warning_while_no_volume_runs_on_it(world, owner, is_warning):
    world.place("db", "a", owner, STANDBYS)
    world.record("a", owner, {})
    assert not list(managed_volumes.find_pool_problems(world.store, world.node("n1")))
    world.describe("n1", pool=PoolState(fault="read-only"))
    (found,) = managed_volumes.find_pool_problems(world.store, world.node("n1"))
    assert (found.severity == "warning") is is_warning


@pytest.mark.parametrize(
    ("step", "holds", "can_cancel"),
    [("fetch", False, False), ("stop", True, True), ("activate", True, False)],
)
def test_cancellation_is_offered_while_it_would_start_the_task(world, step, holds, can_cancel):
    service = world.place("db", "a", "n1", MOVES)
    world.record("a", "n1", operations=operate("restore", "n1", step, holds=holds))
    (note,) = managed_volumes.list_notes(world.store, service, NOW)
    assert note.endswith("swarmctl volume cancel a") is can_cancel
