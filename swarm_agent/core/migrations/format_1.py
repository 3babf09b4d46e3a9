"""Converts log entries and snapshots of format 1 as they are read. Pure; the files are not rewritten.

Both formats have a feature level 1, so the level does not identify one. A log of format 1 starts with a group
named "founding", and its snapshots have their own first bytes. From there on, a retired level marks the
cluster record until a leader commits the group ``COMPLETION``. Managers therefore agree on where format 1
ends, whichever snapshot each of them starts from.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.spec.specs import NetworkCreate
from swarm_agent.core.objects.stored.records import AnyRecord, Cluster, Network
from swarm_agent.core.store.snapshots import MARK, DamagedSnapshot, SnapshotHeader, read_snapshot

COMPLETION = "migrate from format 1"
FRAMED_SNAPSHOT = MARK + b"\x02"  # later snapshot formats must skip this number
ARRAY_SNAPSHOT = b"\x93"  # first byte of [index, rows, now], written at level 1

_FIRST_GROUP = "founding"
_MARKER_LEVEL = 3

Row = dict[str, Any]


def is_format_1(cluster: Cluster | None) -> bool:
    return cluster is not None and cluster.feature_level == _MARKER_LEVEL


def convert_level(level: int) -> int:
    """Levels 1 to 3 of format 1 are all part of the present level 1."""
    return 1 if level <= _MARKER_LEVEL else level


def convert_entry(data: bytes, cluster: Cluster | None) -> bytes:
    """Return a log entry in the present format. ``cluster``: as stored before the entry."""
    may_be_first = cluster is None and _FIRST_GROUP.encode() in data
    if not may_be_first and not is_format_1(cluster):
        return data
    entry = msgspec.msgpack.decode(data)
    for group in entry["groups"]:
        if group["key"] == _FIRST_GROUP or (cluster is not None and group["key"] != COMPLETION):
            for write in group["writes"]:
                if "record" in write:
                    _convert_row(write["record"])
    return msgspec.msgpack.encode(entry)


def read_array_snapshot(data: bytes) -> tuple[SnapshotHeader, Iterator[list[AnyRecord]]]:
    try:
        index, rows, now = msgspec.msgpack.decode(data, type=tuple[int, list[Row], int])
        return SnapshotHeader(index, now, len(rows)), iter([_convert_rows(rows)])
    except UNDECODABLE as err:
        raise DamagedSnapshot(f"the snapshot cannot be read: {err}") from err


def read_framed_snapshot(pieces: Iterable[bytes]) -> tuple[SnapshotHeader, Iterator[list[AnyRecord]]]:
    return read_snapshot(
        pieces,
        FRAMED_SNAPSHOT[-1],
        lambda frame: _convert_rows(msgspec.msgpack.decode(frame, type=list[Row])),
    )


def _convert_rows(rows: list[Row]) -> list[AnyRecord]:
    for row in rows:
        _convert_row(row)
    return msgspec.convert(rows, list[AnyRecord])


def _convert_row(row: Row) -> None:
    match row.get("kind"):
        case "cluster":
            row["feature_level"] = _MARKER_LEVEL
        case "node" if row.get("feature_level"):
            row["feature_level"] = convert_level(row["feature_level"])
        case "network" if row.get("subnet"):
            row["subnets"] = [{"subnet": row.pop("subnet"), "gateway": row.pop("gateway", "")}]
        case "secret" | "config":
            row["spec_version"] = row.get("version", 0)


def build_ingress() -> Network:
    """Return the ingress network, which format 1 showed with this id but did not store."""
    return Network(id="ingress", spec=NetworkCreate(name="ingress", driver="overlay", ingress=True))
