"""Predicts which replicas a drain would leave down, and plans the moves that prevent that. Pure.

1. A replica stays down if it waits for data on a drained node, or if no other node accepts it.
2. It does not if the drain moves that data by itself, as for a standby, and a node can take it now.
3. Any other data that tasks wait for can be moved beforehand, by the rules of a departure. Caches stay.
4. Data that no replica needs now, as that of a job or a stopped service, moves too, but is never an obstacle.
5. Nodes are assumed to get the tools for moves only if the data cannot move otherwise.

Nothing is stored. A client requests the moves one by one, so a new plan continues an interrupted drain.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.tasks import at_work, lost_node
from swarm_agent.core.objects.kept_volumes import AFFINITY
from swarm_agent.core.objects.remedies import SetLabel
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.departure_records import ABSENT, Departure
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL, is_shared
from swarm_agent.core.store import PendingView, Store, View
from swarm_agent.data.departures import data, staying_data, swarm_needs
from swarm_agent.data.departures.absent import AbsentNode
from swarm_agent.data.departures.bookings import PlannedUsage
from swarm_agent.data.departures.data import NeededVolume
from swarm_agent.data.departures.model import DataTransfer, DepartureObstacle, DepartureScope, LeavingPlan
from swarm_agent.data.departures.plan import find_reconnecting
from swarm_agent.data.map import claims, data_map, managed, task_data

MOVE_TOOL = "rsync"


class DrainQuestion(NamedTuple):
    nodes: Sequence[Node]
    moves_data: bool
    equippable: Collection[str]  # the ids of the nodes that may get the tools for moves


class DownReplica(NamedTuple):
    service: str
    slot: int
    code: str  # data, blocked-move or no-node
    text: str
    can_move: bool  # a drain that takes the data along would keep it running


class DrainPlan(NamedTuple):
    down: list[DownReplica]
    transfers: list[DataTransfer]  # those that take the data along, whether or not that was asked for
    obstacles: list[DepartureObstacle]  # why the data of a replica cannot move
    unequipped: list[str]  # the ids of the nodes that need the tools for the transfers
    waiting: str  # why the plan may be different in a moment
    expected: dict[str, int]  # by service: how many tasks run afterwards
    warnings: list[str]


class _BoundReplica(NamedTuple):
    task: Task
    node: Node
    names: frozenset[str]  # the data on the node that it waits for
    follows: bool  # the drain itself tries to move that data


class _Moves(NamedTuple):
    plans: list[LeavingPlan]
    planned: set[tuple[str, str]]  # each moving volume, after the id of its source
    unplaceable: list[tuple[Task, str]]

    def covers(self, replica: _BoundReplica) -> bool:
        return all((replica.node.id, name) in self.planned for name in replica.names)


def plan_drain(
    store: Store, usage: ClusterUsage, now: int, new_id: Callable[[], str], question: DrainQuestion
) -> DrainPlan:
    """Apply the rules above."""
    bound = [replica for node in question.nodes for replica in _list_bound(store, node)]

    def plan_moves(equipped: Collection[str]) -> _Moves:
        view = PendingView(store)
        scope = DepartureScope(view, usage, now, {}, new_id, PlannedUsage(view, usage), is_request=True)
        try:
            return _plan_moves(_assume(scope, question.nodes, equipped), question.nodes, bound)
        finally:
            scope.bookings.revert()

    present = moves = plan_moves(())
    if any(one.code == "no-tool" for plan in present.plans for one in plan.obstacles):
        moves = plan_moves(question.equippable)
    stuck = [one for one in bound if not moves.covers(one)]
    left = stuck if question.moves_data else [b for b in bound if not (b.follows and present.covers(b))]
    down = [_describe_bound(one, can_move=moves.covers(one)) for one in left]
    down += (_describe_unplaceable(task, misfit) for task, misfit in moves.unplaceable)
    transfers = [transfer for plan in moves.plans for transfer in plan.transfers]
    assumed = () if moves is present else (one for one in transfers if one.state != "running")
    ends = {id_ for one in assumed for id_ in (one.source, one.target)}
    waits = [plan.waiting for plan in moves.plans if plan.waiting and question.moves_data]
    if host := find_reconnecting(store.nodes.all()):
        waits.insert(0, f"node {host} is reconnecting")
    return DrainPlan(
        down=down,
        transfers=transfers,
        obstacles=[one for plan in moves.plans for one in plan.obstacles if _concerns(one, stuck)],
        unequipped=sorted(n.id for n in store.nodes.all() if n.id in ends and _lacks(n)),
        waiting=next(iter(waits), ""),
        expected=_count_expected(store, question.nodes, bound, down),
        warnings=[text for node in question.nodes for text in _warn(store, node, moves, question)],
    )


def _list_bound(view: View, node: Node) -> Iterator[_BoundReplica]:
    """Yield the replicas that run on the node or have none, and would wait for it."""
    drained = replace(node, spec=replace(node.spec, availability="drain"))
    tasks = (task for task in view.tasks.all() if task.node_id in ("", node.id) and at_work(task))
    for _, task in sorted({(task.service_name, task.slot): task for task in tasks}.items()):
        service = view.services.get(task.service_id)
        if service and _has_replicas(service) and (names := _list_awaited(view, service, task, node)):
            yield _BoundReplica(task, node, names, managed.moves_with_data(view, task, drained))


def _has_replicas(service: Service) -> bool:
    return defaults.is_replicated(service.spec) and service.one_off is None


def _list_awaited(view: View, service: Service, task: Task, node: Node) -> frozenset[str]:
    names = {volume.id for volume in task_data.list_binding(view, service, task) if volume.owner == node.id}
    if slot_volumes.is_tracked(service):
        own = claims.list_awaited(view, service, task)
        if node.spec.labels.get(MAINTENANCE_LABEL) == "true":  # even a cache waits
            own = [one for one in claims.derive_claims(view, task) if not is_shared(node, one.volume)]
        names.update(one.volume for one in own if one.current.node_id == node.id and not one.current.deleted)
    return frozenset(names)


def _lacks(node: Node) -> bool:
    return MOVE_TOOL not in node.description.volume_tools


def _assume(scope: DepartureScope, drained: Sequence[Node], equipped: Collection[str]) -> DepartureScope:
    """Mark the drained nodes as leaving, so that none of them is a target, and add the tools."""
    ids = {node.id for node in drained}
    for stored in list(scope.view.nodes.all()):
        node = stored
        if node.id in equipped and _lacks(node):
            tools = (*node.description.volume_tools, MOVE_TOOL)
            node = replace(node, description=replace(node.description, volume_tools=tools))
        if node.id in ids and node.departure is None:
            node = replace(node, departure=Departure(mode=ABSENT))
        if node is not stored:
            scope.bookings.book(scope.usage.rows.get(node.id), node)
            scope.view.put(node)
    return scope._replace(leaving={n.id: n.departure.mode for n in scope.view.nodes.all() if n.departure})


def _plan_moves(scope: DepartureScope, drained: Sequence[Node], bound: list[_BoundReplica]) -> _Moves:
    nodes = [node for one in drained if (node := scope.view.nodes.get(one.id))]
    plans = [_DrainedNode(scope, one).plan_for([b for b in bound if b.node.id == one.id]) for one in nodes]
    planned = {(one.source, name) for plan in plans for one in plan.transfers for name in one.volumes}
    unplaceable: list[tuple[Task, str]] = []
    for node in nodes:
        names = {name for source, name in planned if source == node.id}
        names.update(name for one in bound if one.node.id == node.id for name in one.names)
        unplaceable += swarm_needs.find_unplaceable(scope, node, names)
    return _Moves(plans, planned, unplaceable)


class _DrainedNode(AbsentNode):
    """Unlike a departure, a drain leaves the node its standbys, its caches and its global services' data."""

    leaves_directories = False

    def plan_for(self, bound: list[_BoundReplica]) -> LeavingPlan:
        view, node = self._view, self._node
        awaited = staying_data.list_awaited(view, node).union(*(one.names for one in bound))
        self._add_running()
        self._add_waiting()
        for path, service in data.list_written_paths(view, node):
            self._add_path(path, service)
        self._add_anonymous()
        anonymous = {service for service, _ in data.list_anonymous(view, node)}
        awaited.difference_update(*(one.names for one in bound if one.task.service_name in anonymous))
        needed = [
            one for one in data.list_needed(view, node) if one.name in awaited.difference(self._planned)
        ]
        if lost_node(node):
            for volume in needed:
                text = f"{self._host} is down, so volume {volume.name} cannot move"
                self._refuse("node-down", volume.name, text, "Start the host")
        else:
            self._add_moves(needed)
        return self._finish()

    def _add_path(self, path: str, service: Service) -> None:
        name = service.spec.name or ""
        cache = SetLabel(name, AFFINITY, "prefer", service.spec.labels.get(STACK_LABEL, ""))
        self._refuse(
            "host-path",
            path,
            f"service {name} writes to host path {path} on {self._host}, which cannot move",
            f"Turn it into a named volume (swarmctl help volumes.md bind-mounts) or, for a cache, {cache}",
        )

    def _advise(self, volume: NeededVolume) -> str:
        if len(data_map.list_claimed(self._view, volume.name)) > 1:
            return "Each replica has its own copy under this name, so only a node without one can take it"
        return "Remove that obstacle, or add a node that can run the service"

    def _refuse(self, code: str, name: str, text: str, remedy: str, *, is_awaited: bool = False) -> None:  # noqa: ARG002 - its interface
        self._add_obstacle(code, f"{text}. {remedy}", name)

    def _has_failed_to_start(self, volume: ManagedVolume, last: VolumeOperation) -> bool:  # noqa: ARG002 - its interface
        return False  # ``expected`` counts its tasks


