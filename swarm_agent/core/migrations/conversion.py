"""Converts the rows that earlier releases wrote, through the log, before a leader does anything else.

1. A swarm whose upgrade is complete has only converted rows, so nothing happens there.
2. All writes are decided before the first one is proposed. A conversion that raises changes nothing.
3. Below the previous level, the first entry raises the swarm to it, even if a manager is absent. One of
   an earlier release stops at that entry, and so never drops a field that it does not know. The entry also
   stores a marker, which keeps the API of every manager closed until the last entry deletes it.
4. The rows follow in batches. Each leader decides again from the rows, and so continues an interrupted run.

Managers never rewrite their own files instead, because their logs end at different entries.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from swarm_agent.core.control.loop import Propose
from swarm_agent.core.migrations import format_1
from swarm_agent.core.objects import features
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.stored.records import Cluster, GroupPart
from swarm_agent.core.store import Delete, Group, PendingView, Put, Store
from swarm_agent.core.store.store import CONVERSION_MARKER
from swarm_agent.core.store.uniqueness import ingress_network

log = logging.getLogger(__name__)

BATCH_BYTES = 512 << 10
_KEY = "conversion"


class RowConversion(NamedTuple):
    """``convert(view, row, now)`` returns a row of this kind in its present form. It is pure.

    It returns an equal row for its own result, and for any row that the running code writes. It sets only
    fields that the previous release knows. ``view`` has the results of the conversions before it.
    """

    kind: type[Record]
    convert: Callable[[Any, Any, int], Any]
    is_below_previous: bool = False  # it would misread the rows of the previous release and of this one


def list_writes(conversions: Sequence[RowConversion], store: Store, now: int) -> list[Put]:
    """Return a write for each row in an old form, in the order in which the conversions name their kinds."""
    if features.is_upgraded(store.feature_level):
        return []
    conversions = [one for one in conversions if store.awaits_conversion or not one.is_below_previous]
    view, writes = PendingView(store), []
    for kind in dict.fromkeys(one.kind for one in conversions):
        steps = [one.convert for one in conversions if one.kind is kind]
        for stored in store.tables[kind].all():
            row = stored
            for convert in steps:
                row = convert(view, row, now)
            if row != stored:
                view.put(row)
                writes.append(Put(row, stored.version))
    return writes


def split_batches(writes: Iterable[Put]) -> Iterator[tuple[Group, ...]]:
    """Yield the groups of each entry. A large row is alone in its entry, so that a stack can be staged."""
    batch: list[Group] = []
    used = 0
    for write in writes:
        size = len(msgspec.msgpack.encode(write))
        if batch and used + size > BATCH_BYTES:
            yield tuple(batch)
            batch, used = [], 0
        batch.append(Group(_KEY, (write,)))
        used += size
    if batch:
        yield tuple(batch)


def build_first_group(store: Store, cluster: Cluster) -> Group:
    """Return the writes of rule 3. Format 1 cannot decode the marker, so its managers stop at it too."""
    raised = msgspec.structs.replace(cluster, feature_level=features.PREVIOUS)
    writes = (Put(raised, cluster.version), Put(GroupPart(id=CONVERSION_MARKER, data=b""), 0))
    if not format_1.is_format_1(cluster):
        return Group(_KEY, writes)
    ingress = () if ingress_network(store.networks) else (Put(format_1.build_ingress(), 0),)
    return Group(format_1.COMPLETION, (*writes, *ingress))


async def convert_state(
    conversions: Sequence[RowConversion], store: Store, propose: Propose, now: int
) -> None:
    """Return once every row is converted.

    Raises:
        SwarmError: a write was rejected, or this manager no longer leads. Another call continues.
    """
    cluster, level = store.cluster, store.feature_level
    if cluster is None:
        return
    writes = list_writes(conversions, store, now)
    if level < features.PREVIOUS:
        await _commit(propose, (build_first_group(store, cluster),))
        log.info(
            "raised the swarm from feature level %d to %d, to convert its state", level, features.PREVIOUS
        )
    for groups in split_batches(writes):
        await _commit(propose, groups)
    if marker := store.tables[GroupPart].get(CONVERSION_MARKER):
        await _commit(propose, (Group(_KEY, (Delete("grouppart", marker.id, marker.version),)),))
    if writes or marker:
        log.info("converted the swarm's state: rewrote %d records of earlier releases", len(writes))


async def _commit(propose: Propose, groups: tuple[Group, ...]) -> None:
    if not all((await propose(groups)).accepted):
        raise Unavailable("a record has changed while the swarm's state was being converted")
