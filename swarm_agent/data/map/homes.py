"""The part of the map that is read by service: where its data is, and which services share its node. Pure.

The data of a stack belongs on one node, its *home*, so that the loss of any other node does not stop it.
Nothing is stored: the home is where the data is. Its *members* are the stack's services that have data and
the meaning of Compose. A service without a stack has the members with which it shares a network. Replicas
with volumes of their own are no members.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import NamedTuple

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.names import named_service
from swarm_agent.core.control.scheduler.feasibility import local_volumes, options_of
from swarm_agent.core.control.tasks import at_work, group_by_slot
from swarm_agent.core.objects.kept_volumes import (
    list_local_data,
    list_local_mounts,
    shares_local_data,
)
from swarm_agent.core.objects.labels.backup_scope import is_path_volume
from swarm_agent.core.objects.labels.options import DATA_PLACEMENT
from swarm_agent.core.objects.labels.recommended import is_recommended
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.project_files import DATA_INFIX
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Reservations, ServiceSpec
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import Node, Revision, Service, VolumeCopy
from swarm_agent.core.objects.volumes import (
    is_data_path,
    is_directory,
    is_shared,
    is_within,
    list_binds,
    needs_several_nodes,
    resolve_path_mounts,
)
from swarm_agent.core.store import View
from swarm_agent.data.map import claims, data_map, groups, managed, sharing

MAX_MEMBERS = 32  # a stack with more is spread as usual


class PlacedData(NamedTuple):
    """A volume or host path that a service writes to, and the node that has it or is receiving it."""

    name: str
    service: Service
    copy: VolumeCopy
    is_path: bool = False


class WrittenHostPath(NamedTuple):
    """``is_current``: the node is known to have the data that the service last wrote."""

    path: str
    service: Service
    is_current: bool


def is_member(view: View, service: Service) -> bool:
    return wants_one_node(service.spec) and has_common_data(view, service)


def wants_one_node(spec: ServiceSpec) -> bool:
    stated = spec.labels.get(DATA_PLACEMENT)
    return stated == "together" if stated else is_recommended(spec)


def shares_one_copy(spec: ServiceSpec) -> bool:
    """Return whether a service's replicas belong on one node, to share its volumes as under Compose."""
    placement = spec.task_template.placement
    is_limited = not defaults.is_replicated(spec) or (placement and placement.max_replicas)
    return not is_limited and wants_one_node(spec) and shares_local_data(spec)


def suits_all_replicas(spec: ServiceSpec, node: Node) -> bool:
    """Return whether a node could run them all. Other tasks do not count, so the moment does not matter."""
    resources, replicas = spec.task_template.resources, defaults.replicas(spec)
    reserved = (resources and resources.reservations) or Reservations()
    return (
        node_matches(defaults.constraints(spec.task_template), node)
        and replicas * (reserved.nano_cpus or 0) <= node.description.nano_cpus
        and replicas * (reserved.memory_bytes or 0) <= node.description.memory_bytes
        and not reserved.generic_resources
    )


def is_scattered(view: View, spec: ServiceSpec) -> bool:
    """Return whether several nodes have the replicas' volumes, or no single node can run all on them."""
    if defaults.replicas(spec) <= 1 or not shares_one_copy(spec):
        return False
    names = {mount.source for mount in list_local_mounts(spec)}  # read-only ones bind too
    holders = [node for node in view.nodes.all() if not names.isdisjoint(node.description.volumes)]
    return len(holders) > 1 or not any(suits_all_replicas(spec, one) for one in holders or view.nodes.all())


def has_data(view: View, service: Service) -> bool:
    return bool(service.kept_paths or list_local_data(service.spec) or _list_paths(view, service))


def has_common_data(view: View, service: Service) -> bool:
    """Return whether a service has local data, and its replicas are meant to share that."""
    spec, wanted = service.spec, options_of(service)
    if service.one_off is not None or not slot_volumes.is_tracked(service) or needs_several_nodes(spec):
        return False
    if slot_volumes.has_one_slot(service) and wanted.autoscaling is None:
        return has_data(view, service)
    return shares_local_data(spec)


def _list_paths(view: View, service: Service) -> list[HostPath]:
    """Return the host directories that a service writes to. One that several nodes have is the system's."""
    wanted = options_of(service)
    if not (known := {*wanted.created_paths, *wanted.required_paths, *wanted.backed_up_paths}):
        return []
    paths = (path for path in _list_written_paths(service) if path in known)
    records = (view.tables[HostPath].get(path) or HostPath(id=path) for path in paths)
    return [record for record in records if len(set(record.seen.values())) <= 1]


def locate_data(view: View, service: Service) -> Iterator[PlacedData]:
    """Yield the service's data that has a node, once for each slot."""
    for user in data_map.list_slots(view, service):
        for name in (name for name, mount in user.mounts.items() if not mount.read_only):
            place = data_map.locate_arrival(view, name) or data_map.locate_slot(view, name, user)
            for node_id, host in place.items():
                if len(place) == 1 and not is_shared(view.nodes.get(node_id), name):
                    copy = VolumeCopy(node_id=node_id, hostname=host)
                    yield PlacedData(name, service, copy, is_path_volume(name))
    for record in _list_paths(view, service):
        if record.id not in options_of(service).backed_up_paths:
            for node_id in record.present or record.creating or record.seen:
                copy = claims.make_copy(view, node_id)
                yield PlacedData(record.id, service, copy, is_path=True)


