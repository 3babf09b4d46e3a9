"""The part of the map that shows which database servers use a data directory. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import chain
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.tasks import get_mounts, group_by_slot, live, lost_node, runs_under_lease
from swarm_agent.core.objects import data_mounts
from swarm_agent.core.objects.databases import catalogue, servers
from swarm_agent.core.objects.databases.directories import (
    OWN_VOLUME,
    ServerDirectory,
    get_index_key,
    get_kept_key,
    list_opened,
    resolve_opened,
)
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Labels, Mount, TaskTemplate
from swarm_agent.core.objects.stored.records import Node, Revision, Service, Task, VolumeClaim
from swarm_agent.core.objects.volumes import TEMPLATED, is_shared, needs_several_nodes
from swarm_agent.core.store import View, slot_index_key

ONE_REPLICA = (
    "use one replica, or set max_replicas_per_node to 1 if the replicas form a cluster with a copy each"
)


class DirectoryUse(NamedTuple):
    """A task that has been assigned a data directory."""

    task: Task
    directory: ServerDirectory
    mount: Mount
    node: Node

    def name_task(self, labels: Labels) -> str:
        """Return the task's name for the service with these labels, whose viewers see only their stack."""
        stack = labels.get(STACK_LABEL)
        if stack and self.task.service_labels.get(STACK_LABEL) != stack:
            return f"a service outside stack {stack}"
        return f"{self.task.service_name}.{self.task.slot}" if self.task.slot else self.task.service_name


def list_own(view: View, task: Task, node: Node | None) -> dict[ServerDirectory, Mount]:
    """Return the directories that a task opens on a node. A job has none: it may prepare its server's."""
    revision, service = view.revisions.get(task.revision_id), view.services.get(task.service_id)
    if revision is None or (service is not None and defaults.is_job(service.spec)):
        return {}
    return resolve_opened(data_mounts.complete_revision(service, revision), task, node)


def list_revisions(view: View, directories: Collection[ServerDirectory]) -> list[Revision]:
    """Return the revisions whose tasks may open one of these directories."""
    keys = sorted({TEMPLATED, *(get_index_key(one.place) for one in directories)}) if directories else ()
    return list({one.id: one for key in keys for one in view.revisions.by("data-directory", key)}.values())


def _list_service_ids(view: View, directories: Collection[ServerDirectory]) -> list[str]:
    return sorted({one.service_id for one in list_revisions(view, directories)})


def _list_slots(view: View, directories: Collection[ServerDirectory]) -> Iterator[list[Task]]:
    for service_id in _list_service_ids(view, directories):
        yield from group_by_slot(view.tasks.by("service", service_id)).values()


def _list_uses(view: View, task: Task, directories: Collection[ServerDirectory]) -> list[DirectoryUse]:
    if (node := view.nodes.get(task.node_id)) is None:
        return []
    own = list_own(view, task, node).items()
    return [DirectoryUse(task, one, mount, node) for one, mount in own if one in directories]


def list_open(view: View, directories: Collection[ServerDirectory]) -> Iterator[DirectoryUse]:
    """Yield the tasks that may have one of these directories open, or are about to."""
    for task in (task for slot in _list_slots(view, directories) for task in slot):
        if (node := view.nodes.get(task.node_id)) and may_run(view, task, node):
            yield from _list_uses(view, task, directories)


def may_run(view: View, task: Task, node: Node) -> bool:
    """A lost node may only be cut off, so its tasks count until it is removed or their lease has expired."""
    is_fenced = lost_node(node) and node.status.fenced and runs_under_lease(view, task)
    return not (task.status.state.terminal or is_fenced)


def list_namesakes(view: View, service: Service) -> list[DirectoryUse]:
    """Return the servers of a removed service with this name that may still have a kept volume open.

    The new service gets the same volumes, but its revision lacks them until a node has seen its image.
    """
    revisions = view.revisions.by("data-directory", get_kept_key(service.spec.name or ""))
    removed = sorted({one.service_id for one in revisions if view.services.get(one.service_id) is None})
    return [
        DirectoryUse(task, directory, mount, node)
        for task in chain.from_iterable(view.tasks.by("service", id_) for id_ in removed)
        if task.service_name == service.spec.name
        if (node := view.nodes.get(task.node_id)) and may_run(view, task, node)
        for directory, mount in list_own(view, task, node).items()
    ]


def is_shared_on(node: Node, directory: ServerDirectory, mount: Mount) -> bool:
    """Return whether other nodes reach the same files as this node does through the mount."""
    return is_shared(node, (mount.source or "") if mount.type == "volume" else directory.place, mount)


def list_copies(view: View, directories: Collection[ServerDirectory]) -> list[DirectoryUse]:
    """Return where each present slot has one of these directories, also while its task waits."""
    found = []
    for slot in _list_slots(view, directories):
        for task in [one for one in slot if live(one)][:1]:
            claims = view.volume_claims.by("slot", (task.service_name, task.slot))
            ran = (one.node_id for one in slot_volumes.list_ran(slot)[-1:])
            node_id = next(chain(ran, (claim.current.node_id for claim in claims)), task.node_id)
            found += _list_uses(view, replace(task, node_id=node_id), directories)
    return found


