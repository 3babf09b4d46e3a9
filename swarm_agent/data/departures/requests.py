"""Turns a client's request into the changed nodes, and a plan into the response. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from swarm_agent.core.control.tasks import draining
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.departure_records import ABSENT, LOST, AssumedNode, Departure
from swarm_agent.core.objects.stored.loss_records import LostNode, VolumeLoss
from swarm_agent.core.objects.stored.records import Node, NodeStatus
from swarm_agent.core.store import View
from swarm_agent.data.departures import losses
from swarm_agent.data.departures.model import DataTransfer
from swarm_agent.data.departures.plan import DeparturePlan, find_reconnecting
from swarm_agent.data.departures.progress import DepartureStep, decide_steps
from swarm_agent.data.map import homes, other_copies


class LeavingNodeView(msgspec.Struct, rename="pascal"):
    """``Step``: planned, transfer, drain, demote or remove.

    ``Last``: this manager took the request, and is demoted after all other absent nodes were removed.
    ``DownSeconds``: how long the node has been down, or null.
    ``Data``: the local volumes and host paths that the node has or may have, even if no task needs them.
    """

    id: str = msgspec.field(name="ID")
    hostname: str
    mode: str
    step: str
    waiting: str
    last: bool
    down_seconds: int | None
    data: list[str]


class TransferView(msgspec.Struct, rename="pascal"):
    """``Method``: move, standby, failover or restore. ``State``: due, running, or failed until a retry."""

    method: str
    volumes: list[str]
    services: list[str]
    stack: str
    source: str
    source_id: str = msgspec.field(name="SourceID")
    target: str
    target_id: str = msgspec.field(name="TargetID")
    state: str
    error: str
    text: str
    loss_seconds: int


class ObstacleView(msgspec.Struct, rename="pascal"):
    node: str
    code: str
    text: str


class LossView(msgspec.Struct, rename="pascal"):
    """A volume of a lost node. It lacks the writes from ``SavedAt`` to ``LostUntil``.

    ``Method``: failover, restore or empty. Until ``Done``, this is a prediction. It stays
    listed after the node's removal. ``MayLoseMore``: later writes are lost too if the host was only cut off.
    """

    node: str
    node_id: str = msgspec.field(name="NodeID")
    volume: str
    method: str
    target: str
    backup: str
    saved_at: str | None
    lost_until: str | None
    loss_seconds: int
    may_lose_more: bool
    done: bool
    removed_at: str | None
    text: str


class DeparturesView(msgspec.Struct, rename="pascal"):
    """A node is no longer listed once it has been removed, nor is a transfer that has ended."""

    changed: bool
    nodes: list[LeavingNodeView]
    transfers: list[TransferView]
    obstacles: list[ObstacleView]
    notes: list[str]
    losses: list[LossView]


def mark(node: Node, mode: str, now: int, *, is_last: bool = False) -> Node:
    """Return the node with the intent. A repeated request changes nothing, unless a lost host was back."""
    if node.departure is None:
        return replace(node, departure=Departure(mode=mode, since=now, is_last=is_last and mode == ABSENT))
    if node.departure.mode == mode and not node.departure.has_returned:
        return node
    return replace(node, departure=Departure(mode=mode, since=now, availability=node.departure.availability))


def abandon(node: Node, plan: DeparturePlan) -> Node:
    """Record the data that is an obstacle now. What fails to move later is still not left behind."""
    assert node.departure is not None
    names = {obstacle.data for obstacle in plan.plans[node.id].obstacles if obstacle.data}
    abandoned = tuple(sorted(names.union(node.departure.abandoned)))
    return replace(node, departure=replace(node.departure, abandoned=abandoned))


def list_refusals(plan: DeparturePlan, changed: Iterable[Node]) -> list[str]:
    """Return the obstacles that refuse a request. Those of an earlier absent node do not delay a lost one."""
    own = {node.id: node.departure.mode for node in changed if node.departure}
    return [one.text for one in plan.obstacles if ABSENT in own.values() or one.node_id in ("", *own)]


def cancel(node: Node) -> Node:
    """Return the node without its departure, and without the drain that this has caused."""
    former = node.departure.availability if node.departure and draining(node) else ""
    return replace(
        node, departure=None, spec=replace(node.spec, availability=former or node.spec.availability)
    )


def sketch_nodes(view: View, assumed: Iterable[AssumedNode]) -> Iterator[Node]:
    """Yield a healthy, empty node for each host that has not joined. It is as large as the largest one."""
    like = max(view.nodes.all(), key=lambda node: (node.description.memory_bytes, node.id))
    number = max(node.number for node in view.nodes.all())
    for offset, host in enumerate(assumed, 1):
        description = replace(
            like.description,
            hostname=host.hostname,
            volumes=(),
            volume_details={},
            volume_tools=("btrfs", "restic", "rsync"),
            held_ports=(),
            firewall=None,
            conditions=(),
        )
        yield Node(
            id=f"assumed-{offset}",
            spec=NodeSpec(role=host.role, availability="active", labels=host.labels),
            role=host.role,
            number=number + offset,
            description=description,
            status=NodeStatus(state=NodeState.READY),
            feature_level=max(node.feature_level for node in view.nodes.all()),
        )


def show(
    view: View, plan: DeparturePlan, changed: Sequence[Node] = (), *, is_stored: bool, now: int
) -> DeparturesView:
    """``changed``: as for the plan. While a node reconnects, a running departure reports no obstacle."""
    hosts = {node.id: node.description.hostname for node in (*view.nodes.all(), *changed)}
    steps = decide_steps(view, plan) if is_stored else {}
    is_uncertain = is_stored and bool(find_reconnecting(view.nodes.all()))
    nodes = []
    for node in plan.nodes:
        assert node.departure is not None
        step = steps.get(node.id) or DepartureStep("planned", plan.plans[node.id].waiting)
        mode, is_last = node.departure.mode, node.departure.is_last
        down = max(0, now - node.status.since) // SECOND if node.status.since else None
        data = _list_data(view, node)
        nodes.append(
            LeavingNodeView(node.id, hosts[node.id], mode, step.name, step.waiting, is_last, down, data)
        )
    obstacles = [ObstacleView(hosts.get(one.node_id, ""), one.code, one.text) for one in plan.obstacles]
    return DeparturesView(
        changed=any(view.nodes.get(node.id) for node in changed),
        nodes=nodes,
        transfers=[show_transfer(transfer, hosts) for transfer in plan.transfers],
        obstacles=[] if is_uncertain else obstacles,
        notes=[note for one in plan.plans.values() for note in one.notes],
        losses=list(_show_losses(view, plan)),
    )


def _list_data(view: View, node: Node) -> list[str]:
    paths = {use.path for use in homes.list_path_uses(view, node.id)}
    return sorted(paths.union(other_copies.list_on_node(view, node)))


def _show_losses(view: View, plan: DeparturePlan) -> Iterator[LossView]:
    for former in view.cluster.lost_nodes if view.cluster else ():
        yield from (_show_loss(former, loss, is_done=True) for loss in former.volumes)
    for node in (one for one in plan.nodes if one.departure and one.departure.mode == LOST):
        lost = LostNode(id=node.id, hostname=node.description.hostname)
        yield from (_show_loss(lost, loss, is_done=True) for loss in losses.list_recovered(view, node))
        yield from (_show_loss(lost, loss, is_done=False) for loss in plan.plans[node.id].losses)


def _show_loss(node: LostNode, loss: VolumeLoss, *, is_done: bool) -> LossView:
    return LossView(
        node=node.hostname,
        node_id=node.id,
        volume=loss.volume,
        method=loss.method,
        target=loss.target,
        backup=loss.backup,
        saved_at=losses.format_time(loss.saved_at) if loss.saved_at else None,
        lost_until=losses.format_time(loss.until) if loss.until else None,
        loss_seconds=losses.compute_period(loss) // SECOND,
        may_lose_more=losses.may_be_larger(loss),
        done=is_done,
        removed_at=losses.format_time(node.removed_at) if node.removed_at else None,
        text=losses.describe(loss, node.hostname, is_done=is_done),
    )


def show_transfer(transfer: DataTransfer, hosts: dict[str, str]) -> TransferView:
    return TransferView(
        method=transfer.method,
        volumes=list(transfer.volumes),
        services=list(transfer.services),
        stack=transfer.stack,
        source=hosts.get(transfer.source, ""),
        source_id=transfer.source,
        target=hosts.get(transfer.target, ""),
        target_id=transfer.target,
        state=transfer.state,
        error=transfer.error,
        text=transfer.text,
        loss_seconds=-(-transfer.loss // SECOND),
    )
