"""What the modes of a departure are given, what they share, and what they return."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.loss_records import VolumeLoss
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.store import PendingView
from swarm_agent.data.departures.bookings import PlannedUsage
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.map import data_map


class DepartureScope(NamedTuple):
    """``view`` is private to one plan. It has the departures, and the records of the transfers so far."""

    view: PendingView
    usage: ClusterUsage
    now: int
    leaving: Mapping[str, str]  # the modes, by node id
    new_id: Callable[[], str]
    bookings: PlannedUsage
    is_request: bool = False

    def planner(self) -> OperationPlanner:
        """Return a planner for one new operation."""
        return OperationPlanner(self.view, self.usage, self.now, self.new_id())

    def list_staying(self) -> list[Node]:
        staying = (node for node in self.view.nodes.all() if node.id not in self.leaving)
        return sorted(staying, key=lambda node: (node.description.hostname, node.id))


class DataTransfer(NamedTuple):
    """Volumes that get to a staying node in one operation. Nodes are given by id."""

    method: str  # move, standby, failover or restore
    volumes: tuple[str, ...]
    source: str
    target: str
    text: str
    services: tuple[str, ...] = ()
    stack: str = ""
    state: str = "due"  # or running, or failed
    error: str = ""  # of the last attempt
    loss: int = 0  # the period whose writes may be missing
    records: tuple[Record, ...] = ()  # the writes that begin it, if that is due now
    retry_at: int = 0


class DepartureObstacle(NamedTuple):
    node_id: str  # "": it concerns all leaving nodes
    code: str
    text: str
    data: str = ""  # the volume or host path, if the user may leave it behind


class LeavingPlan(NamedTuple):
    """The node stays in the swarm while it has transfers or obstacles, or waits for something."""

    transfers: tuple[DataTransfer, ...] = ()
    obstacles: tuple[DepartureObstacle, ...] = ()
    notes: tuple[str, ...] = ()
    waiting: str = ""
    wake_at: int = 0
    losses: tuple[VolumeLoss, ...] = ()  # those that are still to come


class LeavingDraft:
    """The parts of one node's plan, while a mode collects them."""

    def __init__(self, scope: DepartureScope, node: Node) -> None:
        assert node.departure is not None
        self._scope = scope
        self._view = scope.view
        self._node = node
        self._host = node.description.hostname
        self._departure = node.departure
        self._transfers: list[DataTransfer] = []
        self._obstacles: list[DepartureObstacle] = []
        self._notes: list[str] = []
        self._losses: list[VolumeLoss] = []
        self._waiting: list[str] = []
        self._planned: dict[str, str] = {}  # the method of each volume that has a transfer
        self._busy: dict[str, ManagedVolume] = {}  # the stored records whose operations have to end first

    def _finish(self) -> LeavingPlan:
        parts = tuple(self._transfers), tuple(self._obstacles), tuple(self._notes)
        return LeavingPlan(*parts, next(iter(self._waiting), ""), losses=tuple(self._losses))

    def _add_obstacle(self, code: str, text: str, data: str = "") -> None:
        self._obstacles.append(DepartureObstacle(self._node.id, code, text, data))

    def _await_operation(self, volume: ManagedVolume, kind: str) -> None:
        self._busy[volume.id] = volume
        self._waiting.append(f"volume {volume.id} has an operation in progress ({kind})")

    def _begin_transfer(self, method: str, members: list[ManagedVolume], target_id: str) -> DataTransfer:
        """Mark the volumes as planned, and return their transfer without its text."""
        names = tuple(sorted(volume.id for volume in members))
        self._planned |= dict.fromkeys(names, method)
        specs = [user.service.spec for user in data_map.list_group_users(self._view, names)]
        services = tuple(sorted({spec.name or "" for spec in specs if not defaults.is_global(spec)}))
        stack = min(filter(None, (spec.labels.get(STACK_LABEL) for spec in specs)), default="")
        return DataTransfer(method, names, self._node.id, target_id, "", services, stack)

    def _find_failure(self, members: Iterable[ManagedVolume], kind: str) -> VolumeOperation | None:
        """Return the last attempt to get these volumes off the node, if it has failed in this departure."""
        results = (volume.results.get(kind) for volume in members)
        failed = [r for r in results if r and r.error and r.steps and r.finished_at >= self._departure.since]
        failed = [result for result in failed if result.target != self._node.id]
        return max(failed, key=lambda result: result.finished_at, default=None)
