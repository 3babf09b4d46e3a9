"""Finds the events that get one message each, unlike problems, which last. Pure.

1. A failover that has succeeded, with the writes that it has lost.
2. The return of its services, once each has steady tasks. A stopped service or a job is no evidence.
3. The undoing of a failover whose tasks could not start.
4. Each container that a node has killed because its lease had expired.

Failovers count for ``MEMORY``, and only from when notifications were set up.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from swarm_agent.core.objects.findings import Finding
from swarm_agent.core.objects.spec.defaults import HOUR
from swarm_agent.core.objects.stored.notification_records import MessageKind
from swarm_agent.core.objects.stored.volume_records import VolumeOperation
from swarm_agent.core.store import Store
from swarm_agent.data.departures.losses import format_time
from swarm_agent.data.map import data_map, managed
from swarm_agent.shared.durations import duration_text
from swarm_agent.stacks.deployments import service_state

MEMORY = 24 * HOUR


class SwarmEvent(NamedTuple):
    """``word`` begins the title. Mutes and silences apply only to an event that has a ``finding``."""

    key: str
    kind: MessageKind
    word: str
    headline: str
    details: tuple[str, ...] = ()
    finding: Finding | None = None


def list_events(store: Store, findings: Iterable[Finding], now: int) -> Iterator[SwarmEvent]:
    if store.notifications is None:
        return
    for one in findings:
        if one.code == "LEASE_EXPIRED":
            details = (f"Impact: {one.means}", f"Fix: {one.do}")
            yield SwarmEvent(one.key, "warning", "Killed", f"{one.node}: {one.what}", details, one)
    since = max(store.notifications.created_at, now - MEMORY)
    failovers: dict[str, dict[str, VolumeOperation]] = {}
    for volume in sorted(store.volumes.all(), key=lambda one: one.id):
        if (result := volume.results.get("failover")) and not result.error and result.finished_at > since:
            failovers.setdefault(result.id, {})[volume.id] = result
    for id_, results in failovers.items():
        yield _describe_failover(store, id_, results)
        if serving := _list_serving(store, results, now):
            headline = f"{', '.join(serving)}, after the failover of {', '.join(results)}"
            yield SwarmEvent(f"return {id_}", "success", "Running again", headline)


def _describe_failover(store: Store, id_: str, results: dict[str, VolumeOperation]) -> SwarmEvent:
    """``results``: by volume. The loss comes first, because a title can be cut."""
    result = max(results.values(), key=lambda one: one.snapshot)
    kept = ", ".join(name for name, one in results.items() if one.snapshot)
    emptied = ", ".join(name for name, one in results.items() if not one.snapshot)
    loss = f"up to {duration_text(result.loss)} of writes" if result.loss else "no writes"
    host, how = managed.get_hostname(store, result.target), "automatic" if result.automatic else "requested"
    ended, taken = format_time(result.finished_at), format_time(result.snapshot)
    details = [f"The {how} failover ended at {ended}, and took the standby's snapshot of {taken}."]
    if result.loss:
        details.append("The former node may still have the lost writes: see swarmctl doctor when it is back.")
    headline = f"{host} has taken over, and lacks {loss} of {kept}"
    if any(one.may_lose_more for one in results.values()):
        headline += " (more if the former node was only cut off)"
    if emptied:
        headline += f", and all data of {emptied} (no standby)"
    kind: MessageKind = "warning" if result.loss or emptied else "info"
    return SwarmEvent(f"failover {id_}", kind, "Failover", headline, tuple(details))


def _list_serving(store: Store, volumes: Iterable[str], now: int) -> list[str]:
    """Return the services that have to run with these volumes, if all of them do."""
    names = []
    for service in {
        one.service.id: one.service for one in data_map.list_group_users(store, volumes)
    }.values():
        state = service_state.classify_service(store, service, now)
        if service.job is None and state.desired > state.resting:
            if not service_state.is_serving(store, service, state, now):
                return []
            names.append(service.spec.name or "")
    return sorted(names)
