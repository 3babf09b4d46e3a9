"""Chooses one node for the data of a stack, its *home*, so that the loss of any other node does not stop it.

Nothing is stored: the home is where the data is. Its *members* are the stack's services that have data and
the recommended defaults. A service without a stack has the members with which it shares a network. Replicas
with volumes of their own are no members. Of the nodes that can take some data, each rule keeps the best:

1. The node has other data of the services that use this data, and then fits those services.
2. It has no data of their peers, such as etcd's other members, and no task with an anti-affinity to them.
3. It has, or is receiving, the most data of members without peers.
4. It fits the most members together.
5. It has data of other members.
6. It has the fewest tasks with data, so that different stacks spread.
7. It has the fewest tasks of other services. Those of the stack do not count, so that its plan holds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from swarm_agent.control.names import named_service
from swarm_agent.control.scheduler.feasibility import demand_of, options_of, preferences_of
from swarm_agent.control.scheduler.rejections import refusal_of
from swarm_agent.control.scheduler.usage import ClusterUsage, NodeUsage
from swarm_agent.control.tasks import at_work, lost_node
from swarm_agent.control.volumes import claims, managed
from swarm_agent.objects import features
from swarm_agent.objects.kept_volumes import list_local_data, shares_local_data
from swarm_agent.objects.labels.backup_scope import is_path_volume
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.data_peers import find_peers
from swarm_agent.objects.spec.specs import STACK_LABEL
from swarm_agent.objects.stored.path_records import HostPath
from swarm_agent.objects.stored.records import Node, Service, VolumeCopy
from swarm_agent.objects.volumes import is_shared, list_binds, needs_several_nodes
from swarm_agent.store import View

MAX_MEMBERS = 32  # a stack with more is spread as usual
_ARRIVING = ("move", "restore", "failover")

NodeScore = Callable[[Node], int]
"""Lower is better."""


class PlacedData(NamedTuple):
    """A volume or host path that a service writes to, and the node that has it or is receiving it."""

    name: str
    service: Service
    copy: VolumeCopy
    is_path: bool = False


def is_member(view: View, service: Service) -> bool:
    wanted = options_of(service)
    default = "together" if wanted.defaults == "recommended" else "spread"
    return (wanted.data_placement or default) == "together" and has_common_data(view, service)


def has_data(view: View, service: Service) -> bool:
    return bool(list_local_data(service.spec) or _list_paths(view, service))


def has_common_data(view: View, service: Service) -> bool:
    """Return whether a service has local data, and its replicas are meant to share that."""
    spec, wanted = service.spec, options_of(service)
    if service.one_off is not None or not claims.is_tracked(service) or needs_several_nodes(spec):
        return False
    if claims.has_one_slot(service) and wanted.autoscaling is None:
        return has_data(view, service)
    return shares_local_data(spec)


def _list_paths(view: View, service: Service) -> list[HostPath]:
    """Return the host directories that a service writes to. One that several nodes have is the system's."""
    wanted = options_of(service)
    if not (known := {*wanted.created_paths, *wanted.required_paths, *wanted.backed_up_paths}):
        return []
    written = {one.source or "" for one in list_binds(service.spec.task_template) if not one.read_only}
    records = (view.tables[HostPath].get(path) or HostPath(id=path) for path in sorted(written & known))
    return [record for record in records if len(set(record.seen.values())) <= 1]


def locate_data(view: View, service: Service) -> Iterator[PlacedData]:
    """Yield the service's data that has a node, once for each slot."""
    for user in managed.list_slots(view, service):
        for name, mount in user.mounts.items():
            copy = None if mount.read_only else _locate_volume(view, user, name)
            if copy is not None and not is_shared(view.nodes.get(copy.node_id), name):
                yield PlacedData(name, service, copy, is_path_volume(name))
    for record in _list_paths(view, service):
        if record.id not in options_of(service).backed_up_paths:
            for node_id in record.present or record.creating or record.seen:
                copy = claims.make_copy(view, node_id)
                yield PlacedData(record.id, service, copy, is_path=True)


def _locate_volume(view: View, user: managed.VolumeUser, name: str) -> VolumeCopy | None:
    volume = view.volumes.get(name)
    if volume is not None and volume.operation is not None and volume.operation.kind in _ARRIVING:
        return claims.make_copy(view, volume.operation.target)
    if volume is not None and managed.is_pinned(view, volume) and not managed.is_unplaced(view, volume):
        return VolumeCopy(node_id=volume.owner, hostname=volume.hostname)
    for claim in view.volume_claims.by("slot", (user.service.spec.name, user.slot)):
        if claim.volume == name:
            return claim.current
    for task in managed.list_slot_tasks(view, [user]):
        if task.node_id and at_work(task) and name in claims.get_mounts(view, task):
            return claims.make_copy(view, task.node_id)
    holders = [node.id for node in view.nodes.all() if name in node.description.volumes]
    return claims.make_copy(view, holders[0]) if len(holders) == 1 else None


def list_members(view: View, services: Iterable[Service]) -> list[Service]:
    """Return the members of the home of these services; none if they have no home."""
    first = next((one for one in services if is_member(view, one)), None)
    if first is None or view.cluster is None or view.cluster.feature_level < features.LEVEL_12:
        return []
    others = (one for one in _list_related(view, first) if is_member(view, one))
    members = list(islice(others, MAX_MEMBERS + 1))
    return members if len(members) <= MAX_MEMBERS else []


def _list_related(view: View, service: Service) -> Iterator[Service]:
    stack = service.spec.labels.get(STACK_LABEL, "")
    networks = _get_networks(view, service)
    for other in _list_stack(view, stack):
        if stack or other.id == service.id or not networks.isdisjoint(_get_networks(view, other)):
            yield other


