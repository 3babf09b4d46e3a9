"""Folds the findings that have one cause into an incident, for people to read. Pure.

1. A host's finding takes those that it has caused.
2. Otherwise, the findings of one code about the volumes of a group become one.
3. The missing tasks and routes of a service belong to the incident of its unavailable volume.
4. An outage takes the failures of the services that need what is down (``dependents``).

An incident is described when it is read, so its periods are current. Scripts, metrics, mutes and
notifications keep the single findings.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

import msgspec

from swarm_agent.core.control.orchestrator import dependencies
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.causes.redaction import redact
from swarm_agent.core.objects.findings import CRITICAL, SEVERITIES, Finding, Severity
from swarm_agent.core.objects.labels.http_routes import list_urls
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View, rehearsal
from swarm_agent.data.departures.losses import format_time
from swarm_agent.data.failover import owners
from swarm_agent.data.findings import failovers, managed_volumes
from swarm_agent.data.findings.failovers import DueFailover, format_period
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.operations import advice
from swarm_agent.diagnostics.findings import dependents, down_nodes
from swarm_agent.stacks.deployments.service_state import ServiceState, classify_service

MAX_ROWS = 4  # under one label
_UNAVAILABLE, _DIVERGED = "VOLUME_UNAVAILABLE", "VOLUME_COPY_DIVERGED"
_GROUP_CODES = (_UNAVAILABLE, _DIVERGED, "VOLUME_DRAIN_BLOCKED")
_BACKUP_CODES = ("VOLUME_BACKUP_FAILED", "VOLUME_BACKUP_OVERDUE", "VOLUME_BACKUP_MISSING")
_OUTAGE_CODES = ("SERVICE_SHORT", "ROUTE_UNAVAILABLE")
_STARTS = (StateReason.STARTING, StateReason.NOT_LISTENING, StateReason.NODE_LOST)

Lines = dict[str, list[str]]


class Incident(msgspec.Struct, frozen=True, rename="pascal"):
    """Findings with one cause. ``Findings`` has their keys, and ``Key`` is that of the cause.

    ``Severity``: of the worst one. ``Lines``: sentences by their label, such as Down, Next or To do.
    ``Down``: the names of the services that have no running task.
    """

    key: str
    code: str
    severity: Severity
    title: str
    lines: Lines
    findings: tuple[str, ...]
    down: tuple[str, ...] = ()


def list_incidents(view: View, findings: Sequence[Finding], now: int) -> Iterator[Incident]:
    """``findings``: those that are not muted, worst first. One that stands alone has no incident."""
    by_key, causes = {one.key: one for one in findings}, _find_causes(view, findings)
    members: defaultdict[str, list[Finding]] = defaultdict(list)
    for one in findings:
        members[causes.get(one.key, one.key)].append(one)
    alone = [one for one in findings if one.code in dependents.CODES and one.key not in causes]
    narrator = _Narrator(view, now, alone)
    for key, found in members.items():
        if incident := narrator.describe(by_key[key], found):
            yield incident


def _get_volume(view: View, one: Finding) -> ManagedVolume | None:
    is_grouped = one.code in _GROUP_CODES or one.code in _BACKUP_CODES
    return view.volumes.get(one.entry.removeprefix("volume ")) if is_grouped else None


def _find_causes(view: View, findings: Sequence[Finding]) -> dict[str, str]:
    """Apply the rules above. Returns the key of each folded finding's cause."""
    roots = {one.key for one in findings if not one.caused_by}
    causes = {one.key: one.caused_by for one in findings if one.caused_by in roots}
    first: dict[tuple[str, str], str] = {}  # by code and group
    waiting: dict[str | None, str] = {}  # by service
    for one in findings:
        if (volume := _get_volume(view, one)) is None:
            continue
        if one.key not in causes:
            list_group = managed.list_backup_group if one.code in _BACKUP_CODES else data_map.list_group
            group = min(list_group(view, volume.id), default=volume.id)
            causes[one.key] = first.setdefault((one.code, group), one.key)
        for user in data_map.list_users(view, volume.id) if one.code == _UNAVAILABLE else ():
            waiting.setdefault(user.service.spec.name, causes[one.key])
    for one in findings:
        if one.code in _OUTAGE_CODES and one.service in waiting:
            causes.setdefault(one.key, waiting[one.service])
    return causes


