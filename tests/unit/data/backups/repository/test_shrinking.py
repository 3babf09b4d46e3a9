"""Backups that suddenly shrink: which ones count, and what retention and restores then do."""

import os

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.backup_choice import AmbiguousBackup, BackupOwner, check_default
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import DAY
from swarm_agent.data.backups.repository import shrinking
from swarm_agent.data.backups.repository.restic import ResticSnapshot
from swarm_agent.data.backups.repository.retention import choose_expired
from swarm_agent.data.backups.restore.restores import match_backups
from tests.lib import local_backups

MIB = 1024 * 1024
POLICY = BackupPolicy(repository="/r", secret="s", keep=(("last", 2),), schedule="@daily")
LIVE = {"consistency": "live"}
OF_0_13 = {"consistency": "stop"}
REPLACED = {"history": "empty", shrinking.REPLACEMENT: "true"}
release = local_backups.release


def store(*sizes):
    """Return daily dumps. Each argument is a size, or a size and further tags."""
    backups = []
    for day, entry in enumerate(sizes):
        size, more = entry if isinstance(entry, tuple) else (entry, {})
        tags = {"swarm": "s", "history": "h", "consistency": "dump", "group": str(day)}
        tags |= {"size": str(size)} if more is OF_0_13 else shrinking.build_size_tags(size)
        tags = shrinking.mark_shrunk(tags | more, {one.id: one.tags for one in backups})
        backups.append(ResticSnapshot(f"{day:08x}", day * DAY, tags))
    return backups


def recipe(name, dump, files=0):
    return dump + files, {"recipe": name, "dump-size": str(dump)}


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [
        ((3 * MIB, 20, 20, 400, 3 * MIB, 3 * MIB), ".000.."),
        ((3 * MIB, 20, (20, {shrinking.ACCEPTED: "true"}), 20), ".0.."),
        ((100 * MIB, 9 * MIB), ".0"),
        ((2000, 20), ".0"),
        ((90_000, 500), ".0"),
        ((500_000, 10_000, 900, 88, 20), "....."),
        (tuple(100 * MIB // 3**day for day in range(9)), "." * 9),
        ((3 * MIB, (900, {"history": "empty"})), ".."),
        (((9000, LIVE), (800, LIVE | REPLACED)), ".0"),
        (((9000, LIVE), (900, LIVE | REPLACED)), ".."),
        ((3 * MIB, (900, REPLACED), (900, {"history": "empty"})), ".00"),
        ((3 * MIB, (20, {"history": "restored"})), ".0"),
        ((3 * MIB, 400, (400, {"history": "restored"})), ".00"),
        (((90 * MIB, {"consistency": "stop"}), 900), ".."),
        (((90 * MIB, {"consistency": "stop"}), (4096, {"consistency": "snapshot"})), ".0"),
        (((3 * MIB, {"swarm": "other"}), 20), ".."),
        ((900, (3 * MIB, {"history": "rehearsal"}), 900), "..."),
        ([recipe("mysql", size * MIB, 900 * MIB) for size in (90, 4, 4, 50)], ".00."),
        ([recipe("mysql", 4 * MIB, size * MIB) for size in (900, 0)], ".0"),
        ((recipe("redis", 90 * MIB), recipe("redis", 9000), recipe("redis", 88)), "..."),
        ((recipe("valkey", 90 * MIB), (0, LIVE)), ".0"),
        ([(size, LIVE) for size in (8192, 0, 3 * MIB, 0)], ".0.2"),
        ([(size, LIVE) for size in (600_000, 0, 5, 600_000)], ".00."),
        (((4096, OF_0_13), (0, LIVE)), ".."),
        (((600_000, OF_0_13), (0, LIVE)), ".0"),
        ([(size, LIVE) for size in (0, 0, 32, 32, 0)], "....3"),
    ],
)
def test_only_a_sudden_loss_of_size_is_marked(sizes, expected):
    assert "".join(one.describe().shrunk_from[-1:] or "." for one in store(*sizes)) == expected


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [
        ((20, 64, 65), "EE."),
        (((20, {shrinking.ACCEPTED: "true"}), 600, 20, 700, 20), "....E"),
        (((MIB, {shrinking.ACCEPTED: "true"}), 20), ".E"),
        (((20, {shrinking.ACCEPTED: "true", "swarm": "other"}), 20), ".E"),
        (((20, LIVE), recipe("redis", 20)), ".."),
    ],
)
def test_dump_of_a_few_bytes_is_empty_unless_it_was_accepted(sizes, expected):
    assert "".join(".E"[one.describe().is_empty] for one in store(*sizes)) == expected


