"""The dashboard's page of volumes."""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple
from weakref import WeakKeyDictionary

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import Request, Response
from swarm_agent.core.objects.findings import Finding
from swarm_agent.core.store import Store
from swarm_agent.data.api.volume_views import SwarmVolumeView, VolumeBackupView, VolumeCopyView
from swarm_agent.data.api.volumes import load_volumes
from swarm_agent.data.backups.api.state_backup_views import show_state_backup
from swarm_agent.diagnostics.api.dashboard.serving import answered_with_a_page, headed
from swarm_agent.diagnostics.dashboard.layout import age, filter_rows, render
from swarm_agent.diagnostics.dashboard.status import get_volume
from swarm_agent.diagnostics.views.overview import SwarmFacts

SIZES_FRESH_S = 300.0  # measuring walks every volume, and a live page reloads up to twice a second


@dataclass
class _Sizes:
    expires: float = -math.inf
    by_copy: dict[tuple[str, str], int] = field(default_factory=dict)  # volume and node id


class VolumeRow(NamedTuple):
    volume: SwarmVolumeView
    state: str
    nodes: list[str]
    services: list[str]
    size: int | None
    others: list[str]
    backup_age: str
    verified_age: str
    problems: list[str]


_sizes: WeakKeyDictionary[Store, _Sizes] = WeakKeyDictionary()


@answered_with_a_page
async def volumes(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    rows = await load_rows(backend, facts)
    query = request.query.get("q", "")
    shown, notice = filter_rows(
        rows,
        query,
        lambda r: (r.volume.name, r.state, *r.nodes, *r.services, *r.others),
        lambda r: not r.problems and r.state != "unavailable",
    )
    values = {"rows": shown, "total": len(rows), "unhealthy": sum(bool(row.problems) for row in rows)}
    values["unavailable"] = sum(row.state == "unavailable" for row in rows)
    values["state_backup"] = show_state_backup(backend.store, facts.at)
    return headed(await asyncio.to_thread(render, "volumes", facts, notice=notice, query=query, **values))


async def load_rows(backend: Reader, facts: SwarmFacts) -> list[VolumeRow]:
    """Return a row for each volume. An unused kept copy appears only in the row of its original."""
    store, clock = backend.store, asyncio.get_running_loop().time()
    sizes = _sizes.setdefault(store, _Sizes())
    if measure := clock >= sizes.expires:
        sizes.expires = clock + SIZES_FRESH_S
    found = await load_volumes(backend, sizes=measure)
    if measure:
        sizes.by_copy = {(v.name, c.node_id): c.size for v in found for c in v.copies if c.size is not None}
    problems: dict[str, list[Finding]] = {}
    for finding in facts.troubles:
        problems.setdefault(get_volume(finding), []).append(finding)
    kept = {copy.name for volume in found for copy in volume.kept if copy.name != volume.name}
    rows = (_build_row(volume, sizes, problems.get(volume.name, []), facts) for volume in found)
    return [row for row in rows if row.services or row.problems or row.volume.name not in kept]


def _build_row(
    volume: SwarmVolumeView, sizes: _Sizes, problems: list[Finding], facts: SwarmFacts
) -> VolumeRow:
    main = [copy for copy in volume.copies if copy.state == "current" or copy.node_id == volume.owner_id]
    if not main and not volume.owner:
        main = volume.copies
    measured = [sizes.by_copy[key] for copy in main if (key := (volume.name, copy.node_id)) in sizes.by_copy]
    claimed = (claim.service for claim in volume.claims if claim.former is not True)
    services = sorted({*(name for c in main for name in c.services), *claimed})
    down = {node.id for node in facts.nodes if node.state == "down"}
    faults = {one.code for one in problems} - {"VOLUME_COPY_DIVERGED"}  # that is about another copy
    if volume.operation:
        state = "updating"
    elif all(copy.node_id in down for copy in main) or (volume.owner and not volume.owner_available):
        state = "unavailable"
    elif faults - {"DATA_NOT_BACKED_UP"}:
        state = "degraded"
    elif not services:
        state = "no service"
    elif volume.last_backup and not faults:
        state = "healthy"
    else:
        state = "never backed up" if volume.backup else "no backup"
    return VolumeRow(
        volume,
        state,
        [volume.owner] if volume.owner else [copy.node for copy in main],
        services,
        sum(measured) if measured else None,
        _describe_others(volume, main),
        _format_age(volume.last_backup, facts),
        _format_age(volume.backup_health.verified if volume.backup_health else None, facts),
        [one.what for one in problems],
    )


def _format_age(backup: VolumeBackupView | None, facts: SwarmFacts) -> str:
    return age(int(datetime.fromisoformat(backup.at).timestamp() * 1e9), facts.at) if backup else ""


def _describe_others(volume: SwarmVolumeView, main: list[VolumeCopyView]) -> list[str]:
    lines = []
    for standby in volume.standbys:
        lag = "no snapshot yet" if standby.lag_seconds is None else f"{standby.lag_seconds:.0f} s behind"
        lines.append(f"{standby.node}: standby, {lag}")
    for kept in volume.kept:
        name = f" as {kept.name}" if kept.name and kept.name != volume.name else ""
        lines.append(f"{kept.node}: kept{name}, {kept.reason}")
    listed = {c.node_id for c in main} | {c.node_id for c in volume.kept if c.name == volume.name}
    return lines + [f"{copy.node}: {copy.state}" for copy in volume.copies if copy.node_id not in listed]
