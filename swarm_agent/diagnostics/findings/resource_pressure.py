"""Finds services that run out of memory or are held back by their CPU limit. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.samples import OOM_WINDOW_S, NodeSample, UsageSample
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import Limits
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.core.store import View
from swarm_agent.status.findings import Finding, finding

HEAVY_THROTTLING = 50  # percent


def get_sample(samples: Mapping[str, NodeSample], task: Task) -> UsageSample | None:
    """The current usage of a task. ``samples``: by node id."""
    node = samples.get(task.node_id)
    return node.tasks.get(task.id) if node is not None and not task.status.state.terminal else None


def count_oom_kills(task: Task, sample: UsageSample | None, now: int) -> int:
    """Within the last hour. A container that exits takes its cgroup along: then its error is the record."""
    if sample is not None:
        return sample.oom_kills
    return int(task.status.err_cause == Cause.OUT_OF_MEMORY and now - ended_at(task) < OOM_WINDOW_S * SECOND)


def list_suspects(view: View, samples: Mapping[str, NodeSample]) -> set[str]:
    """Return the ids of the services whose samples show a finding."""
    return {
        task.service_id
        for node in samples.values()
        for task_id, sample in node.tasks.items()
        if (sample.oom_kills or sample.throttled >= HEAVY_THROTTLING) and (task := view.tasks.get(task_id))
    }


def check_services(view: View, samples: Mapping[str, NodeSample], now: int) -> Iterator[Finding | None]:
    """None marks where the caller may pause."""
    for service in sorted(view.services.all(), key=lambda one: one.spec.name or ""):
        yield from check_service(view, service, samples, now)
        yield None


def check_service(
    view: View, service: Service, samples: Mapping[str, NodeSample], now: int
) -> Iterator[Finding]:
    """Only tasks of the current revision count, so that raising a limit clears the finding."""
    if service.stopped_at:
        return
    kills = 0
    killed: list[Task] = []
    throttled: list[tuple[int, Task]] = []
    for task in view.tasks.by("service", service.id):
        if task.revision_id == service.revision_id and task.desired_state != TaskState.REMOVE:
            sample = get_sample(samples, task)
            if count := count_oom_kills(task, sample, now):
                kills += count
                killed.append(task)
            if sample is not None and sample.throttled >= HEAVY_THROTTLING:
                throttled.append((sample.throttled, task))
    name, resources = service.spec.name or "", service.spec.task_template.resources
    limits = (resources and resources.limits) or Limits()
    if killed:
        limit = f"limit {format_bytes(limits.memory_bytes)}" if limits.memory_bytes else "no limit"
        newest = _describe(view, max(killed, key=lambda task: task.created_at))
        what = (
            f"service {name} ran out of memory ({limit}): "
            f"at least {kills} OOM kill{'' if kills == 1 else 's'} in the last hour ({newest})"
        )
        yield finding("OOM_KILLED", "", f"service {name}", what, service=name)
    if throttled:
        percent, worst = max(throttled, key=lambda pair: pair[0])
        what = (
            f"service {name} is throttled by its CPU limit of {(limits.nano_cpus or 0) / 1000000000.0:g} "
            f"for {percent}% of the last minute ({_describe(view, worst)})"
        )
        yield finding("CPU_THROTTLED", "", f"service {name}", what, service=name)


def _describe(view: View, task: Task) -> str:
    node = view.nodes.get(task.node_id)
    name = f"{task.service_name}.{task.slot}" if task.slot else task.service_name
    return f"{name} on {(node and node.description.hostname) or task.node_id}"
