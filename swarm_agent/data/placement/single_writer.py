"""Runs a single replica only once on shared storage, whatever its program. Pure.

A service with one replica that stops first declares that its files have one writer. So its next task starts
only when the earlier ones have ended, also those on a lost node and those of a removed service with its name.
Several replicas, the order ``start-first``, and ``volume-affinity: prefer`` or ``ignore`` opt out.

The rule reads ``Revision.data``, so it begins with feature level 16.
"""

from __future__ import annotations

from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.scheduler.start_order import STOP_FIRST, choose_order
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects import data_mounts
from swarm_agent.core.objects.databases.directories import ServerDirectory
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import Node, Revision, Service, Task
from swarm_agent.core.objects.volumes import is_shared, judge_mount, list_binds, list_mounts
from swarm_agent.core.store import View
from swarm_agent.data.map import servers
from swarm_agent.data.map.servers import DirectoryUse

OPT_OUT = f"If two tasks can use these files at once, set the label {PREFIX}volume-affinity to prefer"


def is_single(service: Service) -> bool:
    """Return whether the service's settings declare one writer."""
    spec, wanted = service.spec, options_of(service)
    if not defaults.is_replicated(spec) or defaults.replicas(spec) > 1 or wanted.autoscaling is not None:
        return False
    stops_first = choose_order(service) == choose_order(service, back=True) == STOP_FIRST
    return stops_first and wanted.volume_affinity not in ("prefer", "ignore")


def applies(service: Service | None, revision: Revision | None) -> bool:
    """Return whether a revision's tasks may have to wait. Only a node knows which of their data is shared."""
    has_data = revision is not None and bool(data_mounts.list_index_keys(revision))
    return has_data and service is not None and is_single(service)


def list_awaited(view: View, service: Service) -> list[str]:
    """Return the shared storage for whose last writer the service's replica waits, at any feature level."""
    template = service.spec.task_template
    mounts = (*list_mounts(template), *list_binds(template)) if is_single(service) else ()
    data = {one.source or "": one for one in mounts if judge_mount(one)}
    return sorted(name for name in data if any(is_shared(n, name, data[name]) for n in view.nodes.all()))


def list_blocking(view: View, task: Task) -> list[DirectoryUse]:
    """Return the earlier tasks that may still write to shared storage which this task mounts."""
    revision = view.revisions.get(task.revision_id)
    if revision is None or not applies(view.services.get(task.service_id), revision):
        return []
    keys = sorted(data_mounts.list_index_keys(revision))
    ids = {one.service_id for key in keys for one in view.revisions.by("data-source", key)}
    own = get_mounts(view, task)
    return [
        DirectoryUse(other, ServerDirectory("", name), mount, node)
        for id_ in sorted(ids)
        if id_ == task.service_id or view.services.get(id_) is None
        for other in view.tasks.by("service", id_)
        if other.id != task.id and other.service_name == task.service_name
        if (node := view.nodes.get(other.node_id)) and servers.may_run(view, other, node)
        for name, mount in _list_shared(view, other, node).items()
        if name in own
    ]


def is_writing(view: View, task: Task, node: Node) -> bool:
    """Return whether a task that has not ended would delay its successor. A removed service may return."""
    service, revision = view.services.get(task.service_id), view.revisions.get(task.revision_id)
    is_judged = revision is not None and bool(revision.data) and (service is None or is_single(service))
    return is_judged and bool(_list_shared(view, task, node))


def _list_shared(view: View, task: Task, node: Node) -> dict[str, Mount]:
    mounts = get_mounts(view, task).items()
    return {name: mount for name, mount in mounts if judge_mount(mount) and is_shared(node, name, mount)}
