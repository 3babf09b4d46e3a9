"""What the modes of a departure are given, and what they return."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple

from swarm_agent.control.departures.bookings import PlannedUsage
from swarm_agent.control.scheduler.usage import ClusterUsage
from swarm_agent.control.volumes.planning import VolumePlanner
from swarm_agent.objects.base import Record
from swarm_agent.objects.image_facts import ImageFacts
from swarm_agent.objects.stored.loss_records import VolumeLoss
from swarm_agent.objects.stored.records import Node
from swarm_agent.store import PendingView


class DepartureScope(NamedTuple):
    """``view`` is private to one plan. It has the departures, and the records of the transfers so far."""

    view: PendingView
    usage: ClusterUsage
    now: int
    leaving: Mapping[str, str]  # the modes, by node id
    new_id: Callable[[], str]
    bookings: PlannedUsage
    images: Mapping[str, ImageFacts] | None = None  # only a request reads them

    def planner(self) -> VolumePlanner:
        """Return a planner for one new operation."""
        return VolumePlanner(self.view, self.usage, self.now, self.new_id())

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
