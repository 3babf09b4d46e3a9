"""Ranks the nodes for a group of volumes: for new data, a move, a restore or a standby. Pure.

Each rule decides between the nodes that the earlier ones rank equally:

1. The caller's penalty is lowest. It has what the map lacks, such as a failed attempt or a measured size.
2. For new or lost data: the node has other data of the group, the nearest first.
3. For lost data: the node has the host name of the lost one.
4. For data on a node that leaves the swarm: the node has the fewest other replicas of that data.
5. The node is a standby of the group.
6. The node is the stack's home.
7. The node owns the fewest managed volumes, and then has the fewest tasks.

Of the nodes that lead after rule 5, these rules choose the home:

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

from swarm_agent.core.control.scheduler.feasibility import demand_of, options_of, preferences_of
from swarm_agent.core.control.scheduler.rejections import refusal_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage, NodeUsage, takes_tasks
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.kept_volumes import complete_spec, list_local_data
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.data_peers import find_peers
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Node, Service, VolumeCopy
from swarm_agent.core.objects.volumes import TEMPLATED
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map, homes
from swarm_agent.data.map.data_map import PlaceEvidence
from swarm_agent.data.placement import fit

NodeScore = Callable[[Node], int]
"""Lower is better."""
NodePenalty = Callable[[Node], tuple[int, ...]]


def list_fitting(view: View, usage: ClusterUsage, names: Sequence[str], tool: str = "") -> list[Node]:
    """Return the active nodes that can run all tasks of these volumes, and have the tool if one is named."""
    users = data_map.list_group_users(view, names)
    nodes = (n for n in usage.rows.values() if takes_tasks(n) and tool in ("", *n.description.volume_tools))
    return [node for node in nodes if not fit.describe_move_refusal(view, usage, users, node)]


def rank_nodes(
    view: View,
    usage: ClusterUsage,
    nodes: Sequence[Node],
    names: Sequence[str] = (),
    *,
    services: Sequence[Service] = (),
    penalty: NodePenalty = lambda _: (),
) -> list[Node]:
    """Return the nodes, best first, for the volumes ``names``, or else for the new data of ``services``."""
    if len(nodes) <= 1:
        return list(nodes)
    scores = list(_list_data_scores(view, usage, names)) if names else []
    ranks = {node.id: (*penalty(node), *[score(node) for score in scores]) for node in nodes}
    best = min(ranks.values())
    services = services or list(
        {u.service.id: u.service for u in data_map.list_group_users(view, names)}.values()
    )
    home = _choose_home(view, usage, services, [node for node in nodes if ranks[node.id] == best])
    records = view.volumes.all() if names else ()  # volumes that are deployed together have no tasks yet
    owned = Counter(min(data_map.locate_arrival(view, one.id), default=one.owner) for one in records)
    return sorted(
        nodes, key=lambda n: (ranks[n.id], n.id != home, owned[n.id], usage.nodes[n.id].active, n.id)
    )


def _list_data_scores(view: View, usage: ClusterUsage, names: Sequence[str]) -> Iterator[NodeScore]:
    """Yield rules 2 to 5. The first volume stands for the group."""
    name = names[0]
    place = data_map.locate(view, name, PlaceEvidence.STORED)
    sources = [view.nodes.get(node_id) for node_id in place]
    if all(map(lost_node, sources)):
        others = (*data_map.list_group(view, name, "readers"), *data_map.list_labelled(view, name))
        near = [node.id for node in data_map.list_holders(view, (one for one in others if one != name))]
        yield lambda node: near.index(node.id) if node.id in near else len(near)
        yield lambda node: node.description.hostname not in place.values()
    elif any(node and node.departure for node in sources):
        replicas = set(_list_replicas(view, names))
        yield lambda node: sum(node.id in usage.hosting.get(service_id, ()) for service_id in replicas)
    standbys = {s.node_id for volume in map(view.volumes.get, names) if volume for s in volume.standbys}
    yield lambda node: node.id not in standbys


def _list_replicas(view: View, names: Sequence[str]) -> Iterator[str]:
    """Yield the ids of the services whose tasks have the other replicas of this data."""
    uses = [(u.service, u.mounts[name]) for name in names for u in data_map.list_followers(view, name)]
    yield from (service.id for service, mount in uses if TEMPLATED in (mount.source or ""))
    stacks = {service.spec.labels.get(STACK_LABEL, "") for service, _ in uses} - {""}
    related = {one.spec.name: one for stack in stacks for one in homes.list_stack(view, stack)}
    peers = find_peers(service.spec for service in related.values())
    yield from (related[name].id for service, _ in uses for name in peers.get(service.spec.name or "", ()))


def _choose_home(view: View, usage: ClusterUsage, users: Sequence[Service], nodes: list[Node]) -> str:
    """Return the id of the home for the data of ``users``; "" if there is none, or no choice."""
    if not (members := homes.list_members(view, users) if nodes[1:] else []):
        return ""
    for score in _list_home_scores(view, usage, users, members):
        scores = [score(node) for node in nodes]
        best = min(scores)
        nodes = [node for node, own in zip(nodes, scores, strict=True) if own == best]
        if len(nodes) == 1:
            break
    return min(node.id for node in nodes)


def _list_home_scores(
    view: View, usage: ClusterUsage, users: Sequence[Service], members: list[Service]
) -> Iterator[NodeScore]:
    holders = {_find_host(view, data.copy) for one in users for data in homes.locate_data(view, one)}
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
        counts.update(_find_host(view, data.copy) for data in homes.locate_data(view, member))
    yield lambda node: avoided[node.id]
    yield lambda node: -together[node.id]
    yield _score_misfits(view, usage, [one for one in members if one.spec.name not in peers])
    yield lambda node: -separate[node.id]
    yield _score_load(view, usage)
    related = [one.id for one in homes.list_related(view, members[0])]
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
    for other in homes.list_stack(view, users[0].spec.labels.get(STACK_LABEL, "")):
        if other.id not in ids and not ids.isdisjoint(homes.list_avoided(view, other)):
            yield from usage.hosting.get(other.id, ())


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
        if (service := view.services.get(service_id)) and list_local_data(complete_spec(service)):
            load.update(node_ids.keys())
    for volume in view.volumes.all():  # their tasks are still to come
        load.update(data_map.locate_arrival(view, volume.id).keys())
    return lambda node: load[node.id]
