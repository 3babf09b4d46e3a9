"""A node compares its pool with the snapshots that its standbys have confirmed."""

import asyncio
import errno
import os
from types import SimpleNamespace

import pytest

from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.stored.pool_records import (
    FULL,
    MISSING,
    NO_DATA,
    READ_ONLY,
    UNREADABLE,
    ExpectedSnapshots,
    FoundSnapshots,
    PoolState,
)
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.node import pool_monitor
from swarm_agent.data.node.btrfs import PoolVolume
from swarm_agent.data.node.pool_monitor import PoolMonitor, open_pool, read_pool
from swarm_agent.data.node.volume_steps import StepRunner


@pytest.fixture
def pool(tmp_path, monkeypatch):
    monkeypatch.setattr(pool_monitor, "is_pool_mounted", lambda _path: True)
    monkeypatch.setattr(pool_monitor, "_is_snapshot", lambda _path: True)
    for name in ("data/live", "data/snapshots/9", "data/snapshots/10", "data/snapshots/other", "new/live"):
        (tmp_path / "volumes" / name).mkdir(parents=True)
    return tmp_path


def watch(pool, **confirmed):
    monitor = PoolMonitor(open_pool(str(pool)), lambda: None)
    assert monitor.state.is_unchecked
    monitor.expect(confirmed, {}, has_unsent=False)
    return monitor


def test_newest_snapshot_is_known_after_its_deletion(pool):
    assert read_pool(pool, ["data", "new", "gone"]).newest == {"data": 10, "new": 0, "gone": NO_DATA}
    volume = PoolVolume(pool / "volumes/data")
    volume._record_last()
    (volume.snapshots / "10").rmdir()
    assert read_pool(pool, ["data"]).newest == {"data": 10}


@pytest.mark.parametrize(
    ("flag", "free", "fault"), [(0, 32, ""), (0, 31, FULL), (os.ST_RDONLY, 99, READ_ONLY)]
)
def test_pool_that_takes_no_writes_is_still_compared(pool, monkeypatch, flag, free, fault):
    monkeypatch.setattr(
        os, "statvfs", lambda _: SimpleNamespace(f_flag=flag, f_bavail=free, f_frsize=1 << 20)
    )
    assert read_pool(pool, ["data"]) == (fault, {"data": 10}, {"data": (9, 10)})


def test_unmounted_pool_starts_nothing(tmp_path):
    with pytest.raises(Unavailable, match=MISSING):
        asyncio.run(watch(tmp_path, data=10).check("data"))


def test_failing_pool_starts_nothing(pool, monkeypatch):
    def fail(_path):
        raise OSError(errno.EIO, "I/O error")

    monkeypatch.setattr(os, "statvfs", fail)
    with pytest.raises(Unavailable, match=UNREADABLE):
        asyncio.run(watch(pool, data=10).check("data"))


def test_hung_pool_is_reported_until_it_responds(monkeypatch):
    monkeypatch.setattr(pool_monitor, "HUNG_S", 0)
    reported, faults = asyncio.Event(), []

    async def read(_names):
        await reported.wait()
        return "", {"data": 10}, {}

    monitor = PoolMonitor(read, lambda: (faults.append(monitor.state.fault), reported.set()))
    monitor.expect({"data": 10}, {}, has_unsent=False)
    asyncio.run(monitor.check("data"))
    assert faults == [UNREADABLE, ""]


def test_received_snapshots_do_not_count_for_a_former_owners_copy(pool, monkeypatch):
    (pool / "volumes/data/last-snapshot").write_text("4")
    monkeypatch.setattr(os, "access", lambda path, _mode: path.name != "live")
    assert read_pool(pool, ["data"]).newest == {"data": 4}
    monkeypatch.setattr(os, "access", lambda _path, _mode: False)  # the whole pool is read-only
    assert read_pool(pool, ["data"]).newest == {"data": 10}


@pytest.mark.parametrize(("is_writable", "usable"), [(False, (9,)), (True, ())])
def test_only_read_only_subvolumes_are_snapshots(pool, monkeypatch, is_writable, usable):
    monkeypatch.undo()
    monkeypatch.setattr(pool_monitor, "SUBVOLUME_INODE", (pool / "volumes/data/snapshots/9").stat().st_ino)
    monkeypatch.setattr(os, "access", lambda _path, _mode: is_writable)
    assert pool_monitor._list_usable(pool / "volumes/data") == usable


def test_incomplete_snapshot_is_not_listed(pool):
    (pool / "volumes/data/receiving-10").touch()
    assert read_pool(pool, ["data", "gone"]).snapshots == {"data": (9,), "gone": ()}


@pytest.mark.parametrize("confirmed", [9, 11])
def test_unexpected_snapshots_are_reported_and_not_deleted(pool, confirmed):
    async def main():
        monitor = watch(pool)
        monitor.expect(
            {}, {"data": ExpectedSnapshots(confirmed=confirmed, until=confirmed)}, has_unsent=False
        )
        runner = StepRunner(lambda: pytest.fail("it ran"), None, None, None, pool, monitor.check)
        for action, operation in (("pull", "replicate"), ("prune", "prune")):
            step = VolumeStep(id="1", action=action, operation=operation, volume="data")
            assert "differ from those" in (await runner._attempt(step)).error
        assert monitor.state.unexpected == {"data": FoundSnapshots(confirmed=confirmed, numbers=(9, 10))}
        monitor.expect({}, {"data": ExpectedSnapshots(others=(9, 10))}, has_unsent=False)
        await monitor.check("data")
        assert monitor.state == PoolState()

    asyncio.run(main())


def test_older_volume_is_neither_started_nor_copied(pool):
    async def main():
        monitor = watch(pool, data=10, new=1)
        await monitor.check("data")
        await monitor.check("unreplicated")
        assert monitor.state == PoolState(older={"new": 0})
        runner = StepRunner(lambda: pytest.fail("it ran"), None, None, None, pool, monitor.check)
        with pytest.raises(Unavailable, match="older than its standby's copy"):
            await runner.prepare_start("new", True)
        steps = [VolumeStep(id="1", action=one, volume="new") for one in ("serve", "backup", "reattach")]
        for step in (*steps, VolumeStep(id="1", action="snapshot", volume="data", names=("data", "new"))):
            assert "older than its standby's copy" in (await runner._attempt(step)).error

    asyncio.run(main())


@pytest.mark.parametrize(("is_former", "newest"), [(False, 10), (True, 0)])
def test_expiry_does_not_change_the_age_of_a_copy(pool, monkeypatch, is_former, newest):
    """A new owner may delete the promoted snapshot before it has taken one of its own."""
    monkeypatch.setattr(os, "access", lambda path, _mode: not (is_former and str(path).endswith("/live")))
    for retain in ((9,), ()):
        asyncio.run(PoolVolume(pool / "volumes/data").expire(retain))
        assert read_pool(pool, ["data"])[1:] == ({"data": newest}, {"data": retain})


def test_own_snapshot_counts_for_a_copy_that_is_still_read_only(pool, monkeypatch):
    monkeypatch.setattr(os, "access", lambda path, _mode: path.name != "live")
    asyncio.run(PoolVolume(pool / "volumes/data").take_snapshot(9))
    assert read_pool(pool, ["data"]).newest == {"data": 9}
