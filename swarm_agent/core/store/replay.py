"""How a store reads entries and snapshots. Pure.

These are the rules of the present form. ``core.migrations.replay`` overrides them for what earlier releases
stored, so a store that opens a log or a backup gets those from the wiring.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from swarm_agent.core.objects.stored.records import AnyRecord, Cluster
from swarm_agent.core.store.snapshots import SnapshotHeader, read_snapshot


class ApplyRules(NamedTuple):
    """What ``Store.apply`` does besides comparing versions."""

    checks_uniqueness: bool = True
    checks_references: bool = True
    keeps_content_spec_version: bool = True  # of a secret or config whose spec is unchanged


_ALL = ApplyRules()


class StateReader:
    """``cluster`` is always the record as it is stored before the entry."""

    def read_level(self, stored: int) -> int:
        """Return the feature level that a stored number stands for."""
        return stored

    def read_entry(self, data: bytes, cluster: Cluster | None) -> bytes:  # noqa: ARG002 - for subclasses
        return data

    def read_snapshot(self, pieces: Iterable[bytes]) -> tuple[SnapshotHeader, Iterator[list[AnyRecord]]]:
        return read_snapshot(pieces)

    def get_rules(self, cluster: Cluster | None) -> ApplyRules:  # noqa: ARG002 - for subclasses
        return _ALL
