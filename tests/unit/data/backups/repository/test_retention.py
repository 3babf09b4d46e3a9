"""Which backups a retention policy deletes. ``test_backup_retention.py`` compares the counts with restic."""

from datetime import datetime

import pytest

from swarm_agent.core.objects.labels.volume_options import BackupPolicy, parse_retention
from swarm_agent.core.objects.spec.defaults import DAY, SECOND
from swarm_agent.data.backups.repository.restic import ResticSnapshot
from swarm_agent.data.backups.repository.retention import choose_expired

HOUR = DAY // 24
START = int(datetime.fromisoformat("2026-03-02T03:00Z").timestamp()) * SECOND
MANUAL = "daily=7,monthly=12"


class Repository:
    """Applies the policy after each backup, as a node does."""

    def __init__(self, keep, schedule="0 3 * * *", **settings):
        self.policy = BackupPolicy(
            repository="/r", secret="s", keep=parse_retention(keep), schedule=schedule, **settings
        )
        self.backups, self.protected, self.companions, self.count = [], [], [], 0

    def store(self, hours, *, requested=False):
        self.count += 1
        tags = {"group": str(hours)} | ({"unscheduled": "true"} if requested else {})
        self.backups.append(ResticSnapshot(f"{id(self)}-{self.count}.", START + round(hours * HOUR), tags))
        return self.backups[-1]

    def forget(self):
        others = [other.backups for other in self.companions]
        expired = choose_expired(self.backups, self.policy, self.protected, others)
        self.backups = [one for one in self.backups if one not in expired]

    def back_up(self, *times, requested=False):
        for hours in times:
            self.store(hours, requested=requested)
            self.forget()
        return self.backups[-1]

    @property
    def hours(self):
        return [(one.at - START) / HOUR for one in self.backups]


def days(*limits):
    return [24 * day for day in range(*limits)]


@pytest.mark.parametrize("keep", [MANUAL, "daily=1", "last=1", "last=7", "last=2,weekly=1"])
@pytest.mark.parametrize("schedule", ["0 3 * * *", ""])
def test_backups_after_an_accident_displace_none(keep, schedule):
    repository = Repository(keep, schedule)
    repository.back_up(*days(40), requested=not schedule)
    repository.back_up(39 * 24 + 1, requested=True)
    before = repository.hours
    burst = [39 * 24 + 2 + step / 4 for step in range(20)]
    repository.back_up(*burst, requested=True)
    assert repository.hours == before + burst


def test_calendar_count_keeps_two_days_of_scheduled_backups():
    repository = Repository("daily=4", "@hourly")
    repository.back_up(*range(10 * 24))
    assert repository.hours == [7 * 24 + 20, *range(8 * 24, 10 * 24)]


def test_last_alone_is_exact_for_scheduled_backups_and_ends_requested_ones():
    repository = Repository("last=3", "@hourly")
    repository.back_up(0, 1, 2)
    repository.back_up(2.5, requested=True)
    repository.back_up(*range(3, 51))
    assert repository.hours == [2.5, 48, 49, 50]
    repository.back_up(51)
    assert repository.hours == [49, 50, 51]


def test_requested_backup_never_takes_the_place_of_the_scheduled_one():
    repository = Repository("daily=7")
    for hours in days(30):
        repository.back_up(hours)
        repository.back_up(hours + 1, hours + 2, requested=True)
    assert set(days(23, 30)) < set(repository.hours)
    assert min(repository.hours) == 23 * 24


@pytest.mark.parametrize("schedule", ["", "@yearly"])
@pytest.mark.parametrize(("interval", "count"), [(24, 7 + 2), (1, 7 + 48), (7 * 24, 7 + 2)])
def test_backups_from_cron_are_bounded(schedule, interval, count):
    repository = Repository("last=7", schedule)
    times = [interval * step for step in range(100)]
    repository.back_up(*times, requested=True)
    assert repository.hours == times[-count:]


def test_unmarked_backups_of_earlier_releases_expire_without_a_schedule():
    repository = Repository("last=7", "")
    repository.back_up(*days(7))
    repository.back_up(*days(7, 20), requested=True)
    assert repository.hours == days(11, 20)


@pytest.mark.parametrize("pause", [5 * 24, 400 * 24])
def test_downtime_or_a_fast_clock_does_not_end_the_two_days(pause):
    repository = Repository("daily=2", "@hourly")
    repository.back_up(*range(72), *range(pause, pause + 3))
    assert set(range(51, 72)) < set(repository.hours)