def _concerns(obstacle: DepartureObstacle, stuck: list[_BoundReplica]) -> bool:
    """Return whether an obstacle keeps one of these replicas. An anonymous volume is named by its service."""
    return any(
        obstacle.data in one.names or obstacle.data.startswith(f"{one.task.service_name}:")
        for one in stuck
        if one.node.id == obstacle.node_id
    )


def _describe_bound(replica: _BoundReplica, *, can_move: bool) -> DownReplica:
    task, host = replica.task, replica.node.description.hostname
    name, subject = f"{task.service_name}.{task.slot}", staying_data.name_data(replica.names)
    if replica.follows:
        text = f"{name} would stay on {host}, because {subject} cannot move yet"
        return DownReplica(task.service_name, task.slot, "blocked-move", text, can_move)
    text = f"{name} would wait for {subject} on {host}"
    return DownReplica(task.service_name, task.slot, "data", text, can_move)


def _describe_unplaceable(task: Task, misfit: str) -> DownReplica:
    text = f"{task.service_name}.{task.slot} would have no node: {misfit}"
    return DownReplica(task.service_name, task.slot, "no-node", text, can_move=False)


def _count_expected(
    view: View, nodes: Sequence[Node], bound: list[_BoundReplica], down: list[DownReplica]
) -> dict[str, int]:
    """Count the replicas that are up, and those with data on the nodes or moved from there.

    The latter count even if they fail now, so that a repeated drain does not hide a move that went wrong.
    """
    ids, slots = {node.id for node in nodes}, defaultdict[str, set[int]](set)
    tasks = [one.task for one in bound]
    tasks += (task for id_ in sorted(ids) for task in view.tasks.by("node", id_) if task.ready)
    for volume in view.volumes.all():
        if volume.owner not in ids and _has_left(volume, ids):
            tasks += filter(at_work, data_map.list_slot_tasks(view, data_map.list_writers(view, volume.id)))
    for task in tasks:
        if (service := view.services.get(task.service_id)) and _has_replicas(service):
            if task.service_name not in slots:
                slots[task.service_name].update(
                    t.slot for t in view.tasks.by("service", service.id) if t.ready
                )
            slots[task.service_name].add(task.slot)
    for replica in down:
        slots[replica.service].discard(replica.slot)
    return {name: len(own) for name, own in sorted(slots.items()) if own}


def _has_left(volume: ManagedVolume, ids: set[str]) -> bool:
    last = volume.results.get("move")
    is_kept = any(copy.node_id in ids and copy.reason == "moved" for copy in volume.copies)
    return is_kept or (last is not None and last.source in ids)


def _warn(view: View, node: Node, moves: _Moves, question: DrainQuestion) -> list[str]:
    moved = {name for source, name in moves.planned if source == node.id and question.moves_data}
    return staying_data.list_drain_warnings(view, node, moved)
