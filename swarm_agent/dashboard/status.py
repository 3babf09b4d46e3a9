"""The state that the dashboard shows for a node, service or task, and its colour."""

from __future__ import annotations

from swarm_agent.manager.overview import NodeFact, ServiceFact
from swarm_agent.manager.past import PastNode

_TONES = {
    "good": ("healthy", "running", "ready", "reachable", "complete", "completed", "valid", "succeeded"),
    "busy": ("updating", "starting", "rolling back"),
    "warn": (
        "degraded",
        "paused",
        "pending",
        "restarting",
        "unknown",
        "drain",
        "pause",
        "rolled back",
        "warning",
        "never backed up",
        "expiring",
    ),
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
        "expired",
        "critical",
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


def is_healthy(service: ServiceFact) -> bool:
    return service.is_good and not service.crash_looping
