"""Prepares a manager's log and state after a restore or ``--force-new-cluster``."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from swarm_agent.core.ca.tokens import new_tokens
from swarm_agent.core.control.loop import Propose
from swarm_agent.core.manager.backup import Recovery
from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.records import AnyRecord, Cluster, JobStatus, Node, Service, Task
from swarm_agent.core.raft import Member
from swarm_agent.core.raft.core import ConfState, SnapshotMeta
from swarm_agent.core.raft.force_new_cluster import begin_from, stand_alone
from swarm_agent.core.raft.node import Begin
from swarm_agent.core.store import Group, Put, Store
from swarm_agent.core.store.snapshots import SnapshotView


def choose_log_start(me: Member, recovery: Recovery | None, *, alone: bool) -> Begin | None:
    if recovery is not None:
        return lambda log_, found: begin_from(log_, found, me, recovery.meta, recovery.pieces)
    return (lambda log_, found: stand_alone(log_, found, me)) if alone else None


def begin_rehearsal(state: Store, meta: SnapshotMeta, mode: str) -> tuple[SnapshotMeta, tuple[bytes, ...]]:
    """Return the first snapshot of a rehearsal. A later write would leave a moment without the mode."""
    former = tuple(replace(member, addr="") for member in (*meta.conf.members, *meta.conf.removed))
    view = SnapshotView(state.index, state.now, state.feature_level, _convert_rows(state, mode))
    return SnapshotMeta(meta.index, meta.term, ConfState((), former)), tuple(view)


def _convert_rows(state: Store, mode: str) -> Iterator[list[AnyRecord]]:
    """Yield the tables of a backup's state as a rehearsal begins with them."""
    scheduled = {one.id for one in state.services.all() if options(one.spec.labels).schedule is not None}
    for table in state.tables.values():
        rows = (row for row in table.all() if not (isinstance(row, Task) and row.service_id in scheduled))
        yield [_convert_row(row, mode, scheduled) for row in rows]


def _convert_row(row: AnyRecord, mode: str, scheduled: set[str]) -> AnyRecord:
    if isinstance(row, Cluster):
        return replace(row, rehearsal=mode)
    if isinstance(row, Service) and row.id in scheduled:  # its interrupted run must not continue
        return replace(row, job=JobStatus())
    if isinstance(row, Node):
        status, description = replace(row.status, addr=""), replace(row.description, addresses=())
        return replace(
            row, status=status, description=description, data_addr="", manager_addr="", rpc_addr=""
        )
    return row


async def unconfirm_keys(store: Store, propose: Propose) -> None:
    """Refuse the keys of identities until they are confirmed, because the state may lack a revocation."""
    for name in sorted(row.id for row in store.tables[Identity].all()):
        while (row := store.tables[Identity].get(name)) and row.keys:
            await propose((Group("identities", (Put(row.unconfirm_keys(), row.version),)),))


async def replace_join_tokens(store: Store, propose: Propose, bits: Callable[[int], int]) -> None:
    """Make new join tokens, because those of a backup may have been rotated after a leak."""
    while cluster := store.cluster:
        write = Put(replace(cluster, join_tokens=new_tokens(cluster.root_ca.digest, bits)), cluster.version)
        if (await propose((Group("cluster", (write,)),))).accepted[0]:
            return


async def extend_lineage(store: Store, propose: Propose, recovery: Recovery, now: int) -> None:
    """Distinguish the restored swarm's backups from those of its source, which may still be running."""
    while cluster := store.cluster:
        lineage = backup_choice.extend_lineage(
            cluster.lineage, recovery.meta.index, recovery.node.id, now, by_default=recovery.by_default
        )
        write = Put(replace(cluster, lineage=lineage), cluster.version)
        if (await propose((Group("cluster", (write,)),))).accepted[0]:
            return
