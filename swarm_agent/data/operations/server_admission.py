"""Finds a database service with a replica that ``one_server`` would never start. Pure.

Our own clients refuse such a change. Docker's get a warning, because Docker Swarm accepts it.
"""

from __future__ import annotations

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.changes import AcceptedService, DeclaredService
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.scheduler.start_order import START_FIRST, get_stated_order
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.databases.directories import (
    OWN_VOLUME,
    ServerDirectory,
    is_server,
    list_possible,
    resolve_opened,
)
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.kept_volumes import complete_spec, normalize
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.store import View, slot_index_key
from swarm_agent.data.map import homes, servers

_MAX_SLOTS = 100  # that are compared; the scheduler checks all
_UNUSED_SLOT = -1


def check_service(view: View, change: DeclaredService) -> None:
    """Raise FailedPrecondition, unless the change adds neither a replica nor a directory."""
    before, service = change
    is_same = before is not None and _list_all(before).keys() >= _list_all(service).keys()
    if is_same and before is not None and _count(view, service) <= _count(view, before):
        return
    if problem := _find_problem(view, service):
        refusal = FailedPrecondition(f"service {service.spec.name} cannot start: {problem}")
        raise refusal.with_cause(Cause.SECOND_WRITER)


def list_warnings(view: View, accepted: AcceptedService) -> list[str]:
    service = accepted.service
    if not is_server(service):
        return []
    warnings = [f"a task will not start: {problem}"] if (problem := _find_problem(view, service)) else []
    if START_FIRST in (get_stated_order(service.spec, back=back) for back in (False, True)):
        warnings.append(
            "the order start-first does not apply, because two database servers would corrupt their data: "
            "each update stops the old task first"
        )
    return warnings


def _count(view: View, service: Service) -> int:
    """Return how many servers the service can have at once."""
    if defaults.is_job(service.spec) or service.stopped_at:
        return 0
    if defaults.is_global(service.spec):
        return len(_list_nodes(view, service))
    scaling = options_of(service).autoscaling
    return max(defaults.replicas(service.spec), scaling.maximum if scaling else 0)


def _list_nodes(view: View, service: Service) -> list[Node]:
    constraints = defaults.constraints(service.spec.task_template)
    return [node for node in view.nodes.all() if node_matches(constraints, node)]


def _sketch_tasks(service: Service) -> list[Task]:
    count = min(max(defaults.replicas(service.spec), 1), _MAX_SLOTS)
    return [slot_volumes.sketch_task(service, slot) for slot in range(1, count + 1)]


def _list_all(service: Service) -> dict[ServerDirectory, Mount]:
    template = complete_spec(service).task_template
    if not list_possible(defaults.container(template)):
        return {}
    found = (resolve_opened(template, task, None) for task in _sketch_tasks(service))
    return {directory: mount for one in found for directory, mount in one.items()}


def _find_problem(view: View, service: Service) -> str:
    added = slot_volumes.sketch_task(service, _UNUSED_SLOT)
    if _count(view, service) > 1 and (split := servers.describe_split(view, service, added)):
        return split
    if not (own := _list_all(service)) or not _count(view, service):
        return ""
    return _describe_replicas(view, service) or _describe_other_service(view, service, own)


def _describe_replicas(view: View, service: Service) -> str:
    common = servers.list_common(service, complete_spec(service).task_template)
    if not common or (count := _count(view, service)) <= 1:
        return ""
    directory, mount = min(common.items(), key=lambda item: item[0])
    nodes, data = _list_nodes(view, service), directory.describe(mount)
    cause = f"its {count} replicas would be database servers on the same files of {data}, which corrupts them"
    if any(servers.is_shared_on(node, directory, mount) for node in nodes):
        return f"{cause}: use one replica, or put {{{{.Task.Slot}}}} in the path of each replica's data"
    if servers.has_own_copies(service):
        return ""
    places = {use.node.id for use in servers.list_copies(view, common) if use.task.service_id == service.id}
    # A slot that was scaled away returns to its copy.
    places |= {claim.current.node_id for claim in view.volume_claims.by("service", service.spec.name)}
    is_together = len(places) == 1 or (not places and homes.is_member(view, service))
    return f"{cause}: {servers.ONE_REPLICA}" if is_together or 0 < len(nodes) < count else ""


def _has_copy(view: View, service: Service, mount: Mount) -> bool:
    """Return whether the first replica has run with this mount. One that only gains it has no copy yet."""
    task = _sketch_tasks(service)[0]
    if mount.type != "volume":
        return servers.has_run(view, task)
    ran = slot_volumes.list_ran(view.tasks.by("slot", slot_index_key(service.id, task.slot_key)))
    claimed = {claim.volume for claim in view.volume_claims.by("slot", (task.service_name, task.slot))}
    return mount.source in claimed.union(*(get_mounts(view, one) for one in ran))


def _is_shut_out(view: View, service: Service, mount: Mount, rivals: list[servers.DirectoryUse]) -> bool:
    """Return whether the rivals have every node that the service could get with this mount."""
    name = mount.source if mount.type == "volume" else normalize(mount.source)
    own = view.volume_claims.by("service", service.spec.name)
    awaited = {
        c.current.node_id for c in own if c.volume == name and slot_volumes.waits_for_data(service, mount)
    }
    possible = awaited or {node.id for node in _list_nodes(view, service)}
    return bool(possible) and possible <= {use.node.id for use in rivals}


def _list_lasting_rivals(
    view: View, service: Service, directory: ServerDirectory
) -> list[servers.DirectoryUse]:
    """Omit the tasks that are about to end, because the same change stops their service or its server."""

    def lasts(use: servers.DirectoryUse) -> bool:
        other = view.services.get(use.task.service_id)
        is_owner = not use.task.id
        return other is not None and directory in _list_all(other) and (is_owner or _count(view, other) > 0)

    return list(filter(lasts, servers.list_rivals(view, service, [directory])))


def _describe_other_service(view: View, service: Service, own: dict[ServerDirectory, Mount]) -> str:
    nodes = _list_nodes(view, service)
    copies = [*servers.list_copies(view, own), *servers.list_owners(view, service, own)]
    for revision in servers.list_revisions(view, own):
        other = view.services.get(revision.service_id)
        if other is None or other.id == service.id:
            continue
        used = [use.node for use in copies if use.task.service_id == other.id]
        used = used or (_list_nodes(view, other) if _count(view, other) else [])
        for directory in sorted(own.keys() & _list_all(other).keys()):
            is_shared = any(servers.is_shared_on(node, directory, own[directory]) for node in used)
            has_own = servers.has_own_copies(service) or _has_copy(view, service, own[directory])
            is_near = not has_own and any(n in nodes for n in used)
            rivals = _list_lasting_rivals(view, service, directory)
            is_rival = any(use.task.service_id == other.id for use in rivals)
            if is_shared or is_near or (is_rival and _is_shut_out(view, service, own[directory], rivals)):
                stack = service.spec.labels.get(STACK_LABEL)
                is_hidden = stack and other.spec.labels.get(STACK_LABEL) != stack
                user = f"a service outside stack {stack}" if is_hidden else f"service {other.spec.name}"
                return (
                    f"{user} already has a database server on {directory.describe(own[directory])}, and a "
                    f"second one would corrupt it: {OWN_VOLUME}"
                )
    return ""
