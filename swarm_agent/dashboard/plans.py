"""The actions that the dashboard offers: forms that lead to a plan, and the page of a plan, whose button carries it out. Pure.

There are no forms that create or remove anything. Each plan shows the command and the task of a playbook that would do the same.
"""

from __future__ import annotations

from typing import Final

import msgspec

from swarm_agent.dashboard.details import ServiceStory
from swarm_agent.dashboard.layout import PATH, page, row, table
from swarm_agent.dashboard.markup import Markup, element
from swarm_agent.manager.overview import NodeFact, SwarmFacts


class PlannedStep(msgspec.Struct, frozen=True):
    """What would happen to one task. ``before``, ``after``: host names, or ""."""

    task: str
    action: str
    before: str
    after: str
    why: str = ""


class ActionPlan(msgspec.Struct, frozen=True):
    """``said``: what would happen, in a sentence; ``button``: the action in two or three words; ``fields``: what the form sends; ``back``: the page to return to;
    ``docker``, ``ansible``: the same by hand, "" if there is no such way."""

    said: str
    button: str
    fields: dict[str, str]
    back: str
    steps: tuple[PlannedStep, ...] = ()
    docker: str = ""
    ansible: str = ""


def plan(found: ActionPlan, facts: SwarmFacts) -> bytes:
    """What an action would do, and the button that does it."""
    rows = (
        row(step.task, step.action, step.before or "-", step.after or "-", step.why) for step in found.steps
    )
    by_hand = [
        (name, text) for name, text in (("Command", found.docker), ("Playbook", found.ansible)) if text
    ]
    return page(
        "nodes" if found.back == "nodes" else "services", found.said, facts,
        table("Tasks that it concerns", ("Task", "What", "From", "To", "Why"), rows) if found.steps else None,
        element(
            "form", *_hidden(found.fields), element("button", found.button), " ",
            element("a", "Cancel", href=f"{PATH}/{found.back}"), method="post", action=f"{PATH}/do",
        ),
        element("h2", "The same by hand") if by_hand else None,
        *(element("div", f"{name}:", element("pre", text, tabindex="0")) for name, text in by_hand),
        title=found.button, script="",
    )  # fmt: skip


def of_service(story: ServiceStory) -> Markup:
    """The actions on a service."""
    one = story.service
    forms = [_ask("restart", "Restart", service=one.name)]
    if one.mode == "replicated":
        number = element(
            "label", "Replicas ",
            element("input", type="number", name="replicas", value=one.wanted, min=0, required=True),
        )  # fmt: skip
        forms.append(_ask("scale", "Scale", number, service=one.name))
    if story.has_previous:
        forms.append(_ask("rollback", "Roll back", service=one.name))
    if one.word == "updating":
        forms.append(_ask("pause", "Pause the update", service=one.name))
    if one.word == "paused":
        forms.append(_ask("continue", "Continue the update", service=one.name))
    return _aside(*forms)


def of_nodes(nodes: tuple[NodeFact, ...]) -> Markup:
    """The actions on nodes."""
    names = [element("option", one.name, value=one.id) for one in nodes]
    chosen = element("label", "Node ", element("select", *names, name="node"))
    what = (element("option", text, value=do) for do, text in AVAILABILITIES.items())
    return _aside(
        element(
            "form", chosen, element("label", "Action ", element("select", *what, name="do")), element("button", "Show the plan"),
            action=f"{PATH}/plan",
        ),
        _ask("rebalance", "Rebalance"),
    )  # fmt: skip


AVAILABILITIES: Final = {"drain": "Drain", "activate": "Activate"}


def _aside(*forms: Markup) -> Markup:
    return element(
        "aside",
        element("h2", "Actions"),
        *forms,
        id="actions",
        aria_label="Actions, each with its plan first",
    )


def _ask(do: str, text: str, *inputs: Markup, **fields: str) -> Markup:
    """A form that leads to the plan."""
    return element(
        "form", *_hidden({"do": do, **fields}), *inputs, element("button", f"{text}…"), action=f"{PATH}/plan"
    )


def _hidden(fields: dict[str, str]) -> list[Markup]:
    return [element("input", type="hidden", name=name, value=value) for name, value in fields.items()]
