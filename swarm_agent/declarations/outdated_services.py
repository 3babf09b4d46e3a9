"""Finds the services that stay on an older version of a secret or config, and words their remedies. Pure."""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import dataclass, field

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.declarations.declared_options import DECLARED_LABEL
from swarm_agent.shared.version_labels import (
    FOLLOWS_LABEL,
    Reference,
    format_label,
    get_selection,
    remove_own_labels,
)


@dataclass
class ContentUsers:
    outdated: list[str] = field(default_factory=list)
    tracking: list[str] = field(default_factory=list)  # the swarm updates them to the new version
    warnings: list[str] = field(default_factory=list)


def map_older_versions(versions: list[Json], number: int) -> dict[str, int]:
    """Return the version of each service that has another one than ``number``."""
    return {name: one["Number"] for one in versions if one["Number"] != number for name in one["Services"]}


def classify(
    reference: Reference,
    versions: list[Json],
    number: int,
    labels: Mapping[str, Json],
    stacks: Container[str],
) -> ContentUsers:
    """Sort the services that have a version before ``number``.

    ``versions``: as they were before this task, which may have added ``number``. ``labels``: of each service.
    ``stacks``: those that the same task deploys next.
    """
    is_new = all(version["Number"] != number for version in versions)
    used, found = map_older_versions(versions, number), ContentUsers()
    for name in sorted(used.keys() & labels.keys()):
        own = labels[name]
        selection = get_selection(remove_own_labels(own), *reference)
        if is_new and selection == "track":
            found.tracking.append(name)
            continue
        found.outdated.append(name)
        is_declared = f"{reference[0]}s" in own.get(DECLARED_LABEL, "").split(",")
        has_task = is_declared or FOLLOWS_LABEL in own or own.get(STACK_LABEL) in stacks
        if selection or not (is_new and has_task):  # else its own task is still to come
            found.warnings.append(
                f"service {name} stays on version {used[name]} of {' '.join(reference)}, and the current "
                f"version is {number}: {_format_remedy(own, reference, number)}"
            )
    return found


def _format_remedy(labels: Json, reference: Reference, number: int) -> str:
    label, selection = format_label(*reference), get_selection(remove_own_labels(labels), *reference)
    if selection == "track":
        return f"it was rolled back; to try again, run its task, or give it the label {label}={number}"
    if selection:
        return f"change or remove its label {label if label in labels else f'swarm-agent.{reference[0]}s'}"
    module = "swarm_stack" if STACK_LABEL in labels else "swarm_service"
    return (
        f"it gets that version from the next {module} task that names this {reference[0]}, "
        f"or with the label swarm-agent.{reference[0]}s=track"
    )
