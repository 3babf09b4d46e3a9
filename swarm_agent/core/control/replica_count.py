"""The replica count of an autoscaled service belongs to the autoscaler, whatever a spec states. Pure.

1. Without the labels, or in advisory mode, the stated count applies.
2. A count of 0 applies, and suspends autoscaling. A rollback does not suspend a running service.
3. A service that is being autoscaled keeps its live count; any other starts with the stated one.
4. The result is moved into the range of the labels.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.labels.autoscale_options import PREFIX, Autoscaling, reject
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.samples import get_resources
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Replicated, ServiceMode, ServiceSpec
from swarm_agent.core.objects.volumes import classify_mount, is_shared, list_mounts
from swarm_agent.core.store import View


def get_minimum(spec: ServiceSpec, settings: Autoscaling) -> int:
    """The label ``min-healthy`` raises the minimum. A percentage holds at any size."""
    healthy = options(spec.labels).min_healthy
    floor = healthy.number if healthy is not None and not healthy.percent else 0
    return min(settings.maximum, max(settings.minimum, floor))


def with_count(spec: ServiceSpec, count: int) -> ServiceSpec:
    return replace(spec, mode=ServiceMode(replicated=Replicated(replicas=count)))


def keep_live_count(spec: ServiceSpec, live: ServiceSpec | None, *, rollback: bool = False) -> ServiceSpec:
    """Return ``spec`` as it is stored in place of ``live``."""
    settings, stated = _get_enforced(spec), defaults.replicas(spec)
    if settings is None or not (stated or rollback):
        return spec
    current = defaults.replicas(live) if live is not None and _get_enforced(live) else 0
    count = (current or stated) and min(settings.maximum, max(get_minimum(spec, settings), current or stated))
    return spec if count == stated else with_count(spec, count)


def list_scaling_warnings(stated: ServiceSpec, live: ServiceSpec) -> list[str]:
    """Explain what becomes of a manual change of the count."""
    settings, wanted, before = (
        options(stated.labels).autoscaling,
        defaults.replicas(stated),
        defaults.replicas(live),
    )
    if settings is None or settings.is_advisory or wanted == before:
        return []
    name, count = stated.name, defaults.replicas(keep_live_count(stated, live))
    if not count:
        return [f"autoscaling of service {name} is suspended until you scale it up again"]
    span = f"between {get_minimum(stated, settings)} and {settings.maximum} replicas"
    if not before or _get_enforced(live) is None:
        return [f"service {name} starts with {count} replicas, and is then autoscaled {span}"]
    advice = f"change the labels {PREFIX}min and .max, or scale to 0 to suspend autoscaling"
    return [f"service {name} is autoscaled {span}, so it has {count} replicas and not {wanted}: {advice}"]


def check_scalable(view: View, spec: ServiceSpec) -> None:
    """Raise InvalidSpec if the service has the labels, but cannot be autoscaled."""
    wanted = options(spec.labels)
    if wanted.autoscaling is None:
        return
    if reason := _find_obstacle(view, spec):
        raise reject("max", f"cannot be used: {reason}")
    if wanted.autoscaling.cpu and not get_resources(spec.task_template.resources)[0].nano_cpus:
        raise reject(
            "cpu", "is relative to the CPU reservation: set resources.reservations.cpus (--reserve-cpu)"
        )
    if wanted.autoscaling.requests and wanted.http is None:
        raise reject("requests", "counts the requests of an HTTPS route: set swarm-agent.http.hosts")


def _find_obstacle(view: View, spec: ServiceSpec) -> str:
    wanted = options(spec.labels)
    if defaults.is_job(spec):
        return "a job's tasks end by themselves"
    if defaults.is_global(spec):
        return "a global service has one task on each node"
    if wanted.singleton:
        return "a strict singleton never has two tasks"
    for mount in list_mounts(spec.task_template):
        name = mount.source or ""
        shared = classify_mount(mount).shared or any(is_shared(node, name) for node in view.nodes.all())
        if not mount.read_only and not shared:
            return (
                f"volume {name} is local to one node and allows one writer, so additional tasks would not "
                "have its data"
            )
    return ""


def _get_enforced(spec: ServiceSpec) -> Autoscaling | None:
    settings = options(spec.labels).autoscaling if f"{PREFIX}max" in spec.labels else None
    return None if settings is None or settings.is_advisory else settings