def _list_stack(view: View, stack: str) -> Iterator[Service]:
    return (one for one in view.services.all() if one.spec.labels.get(STACK_LABEL, "") == stack)


def _get_networks(view: View, service: Service) -> set[str]:
    revision = view.revisions.get(service.revision_id)
    networks = filter(None, map(view.networks.get, revision.networks if revision else ()))
    return {
        one.id for one in networks if not one.spec.ingress and (one.spec.driver or "overlay") == "overlay"
    }


def select_nodes(view: View, usage: ClusterUsage, users: Sequence[Service], nodes: list[Node]) -> list[Node]:
    """Return the one of ``nodes`` that the rules choose for the data of ``users``; all if it has no home."""
    members = list_members(view, users) if nodes[1:] else []
    for score in _list_scores(view, usage, users, members) if members else ():
        scores = [score(node) for node in nodes]
        best = min(scores)
        nodes = [node for node, own in zip(nodes, scores, strict=True) if own == best]
        if len(nodes) == 1:
            break
    return [min(nodes, key=lambda node: node.id)] if members else nodes


def _list_scores(
    view: View, usage: ClusterUsage, users: Sequence[Service], members: list[Service]
) -> Iterator[NodeScore]:
    holders = {_find_host(view, data.copy) for one in users for data in locate_data(view, one)}
    yield lambda node: node.id not in holders
    yield _score_misfits(view, usage, users)
    peers, own = find_peers(one.spec for one in members), {one.id for one in users}
    apart = {name for one in users for name in peers.get(one.spec.name or "", ())}
    avoided: Counter[str] = Counter(_list_averse_nodes(view, usage, users))
    together: Counter[str] = Counter()
    separate: Counter[str] = Counter()
    for member in members:
        counts = separate if member.spec.name in peers else together
        counts = avoided if member.spec.name in apart and member.id not in own else counts
        counts.update(_find_host(view, data.copy) for data in locate_data(view, member))
    yield lambda node: avoided[node.id]
    yield lambda node: -together[node.id]
    yield _score_misfits(view, usage, [one for one in members if one.spec.name not in peers])
    yield lambda node: -separate[node.id]
    yield _score_load(view, usage)
    related = [one.id for one in _list_related(view, members[0])]
    yield lambda node: _count_others(usage.nodes.get(node.id) or NodeUsage(), related)


def _count_others(use: NodeUsage, service_ids: Iterable[str]) -> int:
    return use.active - sum(use.by_service.get(id_, 0) for id_ in service_ids)


def _find_host(view: View, copy: VolumeCopy) -> str:
    """Return the id of the copy's node. Lost data is restored on a new node with the same host name."""
    if not lost_node(view.nodes.get(copy.node_id)):
        return copy.node_id
    return next(
        (one.id for one in view.nodes.by("hostname", copy.hostname.lower()) if not lost_node(one)), ""
    )


def _list_averse_nodes(view: View, usage: ClusterUsage, users: Sequence[Service]) -> Iterator[str]:
    """The scheduler checks an anti-affinity only for the service that states it."""
    ids = {one.id for one in users}
    for other in _list_stack(view, users[0].spec.labels.get(STACK_LABEL, "")):
        if other.id not in ids and not ids.isdisjoint(list_avoided(view, other)):
            yield from usage.hosting.get(other.id, ())


def list_avoided(view: View, service: Service) -> list[str]:
    """Return the ids of the other services to which this one has an anti-affinity."""
    names = (one.service for one in options_of(service).affinities if not one.together)
    named = (named_service(view, service, name) for name in names)
    return [other.id for other in named if other is not None and other.id != service.id]


def _score_misfits(view: View, usage: ClusterUsage, services: Sequence[Service]) -> NodeScore:
    """Count the services whose missing tasks a node would reject, once it has those of the earlier ones."""
    needs = [
        (one, demand_of(revision, view), preferences_of(revision, one, view, usage, preset=True))
        for one in services
        if (revision := view.revisions.get(one.revision_id)) and not defaults.is_global(one.spec)
    ]

    def count(node: Node) -> int:
        misfits, cpu, memory = 0, 0, 0
        present = (usage.nodes.get(node.id) or NodeUsage()).by_service
        for service, demand, preferences in needs:
            wanted = 1 if defaults.is_job(service.spec) else defaults.replicas(service.spec)
            if (missing := wanted - present.get(service.id, 0)) <= 0:
                continue
            total = demand._replace(cpu=cpu + missing * demand.cpu, memory=memory + missing * demand.memory)
            if refusal_of(usage, total, preferences, node) or _lacks_tool(service, node):
                misfits += 1
            else:
                cpu, memory = total.cpu, total.memory
        return misfits

    return count


def _lacks_tool(service: Service, node: Node) -> bool:
    policy, tools = options_of(service).volume, node.description.volume_tools
    if policy is None:
        return False
    return bool((policy.standbys and "btrfs" not in tools) or (policy.backup and "restic" not in tools))


def _score_load(view: View, usage: ClusterUsage) -> NodeScore:
    load: Counter[str] = Counter()
    for service_id, node_ids in usage.hosting.items():
        if (service := view.services.get(service_id)) and list_local_data(service.spec):
            load.update(node_ids.keys())
    for volume in view.volumes.all():  # their tasks are still to come
        if volume.operation is not None and volume.operation.kind in _ARRIVING:
            load[volume.operation.target] += 1
        elif not volume.epoch and not managed.is_unplaced(view, volume):
            load[volume.owner] += 1
    return lambda node: load[node.id]
