"""Counts planned tasks and nodes in the cluster's usage, so that two transfers never get the same room."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map
from swarm_agent.data.placement import fit


class PlannedUsage:
    """The usage is the leader's own, so ``revert`` must follow before anything else reads it."""

    def __init__(self, view: View, usage: ClusterUsage) -> None:
        self._view = view
        self._usage = usage
        self._journal: list[tuple[Record | None, Record]] = []

    def book(self, old: Record | None, new: Record) -> None:
        self._usage.book_change(old, new)
        self._journal.append((old, new))

    def revert(self, kept: int = 0) -> None:
        while len(self._journal) > kept:
            old, new = self._journal.pop()
            self._usage.book_change(new, old)

    def place(self, slots: Sequence[tuple[Service, int]], node: Node) -> str:
        """Book a task for each slot on the node, or for none. Return why one does not fit, or ""."""
        view, usage, kept = self._view, self._usage, len(self._journal)
        leaving = (usage.nodes[one.id] for one in usage.rows.values() if one.departure)
        moving = {service_id for use in leaving for service_id in use.by_service}
        moving.update(service.id for service, _ in slots)
        for service, slot in slots:
            user = data_map.resolve_slot(service, slot)
            if misfit := fit.describe_move_refusal(view, usage, [user], node, moving):
                self.revert(kept)
                return misfit
            task = slot_volumes.sketch_task(service, slot)
            self.book(None, replace(task, id=f"planned-{len(self._journal)}", node_id=node.id))
        return ""
