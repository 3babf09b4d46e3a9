"""Reads the logs and snapshots of every release. Pure.

A replay must accept exactly what was accepted when the entry was committed, or it would lose objects without
an error. The stored level therefore selects the rules, and no rule here is ever deleted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain

from swarm_agent.core.migrations import format_1
from swarm_agent.core.objects.stored.records import AnyRecord, Cluster
from swarm_agent.core.store.replay import ApplyRules, StateReader
from swarm_agent.core.store.snapshots import SnapshotHeader

_REFERENCES_LEVEL = 4
_FORMAT_1 = ApplyRules(checks_uniqueness=False, checks_references=False, keeps_content_spec_version=False)
_WITHOUT_REFERENCES = ApplyRules(checks_references=False)


class AnyReleaseReader(StateReader):
    def read_level(self, stored: int) -> int:
        return format_1.convert_level(stored)

    def read_entry(self, data: bytes, cluster: Cluster | None) -> bytes:
        return format_1.convert_entry(data, cluster)

    def read_snapshot(self, pieces: Iterable[bytes]) -> tuple[SnapshotHeader, Iterator[list[AnyRecord]]]:
        rest, start = iter(pieces), b""
        while len(start) < len(format_1.FRAMED_SNAPSHOT) and (piece := next(rest, None)) is not None:
            start += piece
        if start.startswith(format_1.ARRAY_SNAPSHOT):
            return format_1.read_array_snapshot(b"".join((start, *rest)))
        if start.startswith(format_1.FRAMED_SNAPSHOT):
            return format_1.read_framed_snapshot(chain((start,), rest))
        return super().read_snapshot(chain((start,), rest))

    def get_rules(self, cluster: Cluster | None) -> ApplyRules:
        if format_1.is_format_1(cluster):
            return _FORMAT_1
        if cluster is None or cluster.feature_level < _REFERENCES_LEVEL:
            return _WITHOUT_REFERENCES
        return super().get_rules(cluster)
