"""The pages of what runs: overview, nodes, services, tasks and their logs, and what the loss of a host would mean. They work without scripts, with a keyboard and on paper. Pure.

``assets/dashboard.js`` keeps an open page live: it fetches the page again when the state has changed, and replaces the elements with an id that differ. So each row has one.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence

from swarm_agent.control.diagnostics.what_if import Outcome
from swarm_agent.dashboard import plans, plots
from swarm_agent.dashboard.details import ServiceStory, TaskStory
from swarm_agent.dashboard.layout import PATH, age, link, moment, page, row, size, slot, some_of, state, table
from swarm_agent.dashboard.markup import Markup, element
from swarm_agent.manager.overview import (
    NodeFact,
    ServiceFact,
    SwarmFacts,
    TaskFact,
    TroubleFact,
)

_COLOURS = 12  # classes c0 to c11 of the style sheet
_SHOWN = 200  # tasks in a node's column: above that, only their number


def overview(facts: SwarmFacts) -> bytes:
    """How the swarm is, the worst first."""
    running = sum(service.running for service in facts.services)
    wanted = sum(service.wanted for service in facts.services)
    free = sum(
        node.memory_of - node.memory
        for node in facts.nodes
        if node.state == "ready" and node.availability == "active"
    )
    numbers = (
        ("Nodes ready", f"{ready(facts.nodes)} of {len(facts.nodes)}"),
        ("Services as declared", f"{sum(one.is_good for one in facts.services)} of {len(facts.services)}"),
        ("Tasks running", f"{running} of {wanted}"),
        ("Memory not reserved", size(free)),
        ("Managers working", f"{facts.managers} of {facts.managers_of}"),
    )
    busy = [one for one in facts.services if one.word in ("updating", "paused")]
    boxes = (
        element("div", element("dt", name), element("dd", value), id=f"n-{n}")
        for n, (name, value) in enumerate(numbers)
    )
    return page(
        "", sentence(facts), facts,
        _no_leader() if facts.leaderless else None,
        _troubles(facts.troubles),
        element("dl", *boxes, cls="numbers"),
        element("h2", "Updates") if busy else None,
        _services(busy, "Services that are being updated") if busy else None,
        _start(facts),
    )  # fmt: skip


def nodes(facts: SwarmFacts, wanted: str = "") -> bytes:
    """Each node as a column of its tasks, and a table of the same. ``wanted``: in names, labels, states or services."""
    shown, more = some_of(
        facts.nodes,
        wanted,
        lambda one: (
            one.name, one.state, one.role, one.availability, *(f"{key}={value}" for key, value in one.labels.items()), *(task.service for task in one.tasks),
        ),
        lambda one: one.state == "ready",
    )  # fmt: skip
    rows = (
        row(
            one.name, one.role, state(one.state, _words(one.state, one.availability)), f"{one.cpu:g} of {one.cpus:g}", f"{size(one.memory)} of {size(one.memory_of)}",
            len(one.tasks), ", ".join(f"{key}={value}" for key, value in sorted(one.labels.items())), one.trouble, id_=f"r-{one.id}",
        )
        for one in shown
    )  # fmt: skip
    return page(
        "nodes", f"{ready(facts.nodes)} of {len(facts.nodes)} nodes are ready", facts,
        columns((one.id, one.name, one.role, one.state, one.availability, one.tasks) for one in shown),
        more,
        _waiting(facts),
        table("Nodes, with what tasks have reserved there", ("Node", "Role", "State", "Cores", "Memory", "Tasks", "Labels", "Trouble"), rows),
        actions=plans.of_nodes(facts.nodes), wanted=wanted,
    )  # fmt: skip


def services(facts: SwarmFacts, wanted: str = "") -> bytes:
    """All services, or those with ``wanted`` in their name, state or image."""
    shown, more = some_of(
        facts.services, wanted, lambda one: (one.name, one.word, one.image), lambda one: one.is_good
    )
    good = sum(one.is_good for one in facts.services)
    said = (
        f"{good} of {len(facts.services)} services are as declared"
        if facts.services
        else "There are no services yet"
    )
    table_ = _services(shown, "Services") if facts.services else _start(facts)
    return page("services", said, facts, more, table_, wanted=wanted)


def service(story: ServiceStory, facts: SwarmFacts) -> bytes:
    """One service: what it is doing, why, its tasks, and what it was before."""
    one = story.service
    shown, more = some_of(story.tasks, "", lambda _: (), lambda task: task.state == "running")
    tasks = (
        row(
            link("tasks", task.id, slot(task.service, task.slot)), task.node or "-", state(task.state), age(task.since, facts.at), task.revision or "-", task.why,
            id_=f"t-{task.id}",
        )
        for task in shown
    )  # fmt: skip
    revisions = (
        row(f"{kept.number}{', now' if kept.number == story.revision else ''}", moment(kept.at), kept.image, id_=f"v-{kept.number}")
        for kept in story.revisions
    )  # fmt: skip
    said = f"{one.name} is {one.word}: {one.running} of {one.wanted} tasks run"
    if one.word in ("updating", "paused"):
        said = f"{one.name} is {one.word}: {one.running} of {one.wanted} tasks run, {story.updated} as declared now"
    return page(
        "services", said, facts,
        element("progress", value=story.updated, max=one.wanted or 1, aria_label="Updated tasks", id="bar") if one.word in ("updating", "paused") else None,
        element("ul", *(element("li", note) for note in story.notes), id="notes") if story.notes else None,
        element("p", f"{one.image}, {one.mode}", f", published at {one.ports}" if one.ports else "", ". ", link("logs", one.name, "Logs"), id="about"),
        more,
        table("Tasks", ("Task", "Node", "State", "For", "Revision", "Why"), tasks),
        element("section", element("h2", "The last update"), update_course(story), id="course") if story.course else None,
        table("Revisions that are kept", ("Revision", "Since", "Image"), revisions),
        element("p", "Back to any of them: ", element("code", f"swarmctl rollback {one.name} --to NUMBER")),
        title=one.name, actions=plans.of_service(story),
    )  # fmt: skip


def update_course(story: ServiceStory) -> Markup:
    """A plot of the last update, with a bar for each slot that it reached."""
    return plots.bars(story.course, f"The last update of {story.service.name}")


def task(story: TaskStory, facts: SwarmFacts) -> bytes:
    """One task: its life, and those of its slot before it."""
    one = story.task
    name = slot(one.service, one.slot)
    ended = f" with exit code {story.exit_code}" if story.exit_code is not None else ""
    where = f" on {one.node}" if one.node else ""
    life = (row(what, moment(at), f"{age(at, facts.at)} ago", id_=f"m-{what}") for what, at in story.moments)
    past = (
        row(
            moment(was.at),
            was.node or "-",
            state(was.state),
            was.revision or "-",
            was.text,
            id_=f"t-{was.id}",
        )
        for was in story.slot
    )
    return page(
        "services", f"{name} is {one.state}{where}{ended}", facts,
        element("p", one.why, id="why") if one.why else None,
        element("p", link("services", one.service), f", {story.image}", f", {', '.join(story.addresses)}" if story.addresses else "", ". ", link("logs", one.id, "Logs"), id="about"),
        table("Its life", ("What", "When", "Age"), life),
        table("All tasks of its slot that are kept", ("Made", "Node", "State", "Revision", "What happened"), past),
        title=name,
    )  # fmt: skip


def logs(name: str, lines: Sequence[tuple[str, str, str, str]], facts: SwarmFacts) -> bytes:
    """``lines``: time, task, node and text of the last ones. ``assets/logs.js`` follows what comes."""
    rows = (row(at, who, where, text) for at, who, where, text in lines)
    tools = element(
        "form",
        element("label", "Only lines with ", element("input", type="search", id="filter")),
        element("button", "Pause", type="button", id="pause"),
        cls="tools", hidden=True, id="tools",
    )  # fmt: skip
    return page(
        "services", f"Logs of {name}", facts,
        tools,
        element("div", table("The last lines", ("Time", "Task", "Node", "Line"), rows), cls="log"),
        element("p", "All of them: ", element("code", f"docker service logs {name}"), id="hint"),
        title=f"Logs of {name}", script="logs.js",
    )  # fmt: skip


def what_if(outcomes: list[Outcome], facts: SwarmFacts) -> bytes:
    """What the loss of each host would mean."""
    harmless = [one for one in outcomes if not one.harm]
    rows = (
        row(
            ", ".join(one.lost),
            len([placed for placed in one.placed if placed.before]),
            "; ".join(f"{slot(lost.service, lost.slot)}: {', '.join(lost.reasons) or 'no node takes it'}" for lost in one.stranded) or "-",
            ", ".join(f"{down.service} ({f'about {down.seconds:g} s' if down.seconds is not None else 'until it is back'})" for down in one.interrupted) or "-",
            "yes" if one.quorum else "no",
        )
        for one in outcomes
    )  # fmt: skip
    said = f"The loss of {len(harmless)} of these {len(outcomes)} hosts would be made up for"
    return page(
        "what-if", said, facts,
        table("If this host alone were lost", ("Host", "Tasks that move", "Tasks without a place", "Services down", "Changes possible"), rows),
        element("p", "The same for several hosts or a label: ", element("code", "swarmctl whatif lose rack=a")),
        script="",
    )  # fmt: skip


# --- parts of pages ----------------------------------------------------------------------------------------------------
def _no_leader() -> Markup:
    managers = element("a", "Managers", href=f"{PATH}/managers")
    return element(
        "p", "Most managers are away, or do not reach each other. ", managers, " says which. On these hosts: ", element("code", "systemctl status swarm-agent"),
        ". If they are gone for good, on this one: ", element("code", "docker swarm init --force-new-cluster"), id="leaderless",
    )  # fmt: skip


def _troubles(troubles: tuple[TroubleFact, ...]) -> Markup | None:
    if not troubles:
        return None
    rows = (
        element(
            "li",
            element("strong", _linked(one), ": ", one.what),
            element("p", one.do),
            id=f"f-{hashlib.sha256(f'{one.code} {one.node} {one.what}'.encode(errors='replace')).hexdigest()[:12]}",
        )
        for one in troubles
    )
    return element("ol", *rows, cls="troubles")


def _linked(one: TroubleFact) -> Markup | str:
    if one.service:
        return link("services", one.service)
    return element("a", one.node, href=f"{PATH}/nodes") if one.node else "swarm"


def _start(facts: SwarmFacts) -> Markup | None:
    if facts.services:
        return None
    command = "docker service create --name web --publish 8080:80 nginx"
    return element(
        "p", "To begin with one: ", element("code", command), ", or swarm_service in a playbook.", id="start"
    )


def _services(found: Iterable[ServiceFact], caption: str) -> Markup:
    rows = (
        row(link("services", one.name), state(one.word), f"{one.running} of {one.wanted}", one.image, one.ports, one.why, id_=f"s-{one.id}")
        for one in found
    )  # fmt: skip
    return table(caption, ("Service", "State", "Tasks", "Image", "Ports", "Why"), rows)


def columns(nodes: Iterable[tuple[str, str, str, str, str, Sequence[TaskFact]]]) -> Markup:
    """``nodes``: id, name, role, state, availability and tasks of each."""
    return element("div", *(_column(*one) for one in nodes), cls="columns")


def _column(
    id_: str, name: str, role: str, word: str, availability: str, tasks: Sequence[TaskFact]
) -> Markup:
    boxes = [_box(task) for task in tasks[:_SHOWN]]
    if len(tasks) > _SHOWN:
        boxes.append(element("li", f"and {len(tasks) - _SHOWN} more"))
    return element(
        "section",
        element("h2", name, " ", element("small", f"{role}, {_words(word, availability)}")),
        element("ul", *boxes) if boxes else element("p", "no tasks"),
        id=f"c-{id_}",
        cls=f"node w-{word}",
    )


def _box(task: TaskFact) -> Markup:
    colour = (
        int.from_bytes(hashlib.sha256(task.service.encode(errors="replace")).digest()[:2], "big") % _COLOURS
    )
    said = "" if task.state == "running" else f" {task.state}"
    return element(
        "li",
        f"{slot(task.service, task.slot)}{said}",
        cls=f"c{colour} w-{task.state}",
        title=task.why or None,
    )


def _waiting(facts: SwarmFacts) -> Markup | None:
    waiting = [one for one in facts.services if one.why]
    if not waiting:
        return None
    rows = (element("li", link("services", one.name), f": {one.why}") for one in waiting)
    return element("div", element("h2", "Without a place or in trouble"), element("ul", *rows), id="waiting")


def _words(word: str, availability: str) -> str:
    return word if availability == "active" else f"{word}, {availability}"


def sentence(facts: SwarmFacts) -> str:
    """How the swarm is, in one sentence."""
    if facts.leaderless:
        return f"No manager leads since {facts.leaderless:.0f} s: tasks run on, and nothing can be changed"
    if facts.troubles:
        return f"{_count(len(facts.troubles), 'thing')} {'needs' if len(facts.troubles) == 1 else 'need'} attention"
    if not facts.services:
        return "There are no services yet"
    good = sum(service.is_good for service in facts.services)
    updating = sum(service.word == "updating" for service in facts.services)
    if good + updating < len(facts.services):
        return f"{good} of {len(facts.services)} services are as declared"
    more = f", {_count(updating, 'update')} under way" if updating else ""
    return (
        f"All {_count(len(facts.services), 'service')} are as declared{more}"
        if len(facts.services) > 1
        else f"The service is as declared{more}"
    )


def _count(number: int, what: str) -> str:
    return f"{number} {what}{'' if number == 1 else 's'}"


def ready(nodes: Iterable[NodeFact]) -> int:
    return sum(node.state == "ready" for node in nodes)
