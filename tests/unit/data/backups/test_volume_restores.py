"""The choice of backups for the volumes of a task."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.data.backups.repository.restic import _parse_snapshot
from swarm_agent.data.backups.restore.restores import match_backups, match_before


def parse(text):
    """Each word is an id, a time in seconds, and optionally a group and a swarm."""
    words = ([*word.split(":"), "", ""] for word in text.split())
    return [VolumeBackup(id=w[0], at=int(w[1]) * 10**9, group=w[2], swarm=w[3]) for w in words]


@pytest.mark.parametrize(
    ("data", "wal", "wanted", "expected"),
    [
        ("a:0:x b:60:y", "c:0:x d:60:y", "latest", "bd"),
        ("a:0:x b:60:y", "c:0:x d:60:y", "a", "ac"),
        ("a:0:x b:60:y", "c:0:x d:61:z", "latest", "ac"),
        ("a:0:x:own b:60:y:other", "c:0:x:own d:60:y:other", "latest", "ac"),
        ("a:0 b:60", "c:2 d:63", "latest", "bd"),
        ("a:0 b:60", "c:2", "latest", "ac"),
        ("a:0 b:60", "c:2", "b", "made together with wal: pass --alone"),
        ("a:0", "c:86400", "latest", "made together with wal"),
        ("a:0:x", "", "latest", "made together with wal"),
        ("a:0:x", "c:0:x", "f", "has no backup 'f'"),
    ],
)
def test_volumes_come_from_one_backup(data, wal, wanted, expected):
    arguments = ("data", wanted, {"data": parse(data), "wal": parse(wal)}, BackupOwner(swarm="own"))
    if " " in expected:
        with pytest.raises(FailedPrecondition, match=expected):
            match_backups(*arguments)
    else:
        assert match_backups(*arguments) == {"data": expected[0], "wal": expected[1]}


@pytest.mark.parametrize(
    ("data", "wal", "seconds", "expected"),
    [
        ("a:0:x b:60:y", "c:0:x d:60:y", 61, "bd"),
        ("a:0:x b:60:y", "c:0:x d:60:y", 60, "ac"),
        ("a:0:x b:60:y", "c:0:x d:70:y", 65, "ac"),
        ("a:0:x:own b:60:y:other", "c:0:x:own d:60:y:other", 99, "ac"),
        ("a:10:x", "c:10:x", 5, "no backup from before 1970-01-01T00:00:05Z that was made together with wal"),
    ],
)
def test_time_selects_the_last_backup_that_all_volumes_made_before_it(data, wal, seconds, expected):
    arguments = ("data", seconds * 10**9, {"data": parse(data), "wal": parse(wal)}, BackupOwner(swarm="own"))
    if " " in expected:
        with pytest.raises(FailedPrecondition, match=expected):
            match_before(*arguments, 0)
    else:
        assert match_before(*arguments, 0) == {"data": expected[0], "wal": expected[1]}


@pytest.mark.parametrize(
    ("by_node", "end", "expected"),
    [("1:02", "1:15", "a"), ("1:02", "1:09", "b"), ("0:02", "0:15", "a")],
)
def test_time_selects_no_backup_that_was_still_running(by_node, end, expected):
    row = {"id": "b", "time": f"1970-01-01T00:0{by_node}Z", "tags": [f"started={60 * 10**9}"]}
    late = _parse_snapshot({**row, "summary": {"backup_end": f"1970-01-01T00:0{end}Z"}}).describe()
    assert match_before("data", 70 * 10**9, {"data": [*parse("a:0"), late]}, BackupOwner(), 0) == {
        "data": expected
    }


def test_time_is_refused_while_a_backup_without_a_recorded_end_may_have_run():
    listings, timeout = {"data": parse("a:0 b:60")}, 30 * 10**9
    with pytest.raises(FailedPrecondition, match=r"backup b .* may have been running"):
        match_before("data", 89 * 10**9, listings, BackupOwner(), timeout)
    assert match_before("data", 90 * 10**9, listings, BackupOwner(), timeout) == {"data": "b"}


def test_time_is_refused_if_only_a_partner_may_have_been_running():
    listings = {"data": parse("a:0:x"), "wal": parse("c:20:x")}
    with pytest.raises(FailedPrecondition, match=r"backup c .* may have been running"):
        match_before("data", 40 * 10**9, listings, BackupOwner(), 30 * 10**9)


def test_time_selects_no_backup_that_has_shrunk():
    good, small = parse("a:0 b:60")
    with pytest.raises(FailedPrecondition, match=r"backup b .* may be incomplete"):
        match_before("data", 99 * 10**9, {"data": [good, replace(small, shrunk_from="a")]}, BackupOwner(), 0)
