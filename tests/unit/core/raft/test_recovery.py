"""A member that continues alone, after the majority or the whole cluster was lost."""

from __future__ import annotations

import random

import pytest

from swarm_agent.core.raft import MembershipRefused
from swarm_agent.core.raft.core import (
    ConfChange,
    ConfState,
    Core,
    CoreSettings,
    Entry,
    EntryKind,
    HardState,
    Member,
    SnapshotMeta,
)
from swarm_agent.core.raft.core.conf import encode_change
from swarm_agent.core.raft.force_new_cluster import begin_from, stand_alone
from swarm_agent.core.raft.log import Log, Owner
from tests.lib.fake_disk import FakeDisk
from tests.lib.raft_cores import members

OWNER = Owner("c", "n2", 2)
ME = Member(2, "n2", "a2")


def open_log(disk):
    return Log.open(disk.open(), OWNER)


def make_disk(*changes, snapshot=0):
    """Return the disk of a log in term 4 with these changes, of which the snapshot covers the first."""
    disk = FakeDisk(random.Random(0))
    log, _ = open_log(disk)
    entries = [Entry(n, 4, EntryKind.CONF, encode_change(change)) for n, change in enumerate(changes, 1)]
    log.append(HardState(4, 1, snapshot), [*entries, Entry(len(entries) + 1, 4, EntryKind.DATA, b"x")])
    if snapshot:
        meta = SnapshotMeta(snapshot, 4, ConfState(tuple(change.member for change in changes[:snapshot])))
        for step in log.snapshot_steps(meta, [b"state"], keep_from=1):
            while step():
                pass
    return disk


def restart(disk, returned):
    """Return the core after a power cut, which must leave what the recovery has returned."""
    disk.crash(keep=0)
    _, found = open_log(disk)
    assert found == returned
    options = {"hard_state": found.hard_state, "snapshot": found.snapshot, "entries": found.entries}
    return Core(CoreSettings(2), random.Random(0), **options)


@pytest.mark.parametrize("snapshot", [0, 2])
@pytest.mark.parametrize(("me", "last"), [(ME, 6), (Member(2, "n2", "elsewhere"), 7)])
def test_member_commits_its_whole_log_and_removes_the_others(snapshot, me, last):
    disk = make_disk(*map(ConfChange, members(1, 2, 3).members), snapshot=snapshot)
    core = restart(disk, stand_alone(*open_log(disk), me))
    assert (core.conf.members, core.conf.removed_ids()) == ((me,), {1, 3})
    assert (core.hard_state, core.log.last_index) == (HardState(5, 2, last), last)


def test_removed_member_and_empty_log_are_refused():
    disk = make_disk(*map(ConfChange, members(1, 2).members), ConfChange(ME, remove=True))
    with pytest.raises(MembershipRefused, match="was removed"):
        stand_alone(*open_log(disk), ME)
    with pytest.raises(MembershipRefused, match="log is empty"):
        stand_alone(*open_log(FakeDisk(random.Random(0))), ME)


def test_backup_continues_at_its_index_on_an_empty_disk():
    disk = FakeDisk(random.Random(0))
    meta = SnapshotMeta(70, 4, members(1, 2, 3, 4).apply(ConfChange(Member(4, "", ""), remove=True)))
    recovered = begin_from(*open_log(disk), ME, meta, iter([b"a", b"b"]))
    core = restart(disk, recovered)
    assert (core.conf.members, core.conf.removed_ids()) == ((ME,), {1, 3, 4})
    assert (core.hard_state, recovered.snapshot_pieces) == (HardState(4, 0, 70), (b"a", b"b"))
    with pytest.raises(MembershipRefused, match="a Raft log"):
        begin_from(*open_log(disk), ME, meta, [])