def list_path_uses(view: View, node_id: str) -> Iterator[WrittenHostPath]:
    """Yield the host paths in which a node has or may have data, except system paths and backed-up ones.

    Without a claim or a record, nothing is known of a path once a service's tasks are deleted.
    """
    node = view.nodes.get(node_id)
    for service in sorted(view.services.all(), key=lambda one: one.spec.name or ""):
        own = view.volume_claims.by("service", service.spec.name)
        claimed = [c for c in own if is_directory(c.volume) and slot_volumes.is_active(view, c)]
        current = sorted({claim.volume for claim in claimed if claim.current.node_id == node_id})
        yield from (WrittenHostPath(path, service, is_current=True) for path in current)
        for path in _list_plain_paths(service):
            if path in current or is_shared(node, path):
                continue
            record = view.tables[HostPath].get(path) or HostPath(id=path)
            ran = [
                t
                for t in view.tasks.by("service", service.id)
                if t.node_id and (t.status.started_at or at_work(t))
            ]
            last = {max(tasks, key=lambda t: t.created_at).node_id for tasks in group_by_slot(ran).values()}
            earlier = {task.node_id for task in ran} or record.seen.keys()
            if not claimed and node_id in (last or record.present):
                yield WrittenHostPath(path, service, is_current=True)
            elif node_id not in record.absent and (node_id in earlier or not earlier):
                yield WrittenHostPath(path, service, is_current=False)


def _list_plain_paths(service: Service) -> Iterator[str]:
    for path in _list_written_paths(service) if service.one_off is None else ():
        if is_data_path(path) and not any(
            is_within(path, one) for one in options_of(service).backed_up_paths
        ):
            yield path


def _list_written_paths(service: Service) -> list[str]:
    return sorted({one.source or "" for one in list_binds(service.spec.task_template) if not one.read_only})


def list_members(view: View, services: Iterable[Service]) -> list[Service]:
    """Return the members of the home of these services; none if they have no home."""
    first = next((one for one in services if is_member(view, one)), None)
    if first is None:
        return []
    others = (one for one in list_related(view, first) if is_member(view, one))
    members = list(islice(others, MAX_MEMBERS + 1))
    return members if len(members) <= MAX_MEMBERS else []


def list_related(view: View, service: Service) -> Iterator[Service]:
    stack = service.spec.labels.get(STACK_LABEL, "")
    networks = get_networks(view, service)
    for other in list_stack(view, stack):
        if stack or other.id == service.id or not networks.isdisjoint(get_networks(view, other)):
            yield other


def list_stack(view: View, stack: str) -> Iterator[Service]:
    return view.services.by("stack", stack)


def get_networks(view: View, service: Service) -> set[str]:
    revision = view.revisions.get(service.revision_id)
    networks = filter(None, map(view.networks.get, revision.networks if revision else ()))
    return {
        one.id for one in networks if not one.spec.ingress and (one.spec.driver or "overlay") == "overlay"
    }


def list_avoided(view: View, service: Service) -> list[str]:
    """Return the ids of the other services to which this one has an anti-affinity."""
    names = (one.service for one in options_of(service).affinities if not one.together)
    named = (named_service(view, service, name) for name in names)
    return [other.id for other in named if other is not None and other.id != service.id]


def list_sharing(view: View, stack: str, own: Revision) -> list[Revision]:
    """Return ``own``, and the revisions of the services that have to start on its node to share new data."""
    revisions, joined = {own.service_id: own}, dict[str, list[Service]]()

    def list_tied(service_id: str) -> Iterator[str]:
        for name in list_volume_names(view, revisions[service_id]):
            if name not in joined:
                joined[name] = _list_joined(view, stack, name)
                for revision in filter(None, (view.revisions.get(one.revision_id) for one in joined[name])):
                    yield revisions.setdefault(revision.service_id, revision).service_id

    ids = list(islice(data_map.connect(own.service_id, list_tied), MAX_MEMBERS + 1))
    # The record of a volume that allows only one writer decides where its users run. A job may have
    # ended before there is one.
    specs = [one.spec for users in joined.values() for one in users]
    has_one_writer = any(sharing.demands_one_writer(spec) for spec in specs)
    if len(ids) > MAX_MEMBERS or (has_one_writer and not any(map(defaults.is_job, specs))):
        return [own]
    return [revisions[service_id] for service_id in ids]


def _list_joined(view: View, stack: str, name: str) -> list[Service]:
    """Return the services that a volume joins, by the first rule of ``shared_volumes``."""
    if needs_one_copy(view, name):
        return list(view.services.by("volume", name))
    users = [one for one in view.services.by("volume", name) if _may_join(view, one, stack)]
    return users if name.startswith(stack + DATA_INFIX) or any(map(slot_volumes.has_one_slot, users)) else []


def needs_one_copy(view: View, name: str) -> bool:
    """Return whether a volume has several writers that must use one copy, for its backups or moves."""
    if not any(options_of(service).volume for service in view.services.by("volume", name)):
        return False
    return len(data_map.list_writers(view, name)) > 1 and (
        managed.find_backup(view, name) is not None or groups.is_moving(data_map.find_policy(view, name))
    )


def list_volume_names(view: View, revision: Revision) -> list[str]:
    service = view.services.get(revision.service_id)
    paths = resolve_path_mounts(service.spec.labels if service else {}, revision.template)
    return [*local_volumes(revision), *paths]


def _may_join(view: View, service: Service, stack: str) -> bool:
    if service.spec.labels.get(STACK_LABEL, "") != stack or not slot_volumes.is_tracked(service):
        return False
    return bool(stack) or is_member(view, service)
