"""The summary of the store that the dashboard and ``swarmctl top`` show. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator, Sequence
from typing import Final

from msgspec.structs import astuple

from swarm_agent.core.control.impairment import is_impaired
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.tasks import live
from swarm_agent.core.objects.findings import Finding
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, TaskTemplate
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.store import Change, Store
from swarm_agent.core.system.supervision import guard_request
from swarm_agent.diagnostics.findings import mutes
from swarm_agent.diagnostics.findings.incidents import Incident, list_incidents
from swarm_agent.stacks.deployments.service_state import (
    ServiceState,
    ServiceSummary,
    classify_service,
    find_culprit,
    summarize_service,
)
from swarm_agent.status.task_facts import Fact, TaskFact, get_task_warning, node_name, reason_text, task_fact

_SLICE: Final = 100  # tasks between two pauses
_UPDATE_WORDS: Final[dict[StateReason | None, str]] = {
    StateReason.UPDATING: "updating",
    StateReason.ROLLING_BACK: "updating",
    StateReason.PAUSED: "paused",
    StateReason.UPDATE_FAILED: "paused",
}


class NodeFact(Fact, frozen=True):
    """``cpu`` and ``memory`` are what tasks have reserved, of ``cpus`` (in cores) and ``memory_of``.
    ``trouble``: why it takes no new tasks or its manager does not work."""

    id: str
    name: str
    role: str
    state: str
    availability: str
    labels: dict[str, str]
    cpu: float
    cpus: float
    memory: int
    memory_of: int
    tasks: tuple[TaskFact, ...]
    trouble: str = ""
    conditions: tuple[str, ...] = ()  # their types
    impaired: bool = False  # a condition keeps new tasks off it

    @property
    def is_ready(self) -> bool:
        return self.state == "ready" and not self.impaired


class ServiceFact(Fact, frozen=True):
    """``status`` is what our views show. ``word`` (healthy, updating, paused, degraded or down; of a job:
    working, done or failed) and ``summary`` are coarser forms of it."""

    id: str
    name: str
    image: str
    mode: str
    running: int
    wanted: int
    word: str
    ports: str
    why: str = ""
    crash_looping: int = 0  # tasks
    cause: str = ""  # of missing or crashing tasks, with details that ``why`` lacks
    warning: str = ""
    summary: str = ""
    reason: str = ""  # a ``StateReason``
    status: ServiceSummary = ServiceSummary()
    resting: int = 0  # of the ``wanted`` tasks, those that have succeeded and need not run
    stack: str = ""

    @property
    def is_good(self) -> bool:
        return self.word in ("healthy", "working", "done")


class TroubleFact(Finding, frozen=True):
    """A finding that is not muted."""


class SwarmFacts(Fact, frozen=True):
    """``index``: of the state; ``leaderless``: for how many seconds ``served_by`` has had no leader.
    ``managers``: how many work or, without a leader, how many ``served_by`` reaches, with itself.
    ``troubles``: worst first. ``incidents``: those of them that have one cause."""

    index: int
    at: int
    leaderless: float
    managers: int
    managers_of: int
    troubles: tuple[TroubleFact, ...]
    nodes: tuple[NodeFact, ...]
    services: tuple[ServiceFact, ...]
    incidents: tuple[Incident, ...] = ()
    served_by: str = ""  # the name of the manager whose state this is


def swarm(store: Store, now: int, leaderless: float, findings: Sequence[Finding] = ()) -> SwarmFacts:
    """All facts of the whole swarm, at once."""
    taking = taken(store, ClusterUsage(store, filters=(), at_once=False), now, leaderless, findings)
    while True:
        try:
            next(taking)
        except StopIteration as end:
            found: SwarmFacts = end.value
            return found


def taken(
    store: Store, usage: ClusterUsage, now: int, leaderless: float, findings: Sequence[Finding]
) -> Generator[None, None, SwarmFacts]:
    """As ``swarm``, with a pause wherever it yields: in a large swarm, this takes long.
    Changes meanwhile may be in it or not. ``usage``: a new one, which this completes and only sums up."""
    index = store.index

    def follow(_: int, changes: Sequence[Change]) -> None:
        for change in changes:
            usage.apply(change)

    unwatch = store.watch(guard_request(follow))
    try:
        while not usage.complete:
            usage.book(_SLICE)
            yield
        by_service: defaultdict[str, list[Task]] = defaultdict(list)
        by_node: defaultdict[str, list[TaskFact]] = defaultdict(list)
        for number, task in enumerate(tuple(store.tasks.all())):
            if live(task) and not task.status.state.terminal:
                by_service[task.service_id].append(task)
                by_node[task.node_id].append(task_fact(store, task, now))
            if not number % _SLICE:
                yield
        nodes = sorted(store.nodes.all(), key=lambda node: (node.role != "manager", node_name(node), node.id))
        managers = [node for node in nodes if node.role == "manager"]
        columns = []
        for node in nodes:
            columns.append(_node(node, usage, by_node[node.id]))
            yield
        services = []
        for service in sorted(store.services.all(), key=lambda one: one.spec.name or ""):
            if service.one_off is None:
                services.append(service_fact(store, service, by_service[service.id], now))
            yield
        # Without a leader, this finding counts the managers by records that nobody updates.
        findings = [one for one in findings if not (leaderless and one.code == "NO_SPARE_MANAGER")]
        shown, _ = mutes.apart(findings, store.cluster, now)
        incidents = yield from _collect_incidents(store, shown, now)
        return SwarmFacts(
            index=index,
            at=now,
            leaderless=round(leaderless, 1),
            managers=sum(node.is_working_manager for node in managers),
            managers_of=len(managers),
            troubles=tuple(TroubleFact(*astuple(one)) for one in shown),
            nodes=tuple(columns),
            services=tuple(services),
            incidents=incidents,
        )
    finally:
        unwatch()


def _collect_incidents(
    store: Store, findings: Sequence[Finding], now: int
) -> Generator[None, None, tuple[Incident, ...]]:
    incidents = []
    for incident in list_incidents(store, findings, now):
        incidents.append(incident)
        yield
    return tuple(incidents)


def host_name(store: Store, node_id: str) -> str:
    node = store.nodes.get(node_id)
    return node_name(node) if node is not None else ""


def name_manager(store: Store, node_id: str) -> str:
    """Return a manager's host name, with its address if another manager has the same name."""
    name, node = host_name(store, node_id), store.nodes.get(node_id)
    is_shared = sum(one.role == "manager" and node_name(one) == name for one in store.nodes.all()) > 1
    return f"{name} at {node.manager_addr.rpartition(':')[0]}" if is_shared and node is not None else name


