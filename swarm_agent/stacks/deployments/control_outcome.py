"""Reports whether stopping, starting, restarting or scaling services has taken effect. Pure.

1. A stop has succeeded once every task is known to have ended. It fails if such a task's node is down.
2. The other actions are judged like a deployment, and also wait until surplus tasks have ended.
3. If somebody has done the opposite meanwhile, the action is superseded.
"""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.core.control.slot_states import StateReason, get_host
from swarm_agent.core.control.tasks import at_work, live, lost_node, runs_under_lease, stopped
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments.outcome import ChangeOutcome, judge_change


def judge_control(
    view: View, services: Sequence[Service], action: str, since: int, now: int, *, is_applied: bool
) -> ChangeOutcome:
    """``is_applied``: whether this manager's state has the action's writes."""
    if not is_applied:
        outcome = ChangeOutcome("pending", StateReason.NOT_APPLIED, "")
    elif action == "stop":
        outcome = _judge_stop(view, services, since)
    else:
        outcome = _judge_start(view, services, f"the {action.replace('scale', 'scaling')}", since, now)
    return outcome._replace(services=tuple(one.spec.name or "" for one in services))


def _judge_stop(view: View, services: Sequence[Service], since: int) -> ChangeOutcome:
    failure = None
    for service in services:
        name = service.spec.name or ""
        if not service.stopped_at and service.started_at >= since:
            return _supersede(name, "started")
        tasks = [task for task in view.tasks.by("service", service.id) if not task.status.state.terminal]
        if any(at_work(task) or not stopped(view, task) for task in tasks):
            return ChangeOutcome("pending", StateReason.STOPPING, "", name)
        if lost := next((task for task in tasks if _may_still_run(view, task)), None):
            message = (
                f"service {name} is stopped, but its task on {get_host(view, lost)} may still run, because "
                "that node is down. The task ends when the node returns"
            )
            failure = ChangeOutcome("failed", StateReason.NODE_LOST, message, name)
    return failure or ChangeOutcome("succeeded", StateReason.STOPPED, "the stop has succeeded")


def _may_still_run(view: View, task: Task) -> bool:
    return lost_node(view.nodes.get(task.node_id)) == "node down" and not runs_under_lease(view, task)


def _judge_start(
    view: View, services: Sequence[Service], subject: str, since: int, now: int
) -> ChangeOutcome:
    if halted := next((one for one in services if one.stopped_at), None):
        return _supersede(halted.spec.name or "", "stopped")
    outcome = judge_change(view, subject, list(services), (since, since), now)
    if outcome.state == "succeeded" and (busy := next((s for s in services if _has_surplus(view, s)), None)):
        return ChangeOutcome("pending", StateReason.STOPPING, "", busy.spec.name or "")
    return outcome


def _has_surplus(view: View, service: Service) -> bool:
    tasks = list(view.tasks.by("service", service.id))
    slots = {task.slot for task in tasks if live(task)}
    if defaults.is_replicated(service.spec) and len(slots) > defaults.replicas(service.spec):
        return True
    return any(not live(task) and not stopped(view, task) for task in tasks)


def _supersede(name: str, state: str) -> ChangeOutcome:
    return ChangeOutcome("superseded", StateReason.SUPERSEDED, f"service {name} was {state} meanwhile", name)
