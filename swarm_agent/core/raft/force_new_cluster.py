"""Writes a single-member configuration by hand, after the majority or the whole cluster was lost for good.

There are two ways. ``stand_alone`` continues with this member's log. All of it counts as committed, because it includes every write that was
acknowledged by a majority with this member. ``begin_from`` writes a state from elsewhere (a backup) to an empty disk. Neither can tell whether
this is right: it is wrong while a majority is alive, and the caller has to know.

Both block: call them on the disk's worker.
"""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.raft.core import (
    ConfChange,
    ConfState,
    Entry,
    EntryKind,
    HardState,
    Member,
    SnapshotMeta,
)
from swarm_agent.core.raft.core.conf import decode_change, encode_change
from swarm_agent.core.raft.errors import MembershipRefused
from swarm_agent.core.raft.log import Log, Recovered


def stand_alone(store: Log, recovered: Recovered, me: Member) -> Recovered:
    """Durably remove all other members, which learn of it when they come back. ``me`` may have a new address."""
    snapshot = recovered.snapshot
    if snapshot is None and not recovered.entries:
        raise MembershipRefused(
            "this manager's log is empty, so it has no state to continue from. Use another manager, or "
            "recover from a backup"
        )
    conf = snapshot.conf if snapshot is not None else ConfState()
    covered = snapshot.index if snapshot is not None else 0
    for entry in recovered.entries:
        if entry.index > covered and entry.kind == EntryKind.CONF:
            conf = conf.apply(decode_change(entry.data))
    if me.raft_id in conf.removed_ids():
        raise MembershipRefused(
            "this manager was removed from its swarm: use one that was not, or recover from a backup"
        )
    changes = [] if conf.get(me.raft_id) == me else [ConfChange(me)]
    changes += [ConfChange(m, remove=True) for m in conf.members if m.raft_id != me.raft_id]
    last = recovered.entries[-1].index if recovered.entries else covered
    term = recovered.hard_state.term + 1
    entries = [
        Entry(last + n, term, EntryKind.CONF, encode_change(change)) for n, change in enumerate(changes, 1)
    ]
    state = HardState(term, me.raft_id, last + len(entries))
    store.append(state, entries)
    return Recovered(state, snapshot, recovered.snapshot_pieces, [*recovered.entries, *entries])


def begin_from(
    store: Log, recovered: Recovered, me: Member, meta: SnapshotMeta, pieces: Iterable[bytes]
) -> Recovered:
    """Begin a log after ``pieces``, the state at ``meta``, with ``me`` as the only member. All former members count as removed.

    The log continues at the index of ``meta``, because versions of rows are log indexes and must keep growing.
    """
    if not recovered.is_new:
        raise MembershipRefused("this host already has a Raft log: recover the backup on a host without one")
    former = tuple(m for m in (*meta.conf.members, *meta.conf.removed) if m.raft_id != me.raft_id)
    begin = SnapshotMeta(meta.index, meta.term, ConfState((me,), former))
    kept = tuple(pieces)
    for step in store.install_steps(begin, kept):
        while step():
            pass
    state = HardState(meta.term, 0, meta.index)
    store.append(state, ())
    return Recovered(state, begin, kept, [])
