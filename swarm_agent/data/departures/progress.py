"""Derives each leaving node's next step from the plan. Pure.

1. ``transfer``: the data leaves. The absent nodes take this step and the next together, so an obstacle on one
   keeps them all. A lost node waits for no other.
2. ``drain``: the remaining tasks move. A node that is down has to be fenced instead.
3. ``demote``: one manager at a time, those that are down first. For any other, the rest must keep a quorum.
   The manager that took the request comes last, so that its client sees the others go.
4. ``remove``.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.control.tasks import at_work, draining, lost_node
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.stored.departure_records import ABSENT
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import View
from swarm_agent.data.departures.plan import DeparturePlan, find_reconnecting
from swarm_agent.data.map import managed


class DepartureStep(NamedTuple):
    name: str
    waiting: str = ""  # why the step cannot be taken, or has not ended
    is_blocked: bool = False  # by an obstacle


def decide_steps(view: View, plan: DeparturePlan) -> dict[str, DepartureStep]:
    """Return the steps by node id."""
    absent = list(filter(_is_absent, plan.nodes))
    steps: dict[str, DepartureStep] = {}
    for nodes in (absent, *([node] for node in plan.nodes if node not in absent)):
        steps |= _decide_transfer(view, plan, nodes) or _decide_drain(view, nodes)
    for node in sorted(plan.nodes, key=lambda one: not lost_node(one)):
        if node.id not in steps and "manager" in (node.role, node.spec.role):
            is_taken = any(step == DepartureStep("demote") for step in steps.values())
            waiting = "another manager is being demoted" if is_taken else _find_demotion_obstacle(view, node)
            steps[node.id] = DepartureStep("demote", waiting)
    return {node.id: steps.get(node.id, DepartureStep("remove")) for node in plan.nodes}


def _is_absent(node: Node) -> bool:
    return node.departure is not None and node.departure.mode == ABSENT


def _decide_transfer(view: View, plan: DeparturePlan, nodes: list[Node]) -> dict[str, DepartureStep]:
    plans = [plan.plans[node.id] for node in nodes]
    is_blocked = bool(plan.common) or any(one.obstacles for one in plans)
    if not is_blocked and not any(one.transfers or one.waiting for one in plans):
        return {}
    if host := find_reconnecting(view.nodes.all()):  # it may be the better target, or the only one
        waiting = f"node {host} is reconnecting"
        return {node.id: DepartureStep("transfer", waiting, is_blocked=True) for node in nodes}
    return {
        node.id: DepartureStep("transfer", one.waiting, is_blocked)
        for node, one in zip(nodes, plans, strict=True)
    }


def _decide_drain(view: View, nodes: list[Node]) -> dict[str, DepartureStep]:
    waiting = {node.id: _describe_tasks(view, node) for node in nodes}
    if any(waiting.values()) or any(not lost_node(node) and not draining(node) for node in nodes):
        return {node.id: DepartureStep("drain", waiting[node.id]) for node in nodes}
    return {}


def _describe_tasks(view: View, node: Node) -> str:
    tasks = [task for task in view.tasks.by("node", node.id) if not task.status.state.terminal]
    if not tasks or (lost_node(node) and node.status.fenced):
        return ""
    if lost_node(node):
        return "its tasks may still be running, because its lease has not expired yet"
    task = min(tasks, key=lambda one: (not at_work(one), one.service_name, one.slot))
    successors = (t for t in view.tasks.by("service", task.service_id) if t.replaces == task.id)
    errors = [f": {other.status.err}" for other in successors if other.status.err]
    more = f", as do {len(tasks) - 1} more tasks" if tasks[1:] else ""
    name = f"{task.service_name}.{task.slot}" if task.slot else task.service_name
    return f"{name} still runs on it{more}{errors[-1] if errors else ''}"


def _find_demotion_obstacle(view: View, node: Node) -> str:
    others = [other for other in view.nodes.all() if other.id != node.id]
    if node.spec.role != "manager":
        return "it is leaving Raft"
    if any((other.role, other.spec.role) == ("manager", "worker") for other in others):
        return "another manager is being demoted"
    # The quorum does not rest on a manager that is down, and after --force-new-cluster the records still list
    # such managers although Raft does not. Raft itself refuses a change that would cost the quorum.
    voters = [other for other in others if other.role == "manager" and other.manager_addr]
    working = sum(managed.is_ready(voter) and voter.is_working_manager for voter in voters)
    if not lost_node(node) and 2 * working <= len(voters):
        return "the other managers would have no quorum"
    if not _is_absent(node):
        return ""
    if node.departure and node.departure.is_last and any(map(_is_absent, others)):
        return "the other nodes leave first"
    staying = [one for one in others if one.spec.role == "manager" and not (one.departure or lost_node(one))]
    joining = [one.description.hostname for one in staying if not one.manager_addr]
    if joining and not lost_node(node):
        return f"manager {min(joining)} has not joined Raft yet"
    return _find_sole_image(view, node, {one.id for one in staying})


def _find_sole_image(view: View, node: Node, staying: set[str]) -> str:
    """Each manager copies the images by itself. No registry has those that were built or uploaded."""
    for image in view.images.all():
        if node.id in image.holders and is_uploaded(image.id) and staying.isdisjoint(image.holders):
            errors = (f": {error}" for id_, error in sorted(image.errors.items()) if id_ in staying)
            return f"no remaining manager has a copy of image {image.id} yet{next(errors, '')}"
    return ""
