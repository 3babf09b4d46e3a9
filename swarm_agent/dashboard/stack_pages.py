"""Prepares the pages about stacks, from the API's responses. Pure."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence

from swarm_agent.dashboard.layout import render
from swarm_agent.manager.overview import SwarmFacts
from swarm_agent.objects.images import shorten_digest
from swarm_agent.objects.json_types import Json
from swarm_agent.objects.spec import hidden_values


def render_stacks(facts: SwarmFacts, stacks: Sequence[Json]) -> bytes:
    return render("stacks", facts, stacks=stacks)


def render_stack(facts: SwarmFacts, stack: Json, *, is_recorded: bool, read_only: bool) -> bytes:
    """``is_recorded``: whether the feature level allows authors, images and rollbacks from this page."""
    return render(
        "stack",
        facts,
        stack=stack,
        is_recorded=is_recorded,
        read_only=read_only,
    )


def describe_fields(change: Json) -> Iterator[str]:
    """Yield a line for each changed field of a plan's object, without the values that may be secret."""
    for field in change.get("Changes") or ():
        path, before, after = field["Path"], field["Before"], field["After"]
        label = path.removeprefix("TaskTemplate.").removeprefix("ContainerSpec.")
        if hidden_values.is_environment(path):
            names = [name for name, _, _ in hidden_values.compare_variables(before, after)]
            yield f"{label}: {', '.join(names) or 'the same variables in another order'}"
        else:
            old, new = map(_format_value, hidden_values.hide_change(path, before, after))
            yield f"{label}: {old} → {new}"


def _format_value(value: object) -> str:
    if value is None:
        return "none"
    return shorten_digest(value) if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
