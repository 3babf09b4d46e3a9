"""The pages of what the swarm itself runs on: stacks, network, managers, and how all was at another time. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final

from swarm_agent.dashboard import plots
from swarm_agent.dashboard.details import ManagerFact, NetworkFact
from swarm_agent.dashboard.layout import MOST_ROWS, PATH, age, count, link, moment, page, row, state, table
from swarm_agent.dashboard.markup import Markup, element
from swarm_agent.dashboard.pages import columns
from swarm_agent.manager.overview import SwarmFacts, TaskFact
from swarm_agent.manager.past import PastChange, PastNode, PastView
from swarm_agent.objects.defaults import SECOND
from swarm_agent.raft.latency import BOUNDS_S

Json = dict[str, Any]
LISTED: Final = 50  # changes on the page Time
MATRIX: Final = 30  # hosts whose paths are shown as a matrix
SAMPLES: Final = 200  # of a day, in its plot
MINUTE: Final = 60 * SECOND


def stacks(found: Sequence[Json], facts: SwarmFacts) -> bytes:
    """``found``: as ``GET /swarm-agent/stacks/{id}`` answers."""
    drifted = [one for one in found if one["Drift"]]
    said = count(len(found), "stack") if found else "There are no stacks yet"
    if drifted:
        said += f", {len(drifted)} changed by other means"
    rows = (
        row(
            stack["Name"], link("services", service["Name"]), state(service["State"]), f"{service['Running']} of {service['Wanted']}", service["Image"], service["Message"],
            id_=f"k-{stack['Name']}-{service['Name']}",
        )
        for stack in found
        for service in stack["Services"]
    )  # fmt: skip
    return page(
        "stacks", said, facts,
        table("Services by stack", ("Stack", "Service", "State", "Tasks", "Image", "Message"), rows) if found else None,
        element("h2", "Changed by other means") if drifted else None,
        element("ul", *(element("li", text) for stack in drifted for text in _drift(stack)), id="drift") if drifted else None,
        element("p", "To deploy one: ", element("code", "swarmctl stack deploy -c compose.yml NAME")),
    )  # fmt: skip


def _drift(stack: Json) -> list[str]:
    return [
        f"{one['Service']}: {one.get('Says') or ', '.join(change['Path'] for change in one['Changes'])}"
        for one in stack["Drift"]
    ]


def network(networks: Sequence[NetworkFact], diagnosis: Json, facts: SwarmFacts) -> bytes:
    """``diagnosis``: as ``GET /swarm-agent/doctor`` answers."""
    paths = _worst(diagnosis)
    names = list(dict.fromkeys(diagnosis["Nodes"]))
    if len(names) <= MATRIX:
        heads: tuple[str, ...] = ("From", *names)
        cells = [
            row(there, *(_path(paths.get((there, to)), same=there == to) for to in names)) for there in names
        ]
    else:  # nobody reads a million cells
        heads = ("From", "To, if the path is not fine", "Milliseconds")
        bad = [one for one in diagnosis["Paths"] if one["LatencyMs"] is None or not one["Large"]]
        cells = [row(one["From"], one["To"], _path(one, same=False)) for one in bad[:MOST_ROWS]]
    used = (
        row(one.name, ", ".join(one.subnets) or "-", f"{one.used} of {one.size}" if one.size else "-", "yes" if one.encrypted else "no")
        for one in networks
    )  # fmt: skip
    found = (
        element("li", element("strong", f"{one['Node'] or 'swarm'}: {one['What']}"), element("p", one["Do"]))
        for one in diagnosis["Findings"]
    )
    nothing = "No paths between hosts were measured" if len(names) > 1 else "There is no other host to reach"
    return page(
        "network", f"{diagnosis['Fine']} of {diagnosis['Measured']} paths between hosts are fine" if diagnosis["Measured"] else nothing, facts,
        table("Milliseconds from host to host, through the network of containers", heads, cells) if paths else None,
        table("Networks", ("Network", "Subnets", "Addresses in use", "Encrypted"), used),
        element("h2", "What the doctor says") if diagnosis["Findings"] else None,
        element("ol", *found, cls="troubles") if diagnosis["Findings"] else None,
        script="",
    )  # fmt: skip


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
            return plots.Cell("-" if there == to else "unknown", "pending")
        if one["LatencyMs"] is None:
            return plots.Cell("lost", "failed")
        return plots.Cell(f"{one['LatencyMs']:.2g}", "running" if one["Large"] else "starting")

    cells = [[cell(there, to) for to in names] for there in names]
    return plots.matrix(names, cells, "Milliseconds from host to host, through the network of containers")


def _worst(diagnosis: Json) -> dict[tuple[str, str], Json]:
    """By the hosts at both ends. Some may have the same name: then it is the worst of their paths."""
    return {(one["From"], one["To"]): one for one in sorted(diagnosis["Paths"], key=_badness)}


def _badness(one: Json) -> tuple[bool, bool, float]:
    return one["LatencyMs"] is None, not one["Large"], one["LatencyMs"] or 0.0


def _path(one: Json | None, *, same: bool) -> Markup | str:
    if same:
        return "-"
    if one is None:
        return state("unknown")
    if one["LatencyMs"] is None:
        return state("lost")
    return (
        f"{one['LatencyMs']:g}"
        if one["Large"]
        else state("degraded", f"{one['LatencyMs']:g}, large packets are lost")
    )


def managers(found: Sequence[ManagerFact], backup: tuple[int, str] | None, facts: SwarmFacts) -> bytes:
    """``backup``: when and by whom the last one was made that is in the audit log."""
    work = sum(one.reachable and not one.trouble for one in found)
    spare = work - (len(found) // 2 + 1)
    margin = (
        f"{spare} more may be lost"
        if spare > 0
        else "none may be lost"
        if not spare
        else "nothing can be changed"
    )
    rows = (
        row(
            one.name, one.address, "leads" if one.leads else "follows", state("ready" if one.reachable else "down", "reachable" if one.reachable else "unreachable"),
            one.behind, one.version, one.trouble,
        )
        for one in found
    )  # fmt: skip
    made = (
        f"The last backup: {age(backup[0], facts.at)} ago, by {backup[1]}."
        if backup
        else "There was no backup that anybody remembers."
    )
    return page(
        "managers", f"{work} of {len(found)} managers work: {margin}", facts,
        table("Managers", ("Manager", "Address", "Role", "State", "Entries behind", "Version", "Trouble"), rows),
        element("p", made, " To make one: ", element("code", "swarmctl backup"), id="backup"),
        element("section", element("h2", "How long changes take to be committed"), commits(found), id="commits") if any(one.latencies for one in found) else None,
    )  # fmt: skip


def commits(found: Sequence[ManagerFact]) -> Markup:
    """A plot of how long the leader's commits took."""
    counts = next((one.latencies for one in found if one.latencies), ())
    limits = (*(f"up to {bound * 1000:g} ms" for bound in BOUNDS_S), "longer")
    rows = list(zip(limits, counts, strict=False))
    while len(rows) > 1 and not rows[-1][1]:
        rows.pop()
    return plots.shares(
        rows, f"{sum(counts)} commits by the time they took, since the leader's agent started"
    )


