"""What a restricted stack uses, and whether that exceeds its quota or the fixed limits."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import NamedTuple

import msgspec

from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.http_routes import list_claims
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import (
    STACK_LABEL,
    Limits,
    Reservations,
    Resources,
    ServiceSpec,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.core.objects.stored.records import Config, Network, Secret, Service
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import find_policy

# Every manager holds these in memory, so they are limited even without a quota.
MAX_TASKS = 5000
MAX_OBJECTS = 1000
MAX_ONE_OFFS = 3  # they count against no other limit, so that they cannot block a deployment
MAX_CONTENT_BYTES = 64 << 20
TASK_BYTES = 1024  # of a task's row, besides what it copies from the spec


class StackUsage(NamedTuple):
    tasks: int = 0
    memory_bytes: int = 0
    nano_cpus: int = 0
    objects: int = 0  # services, networks, secrets and configs
    content_bytes: int = 0  # of all versions of secrets and configs, and of each task's spec
    pids: int = 0
    networks: int = 0  # its own, each of which takes a subnet from the address pools
    addresses: int = 0  # of tasks and virtual IPs on shared networks
    routes: int = 0  # pairs of host name and path
    one_offs: int = 0


def list_members(view: View, kind: type[Record], stack: str) -> list[Service | Network | Secret | Config]:
    return [row for row in view.tables[kind].all() if (row.spec.labels or {}).get(STACK_LABEL) == stack]


def measure_usage(view: View, stack: str, changed: Service | None = None) -> StackUsage:
    """Count desired tasks, but not the extra ones of a start-first update. ``changed`` replaces its row."""
    rows = [row for kind in (Service, Network, Secret, Config) for row in list_members(view, kind, stack)]
    rows = [changed if changed is not None and row.id == changed.id else row for row in rows]
    one_offs = {row.id for row in rows if type(row) is Service and row.one_off is not None}
    rows = [row for row in rows if row.id not in one_offs]
    specs = [row.spec for row in rows if type(row) is Service]
    services = [
        (_count_tasks(view, spec), _count_rows(view, spec), _measure_task(view, spec)) for spec in specs
    ]
    contents = sum(len(content.data) for row in rows for content in view.contents.by("owner", row.id))
    contents += sum(_measure_logins(row) for row in rows if type(row) is Service)
    with_vip = [spec for spec in specs if defaults.endpoint_mode(spec.endpoint_spec) == "vip"]
    vips = sum(_count_shared_networks(view, spec) for spec in with_vip)
    return StackUsage(
        tasks=sum(count for count, _, _ in services),
        memory_bytes=sum(count * task.memory_bytes for count, _, task in services),
        nano_cpus=sum(count * task.nano_cpus for count, _, task in services),
        objects=len(rows),
        content_bytes=contents + sum(stored * task.content_bytes for _, stored, task in services),
        pids=sum(count * task.pids for count, _, task in services),
        one_offs=len(one_offs),
        networks=sum(type(row) is Network for row in rows),
        addresses=vips + sum(count * task.addresses for count, _, task in services),
        routes=sum(len(list_claims(spec.labels)) for spec in specs),
    )


def check_rollback(view: View, restored: Service) -> None:
    """Raise InvalidSpec if other services have taken the quota that an automatic rollback needs."""
    if policy := find_policy(view, restored.spec.labels):
        usage, before = measure_usage(view, policy.id, restored), measure_usage(view, policy.id)
        if excess := next(list_excesses(policy, usage, before), ""):
            raise InvalidSpec(excess)


def list_excesses(policy: StackPolicy, usage: StackUsage, before: StackUsage) -> Iterator[str]:
    """Yield each limit that is exceeded by more than before. New nodes can push global services over one."""
    units: tuple[tuple[str, Callable[[int], str]], ...] = (
        ("tasks", str),
        ("of memory", format_bytes),
        ("CPUs", lambda nano_cpus: f"{nano_cpus / 1e9:g}"),
        ("services, networks, secrets and configs", str),
        ("of secrets, configs and tasks' specs", format_bytes),
        ("process ids", str),
        ("networks", str),
        ("addresses on shared networks", str),
        ("routes", str),
        ("one-off tasks", str),
    )
    for (noun, text), used, was, limit in zip(units, usage, before, _get_limits(policy.spec), strict=True):
        if limit and used > max(limit, was):
            yield f"stack {policy.id} would have {text(used)} {noun}, and its limit is {text(limit)}"


def list_missing_limits(allowed: PolicySpec, template: TaskTemplate) -> Iterator[str]:
    resources = template.resources or Resources()
    limits = resources.limits or Limits()
    if allowed.max_memory_bytes and not limits.memory_bytes:
        yield "TaskTemplate.Resources.Limits.MemoryBytes: the policy's max_memory requires a memory limit"
    elif allowed.max_memory_bytes and (resources.swap_bytes or 0) > (limits.memory_bytes or 0):
        yield (
            "TaskTemplate.Resources.SwapBytes: the policy sets max_memory, so swap may not exceed the "
            "memory limit"
        )
    if allowed.max_nano_cpus and not limits.nano_cpus:
        yield "TaskTemplate.Resources.Limits.NanoCPUs: the policy's max_cpus requires a CPU limit"
    if allowed.max_pids and (limits.pids or 0) <= 0:
        yield "TaskTemplate.Resources.Limits.Pids: the policy's max_pids requires a limit of process ids"


def find_replica_limit(view: View, service: Service) -> int | None:
    """Return how many replicas its stack's quota allows a service; None if it has no policy."""
    if (policy := find_policy(view, service.spec.labels)) is None:
        return None
    return defaults.replicas(service.spec) + count_spare_tasks(view, policy, service.spec)