def _limit(rows: list[str]) -> list[str]:
    rows = list(dict.fromkeys(rows))
    return rows if len(rows) <= MAX_ROWS else [*rows[: MAX_ROWS - 1], f"and {len(rows) - MAX_ROWS + 1} more"]


def _join(names: Sequence[str]) -> str:
    return " and ".join(names) if len(names) == 2 else join_names(names)


def _format_down(view: View, services: Sequence[Service], indirect: Sequence[Finding]) -> list[str]:
    """Return a row for each stack, with its services that are down and the URLs that clients cannot use."""
    down = {one.id: one for one in services}
    urls: defaultdict[str, list[str]] = defaultdict(list)
    for one in indirect:
        if (service := dependents.find_service(view, one)) is None:
            continue
        if one.code == dependents.FAILING:  # its other routes may work
            failing = (url for url in list_urls(service.spec.labels) if url in one.what.split())
            urls[service.spec.labels.get(STACK_LABEL, "")] += failing
        elif one.severity == CRITICAL:
            down[service.id] = service
    names: defaultdict[str, list[str]] = defaultdict(list)
    for service in sorted(down.values(), key=lambda one: one.spec.name or ""):
        stack = service.spec.labels.get(STACK_LABEL, "")
        names[stack].append((service.spec.name or "").removeprefix(f"{stack}_"))
        urls[stack] += list_urls(service.spec.labels)
    rows = []
    for stack, own in sorted(urls.items()):
        listed, sites = join_names(names[stack]), join_names(dict.fromkeys(own), 2)
        text = f"{listed} ({sites})" if listed and sites else listed or sites
        rows.append(f"{stack and f'{stack}: '}{text}")
    return rows or ["no service"]


def _format_others(found: Sequence[Finding]) -> list[str]:
    """Return a row for each code."""
    by_code: defaultdict[str, list[Finding]] = defaultdict(list)
    for one in found:
        by_code[one.code].append(one)
    return [
        f"{first.what} ({code}{f', and {len(more)} more' if more else ''})"
        for code, (first, *more) in by_code.items()
    ]