def has_own_copies(service: Service) -> bool:
    """Return whether the service's settings state that its replicas each get a copy on their own node."""
    wanted, placement = options_of(service), service.spec.task_template.placement
    return (
        defaults.is_global(service.spec)
        or needs_several_nodes(service.spec)
        or wanted.data_placement == "spread"
        or wanted.volume_affinity in ("prefer", "ignore")
        or bool(placement and placement.preferences)
    )


def find_only_copy(view: View, service: Service, task: Task) -> DirectoryUse | None:
    """Return the server on the only copy of a directory that a new replica is also given.

    Such a replica would corrupt that copy, or serve an empty one. Replicas that are placed together are
    members of a cluster, and so is one that joins several copies.
    """
    own = list_own(view, task, None)
    if not own or has_own_copies(service) or has_run(view, task):
        return None
    uses = list_copies(view, own) or list_owners(view, service, own)
    if len({use.node.id for use in uses}) != 1:
        return None
    use = uses[0]
    has_data = use.task.service_id != service.id or has_run(view, use.task)
    is_reachable = node_matches(defaults.constraints(service.spec.task_template), use.node)
    return use if has_data and is_reachable else None


def describe_split(view: View, service: Service, task: Task) -> str:
    """Return why a replica must not be added to a SQL server whose data is in a volume of its image, or "".

    It would get an empty volume of its own, and half of the connections. Other products scale in that way.
    """
    if not has_one_server(service) or has_own_copies(service) or has_run(view, task):
        return ""
    used = list_used_slots(view, service)
    placed = {one.slot for one in view.tasks.by("service", service.id) if live(one) and one.node_id}
    if len(used) != 1 or placed - used:
        return ""
    first = f"{service.spec.name}.{min(used)}"
    return f"its database is in a volume of {first}, and a second server would start empty: {ONE_REPLICA}"


def has_one_server(service: Service) -> bool:
    """Return whether a replicated service is a SQL server with its data in a kept volume."""
    container = defaults.container(service.spec.task_template)
    server = servers.recognize(container, None) if service.kept_paths else None
    is_sql = server is not None and catalogue.get_origin(server.product) in ("postgresql", "mysql")
    return is_sql and defaults.is_replicated(service.spec) and not list_opened(container)


def list_owners(view: View, service: Service, directories: Collection[ServerDirectory]) -> list[DirectoryUse]:
    """Return the copies of these directories on which another service has a claim, and this one has none.

    That service owns a copy as long as it exists and opens it, even if it is stopped or has no replica.
    """
    others = (view.services.get(id_) for id_ in _list_service_ids(view, directories) if id_ != service.id)
    found: list[DirectoryUse] = []
    for other in filter(None, others):
        for claim in view.volume_claims.by("service", other.spec.name):
            if claim.current.deleted or _has_claim(view, service, claim):
                continue
            sketch = replace(slot_volumes.sketch_task(other, claim.slot), node_id=claim.current.node_id)
            if mount := get_mounts(view, sketch).get(claim.volume):
                uses = _list_uses(view, sketch, directories)
                found += (use for use in uses if use.mount.target == mount.target)
    return found


def list_rivals(view: View, service: Service, directories: Collection[ServerDirectory]) -> list[DirectoryUse]:
    """Return the copies on which this service cannot start, because another one runs there or owns them."""
    running = (use for use in list_open(view, directories) if live(use.task))
    others = (use for use in running if use.task.service_id != service.id)
    return [*others, *list_owners(view, service, directories)]


def _has_claim(view: View, service: Service, other: VolumeClaim) -> bool:
    own = view.volume_claims.by("service", service.spec.name)
    return any((one.volume, one.current.node_id) == (other.volume, other.current.node_id) for one in own)


def list_used_slots(view: View, service: Service) -> set[int]:
    """Return the slots that have a copy of their own, also those that were scaled away and would return."""
    slots = group_by_slot(view.tasks.by("service", service.id)).values()
    ran = {slot[0].slot for slot in slots if slot_volumes.list_ran(slot)}
    return ran | {claim.slot for claim in view.volume_claims.by("service", service.spec.name)}


def has_run(view: View, task: Task) -> bool:
    """Return whether the task's slot has run before, and so has a copy of its own."""
    slot = view.tasks.by("slot", slot_index_key(task.service_id, task.slot_key))
    return view.volume_claims.has("slot", (task.service_name, task.slot)) or bool(slot_volumes.list_ran(slot))


def list_common(service: Service, template: TaskTemplate) -> dict[ServerDirectory, Mount]:
    """Return the directories that do not depend on a task's slot."""
    first, second = (
        resolve_opened(template, replace(slot_volumes.sketch_task(service, slot), id=str(slot)), None)
        for slot in (1, 2)
    )
    return {one: mount for one, mount in first.items() if one in second}


def describe_second_server(use: DirectoryUse, service: Service) -> str:
    """Return why a new replica cannot start, and the remedy."""
    data, user = use.directory.describe(use.mount), use.name_task(service.spec.labels)
    verb = "is in use by" if use.task.id else "belongs to"  # only a claim has a task without an id
    cause = (
        f"the database in {data} {verb} {user} on node {use.node.description.hostname}, and a second "
        "server would corrupt it or start empty"
    )
    return f"{cause}: {ONE_REPLICA if use.task.service_id == service.id else OWN_VOLUME}"
