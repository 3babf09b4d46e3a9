"""When backups are retried and repositories are checked."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.stored.volume_records import (
    BackupRepository,
    ManagedVolume,
    VolumeBackup,
    VolumeOperation,
)
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.control import backups
from swarm_agent.data.backups.control import schedule as backup_schedule

DUE = 1000 * HOUR
POLICY = BackupPolicy(repository="/backups", secret="password", keep=(("last", 1),))
VOLUME = ManagedVolume(id="data", owner="node", backup_due=DUE, history="first")
OPERATION = VolumeOperation(id="1", kind="backup", target="node", backup=POLICY, started_at=DUE)


def list_retries(consistency, volume=VOLUME, **result):
    """Return the minutes after the scheduled time at which a backup that always fails is retried."""
    at, minutes = DUE, []
    while len(minutes) < 10:
        failed = {"automatic": True, "error": "refused", "started_at": at, "finished_at": at, **result}
        volume = replace(volume, results={"backup": replace(OPERATION, **failed)})
        if not (at := backup_schedule.find_retry_time(volume, replace(POLICY, consistency=consistency), at)):
            break
        minutes.append((at - DUE) // MINUTE)
    return minutes


def test_retries_back_off():
    assert list_retries("dump") == [1, 2, 4, 8, 16, 32, 64, 124, 184, 244]


def test_retries_stop_a_task_once_and_near_the_scheduled_time():
    assert list_retries("stop") == [1, 2, 4, 8, 16, 32, 64]
    assert list_retries("stop", holds=True) == [10]


@pytest.mark.parametrize("result", [{"error": ""}, {"error": "cancelled"}, {"automatic": False}])
def test_only_failed_scheduled_backups_are_retried(result):
    assert list_retries("dump", **result) == []


def test_failed_retention_does_not_repeat_the_backup():
    assert list_retries("dump", replace(VOLUME, last_backup=VolumeBackup(id="1", at=DUE))) == []


def build_step(volume):
    step = VolumeStep(id="1", action="forget", backup=POLICY)
    return backups.complete_step(volume, OPERATION, step)


def test_only_an_unused_location_may_be_created():
    stored = replace(VOLUME, last_backup=VolumeBackup(id="1"))
    assert build_step(stored).repository_exists
    assert not build_step(replace(stored, repository=BackupRepository(location="/other"))).repository_exists


def test_backup_without_a_history_deletes_no_backups():
    assert build_step(VOLUME).backup.keep
    assert not build_step(replace(VOLUME, history="")).backup.keep