class _Narrator:
    """Describes incidents. It classifies each service once, however many hosts are down."""

    def __init__(self, view: View, now: int, alone: list[Finding]) -> None:
        """``alone``: findings without a cause. The first outage that explains one takes it."""
        self._view, self._now, self._alone = view, now, alone
        self._states: dict[str, ServiceState] = {}

    def describe(self, cause: Finding, found: list[Finding]) -> Incident | None:
        volumes = [volume for one in found if one.code == cause.code and (volume := self._get(one))]
        down: Sequence[Service] = ()
        indirect: list[Finding] = []
        if cause.code == _DIVERGED and volumes:
            title, lines = self._describe_copies(cause, volumes)
        elif len(found) == 1 and cause.code not in ("NODE_DOWN", _UNAVAILABLE):
            return None
        elif volumes and cause.code != _UNAVAILABLE:
            title, others = cause.what, join_names(one.id for one in volumes[1:])
            lines = {"Also": [f"{others}, of the same group"], "Impact": [cause.means], "To do": [cause.do]}
        else:
            lost = [volume for one in found if one.code == _UNAVAILABLE and (volume := self._get(one))]
            lost = [one for one in lost if one.lost_at or one.broken_at]  # not if its tasks fail to start
            down = self._list_down(cause, found, lost)
            indirect = self._take_consequences(cause, down)
            title = self._format_title(cause, lost)
            lines = self._describe_outage(cause, found, lost, down, indirect)
        found = [*found, *indirect]
        severity = min((one.severity for one in found), key=SEVERITIES.index)
        shown = {label: _limit(rows) for label, rows in lines.items() if rows}
        keys, names = tuple(one.key for one in found), tuple(one.spec.name or "" for one in down)
        return Incident(cause.key, cause.code, severity, title, shown, keys, names)

    def _take_consequences(self, cause: Finding, down: Sequence[Service]) -> list[Finding]:
        taken = dependents.select_consequences(self._view, self._alone, down, cause.since, self._now)
        keys = {one.key for one in taken}
        self._alone = [one for one in self._alone if one.key not in keys]
        return taken

    def _get(self, one: Finding) -> ManagedVolume | None:
        return _get_volume(self._view, one)

    def _classify(self, service: Service) -> ServiceState:
        if service.id not in self._states:
            self._states[service.id] = classify_service(self._view, service, self._now)
        return self._states[service.id]

    def _list_down(self, cause: Finding, found: list[Finding], lost: list[ManagedVolume]) -> list[Service]:
        """Return the affected services that have no running task. Their own findings come only later."""
        view = self._view
        ids = {user.service.id for user in data_map.list_group_users(view, [one.id for one in lost])}
        ids.update(
            s.id for one in found if one.service for s in view.services.by("name", one.service.lower())
        )
        if cause.code == "NODE_DOWN" and (node := down_nodes.find_node(view, cause)):
            ids.update(t.service_id for t in view.tasks.by("node", node.id) if not t.status.state.terminal)
        services = (one for one in map(view.services.get, ids) if one and not defaults.is_job(one.spec))
        states = ((one, self._classify(one)) for one in services if one.one_off is None)
        down = (one for one, state in states if not state.running and state.desired > state.resting)
        return sorted(down, key=lambda one: one.spec.name or "")

    def _format_title(self, cause: Finding, lost: list[ManagedVolume]) -> str:
        if cause.code == "NODE_DOWN" and (node := down_nodes.find_node(self._view, cause)):
            period = f" for {format_period(self._now - node.status.since)}" if node.status.since else ""
            state, reason = down_nodes.get_state(self._view, node), down_nodes.get_cause(node)
            return f"{cause.node} has been {state}{period}{reason and f' ({reason})'}"
        if cause.code == _UNAVAILABLE and lost:
            names = [one.id for one in lost]
            return f"the data of {failovers.name_data(self._view, names)} is unavailable"
        return f"{cause.node}: {cause.what}"

    def _describe_outage(
        self,
        cause: Finding,
        found: list[Finding],
        lost: list[ManagedVolume],
        down: Sequence[Service],
        indirect: list[Finding],
    ) -> Lines:
        view, now = self._view, self._now
        groups: defaultdict[str, list[ManagedVolume]] = defaultdict(list)
        for volume in lost:
            groups[min(data_map.list_group(view, volume.id))].append(volume)
        due: dict[str, DueFailover] = {}
        stuck: dict[str, list[ManagedVolume]] = {}
        for _, group in sorted(groups.items()):
            name = failovers.name_data(view, sorted(one.id for one in group))
            if failover := failovers.find_due(view, failovers.list_records(view, group[0].id), now):
                due[name] = failover
            else:
                stuck[name] = group
        users = {user.service.id for user in data_map.list_group_users(view, [one.id for one in lost])}
        is_host = cause.code != _UNAVAILABLE
        starting, pending = self._sort_others([one for one in down if is_host and one.id not in users])
        steps = _format_due(due)
        steps += [f"the data of {_join(list(stuck))} stays unavailable until you act"] if stuck else []
        bound = [one.spec.name or "" for one in down if one.spec.name in pending and self._awaits_data(one)]
        unfit = [name for name in pending if name not in bound]
        # A failover is planned only once a host that shuts down is gone.
        outlook = "" if cause.code == "NODE_SHUTTING_DOWN" else ", and do not fail over"
        steps += [f"the tasks of {_join(bound)} wait for their data{outlook}"] if bound else []
        steps += [f"no other node can run {_join(unfit)}"] if unfit else []
        steps += [f"new tasks of {join_names(starting)} are starting"] if starting else []
        steps += self._format_waits([one for one in down if one.id not in users])
        names = {one.spec.name for one in down}
        others = [one for one in found if one is not cause and not (lost and one.code == _UNAVAILABLE)]
        others = [one for one in others if one.code not in _OUTAGE_CODES or one.service not in names]
        others += (one for one in indirect if one.code != dependents.UNAVAILABLE)
        remedies = self._list_remedies(cause, list(stuck.values()), is_due=bool(due) and not pending)
        return {
            "Cause": [self._locate(lost[0])] if cause.code == _UNAVAILABLE and lost else [],
            "Down": _format_down(view, down, indirect),
            "Next": steps,
            "Also": _format_others(others),
            "To do": remedies
            + [
                f"to start {name} without its data instead, see swarmctl why {name}"
                for name in bound[:1]
                if outlook
            ]
            + [f"to see why it waits: swarmctl why {name}" for name in unfit[:1]],
        }

    def _format_waits(self, services: Sequence[Service]) -> list[str]:
        """Return a row for each service that waits for a dependency, naming that dependency."""
        return [
            f"{one.spec.name} {dependencies.unmet(self._view, one)}"
            for one in services
            if any(slot.reason == StateReason.DEPENDENCY for slot in self._classify(one).slots)
        ]

    def _locate(self, volume: ManagedVolume) -> str:
        if volume.lost_at:
            return managed.format_location(self._view, volume)
        return f"{volume.hostname} is broken ({owners.describe_fault(self._view, volume)})"

    def _awaits_data(self, service: Service) -> bool:
        reasons = (reason for slot in self._classify(service).slots for reason in slot.task.reasons)
        return any(reason.code == "volume" for reason in reasons)

    def _sort_others(self, services: Sequence[Service]) -> tuple[list[str], list[str]]:
        """Return the names of the services that start elsewhere, and of those that no node accepts."""
        reasons = {one.spec.name or "": {s.reason for s in self._classify(one).slots} for one in services}
        starting = [name for name, own in reasons.items() if not own.isdisjoint(_STARTS)]
        return starting, [name for name, own in reasons.items() if own == {StateReason.NO_NODE}]

    def _list_remedies(self, cause: Finding, stuck: list[list[ManagedVolume]], *, is_due: bool) -> list[str]:
        """The return of a host loses nothing, so it comes first, and restores are left to the manual."""
        view = self._view
        node = down_nodes.find_node(view, cause) if cause.code == "NODE_DOWN" else None
        if node is not None:
            first = down_nodes.list_remedies(view, node, is_due=is_due and not stuck)
        elif cause.code == _UNAVAILABLE:
            first = ["nothing"] if is_due and not stuck else []
        else:
            first = [cause.do]
        has_choice = cause.code != _UNAVAILABLE and not (node and rehearsal.is_production_node(view, node.id))
        volumes: list[ManagedVolume] = []
        for group in stuck:
            promotable = failovers.find_promotable(view, group)
            volumes += [promotable] if promotable else [] if has_choice else [v for v in group if v.lost_at]
        texts = (redact(advice.format_recovery(view, volume, self._now)) for volume in volumes)
        return [*first[:1], *(f"or: {text}" if has_choice else text for text in texts), *first[1:]] or [
            cause.do
        ]

    def _describe_copies(self, cause: Finding, volumes: list[ManagedVolume]) -> tuple[str, Lines]:
        view = self._view
        copies: defaultdict[str, list[str]] = defaultdict(list)
        for volume in sorted(volumes, key=lambda one: one.id):
            for copy in managed_volumes.list_diverged(view, volume):
                copies[copy.node_id].append(copy.name or f"snapshot {copy.id}")
        kept = [
            f"{join_names(dict.fromkeys(names))} on {managed.get_hostname(view, node_id)}"
            + (", which is down" if lost_node(view.nodes.get(node_id)) else "")
            for node_id, names in copies.items()
        ]
        lines = {"Kept": kept, "To do": cause.do.split("; ")}
        if (past := failovers.find_past(view, volumes[0])) is None:
            name = failovers.name_data(view, sorted(one.id for one in volumes))
            return f"a kept copy may have writes that the data of {name} lacks", lines
        title = f"{failovers.name_data(view, past.volumes)} failed over from {past.source} to {past.target}"
        at, has_period = past.result.finished_at, past.result.loss and past.loss.endswith(" of writes")
        diverged = (copy for volume in volumes for copy in managed_volumes.list_diverged(view, volume))
        hosts = sorted({managed.get_hostname(view, one.node_id) for one in diverged if past.is_after(one)})
        earlier = [f"that excludes the earlier writes in a copy on {join_names(hosts)}"] if hosts else []
        lost = past.loss + (f", made after {format_time(past.result.snapshot)}" if has_period else "")
        return title, {
            "When": [f"{format_time(at)} ({format_period(self._now - at)} ago)"],
            "Lost": [lost, *earlier],
            **lines,
        }


def _format_due(due: dict[str, DueFailover]) -> list[str]:
    """Return one sentence for the groups that fail over to the same host at the same time."""
    alike: defaultdict[DueFailover, list[str]] = defaultdict(list)
    for name, failover in due.items():
        alike[failover._replace(loss=0)].append(name)
    return [
        f"the data of {_join(names)} {shared._replace(loss=max(due[n].loss for n in names)).describe()}"
        for shared, names in alike.items()
    ]
