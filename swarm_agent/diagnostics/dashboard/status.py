"""The state that the dashboard shows for a node, service or task, its colour, and what a finding is about."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from swarm_agent.core.objects.findings import Finding
from swarm_agent.diagnostics.findings.incidents import Incident
from swarm_agent.diagnostics.views.overview import NodeFact, ServiceFact, SwarmFacts
from swarm_agent.diagnostics.views.past import PastNode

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
        "unproven",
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


def find_stack(finding: Finding, facts: SwarmFacts) -> str:
    """Return the name of the stack that a finding is about, or ""."""
    if finding.code == "DEPLOYMENT_FAILED":
        return finding.entry.partition(" of stack ")[2]
    return finding.service and next((one.stack for one in facts.services if one.name == finding.service), "")


class ShownProblem(NamedTuple):
    """An entry of a page's problems: an incident with the page's findings about it, or one finding."""

    severity: str
    incident: Incident | None
    findings: list[Finding]


def fold_findings(findings: Iterable[Finding], facts: SwarmFacts) -> list[ShownProblem]:
    """Return each cause once, in the order of the findings."""
    incidents = {key: incident for incident in facts.incidents for key in incident.findings}
    folded: dict[str, ShownProblem] = {}
    for one in findings:
        incident = incidents.get(one.key)
        entry = ShownProblem((incident or one).severity, incident, [])
        folded.setdefault((incident or one).key or str(len(folded)), entry).findings.append(one)
    return list(folded.values())


def list_explained(facts: SwarmFacts) -> set[str]:
    """Return the services whose outage an incident explains, so that their rows need not repeat it."""
    return {name for incident in facts.incidents for name in incident.down}


def get_volume(finding: Finding) -> str:
    """Return the name of the volume that a finding is about, or ""."""
    return finding.entry.split()[1] if finding.entry.startswith("volume ") else ""
