"""Finds what keeps a pending change from ending until a person acts. No client waits for that. Pure.

The record stays pending, so the change still succeeds if the obstacle is removed in time.

1. The update was paused on request.
2. A task waits for a decision about its volume.
3. A task waits for data on a node that is down, drained or removed. That is no obstacle while the node is in
   maintenance or has announced a restart, or while a failover, a move or another operation brings the data.
   The same holds for a service that waits for such a task's service.
4. The update has the failure action ``continue``, and waits for a job that has failed.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.control import impairment
from swarm_agent.core.control.orchestrator import dependencies
from swarm_agent.core.control.orchestrator.update_takeover import get_settings
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.tasks import invalid_node
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import PAUSED_ON_REQUEST
from swarm_agent.core.objects.stored.change_records import ServiceChange
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL
from swarm_agent.core.store import View
from swarm_agent.data.failover import rules
from swarm_agent.data.map import claims, managed, task_data
from swarm_agent.stacks.deployments.service_state import classify_service


class ChangeObstacle(NamedTuple):
    reason: StateReason
    cause: str
    message: str


def find_obstacle(view: View, service: Service, change: ServiceChange, now: int) -> ChangeObstacle | None:
    """``change``: a pending record, with the reason of its delay."""
    state = classify_service(view, service, now)
    if state.update == StateReason.PAUSED:
        return ChangeObstacle(state.update, Cause.REQUESTED.value, f"its update was {PAUSED_ON_REQUEST}")
    if state.reason == StateReason.VOLUME_DECISION:
        return ChangeObstacle(state.reason, Cause.VOLUME_HELD.value, state.obstacle)
    if change.reason == StateReason.NO_NODE and (lost := _describe_lost_data(view, service, now)):
        return ChangeObstacle(StateReason.NO_NODE, Cause.NO_NODE.value, f"a task waits for its data: {lost}")
    is_held = any(slot.reason == StateReason.DEPENDENCY for slot in state.slots)
    for other in dependencies.follow_unmet(view, service) if is_held else ():
        if lost := _describe_lost_data(view, other, now):
            message = f"it waits for service {other.spec.name}, which waits for its data: {lost}"
            return ChangeObstacle(StateReason.DEPENDENCY, Cause.DEPENDENCY.value, message)
    if failure := _describe_failed_job(view, service, now):
        return ChangeObstacle(StateReason.DEPENDENCY_FAILED, Cause.DEPENDENCY.value, failure)
    return None


def _describe_lost_data(view: View, service: Service, now: int) -> str:
    for slot in classify_service(view, service, now).slots:
        waits = [one.text for one in slot.task.reasons if one.code == "volume"]
        if slot.reason == StateReason.NO_NODE and waits and _awaits_lost_node(view, service, slot.task):
            return waits[0]
    return ""


def _describe_failed_job(view: View, service: Service, now: int) -> str:
    if not dependencies.is_updating(service) or get_settings(service).failure_action != "continue":
        return ""
    may_rerun = dependencies.get_settle_time(view, service, now) or dependencies.awaits_retry(view, service)
    return "" if may_rerun else dependencies.describe_failure(view, service)


def _awaits_lost_node(view: View, service: Service, task: Task) -> bool:
    if volumes := task_data.list_binding(view, service, task):
        return any(_is_gone(view, one.owner) and not _is_coming(view, task, one) for one in volumes)
    own = claims.derive_claims(view, task) or task_data.list_inherited(view, service, task)
    awaited = (claim for claim in own if claims.is_awaited(view, service, task, claim))
    return any(_is_gone(view, claim.current.node_id) for claim in awaited)


def _is_gone(view: View, node_id: str) -> bool:
    node = view.nodes.get(node_id)
    is_announced = node is not None and node.spec.labels.get(MAINTENANCE_LABEL) == "true"
    return bool(invalid_node(node)) and not (is_announced or impairment.is_expected_back(node))


def _is_coming(view: View, task: Task, volume: ManagedVolume) -> bool:
    """Return whether the swarm brings a volume to another node by itself."""
    if volume.operation is not None or managed.moves_with_data(view, task, view.nodes.get(volume.owner)):
        return True
    failover = rules.judge(view, volume)
    return failover is not None and not failover.obstacle