def test_dump_that_shrinks_beside_large_files_is_named():
    latest = store(recipe("mysql", 90 * MIB, 900 * MIB), recipe("mysql", MIB, 900 * MIB))[-1]
    with pytest.raises(AmbiguousBackup, match="the dump in backup 00000001 has less than a tenth"):
        check_default("db", latest.describe())


def test_shrunken_backups_suspend_retention_for_their_group():
    shrunken, normal = store(*[MIB] * 3, *[20] * 5), store(*[MIB] * 8)
    assert choose_expired(shrunken, POLICY) == []
    assert choose_expired(normal, POLICY, companions=[shrunken]) == []


def test_shrunken_backups_displace_no_good_one_after_the_recovery():
    backups = store(MIB, MIB, 20, 20, MIB)
    assert choose_expired(backups, POLICY) == [backups[0], backups[2]]


def retain(backups, companions=()):
    """Apply the policy after each backup, and return the days of those that remain."""
    kept = []
    for backup in backups:
        kept.append(backup)
        expired = choose_expired(kept, POLICY, companions=companions)
        kept = [one for one in kept if one not in expired]
    return [one.at // DAY for one in kept]


@pytest.mark.parametrize(
    ("sizes", "kept"),
    [
        ([(size, LIVE) for size in (500_000, 500_000, 99, 99, 99)], [1, 3, 4]),
        ([(size, LIVE) for size in (500_000, 400_000, 99, 99, 99)], [0, 1, 3, 4]),
        ((500_000, 10_000, 10_000, 10_000), [0, 2, 3]),
        ([recipe("redis", size) for size in (90 * MIB, 88, 88, 88)], [0, 2, 3]),
        ([recipe("mysql", size, 90 * MIB) for size in (500_000, 9000, 9000, 9000)], [0, 2, 3]),
        (((90 * MIB, {"consistency": "stop"}), 900, 900, 900), [0, 2, 3]),
        ((500_000, 10_000, 900, 900, 900), [0, 1, 3, 4]),
        ((500_000, 10_000, 10_000, 50_000), [2, 3]),
        ((500_000, 10_000, (10_000, {shrinking.ACCEPTED: "true"}), 10_000), [2, 3]),
    ],
)
def test_larger_backup_stays_although_no_shrinking_is_reported(sizes, kept):
    backups = store(*sizes)
    assert not any(one.describe().shrunk_from for one in backups)
    assert retain(backups) == kept


def test_larger_backup_stays_with_its_group():
    emptied = store(*[(size, LIVE) for size in (500_000, 99, 99, 99)])
    assert retain(store(*[MIB] * 4), [emptied]) == [0, 2, 3]


def test_group_with_a_shrunken_backup_is_restored_only_by_id():
    stored = {"files": store(MIB, MIB), "db": store(MIB, 20)}
    listings = {name: [one.describe() for one in backups] for name, backups in stored.items()}
    owner = BackupOwner(swarm="s", history="h")
    with pytest.raises(AmbiguousBackup, match="volume restore db --backup 00000000"):
        match_backups("files", "latest", listings, owner)
    assert match_backups("files", "00000001", listings, owner)["db"] == "00000001"


@pytest.mark.part("restic")
@pytest.mark.parametrize("exclude", [(), ("*.log",)])
def test_small_folder_that_is_emptied_is_reported(tmp_path, release, exclude):
    node = local_backups.LocalNode(tmp_path)
    node.policy = replace(node.policy, exclude=exclude)
    (node.data / "rows").write_text("a key")
    good = node.back_up()
    (node.data / "rows").unlink()
    (node.data / "folder").mkdir()
    (node.data / "folder/app.log").write_text("excluded" if exclude else "")
    (emptied,) = node.run("backup").backups
    assert (emptied.size, emptied.shrunk_from) == (0, good)


@pytest.mark.part("restic")
def test_good_backup_stays_until_the_size_is_accepted(tmp_path, release):
    node = local_backups.LocalNode(tmp_path)
    node.policy = replace(node.policy, keep=(("last", 1),), schedule="@daily")
    (node.data / "rows").write_bytes(os.urandom(3 * MIB))
    good = node.back_up()
    (node.data / "rows").write_text("")
    for _ in range(2):
        assert node.run("backup").backups[0].shrunk_from == good
        assert node.run("forget").deleted == ()
    assert node.run("verify").backups[0].shrunk_from == good
    with pytest.raises(AmbiguousBackup, match=f"backup {good} had 3.* MiB.*--backup {good}"):
        node.run("fetch", backup_id="latest")
    node.back_up(accepts_size=True)
    (last,) = node.run("backup").backups
    assert (last.shrunk_from, len(node.run("forget").deleted), node.list_ids()) == ("", 4, [last.id])
