"""Warns of a migration that ran again because its host failed. Pure.

The first attempt may have done any part of its work, even all of it, so a success does not show that the
work was done once.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from swarm_agent.core.control.orchestrator import protection
from swarm_agent.core.control.slot_states import list_current_run
from swarm_agent.core.control.tasks import group_by_slot
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View

RECENT = 10 * MINUTE  # later deployments do not repeat the warning


def list_warnings(view: View, service: Service, now: int) -> Iterator[str]:
    if not protection.runs_once(view, service):
        return
    tasks = list_current_run(service, view.tasks.by("service", service.id))
    for slot in group_by_slot(one for one in tasks if one.revision_id == service.revision_id).values():
        attempts = sorted(slot, key=lambda task: task.created_at)
        ended_at = attempts[-1].status.finished_at
        cut = [first for first, second in pairwise(attempts) if _was_cut_off(first, second)]
        if cut and not (ended_at and now >= ended_at + RECENT):
            node = view.nodes.get(cut[-1].node_id)
            yield (
                f"service {service.spec.name} was started again, because host "
                f"{(node and node.description.hostname) or cut[-1].node_id} failed while task "
                f"{cut[-1].id[:12]} ran. Check that its work can be repeated"
            )


def _was_cut_off(task: Task, successor: Task) -> bool:
    has_run = task.status.started_at or task.status.state == TaskState.STARTING
    return bool(has_run) and (successor.cause == "node down" or task.status.cause == Cause.NODE_FAULT)
