"""Measures a service's load from the nodes' latest samples. Pure.

A task's CPU usage is unknown while the task starts or warms up, and while an update is still judging it:
a program that burns CPU at its start, or a faulty revision, must not create more tasks like itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from swarm_agent.core.control.autoscale.controller import MeasuredLoad, ScalingObservation
from swarm_agent.core.control.extensions import ReplicaLimit
from swarm_agent.core.control.orchestrator.update import going, is_unfinished
from swarm_agent.core.control.replica_count import get_minimum
from swarm_agent.core.control.tasks import at_work, lost_node
from swarm_agent.core.objects.labels.autoscale_options import MAX_REPLICAS, Autoscaling
from swarm_agent.core.objects.labels.http_routes import is_proxy, list_closed_urls
from swarm_agent.core.objects.samples import SAMPLE_INTERVAL_S, NodeSample, get_resources
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View

# After two intervals, no sample is from before the task took over its share of the load.
WARM_UP = int(2 * SAMPLE_INTERVAL_S * defaults.SECOND)


def observe(
    view: View,
    service: Service,
    settings: Autoscaling,
    samples: Mapping[str, NodeSample],
    now: int,
    limits: Iterable[ReplicaLimit],
) -> ScalingObservation:
    """In advisory mode, the last advice stands for the count, so that the advice is as stable as scaling."""
    count = defaults.replicas(service.spec)
    decisions = service.scaling.decisions if service.scaling is not None else ()
    if settings.is_advisory and decisions and decisions[-1].advisory:
        count = decisions[-1].after
    ceiling = settings.maximum
    for find_limit in limits:
        if (limit := find_limit(view, service)) is not None:
            ceiling = min(ceiling, limit)
    loads = []
    if settings.cpu:
        loads.append(measure_cpu(view, service, settings.cpu, samples, now))
    if settings.requests:
        loads.append(measure_requests(view, service, settings.requests, samples))
    if list_closed_urls(service.spec.labels):  # the load returns when the maintenance ends
        loads = [one and one._replace(unknown=MAX_REPLICAS) for one in loads]
    return ScalingObservation(
        count, get_minimum(service.spec, settings), ceiling, loads, is_unfinished(service)
    )


def measure_cpu(
    view: View, service: Service, percent: int, samples: Mapping[str, NodeSample], now: int
) -> MeasuredLoad | None:
    reserved = get_resources(service.spec.task_template.resources)[0].nano_cpus
    used: dict[int, int] = {}  # by slot
    unplaced = set()  # they have no load
    for task in filter(at_work, view.tasks.by("service", service.id)):
        sample = samples[task.node_id].tasks.get(task.id) if task.node_id in samples else None
        if sample is not None and _is_settled(view, service, task, now):
            used[task.slot] = max(used.get(task.slot, 0), sample.cpu)
        elif not task.node_id and task.reasons:
            unplaced.add(task.slot)
    if not used or not reserved:
        return None
    unknown = max(0, defaults.replicas(service.spec) - len(unplaced | used.keys()))
    total = 100 * sum(used.values()) / reserved
    tasks = f"{len(used)} tasks use" if len(used) > 1 else "1 task uses"
    figures = f"{tasks} {total / len(used):.0f}% of the CPU reservation, with a target of {percent}%"
    return MeasuredLoad(total / percent, unknown, figures)


def measure_requests(
    view: View, service: Service, target: float, samples: Mapping[str, NodeSample]
) -> MeasuredLoad | None:
    """A proxy host that does not report may carry any share of the requests."""
    proxies = [node for node in view.nodes.all() if is_proxy(node.spec.labels) and not lost_node(node)]
    reports = [samples[node.id] for node in proxies if node.id in samples]
    if not reports:
        return None
    rate = sum(report.routes[service.id].requests for report in reports if service.id in report.routes)
    unknown = 0 if len(reports) == len(proxies) else MAX_REPLICAS
    figures = f"{rate:.1f} requests per second arrive, with a target of {target:g} for each task"
    return MeasuredLoad(rate / target, unknown, figures)


def _is_settled(view: View, service: Service, task: Task, now: int) -> bool:
    if not task.ready or lost_node(view.nodes.get(task.node_id)) or now - task.status.started_at < WARM_UP:
        return False
    return not (going(service) and task.revision_id == service.revision_id)
