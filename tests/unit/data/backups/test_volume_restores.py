"""The choice of backups for the volumes of a task."""

import pytest

from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.data.backups.restore.restores import match_backups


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
