"""What the dashboard's pages of one thing show: a service, a task; and of what the swarm itself runs on: managers, networks. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from heapq import nlargest

import msgspec

from swarm_agent.core.control import allocator
from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.scheduler.start_order import choose_settings
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.tasks import live
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.findings import Finding
from swarm_agent.core.objects.images import shorten_digest
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.labels.finishing import can_finish
from swarm_agent.core.objects.labels.http_routes import list_closed_urls, list_urls
from swarm_agent.core.objects.samples import get_resources
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Limits, Reservations, TaskTemplate
from swarm_agent.core.objects.stored.conditions import get_effect
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.objects.stored.scaling_records import ScalingDecision
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.core.rpc.messages import ManagerHealth
from swarm_agent.core.store import Store, View
from swarm_agent.diagnostics.dashboard.plots import Bar
from swarm_agent.diagnostics.findings.explain import (
    describe_life,
    drop_repeated,
    history,
    select_findings,
    standing,
)
from swarm_agent.diagnostics.views.overview import ServiceFact, host_name, service_fact
from swarm_agent.shared.durations import duration_text
from swarm_agent.status.task_facts import Fact, TaskFact, node_name, reason_text, task_fact

MAX_ATTEMPTS = 10  # on a service's page


class RevisionFact(Fact, frozen=True):
    number: int
    at: int
    image: str


class PastTaskFact(Fact, frozen=True):
    """``text``: why it was made, how long it ran and how it ended."""

    id: str
    at: int
    node: str
    state: str
    revision: int
    text: str
    slot: int


class ServiceStory(Fact, frozen=True):
    """One service with its tasks, and what the swarm says about it. ``updated``: how many running tasks are as the service is declared now. ``revisions``: those that
    are kept, newest first; ``revision`` is the present one. ``course``: what became of each slot in the last update."""

    service: ServiceFact
    notes: tuple[str, ...]
    tasks: tuple[TaskFact, ...]
    updated: int
    revision: int
    revisions: tuple[RevisionFact, ...]
    has_previous: bool
    course: tuple[Bar, ...]
    configuration: dict[str, list[str]]
    findings: tuple[Finding, ...]
    attempts: tuple[PastTaskFact, ...]  # tasks that have ended, newest first
    scalings: tuple[ScalingDecision, ...] = ()  # oldest first
    urls: tuple[str, ...] = ()  # of its route
    closed_urls: tuple[str, ...] = ()  # those in maintenance
    stack: str = ""


class TaskStory(Fact, frozen=True):
    """One task. ``moments``: what happened when, in order; ``slot``: all kept tasks of its slot, newest first; ``exit_code``: None while it runs."""

    task: TaskFact
    image: str
    addresses: tuple[str, ...]
    moments: tuple[tuple[str, int], ...]
    exit_code: int | None
    slot: tuple[PastTaskFact, ...]


class ManagerFact(Fact, frozen=True):
    """``behind``: how many entries of Raft's log it has not confirmed yet, as far as this manager knows. ``latencies``: of the leader's commits, as in
    ``ManagerHealth``."""

    name: str
    address: str
    leads: bool
    reachable: bool
    behind: int
    trouble: str
    version: str
    latencies: tuple[int, ...]

    @property
    def is_available(self) -> bool:
        return self.reachable and not self.trouble


class NetworkFact(Fact, frozen=True):
    """``used`` of ``size`` addresses; 0 if the network has none yet."""

    name: str
    subnets: tuple[str, ...]
    used: int
    size: int
    encrypted: bool


def service(
    store: Store, usage: ClusterUsage, found: Service, now: int, findings: Sequence[Finding] = ()
) -> ServiceStory:
    """One service, with the reasons of what does not run. ``usage`` may be of a moment ago."""
    tasks = [task for task in store.tasks.by("service", found.id) if live(task)]
    told = standing(store, usage, found, now)
    why = {one.task.id: "; ".join((*map(reason_text, one.reasons), *one.notes)) for one in told.tasks}
    rows = [
        msgspec.structs.replace(task_fact(store, task, now), why=why.get(task.id) or task.status.err)
        for task in sorted(tasks, key=lambda task: (task.slot, task.preset, task.created_at))
    ]
    running = [task for task in tasks if not task.status.state.terminal]
    kept = sorted(store.revisions.by("service", found.id), key=lambda one: -one.number)
    present = store.revisions.get(found.revision_id)
    selected = select_findings(store, usage, found, findings)
    ended = (
        task for task in store.tasks.by("service", found.id) if task.status.state.terminal and not live(task)
    )
    scalings = found.scaling.decisions if found.scaling is not None else ()
    decided = tuple(one.text for one in scalings)  # they have their own table
    return ServiceStory(
        service=service_fact(store, found, running, now),
        notes=tuple(n for n in drop_repeated(told.notes, selected) if not n.endswith(decided)),
        scalings=scalings,
        urls=tuple(list_urls(found.spec.labels)),
        closed_urls=tuple(list_closed_urls(found.spec.labels)),
        stack=found.spec.labels.get(STACK_LABEL, ""),
        tasks=tuple(rows),
        updated=sum(task.status.state == TaskState.RUNNING and up_to_date(store, task) for task in tasks),
        revision=present.number if present is not None else 0,
        revisions=tuple(
            RevisionFact(one.number, one.created_at, describe_image(one.template)) for one in kept
        ),
        has_previous=found.previous_spec is not None,
        course=tuple(_course(store, found, now)),
        configuration=describe_service(store, found),
        findings=tuple(selected),
        attempts=tuple(
            _describe_past(store, task, now) for task in nlargest(MAX_ATTEMPTS, ended, key=ended_at)
        ),
    )


def _describe_past(store: Store, task: Task, now: int) -> PastTaskFact:
    fact = task_fact(store, task, now)
    return PastTaskFact(
        task.id, task.created_at, fact.node, fact.summary, fact.revision, describe_life(task), task.slot
    )


def _course(store: Store, service: Service, now: int) -> Iterator[Bar]:
    since = service.update_status.started_at if service.update_status is not None else 0
    if not since:
        return
    end = service.update_status.completed_at if service.update_status is not None else 0
    end = end or now
    slots: defaultdict[int | str, list[Task]] = defaultdict(list)
    for task in store.tasks.by("service", service.id):
        if since <= task.created_at < end:
            slots[task.slot_key].append(task)
    for key, tasks in sorted(slots.items(), key=lambda item: (str(type(item[0])), item[0])):
        periods = []
        for task in sorted(tasks, key=lambda one: one.created_at):
            status = task.status
            over = min(status.finished_at or end, end)
            periods.append((task.created_at, min(status.started_at or over, end), "starting"))
            if status.started_at:
                periods.append((min(status.started_at, end), over, "running"))
            if status.state in (TaskState.FAILED, TaskState.REJECTED):
                periods.append((over, over, "failed"))
        name = f".{key}" if isinstance(key, int) else host_name(store, key)
        yield Bar(name, tuple(((a - since) / SECOND, (b - since) / SECOND, state) for a, b, state in periods))


def task(store: Store, found: Task, now: int) -> TaskStory:
    """One task, and those that had its place before."""
    status = found.status
    moments = (
        ("Created", found.created_at),
        ("Started", status.started_at),
        ("Finished", status.finished_at),
    )
    past = tuple(_describe_past(store, one.task, now) for one in reversed(history(store, found)))
    revision = store.revisions.get(found.revision_id)
    return TaskStory(
        task=task_fact(store, found, now),
        image=describe_image(revision.template) if revision is not None else "",
        addresses=tuple(one.address for one in found.networks if one.address),
        moments=tuple((what, at) for what, at in moments if at),
        exit_code=status.container.exit_code
        if status.state.terminal and status.container is not None
        else None,
        slot=past,
    )


def describe_node(node: Node) -> dict[str, list[str]]:
    host = node.description
    return {
        "ID": [node.id],
        "Address": [node.status.addr],
        "Availability": [node.spec.availability],
        "Platform": [host.os and f"{host.os}/{host.architecture}"],
        "Engine": [host.engine_version],
        "Agent": [host.agent_version],
        "Labels": [f"{key}={value}" for key, value in sorted(node.spec.labels.items())],
    }


def managers(store: Store, health: Mapping[str, ManagerHealth]) -> tuple[ManagerFact, ...]:
    """``health``: by node id."""
    found = []
    for node in sorted(store.nodes.all(), key=node_name):
        if node.role == "manager":
            known = health.get(node.id, ManagerHealth(leader=False, reachable=False))
            about = node.description
            failed = (one.message for one in node.conditions if get_effect(one).blocks_manager)
            found.append(
                ManagerFact(node_name(node), node.manager_addr, known.leader, known.reachable, known.behind, next(failed, ""), about.agent_version, known.latencies)
            )  # fmt: skip
    return tuple(found)


def networks(store: Store, usage: ClusterUsage) -> tuple[NetworkFact, ...]:
    """The swarm's own networks."""
    found = []
    for network in sorted(store.networks.all(), key=lambda one: one.spec.name or ""):
        used, there = allocator.room(usage, network) if network.subnets else (0, 0)
        subnets = tuple(one.subnet for one in network.subnets)
        found.append(
            NetworkFact(
                network.spec.name or "", subnets, used, there, encryption.of_network(network, store.cluster)
            )
        )
    return tuple(found)


