"""Prepares the pages about the swarm itself: network, managers and history. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

import msgspec
from markupsafe import Markup

from swarm_agent.core.objects.findings import Finding
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.raft.latency import BOUNDS_S
from swarm_agent.diagnostics.dashboard import plots
from swarm_agent.diagnostics.dashboard.details import ManagerFact, NetworkFact
from swarm_agent.diagnostics.dashboard.events import describe_change
from swarm_agent.diagnostics.dashboard.layout import (
    MOST_ROWS,
    render,
)
from swarm_agent.diagnostics.views.overview import SwarmFacts
from swarm_agent.diagnostics.views.past import PastView
from swarm_agent.status.task_facts import TaskFact, summarize_task

LISTED: Final = 50  # changes on the page Time
MATRIX: Final = 30  # hosts whose paths are shown as a matrix
SAMPLES: Final = 200  # of a day, in its plot
MINUTE: Final = 60 * SECOND


def network(networks: Sequence[NetworkFact], diagnosis: Json, facts: SwarmFacts) -> bytes:
    """``diagnosis``: as ``GET /swarm-agent/doctor`` answers."""
    paths = _worst(diagnosis)
    names = list(dict.fromkeys(diagnosis["Nodes"]))
    failing = []
    if len(names) > MATRIX:  # nobody reads a million cells
        failing = [one for one in diagnosis["Paths"] if one["LatencyMs"] is None or not one["Large"]]
        paths = {}
    return render(
        "network",
        facts,
        networks=networks,
        diagnosis=diagnosis,
        findings=msgspec.convert(diagnosis["Findings"], list[Finding]),
        names=names,
        paths=paths,
        failing=failing[:MOST_ROWS],
    )


def matrix(diagnosis: Json) -> Markup:
    """A plot of the paths between hosts; if they are too many, between those with the worst ones."""
    paths = _worst(diagnosis)
    names = list(dict.fromkeys(diagnosis["Nodes"]))
    if len(names) > MATRIX:
        ends = (
            name
            for one in sorted(diagnosis["Paths"], key=_badness, reverse=True)
            for name in (one["From"], one["To"])
        )
        names = sorted(list(dict.fromkeys(ends))[:MATRIX])

    def cell(there: str, to: str) -> plots.Cell:
        one = paths.get((there, to))
        if one is None:
            return plots.Cell("-" if there == to else "unknown", "unknown")
        if one["LatencyMs"] is None:
            return plots.Cell("lost", "failed")
        return plots.Cell(f"{one['LatencyMs']:.2g}", "running" if one["Large"] else "pending")

    cells = [[cell(there, to) for to in names] for there in names]
    return plots.matrix(names, cells, "Overlay latency between nodes, in milliseconds")


def _worst(diagnosis: Json) -> dict[tuple[str, str], Json]:
    """By the hosts at both ends. Some may have the same name: then it is the worst of their paths."""
    return {(one["From"], one["To"]): one for one in sorted(diagnosis["Paths"], key=_badness)}


def _badness(one: Json) -> tuple[bool, bool, float]:
    return one["LatencyMs"] is None, not one["Large"], one["LatencyMs"] or 0.0


def managers(found: Sequence[ManagerFact], backup: tuple[int, str] | None, facts: SwarmFacts) -> bytes:
    """``backup``: when and by whom the last one was made that is in the audit log."""
    available = sum(one.is_available for one in found)
    spare = available - (len(found) // 2 + 1)
    plot = commits(found) if any(one.latencies for one in found) else None
    return render(
        "managers", facts, managers=found, available=available, spare=spare, backup=backup, plot=plot
    )


def commits(found: Sequence[ManagerFact]) -> Markup:
    """A plot of how long the leader's commits took."""
    counts = next((one.latencies for one in found if one.latencies), ())
    limits = (*(f"up to {bound * 1000:g} ms" for bound in BOUNDS_S), "longer")
    rows = list(zip(limits, counts, strict=False))
    while len(rows) > 1 and not rows[-1][1]:
        rows.pop()
    return plots.shares(rows, f"Latency of {sum(counts)} commits since the leader's agent started")


def time(past: PastView, at: int, facts: SwarmFacts) -> bytes:
    """How the swarm was ``at`` a time, and what had changed until then."""
    nodes, tasks = past.at(at)
    by_node: defaultdict[str, list[TaskFact]] = defaultdict(list)
    for id_, task in sorted(tasks.items(), key=lambda item: (item[1].service, item[1].slot)):
        node = nodes.get(task.node_id)
        word = "lost" if node is not None and node.state == "down" else task.state
        summary = summarize_task(word, task.failures)
        fact = TaskFact(id_, task.service, task.slot, "", word, "", 0, task.why, summary=summary)
        by_node[task.node_id].append(fact)
    hosts = {id_: node.name for id_, node in nodes.items()}
    return render(
        "history",
        facts,
        at=at,
        since=past.since,
        minutes=max(0, facts.at - at) // MINUTE,
        longest=max(1, (facts.at - past.since) // MINUTE),
        nodes=dict(sorted(nodes.items(), key=lambda item: (item[1].role != "manager", item[1].name))),
        tasks=by_node,
        events=[describe_change(one, hosts) for one in past.until(at, LISTED)],
        plot=tasks_over_time(past, facts.at),
    )


def tasks_over_time(past: PastView, now: int) -> Markup:
    """A plot of all that this manager remembers."""
    course = [((at - now) / (60 * MINUTE), counts) for at, counts in past.course(now, SAMPLES)]
    return plots.areas(course, "Tasks by state over time")