def test_backups_dated_ahead_displace_no_others():
    normal, repository = Repository(MANUAL), Repository(MANUAL)
    repository.back_up(*days(20), *days(170, 173))
    kept = {hours for hours in repository.hours if hours < 170 * 24}
    repository.back_up(*days(20, 22))
    assert kept < set(repository.hours)
    repository.back_up(*days(22, 60))
    normal.back_up(*days(60))
    assert sorted(repository.hours) == normal.hours + days(170, 173)


def test_last_counts_in_the_order_of_creation():
    repository = Repository("last=2")
    repository.back_up(0, 150 * 24, 24, 48)
    assert repository.hours == [24, 48]


def test_slow_clock_displaces_nothing_and_its_backup_is_recent():
    repository = Repository("daily=7")
    repository.back_up(*days(20))
    before = repository.hours
    repository.back_up(*days(-900, -880))
    assert repository.hours == before + days(-887, -880)
    repository.back_up(20 * 24)
    assert -881 * 24 in repository.hours


def test_repeated_step_counts_once():
    repository = Repository("last=2")
    repository.back_up(0, 24, 24, 24)
    assert repository.hours == [0, 24]


@pytest.mark.parametrize("keep", ["last=3", "daily=3"])
def test_failed_attempts_of_a_group_displace_no_complete_backup(keep):
    data, wal = Repository(keep), Repository(keep)
    data.companions, wal.companions = [wal], [data]
    for hours in days(10):
        data.store(hours)
        if not 3 * 24 <= hours < 9 * 24:
            wal.store(hours)
            wal.forget()
            data.forget()
    assert wal.hours == [24, 48, 9 * 24]
    assert data.hours == [24, 48, *days(7, 10)]


def test_new_companion_does_not_end_the_earlier_backups():
    data, wal = Repository("last=3"), Repository("last=3")
    data.back_up(*days(5))
    data.companions = [wal]
    wal.store(5 * 24)
    data.back_up(5 * 24)
    assert data.hours == days(3, 6)


def test_protected_backup_stays_with_its_group():
    data, wal = Repository("last=1"), Repository("last=1")
    data.companions, wal.companions = [wal], [data]
    data.protected = wal.protected = [data.store(0).id]
    wal.store(0)
    for hours in days(1, 5):
        wal.store(hours)
        data.back_up(hours)
        wal.forget()
    assert data.hours == wal.hours == [0, 4 * 24]


def test_days_are_those_of_the_schedule():
    repository = Repository("daily=9", timezone="Asia/Tokyo")  # its day begins at hour 12
    repository.back_up(0, 11, 13, 35, *days(3, 6))
    assert repository.hours == [0, 11, 35, *days(3, 6)]


def test_damaged_backups_displace_no_intact_one():
    repository = Repository("last=3")
    intact, *damaged, _ = (repository.store(hours) for hours in days(4))
    assert choose_expired(repository.backups, repository.policy) == [intact]
    assert choose_expired(repository.backups, repository.policy, damaged=[one.id for one in damaged]) == []


def test_last_dump_stays_while_database_is_down():
    repository = Repository("last=2")
    for hours in (0, 24):
        repository.store(hours).tags.update(recipe="redis")
    repository.back_up(48, 72, 96)
    assert repository.hours == [24, 72, 96]
    repository.store(120).tags.update(recipe="redis")
    repository.forget()
    assert repository.hours == [96, 120]


def test_last_dump_stays_after_task_gains_volume():
    repository, added = Repository("last=1"), Repository("last=1")
    repository.store(0).tags.update(recipe="redis")
    repository.companions = [added]
    added.store(24)
    repository.back_up(24)
    assert repository.hours == [0, 24]


@pytest.mark.parametrize(("fallback", "kept"), [("files", [1, 2, 5, 6]), ("instant", [2, 5, 6])])
def test_fallbacks_do_not_displace_all_usual_backups(fallback, kept):
    repository = Repository("last=2")
    for day in range(7):
        repository.store(24 * day).tags.update({"fallback": fallback} if day > 2 else {"recipe": "redis"})
        repository.forget()
    assert repository.hours == [24 * day for day in kept]
    for hours in days(7, 9):
        repository.store(hours).tags.update(recipe="redis")
        repository.forget()
    assert repository.hours == days(7, 9)
