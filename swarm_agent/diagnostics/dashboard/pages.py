"""Prepares the pages about workloads: the overview, nodes and services. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from swarm_agent.core.objects.findings import INFO
from swarm_agent.core.objects.samples import UsagePoint
from swarm_agent.diagnostics.dashboard import plots
from swarm_agent.diagnostics.dashboard.details import ServiceStory
from swarm_agent.diagnostics.dashboard.events import RecentEvent
from swarm_agent.diagnostics.dashboard.layout import count, filter_rows, render
from swarm_agent.diagnostics.dashboard.status import fold_findings, is_healthy
from swarm_agent.diagnostics.views.overview import NodeFact, ServiceFact, SwarmFacts
from swarm_agent.diagnostics.views.stats import ResourceStats
from swarm_agent.status.task_facts import TaskFact

OVERVIEW_ROWS = 7
LogRow = tuple[str, str, str, str]  # time, task, node, text


class PageUsage(NamedTuple):
    """``stats``: by id; ``history``: of the page's subject; ``error``: why there are no samples."""

    stats: Mapping[str, ResourceStats] = {}
    history: Sequence[UsagePoint] = ()
    error: str = ""

    def get_value(self, id_: str, field: str) -> float | None:
        return getattr(self.stats.get(id_), field, None)


def add_histories(histories: Iterable[Sequence[UsagePoint]]) -> list[UsagePoint]:
    """Sum the histories of one query, whose points have the same age for the same minute. Oldest first."""
    totals: dict[int, tuple[float, int]] = {}
    for history in histories:
        for point in history:
            cpu, memory = totals.get(point.age, (0.0, 0))
            totals[point.age] = cpu + point.cpu, memory + point.memory
    return [UsagePoint(age, *totals[age]) for age in sorted(totals, reverse=True)]


def render_overview(facts: SwarmFacts, usage: PageUsage, events: Sequence[RecentEvent]) -> bytes:
    totals = {}
    for field in ("cpu", "memory", "cpu_reserved", "memory_reserved"):
        known = [value for one in facts.services if (value := usage.get_value(one.id, field)) is not None]
        totals[field] = sum(known) if known else None
    ready = [node for node in facts.nodes if node.is_ready]
    totals |= {"cpu_total": sum(n.cpus for n in ready), "memory_total": sum(n.memory_of for n in ready)}
    return render(
        "overview",
        facts,
        headline=summarize_health(facts),
        usage=usage,
        totals=totals,
        events=events,
        ready=len(ready),
        healthy=sum(map(is_healthy, facts.services)),
        services=sorted(_sort_services(facts, usage, "memory"), key=is_healthy)[:OVERVIEW_ROWS],
        nodes=sorted(facts.nodes, key=lambda node: node.is_ready)[:OVERVIEW_ROWS],
    )


def render_nodes(facts: SwarmFacts, usage: PageUsage, query: str = "", *, read_only: bool = False) -> bytes:
    def list_texts(node: NodeFact) -> tuple[str, ...]:
        labels = (f"{key}={value}" for key, value in node.labels.items())
        return node.name, node.state, node.role, node.availability, *labels, *(t.service for t in node.tasks)

    nodes, notice = filter_rows(facts.nodes, query, list_texts, lambda node: node.is_ready)
    return render("nodes", facts, usage=usage, nodes=nodes, notice=notice, query=query, read_only=read_only)


def render_node(
    facts: SwarmFacts,
    usage: PageUsage,
    node: NodeFact,
    details: Mapping[str, list[str]],
    *,
    read_only: bool = False,
) -> bytes:
    tasks, notice = _limit_tasks(node.tasks)
    findings = [one for one in facts.troubles if one.node == node.name or node.name in one.hosts]
    return render(
        "node",
        facts,
        findings=findings,
        usage=usage,
        node=node,
        details=details,
        tasks=tasks,
        notice=notice,
        read_only=read_only,
    )


def render_services(facts: SwarmFacts, usage: PageUsage, query: str, sort: str) -> bytes:
    services, notice = filter_rows(
        _sort_services(facts, usage, sort),
        query,
        lambda one: (one.name, one.status.state, one.word, one.image),
        is_healthy,
    )
    return render(
        "services",
        facts,
        headline=_count_healthy(facts),
        usage=usage,
        services=services,
        notice=notice,
        query=query,
        sort=sort,
    )


class FirstFailure(NamedTuple):
    """The task that began a series of failures, and its last lines."""

    task_id: str
    lines: Sequence[LogRow]


def render_service(
    facts: SwarmFacts,
    usage: PageUsage,
    story: ServiceStory,
    lines: Sequence[LogRow],
    *,
    first: FirstFailure | None = None,
    read_only: bool = False,
) -> bytes:
    tasks, notice = _limit_tasks(story.tasks)
    return render(
        "service",
        facts,
        usage=usage,
        story=story,
        tasks=tasks,
        notice=notice,
        lines=lines,
        first=first,
        read_only=read_only,
        plot=update_course(story),
        scaling_plot=_plot_scalings(story, facts.at),
    )


def update_course(story: ServiceStory) -> str:
    """A plot of the last update, with a bar for each slot that it reached."""
    return plots.bars(story.course, f"The last update of {story.service.name}")


def _plot_scalings(story: ServiceStory, now: int) -> str:
    if not story.scalings:
        return ""
    points = [(max(0, now - one.at) / 1e9, one.after, one.text) for one in story.scalings]
    start = (1.1 * points[0][0], story.scalings[0].before, "")
    return plots.steps([start, *points], f"The autoscaling of {story.service.name}")


def _limit_tasks(tasks: Sequence[TaskFact]) -> tuple[list[TaskFact], str]:
    return filter_rows(tasks, "", lambda _: (), lambda task: task.summary == "running")


def _sort_services(facts: SwarmFacts, usage: PageUsage, field: str) -> Sequence[ServiceFact]:
    if field == "name":
        return facts.services
    return sorted(facts.services, key=lambda one: -(usage.get_value(one.id, field) or 0))


def _count_healthy(facts: SwarmFacts) -> str:
    healthy, total = sum(map(is_healthy, facts.services)), len(facts.services)
    if not total:
        return "There are no services yet"
    stopped = sum(one.reason == "stopped" for one in facts.services)
    if healthy == total and stopped:
        others = ", and the others are healthy" if stopped < total else ""
        return f"{stopped} of {count(total, 'service')} {'is' if stopped == 1 else 'are'} stopped{others}"
    if healthy == total:
        return "All services are healthy"
    updating = sum(one.word == "updating" for one in facts.services)
    return f"{healthy} of {total} services are healthy" + (f", {updating} updating" if updating else "")


def summarize_health(facts: SwarmFacts) -> str:
    if facts.leaderless:
        return f"Manager {facts.served_by} has had no leader for {facts.leaderless:.0f} s"
    if problems := sum(one.severity != INFO for one in fold_findings(facts.troubles, facts)):
        return f"{count(problems, 'problem')} {'needs' if problems == 1 else 'need'} attention"
    return _count_healthy(facts)
