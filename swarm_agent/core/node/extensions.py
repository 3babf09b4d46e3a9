"""What features add to each node."""

from __future__ import annotations

from swarm_agent.core.agent.tasks.extensions import TaskHook
from swarm_agent.core.objects.stored.records import NodeDescription
from swarm_agent.core.rpc.messages import (
    DataWanted,
    ExaminationWanted,
    PathsWanted,
    PortProbeWanted,
    RemovedServices,
    VolumeSteps,
)
from swarm_agent.core.system.supervision import LoopFunction

PartOrder = VolumeSteps | PathsWanted | DataWanted | RemovedServices | PortProbeWanted
"""The leader's messages that the core only passes on."""


class NodePart(TaskHook):
    """A feature's work on one member of the swarm. The defaults change nothing.

    It is built from the ``LocalMember``, after the core's objects and the earlier parts, and may set their
    callbacks. A member that only leaves is stopped without having been started.
    """

    def list_loops(self) -> dict[str, LoopFunction]:
        """Return supervised loops, by the name under which a failure is reported."""
        return {}

    def describe(self, description: NodeDescription, /) -> NodeDescription:
        """Add to a description that was just read from the engine. The result is saved."""
        return description

    def add_status(self, description: NodeDescription, /) -> NodeDescription:
        """Add to each description that is sent. Call ``NodeDescriber.report_change`` after a change."""
        return description

    def update_conditions(self) -> None:
        """Set the node's conditions. It is called every second, and before a session opens."""

    def handle_order(self, order: PartOrder, /) -> None:
        """Every part gets every order."""

    def examine(self, wanted: ExaminationWanted, outdated: tuple[str, ...], /) -> None:
        """``outdated``: the parts of the network view that differ from the leader's."""

    def drop_orders(self) -> None:
        """End the work for the leader, because another host has this node's identity."""

    async def delay_shutdown(self) -> None:
        """Keep the host from shutting down after its tasks have stopped."""

    async def leave(self) -> None:
        """Remove what the part has set up on the host, which leaves the swarm."""

    async def stop(self) -> None:
        """End background work. The loops have been cancelled."""