def time(past: PastView, at: int, facts: SwarmFacts) -> bytes:
    """How the swarm was ``at`` a time, and what had changed until then."""
    nodes, tasks = past.at(at)
    by_node: defaultdict[str, list[TaskFact]] = defaultdict(list)
    for id_, task in sorted(tasks.items(), key=lambda item: (item[1].service, item[1].slot)):
        node = nodes.get(task.node_id)
        word = "lost" if node is not None and node.state == "down" else task.state
        by_node[task.node_id].append(TaskFact(id_, task.service, task.slot, "", word, "", 0, task.why))
    minutes = max(0, facts.at - at) // MINUTE
    longest = max(1, (facts.at - past.since) // MINUTE)
    rows = (
        row(element("a", moment(one.at), href=f"{PATH}/time?at={one.at}"), _who(one), _told(one, nodes))
        for one in past.until(at, LISTED)
    )
    ready = sum(one.state == "ready" for one in nodes.values())
    chosen = element("input", type="range", name="minutes", min=0, max=longest, value=minutes, id="minutes")
    return page(
        "time", f"{moment(at)}: {ready} of {len(nodes)} nodes were ready", facts,
        element("form", element("label", "Minutes ago ", chosen), element("button", "Show"), action=f"{PATH}/time"),
        element("p", f"This manager remembers since {moment(past.since)}."),
        columns(
            (id_, one.name, one.role, one.state, one.availability, by_node[id_])
            for id_, one in sorted(nodes.items(), key=lambda item: (item[1].role != "manager", item[1].name))
        ),
        element("h2", "Tasks over time"),
        tasks_over_time(past, facts.at),
        table("What had changed until then, newest first", ("When", "What", "How"), rows),
        script="",
    )  # fmt: skip


def tasks_over_time(past: PastView, now: int) -> Markup:
    """A plot of all that this manager remembers."""
    course = [((at - now) / (60 * MINUTE), counts) for at, counts in past.course(now, SAMPLES)]
    return plots.areas(course, "Tasks by state over time")


def _who(change: PastChange) -> str:
    one = change.after or change.before
    if isinstance(one, PastNode):
        return f"node {one.name}"
    return (
        f"{one.service}.{one.slot}"
        if one is not None and one.slot
        else one.service
        if one is not None
        else ""
    )


def _told(change: PastChange, nodes: Mapping[str, PastNode]) -> str:
    before, after = change.before, change.after
    if isinstance(after, PastNode):
        if not isinstance(before, PastNode):
            return "joined"
        pairs = zip(PastNode._fields, before, after, strict=True)
        return ", ".join(f"{name}: {old} → {new}" for name, old, new in pairs if old != new)
    if after is None:
        return "was removed" if isinstance(before, PastNode) else "was stopped"
    node = nodes.get(after.node_id)
    where = f" on {node.name}" if node is not None else ""
    return f"{after.state}{where}{f': {after.why}' if after.why else ''}"