def image_name(template: TaskTemplate | None) -> str:
    """Without its digest; "" if there is none."""
    container = template.container_spec if template is not None else None
    return (container.image or "" if container is not None else "").partition("@")[0]


def _find_cause(store: Store, service: Service, state: ServiceState) -> str:
    for slot in state.slots:
        if slot.reason == StateReason.NO_NODE:
            return "; ".join(map(reason_text, slot.task.reasons))
        if slot.task.status.err and not slot.task.status.state.terminal:
            return slot.task.status.err
    if (task := find_culprit(store, service, state)) is None:
        return ""
    ended = task.status.state.terminal
    text = task.status.err or ("exited with code 0" if ended else task.status.message)
    return f"{text} (on {host_name(store, task.node_id) or task.node_id})" if task.node_id else text


def _node(node: Node, usage: ClusterUsage, tasks: list[TaskFact]) -> NodeFact:
    used = usage.nodes[node.id]
    return NodeFact(
        id=node.id,
        name=node_name(node),
        role=node.role,
        state=node.status.state.word,
        availability=node.spec.availability or "active",
        labels=dict(node.spec.labels or {}),
        cpu=round(used.cpu / 1e9, 2),
        cpus=round(node.description.nano_cpus / 1e9, 2),
        memory=used.memory,
        memory_of=node.description.memory_bytes,
        tasks=tuple(sorted(tasks, key=lambda task: (task.service, task.slot, task.id))),
        trouble="; ".join(one.message for one in node.conditions),
        conditions=tuple(one.type for one in node.conditions),
        impaired=is_impaired(node),
    )


def service_fact(store: Store, service: Service, tasks: list[Task], now: int) -> ServiceFact:
    """``tasks``: those that should run."""
    spec, job, state = service.spec, defaults.is_job(service.spec), classify_service(store, service, now)
    running, wanted = state.running, len({task.slot_key for task in tasks}) if job else state.desired
    wanted = 0 if service.stopped_at else wanted
    idle = sum(slot.reason == StateReason.IDLE for slot in state.slots)
    good = running + (idle if job or defaults.is_global(spec) else state.resting)
    short = good < wanted
    if job and not service.stopped_at:
        word = "working" if wanted else "failed" if state.failure else "done"
    else:
        word = _UPDATE_WORDS.get(state.update) or ("healthy" if not short else "degraded" if good else "down")
    why = (
        next((fact.why for fact in (task_fact(store, task) for task in tasks) if fact.why), "")
        if short
        else ""
    )
    ports = (
        f"{port.published_port or '?'}:{port.target_port}/{port.protocol or 'tcp'}"
        for port in (service.endpoint.ports if service.endpoint is not None else ())
    )
    crash_looping = sum(slot.is_in_crash_loop for slot in state.slots)
    unhealthy = crash_looping or word in ("paused", "failed") or (short and (why or not job))
    return ServiceFact(
        service.id,
        spec.name or "",
        image_name(spec.task_template),
        defaults.mode(spec),
        running,
        wanted,
        word,
        ", ".join(ports),
        why,
        crash_looping,
        _find_cause(store, service, state) if unhealthy else "",
        next((get_task_warning(s.running) for s in state.slots if s.running and s.running.reasons), ""),
        _format_summary(word, running, wanted, crash_looping),
        state.reason.value,
        summarize_service(service, state, now),
        good - running,
        spec.labels.get(STACK_LABEL, ""),
    )


def _format_summary(word: str, running: int, wanted: int, crash_looping: int) -> str:
    if crash_looping and word not in ("updating", "paused"):
        return "crash loop" if crash_looping >= wanted else "degraded"
    if word == "healthy" and not running:
        return "idle" if wanted else "stopped"
    return {"working": "running", "done": "idle"}.get(word, word)
