"""Counts the desired, running and restarted tasks of each service, for the metrics. Pure."""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import Change, View
from swarm_agent.stacks.deployments.service_state import classify_service


class TaskCount(NamedTuple):
    desired: int
    running: int
    restarts: int


class TaskCounter:
    """Of one term of leadership. A service is classified only on request, and only after a change."""

    def __init__(self) -> None:
        self._restarts: Counter[str] = Counter()  # by service id
        self._known: dict[str, tuple[int, int]] = {}

    def record(self, change: Change) -> None:
        old, new = change.old, change.new
        if isinstance(new, Task):
            # A prepared replacement becomes the restart if the task before it fails.
            if new.cause == "restart" if old is None else new.attempt > old.attempt:
                self._restarts[new.service_id] += 1
        elif new is None and isinstance(old, Service):
            del self._restarts[old.id]

    def invalidate(self, service_id: str) -> None:
        self._known.pop(service_id, None)

    def count(self, view: View, now: int) -> dict[str, TaskCount]:
        """Return the counts by name. One-off services are left out, because each has a new name."""
        counts = {}
        for service in view.services.all():
            if service.one_off is None:
                if service.id not in self._known:
                    self._known[service.id] = _count_slots(view, service, now)
                restarts = self._restarts[service.id]
                counts[service.spec.name or ""] = TaskCount(*self._known[service.id], restarts)
        return counts


def _count_slots(view: View, service: Service, now: int) -> tuple[int, int]:
    """Return the tasks that should run now, and those that do."""
    state = classify_service(view, service, now)
    if service.job is not None:
        return 0 if state.is_settled else len(state.slots) - state.resting, state.running
    missing = sum(not slot.is_resting for slot in state.slots)
    return max(missing, state.desired - state.resting), state.running
