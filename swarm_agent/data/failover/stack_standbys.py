"""Turns a stack's ``x-swarm-standbys`` into ordinary labels of its services. Pure.

A service's own labels win. It joins the stack's group if it writes to a local volume that has not opted out,
or that a task mounts beside such a volume. A job never joins, nor does a service if ``find_obstacle`` names a
reason for it or for another writer of its volumes.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.kept_volumes import AFFINITY, list_local_data
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL, NO_STANDBY, STANDBYS_LABEL
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount, ServiceSpec, StackSpec
from swarm_agent.core.objects.spec.stack_errors import name_errors
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.volumes import classify_mount, list_mounts, needs_several_nodes
from swarm_agent.data.backups.control import backups, stack_labels
from swarm_agent.data.map import groups

KEY = "x-swarm-standbys"


def fill_labels(name: str, stack: StackSpec) -> StackSpec:
    """Return the stack with the labels that its ``standbys`` stand for. Raises InvalidSpec."""
    standbys = stack.standbys
    if standbys is None or not standbys.count:
        return replace(stack, standbys=None)
    if len(msgspec.json.encode(standbys)) > stack_labels.MAX_BYTES:  # every service may get a copy
        most = f"{stack_labels.MAX_BYTES >> 10} KiB"
        raise InvalidSpec(f"{KEY} may have at most {most}: set labels on the services")
    sources = stack_labels.list_sources(stack)
    excluded = [sources.get(entry) or entry for entry in standbys.excluded]
    supplied = {GROUP_LABEL: name} | ({STANDBYS_LABEL: str(standbys.count)} if standbys.count != 1 else {})
    prepared = [
        spec if defaults.is_job(spec) else stack_labels.add_opt_outs(spec, NO_STANDBY, excluded)
        for spec in stack.services
    ]
    members, services = _list_members(prepared), []
    for spec in prepared:
        services.append(replace(spec, labels=supplied | spec.labels) if spec.name in members else spec)
        with name_errors("service", spec):
            options(services[-1].labels)
    return replace(stack, services=tuple(services))


def _list_members(specs: Sequence[ServiceSpec]) -> set[str | None]:
    obstacles = list_obstacles(specs)
    able = [spec for spec in specs if not defaults.is_job(spec) and spec.name not in obstacles]
    writers = [spec for spec in able if list_local_data(spec)]
    written = {one.source or "" for spec in writers for one in list_local_data(spec)}
    mounted = [written & {one.source or "" for one in list_mounts(spec.task_template)} for spec in writers]
    bound = groups.add_bound({one.source or "" for spec in writers for one in _list_wanted(spec)}, mounted)
    return {spec.name for spec, own in zip(writers, mounted, strict=True) if own & bound}


def list_unused(stack: StackSpec) -> list[str]:
    """Return a warning for each entry that names nothing. A profile may be inactive."""
    known = stack_labels.list_keys(stack)
    named = dict.fromkeys(stack.standbys.excluded if stack.standbys else ())
    return [f"{KEY} names {key}, but no service writes to it" for key in named if key not in known]


def _list_wanted(spec: ServiceSpec) -> list[Mount]:
    service = Service(id="", spec=spec)
    return [
        one for one in list_local_data(spec) if not backups.has_no_standby(service, one.source or "", one)
    ]


def list_obstacles(specs: Sequence[ServiceSpec]) -> dict[str | None, str]:
    """Return, by service name, why its volumes cannot have standbys. A reason extends to other writers."""
    written = {spec.name: {one.source for one in list_local_data(spec)} for spec in specs}
    found = {spec.name: reason for spec in specs if written[spec.name] and (reason := find_obstacle(spec))}
    for name in (pending := list(found)):
        others = [other for other in written if other not in found and written[other] & written[name]]
        found |= dict.fromkeys(others, found[name])
        pending += others
    return found


def find_obstacle(spec: ServiceSpec) -> str:
    """Return why a service's own settings keep its volumes from failing over; "" if they do not."""
    if defaults.is_global(spec):
        return f"{spec.name} is global, so each node has its own copy"
    if paths := options(spec.labels).backed_up_paths:
        return f"{spec.name} has the backed-up host path {paths[0]}, which cannot move: use a named volume"
    if spec.labels.get(AFFINITY, "require") != "require":
        return f"{spec.name} may start without its data: remove its label {AFFINITY}"
    if needs_several_nodes(spec) and not all(".Task.Slot" in (m.source or "") for m in list_local_data(spec)):
        return f"the replicas of {spec.name} cannot share a node: put {{{{.Task.Slot}}}} in the volume's name"
    if foreign := [one.source for one in list_local_data(spec) if classify_mount(one).digest]:
        return f"volume {foreign[0]} has driver options, so its data is stored outside Docker"
    return ""