def describe_service(view: View, service: Service) -> dict[str, list[str]]:
    """A service's settings as labelled lines, without arguments and environment values, which may be secret."""
    spec, template = service.spec, service.spec.task_template
    container = defaults.container(template)
    reserved, limits = get_resources(template.resources)
    restart, update = defaults.restart(template), choose_settings(service, back=False)
    attempts = f", up to {restart.max_attempts} attempts" if restart.max_attempts else ""
    condition = "until finished" if can_finish(spec.labels, template) else restart.condition
    optional = {
        "Stack": [spec.labels[STACK_LABEL]] if STACK_LABEL in spec.labels else [],
        "Secrets": [one.secret_name or "" for one in container.secrets or ()],
        "Configs": [one.config_name or "" for one in container.configs or ()],
        "Environment": [", ".join(one.partition("=")[0] for one in container.env)] if container.env else [],
    }
    return {
        "Image": [describe_image(template)],
        "Ports": [
            f"{port.published_port or 'any'} → {port.target_port}/{defaults.protocol(port)}"
            f" ({defaults.publish_mode(port)})"
            for port in (service.endpoint.ports if service.endpoint else ())
        ],
        "Networks": [
            _name_network(view, one.target or "") for one in template.networks or spec.networks or ()
        ],
        "Mounts": [
            f"{f'{mount.source} → ' if mount.source else ''}{mount.target}"
            f" ({mount.type or 'bind'}{', read-only' if mount.read_only else ''})"
            for mount in container.mounts or ()
        ],
        "Constraints": list(defaults.constraints(template)),
        "Reservations": _describe_resources(reserved),
        "Limits": _describe_resources(limits),
        "Restart policy": [f"{condition}, delay {duration_text(restart.delay)}{attempts}"],
        "Updates": [
            f"{update.parallelism or 'all'} at a time, {update.order}, {update.failure_action} on failure"
        ],
        **{label: lines for label, lines in optional.items() if lines},
    }


def describe_image(template: TaskTemplate) -> str:
    return shorten_digest(defaults.container(template).image or "")


def _name_network(view: View, target: str) -> str:
    network = view.networks.get(target)
    return (network and network.spec.name) or target


def _describe_resources(resources: Limits | Reservations) -> list[str]:
    parts = [f"{resources.nano_cpus / 1e9:g} CPU"] if resources.nano_cpus else []
    parts += [format_bytes(resources.memory_bytes)] if resources.memory_bytes else []
    return [f"{', '.join(parts)} per task"] if parts else []