def count_spare_tasks(view: View, policy: StackPolicy, spec: ServiceSpec) -> int:
    """How many more tasks of a service fit into its stack's quota."""
    figures = zip(
        _get_limits(policy.spec), measure_usage(view, policy.id), _measure_task(view, spec), strict=True
    )
    return max(0, min((limit - used) // each for limit, used, each in figures if limit and each))


def _get_limits(allowed: PolicySpec) -> StackUsage:
    return StackUsage(
        tasks=allowed.max_tasks or MAX_TASKS,
        memory_bytes=allowed.max_memory_bytes,
        nano_cpus=allowed.max_nano_cpus,
        objects=MAX_OBJECTS,
        content_bytes=MAX_CONTENT_BYTES,
        pids=allowed.max_pids,
        networks=allowed.max_networks,
        addresses=allowed.max_addresses,
        routes=allowed.max_routes,
        one_offs=MAX_ONE_OFFS,
    )


def _count_tasks(view: View, spec: ServiceSpec) -> int:
    if defaults.is_global(spec):
        return len(view.nodes)
    if defaults.is_job(spec):
        job = defaults.job(spec)
        return min(job.max_concurrent or job.total, job.total)
    return defaults.replicas(spec)


def _count_rows(view: View, spec: ServiceSpec) -> int:
    """A job keeps its completed tasks, and a service without tasks still has its spec."""
    is_replicated_job = defaults.is_job(spec) and not defaults.is_global(spec)
    return max(1, defaults.job(spec).total if is_replicated_job else _count_tasks(view, spec))


def _count_shared_networks(view: View, spec: ServiceSpec) -> int:
    networks = filter(
        None, map(view.networks.get, {one.target or "" for one in spec.task_template.networks or ()})
    )
    return sum((one.spec.labels or {}).get(STACK_LABEL) != spec.labels.get(STACK_LABEL) for one in networks)


def _measure_logins(service: Service) -> int:
    return len(service.registry_auth) + sum(map(len, service.former_logins.values()))


def _measure_task(view: View, spec: ServiceSpec) -> StackUsage:
    """A reservation above the limit counts instead of it, because it keeps other tasks off the node."""
    resources = spec.task_template.resources or Resources()
    limits, reserved = resources.limits or Limits(), resources.reservations or Reservations()
    return StackUsage(
        tasks=1,
        memory_bytes=max(limits.memory_bytes or 0, reserved.memory_bytes or 0),
        nano_cpus=max(limits.nano_cpus or 0, reserved.nano_cpus or 0),
        content_bytes=TASK_BYTES + len(msgspec.msgpack.encode(spec)),  # each task copies labels and aliases
        pids=limits.pids or 0,
        addresses=_count_shared_networks(view, spec),
    )
