"""Explains why a service is not in its desired state, and lists the history of a slot. The reasons of waiting tasks are computed from the current
state of the nodes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control import first_health, impairment
from swarm_agent.core.control.admission import held_ingress
from swarm_agent.core.control.orchestrator import dependencies, global_, job_timeout, jobs, protection
from swarm_agent.core.control.orchestrator.restart import ended_at, has_exited, has_failed
from swarm_agent.core.control.orchestrator.retry import is_backing_off
from swarm_agent.core.control.orchestrator.update import get_rollback_reason, is_unfinished
from swarm_agent.core.control.orchestrator.upgrades import has_health_check
from swarm_agent.core.control.scheduler.feasibility import demand_of, preferences_of
from swarm_agent.core.control.scheduler.rejections import (
    ADDRESS,
    ALLOCATION,
    Explanation,
    explain,
    refusal_of,
)
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.slot_states import StateReason, count_failures, list_current_run
from swarm_agent.core.control.tasks import at_work, draining, live, lost_node, moved_from, runs_under_lease
from swarm_agent.core.control.work_queue import Quarantine
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.databases.directories import is_server
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.findings import Finding
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.conditions import NodeCondition, get_effect
from swarm_agent.core.objects.stored.records import Node, Reason, Service, Task
from swarm_agent.core.objects.timetable import Timetable
from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL
from swarm_agent.core.store import View, rehearsal
from swarm_agent.data.findings import managed_volumes, volumes
from swarm_agent.data.map import claims, task_data
from swarm_agent.data.placement import single_writer
from swarm_agent.data.placement.volume_affinity import choose_node
from swarm_agent.diagnostics.findings import autoscaling
from swarm_agent.shared.durations import duration_text
from swarm_agent.stacks.deployments.service_state import (
    ServiceState,
    classify_service,
    find_culprit,
)
from swarm_agent.stacks.planning.update_forecast import describe_obstacle


class TaskReport(NamedTuple):
    """Why a task is not simply running."""

    task: Task
    reasons: tuple[Reason, ...]
    notes: tuple[str, ...]


class ServiceReport(NamedTuple):
    """Notes about a service, and about each of its tasks that is not simply running."""

    notes: tuple[str, ...]
    tasks: tuple[TaskReport, ...]
    reason: StateReason
    culprit: Task | None  # whose log may show the cause


class HistoryEntry(NamedTuple):
    task: Task
    revision: int
    image: str
    text: str


def standing(
    view: View, usage: ClusterUsage, service: Service, now: int, quarantine: Quarantine | None = None
) -> ServiceReport:
    """Explain a service. ``now``: nanoseconds. Checks every node for each revision with waiting tasks."""
    tasks = sorted(view.tasks.by("service", service.id), key=lambda t: (str(t.slot_key), t.created_at))
    told = []
    seen: dict[tuple[str, str, str], Explanation] = {}
    for task in tasks:
        status = task.status
        settled = status.state == TaskState.RUNNING and not count_failures(view, task, now)
        if not live(task) or (settled and not (task.reasons or status.err or _get_detail(task))):
            continue
        if task.status.state == TaskState.COMPLETE:
            continue
        found = _explained(view, usage, service, task, seen)
        notes = _task(view, task, now) + _describe_reboot(view, service, task, now)
        notes += _describe_start(service, task)
        if found is not None and found.fits:
            notes.append(f"{found.fits} node{'' if found.fits == 1 else 's'} would accept it now")
        elif found is not None:
            notes += _separate_rejections(found)
        told.append(TaskReport(task, task.reasons if found is None else found.reasons, tuple(notes)))
    state = classify_service(view, service, now)
    halted = f"the service is stopped until the next deployment, or until you run swarmctl start {service.spec.name}"
    notes = [halted] if service.stopped_at else _service(view, service, state, tasks, now)
    unplaced = service.update_status is not None and any(live(t) and not t.node_id for t in tasks)
    if (unplaced or is_unfinished(service)) and (obstacle := describe_obstacle(view, usage, service)):
        notes.append(obstacle)
    notes += [
        f"node {node.description.hostname or node.id} has the condition {one.type}: {one.message}"
        for node, one in _list_conditions(view, usage, service, tasks)
    ]
    notes += _list_holds(view, tasks, now)
    notes += _list_awaited_work(view, service, tasks, now)
    notes += _offer_retry(service, state, tasks, now)
    if quarantine is not None:
        rest = max(0, quarantine.until - now) // defaults.SECOND * defaults.SECOND
        notes.insert(
            0,
            f"reconciliation is paused for another {duration_text(rest)} after an internal error. "
            f"The leader's log has the traceback of {quarantine.error}",
        )
    return ServiceReport(tuple(notes), tuple(told), state.reason, find_culprit(view, service, state))


def _list_awaited_work(view: View, service: Service, tasks: list[Task], now: int) -> list[str]:
    """Name the protected work for which a change of the service, or a drain of its nodes, waits."""
    found = list(protection.list_awaited(view, service, now))
    if drained := {t.node_id for t in tasks if at_work(t) and draining(view.nodes.get(t.node_id))}:
        own = protection.list_work(view, service, now)
        found += (work for work in own if work.task.node_id in drained)
        found += protection.list_dependent_work(view, service, now)
    by_service = {work.task.service_id: work for work in found}
    return [protection.describe_wait(view, work) for work in by_service.values()]


def select_findings(
    view: View, usage: ClusterUsage, service: Service, findings: Sequence[Finding]
) -> list[Finding]:
    """Return those of a service, their causes, and the conditions of the nodes that matter to it, in order."""
    tasks = list(view.tasks.by("service", service.id))
    conditions = {
        (get_effect(one).code, node.description.hostname or node.id)
        for node, one in _list_conditions(view, usage, service, tasks)
    }
    name = service.spec.name
    causes = {one.caused_by for one in findings if one.service == name and one.caused_by}
    connected = _list_connected_hosts(view, tasks)
    return [
        one
        for one in findings
        if one.service == name
        or one.key in causes
        or (one.code, one.node) in conditions
        or (one.code in ("PATH_BLOCKED", "TUNNEL_CLOSED") and connected.intersection(one.hosts))
    ]


def _list_connected_hosts(view: View, tasks: Iterable[Task]) -> set[str]:
    """Return the hosts of the tasks that depend on the tunnels, through a network, a port or a route."""
    hosts = set()
    for task in filter(at_work, tasks):
        node, revision = view.nodes.get(task.node_id), view.revisions.get(task.revision_id)
        if node and revision and (revision.networks or revision.endpoint.ports or revision.http_port):
            hosts.add(node.description.hostname or node.id)
    return hosts


def drop_repeated(notes: Iterable[str], findings: Sequence[Finding]) -> list[str]:
    """Leave out the notes that a finding already states."""
    return [note for note in notes if not any(note in f.what or f.what in note for f in findings)]


def _explained(
    view: View,
    usage: ClusterUsage,
    service: Service,
    task: Task,
    seen: dict[tuple[str, str, str], Explanation],
) -> Explanation | None:
    """Why no node accepts a task now; None if it does not wait for a node.

    The reasons stored with the task are only updated when the counts change, so the nearest miss may be outdated there.
    """
    revision = view.revisions.get(task.revision_id)
    if revision is None or task.node_id or not task.reasons or task.reasons[0].code in (ADDRESS, ALLOCATION):
        return None
    if task.reasons[0].code == rehearsal.REASON:
        return Explanation(0, task.reasons)
    replaced = moved_from(view, task)
    key = (task.revision_id, "" if replaced is None else replaced.node_id, task.preset)
    if any(reason.code == "volume" for reason in task.reasons):
        # Its reason may be another writer, which only the scheduler finds.
        if is_server(service) or single_writer.list_blocking(view, task):
            return Explanation(0, task.reasons)
        preferences = preferences_of(revision, service, view, usage, key[1])
        if wait := choose_node(view, usage, task, demand_of(revision, view), preferences).wait:
            return Explanation(0, wait)
    if key not in seen:
        seen[key] = explain(view, usage, revision, service, key[1], key[2])
    return seen[key]


def _separate_rejections(found: Explanation) -> list[str]:
    """Separate excluded nodes from those that lack room, unless the reasons are all of one kind."""
    counts = [(one.code, one.nodes) for one in found.reasons]
    if not found.excluded or counts == [(one.code, one.nodes) for one in found.excluded]:
        return []
    kinds = (("excluded", found.excluded), ("eligible, but without room", found.lacking_room))
    return [f"{kind}: {'; '.join(one.text for one in reasons)}" for kind, reasons in kinds if reasons]


def _describe_update(
    service: Service, state: ServiceState, failed: list[Task]
) -> tuple[list[str], Task | None]:
    """Return the notes about the last update, and the task whose failure explains them."""
    status = service.update_status
    if status is None or state.update is None:
        return [], None
    if state.update != StateReason.ROLLED_BACK:
        last = _newest(failed) if state.update != StateReason.UPDATING else None
        return [f"{status.state}: {status.message}"], last
    if reason := get_rollback_reason(status):
        return [f"the last update was rolled back because {reason}"], None
    last = _newest([t for t in failed if t.revision_id != service.revision_id])
    return (["the last update was rolled back"] if last is not None else []), last


def _service(view: View, service: Service, state: ServiceState, tasks: list[Task], now: int) -> list[str]:
    failed = [t for t in list_current_run(service, tasks) if has_failed(t)]
    out, last = _describe_update(service, state, failed)
    waits = dependencies.unmet(view, service)
    if waits:
        out.append(waits)
        failure = dependencies.describe_failure(view, service)
        if failure and not any(failure in note for note in out):
            out.append(failure)
    out += held_ingress(view, service)
    out += first_health.list_notes(view, service)
    out += volumes.list_warnings(view, service) + volumes.list_overlaps(service)
    out += managed_volumes.list_notes(view, service, now)
    alive = [t for t in tasks if at_work(t)]
    if defaults.is_job(service.spec):
        out += _job(service, state, now)
        last = last or state.failure
    elif defaults.is_global(service.spec):
        if not alive and next(global_.slot_keys(view, service), None) is None:
            out.append("no eligible node: none is active and meets its constraints")
    else:
        wanted = defaults.replicas(service.spec)
        given_up = sum(slot.reason in (StateReason.GIVEN_UP, StateReason.COMPLETED) for slot in state.slots)
        if given_up:
            out.append(
                f"{given_up} of {wanted} slots will not be restarted, because the restart policy does not allow it"
            )
            last = last or _newest(failed)
        if not alive and not wanted:
            out.append("the service is scaled to 0 replicas")
    if last is not None:
        out.append(f"the last failure was {_failure(view, last, now)}")
    out += autoscaling.list_notes(service, now)
    if service.rebalancing:
        out.append(f"it is being rebalanced, {service.rebalancing} tasks at a time")
    return out


def _newest(ended: list[Task]) -> Task | None:
    return max(ended, key=ended_at, default=None)


def _failure(view: View, task: Task, now: int) -> str:
    """Return when, where and how a task ended: ``40s ago on host1, with "task: non-zero exit (3)"``."""
    ago = max(0, now - ended_at(task)) // defaults.SECOND * defaults.SECOND
    node = view.nodes.get(task.node_id)
    where = (node.description.hostname if node is not None else "") or task.node_id
    return f'{duration_text(ago)} ago on {where}, with "{task.status.err or task.status.message}"'


def _job(service: Service, state: ServiceState, now: int) -> list[str]:
    out = []
    wanted = options(service.spec.labels).schedule
    job = service.job
    if wanted is not None and wanted.manual:
        out.append(f"the job runs only on request. To start it, run swarmctl run {service.spec.name}")
    elif wanted is not None and job is not None:
        due = Timetable.parse(wanted.cron, wanted.timezone).after(max(job.due, now))
        rest = max(0, due - now) // defaults.SECOND * defaults.SECOND
        out.append(f"next run in {duration_text(rest)} (schedule {wanted.cron!r}, {wanted.timezone})")
        if job.skipped:
            out.append(f"{job.skipped} runs were skipped because the previous one was still running")
    if jobs.waits_for_its_time(service):
        return out
    iteration = job.iteration if job is not None else 0
    if not defaults.is_global(service.spec):
        out.append(f"{state.resting} of {state.desired} tasks completed in run {iteration}")
    lost = sum(slot.reason == StateReason.GIVEN_UP for slot in state.slots)
    if lost:
        count, pronoun = ("1 task", "it") if lost == 1 else (f"{lost} tasks", "they")
        cause = f"{pronoun} failed and the restart policy allows no further attempt"
        if any(slot.task and job_timeout.has_timed_out(slot.task) for slot in state.slots):
            cause = "the run has exceeded its time limit"
        out.append(f"{count} will not be restarted: {cause}")
        out.append(f"to run the job again, run swarmctl run {service.spec.name}")
    return out


def _get_detail(task: Task) -> str:
    return decoder.split_task_message(task.status.message)[1]


def _task(view: View, task: Task, now: int) -> list[str]:
    out = []
    if task.status.state == TaskState.RUNNING and (detail := _get_detail(task)):
        out.append(detail)
    if is_backing_off(task, now):
        rest = (task.start_after - now) // defaults.SECOND * defaults.SECOND
        out.append(f"restart back-off: {duration_text(rest)} left")
    others = [
        t
        for t in view.tasks.by("service", task.service_id)
        if t.slot_key == task.slot_key and t.id != task.id
    ]
    before = _newest([t for t in others if has_exited(t)])
    if before is not None and task.failures:
        word = "ended" if before.status.state == TaskState.COMPLETE else "failed"
        often = f"{task.failures} times in a row, last" if task.failures > 1 else "once,"
        out.append(f"has {word} {often} {_failure(view, before, now)}")
        if before.status.state == TaskState.COMPLETE and task.failures > 1:
            out.append('if it should run only once, write restart: "no" (--restart-condition none)')
    for other in (t for t in others if t.node_id and not t.status.state.terminal):
        node = view.nodes.get(other.node_id)
        if live(other):
            out.append(f"will replace task {other.id}, which is {other.status.state.word}")
        elif lost_node(node):
            fenced = runs_under_lease(view, other) and node is not None and node.status.fenced
            out.append(
                f"task {other.id} was on an unreachable node{', which has stopped it by now' if fenced else ''}"
            )
        else:
            out.append(f"waiting for task {other.id} to stop")
    node = view.nodes.get(task.node_id)
    if draining(node):
        out.append("its node is being drained")
    return out


def _list_conditions(
    view: View, usage: ClusterUsage, service: Service, tasks: list[Task]
) -> list[tuple[Node, NodeCondition]]:
    """The conditions of nodes that have a task of the service, or that would otherwise accept a pending one."""
    impaired = [node for node in usage.rows.values() if node.conditions and not lost_node(node)]
    if not impaired:
        return []
    relevant = {task.node_id for task in tasks if live(task) or not task.status.state.terminal}
    pending = set()
    for task in tasks:
        if at_work(task) and not task.node_id:
            if any(reason.code == "volume" for reason in task.reasons):
                relevant.update(task_data.locate_volumes(view, service, task).values())
            elif all(reason.code not in (ADDRESS, ALLOCATION) for reason in task.reasons):
                pending.add((task.revision_id, task.preset))
    for revision_id, preset in pending:
        if (revision := view.revisions.get(revision_id)) is not None:
            requirements = demand_of(revision, view)
            preferences = preferences_of(revision, service, view, usage, "")
            relevant.update(
                node.id
                for node in impaired
                if preset in ("", node.id)
                and node.blocking_condition
                and not refusal_of(usage, requirements, preferences, _repair(node))
            )
    return [
        (node, one)
        for node in sorted(impaired, key=lambda node: node.description.hostname)
        if node.id in relevant
        for one in node.conditions
        if not get_effect(one).blocks_manager
    ]


def _repair(node: Node) -> Node:
    """Return the node as it would be without its conditions."""
    return replace(node, description=replace(node.description, conditions=()))


def _describe_start(service: Service, task: Task) -> list[str]:
    """Return what a starting task waits for, unless its node has reported that."""
    if task.status.state != TaskState.STARTING or task.status.err or _get_detail(task):
        return []
    condition = "" if has_health_check(service.spec) else ", if its image has one"
    return [f"waiting for the container to start and to pass its first health check{condition}"]


def _describe_reboot(view: View, service: Service, task: Task, now: int) -> list[str]:
    """How long a task still waits for the rebooting host of its volume, if that wait is limited."""
    if task.node_id or all(reason.code != "volume" for reason in task.reasons):
        return []
    if claims.list_awaited(view, service, task) or task_data.list_binding(view, service, task):
        return []
    found, notes = claims.derive_claims(view, task), []
    for node in filter(None, map(view.nodes.get, sorted({claim.current.node_id for claim in found}))):
        if impairment.is_expected_back(node) and node.spec.labels.get(MAINTENANCE_LABEL) != "true":
            left = max(0, (node.status.since or now) + impairment.REBOOT - now)
            notes.append(
                f"node {node.description.hostname or node.id} may be rebooting: the task waits another"
                f" {duration_text(left // defaults.SECOND * defaults.SECOND)} for it,"
                " and then starts on another node without this copy of its volume"
            )
    return notes


def _list_holds(view: View, tasks: list[Task], now: int) -> list[str]:
    return [
        f"slot {task.slot} waits until the engine works again on the node that has its data"
        for task in tasks
        if live(task)
        and task.status.state.terminal
        and not task.preset
        and now < impairment.find_hold_time(view, view.nodes.get(task.node_id), task, now)
    ]


def _offer_retry(service: Service, state: ServiceState, tasks: list[Task], now: int) -> list[str]:
    given_up = service.job is None and any(slot.reason == StateReason.GIVEN_UP for slot in state.slots)
    if given_up or any(is_backing_off(task, now) for task in tasks):
        return [f"to try again without waiting, run swarmctl retry {service.spec.name}"]
    return []


def history(view: View, task: Task) -> tuple[HistoryEntry, ...]:
    """All stored tasks in the slot of ``task``, oldest first."""
    rows = [t for t in view.tasks.by("service", task.service_id) if t.slot_key == task.slot_key]
    out = []
    for row in sorted(rows, key=lambda t: (t.created_at, t.attempt, t.id)):
        revision = view.revisions.get(row.revision_id)
        image = "" if revision is None else defaults.container(revision.template).image or ""
        out.append(
            HistoryEntry(row, revision.number if revision is not None else 0, image, describe_life(row))
        )
    return tuple(out)


_CAUSES = {
    "create": "created with the service",
    "scale": "created when the service was scaled up",
    "update": "created by an update",
    "restart": "created after the previous task ended",
    "node down": "created because the previous task's node was lost",
    "node removed": "created because the previous task's node was removed",
    "drain": "created because the previous task's node is being drained",
    "unplaced": "created by an update, and had to wait for a node",
    "retry": "created by swarmctl retry",
    "rebalance": "created to rebalance the service",
    "volume": "created to switch to another copy of its volume",
    "volume operation": "created because an operation on its volume stopped the previous task",
    "run": "created for another run of the job",
}


def describe_life(task: Task) -> str:
    """Return why a task was created, how long it ran and how it ended."""
    text = _CAUSES.get(task.cause, task.cause)
    if task.attempt:
        text += f", restart {task.attempt} of this revision"
    ran = task.status.finished_at - task.status.started_at
    if task.status.started_at and task.status.finished_at:
        text += f"; ran {duration_text(max(0, ran) // defaults.SECOND * defaults.SECOND)}"
    if task.status.err:
        text += f"; {task.status.err}"
    return text
