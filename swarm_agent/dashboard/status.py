"""The state that the dashboard shows for a node, service or task, and its colour."""

from __future__ import annotations

from swarm_agent.manager.overview import CRASH_LOOP_FAILURES, NodeFact, ServiceFact, TaskFact
from swarm_agent.manager.past import PastNode

_TONES = {
    "good": ("healthy", "running", "ready", "reachable", "converged", "complete"),
    "busy": ("updating", "starting", "rolling back"),
    "warn": ("degraded", "paused", "pending", "restarting", "unknown", "drain", "pause", "rolled back"),
    "bad": (
        "down",
        "impaired",
        "failed",
        "rejected",
        "lost",
        "orphaned",
        "unreachable",
        "unavailable",
        "crash loop",
    ),
}
_TONE_BY_STATE = {state: tone for tone, states in _TONES.items() for state in states}


def get_tone(state: str) -> str:
    """A class of the style sheet."""
    return _TONE_BY_STATE.get(state, "idle")


def get_node_state(node: NodeFact | PastNode) -> str:
    if isinstance(node, NodeFact) and node.impaired:
        return "impaired"
    return node.availability if node.state == "ready" and node.availability != "active" else node.state


def get_task_state(task: TaskFact) -> str:
    """Docker's task state "ready" means "not started yet", which is where a crashing task mostly is."""
    starting = task.state in ("assigned", "accepted", "preparing", "ready", "starting")
    if task.failures >= CRASH_LOOP_FAILURES and (starting or task.state == "running"):
        return "crash loop"
    if starting:
        return "restarting" if task.failures else "starting"
    return task.state


def get_service_state(service: ServiceFact) -> str:
    if service.crash_looping and service.word not in ("updating", "paused"):
        return "crash loop" if service.crash_looping >= service.wanted else "degraded"
    if service.word == "healthy" and not service.wanted:
        return "stopped"
    return {"working": "running", "done": "idle"}.get(service.word, service.word)


def is_healthy(service: ServiceFact) -> bool:
    return service.is_good and not service.crash_looping
