# SPDX-License-Identifier: Apache-2.0
"""Decides the labels that give services the current versions of their secrets and configs. Pure.

Once a service is behind, the version becomes part of its spec, as the label ``swarm-agent.secret.NAME``.
Unlike with ``track``, a new image and its new config then arrive in one update, a diff shows the version, and
a rollback leaves a difference that the next run applies again. A service that has the current version gets no
label, because a new label would run a job again.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping
from typing import Any
from urllib.parse import quote

Json = dict[str, Any]
Reference = tuple[str, str]  # secret or config, and its name
CurrentVersions = Mapping[Reference, Json]  # as the API lists them; a missing object has none

# Lists the version labels that a module wrote. The agent rejects unknown labels with "swarm-agent.".
FOLLOWS_LABEL = "swarm-agent-follows"
KINDS = ("secret", "config")


def format_label(kind: str, name: str) -> str:
    return f"swarm-agent.{kind}.{name}"


def format_versions_path(kind: str, name: str) -> str:
    return f"/swarm-agent/{kind}s/{quote(name, safe='')}/versions"


def list_references(spec: Json) -> set[Reference]:
    container = (spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}
    return {
        (kind.lower(), reference[f"{kind}Name"])
        for kind in ("Secret", "Config")
        for reference in container.get(f"{kind}s") or ()
    }


def get_selection(labels: Json, kind: str, name: str) -> str:
    """Return what the labels select: track, pin, a number, or "" if none applies."""
    return str(labels.get(format_label(kind, name)) or labels.get(f"swarm-agent.{kind}s") or "")


def list_own_labels(labels: Json) -> list[str]:
    """Return the names of the labels that ``build_labels`` has added."""
    followed = labels.get(FOLLOWS_LABEL)
    return [FOLLOWS_LABEL, *(f"swarm-agent.{one}" for one in followed.split(","))] if followed else []


def remove_own_labels(labels: Json) -> Json:
    own = list_own_labels(labels)
    return {name: value for name, value in labels.items() if name not in own}


def add_pins(spec: Json, names: Collection[str]) -> Json:
    """Return the spec with these labels set to pin, and marked as ours so that the next task resets them."""
    own = {*list_own_labels(spec["Labels"])[1:], *names}
    followed = ",".join(sorted(name.removeprefix("swarm-agent.") for name in own))
    return {**spec, "Labels": {**spec["Labels"], **dict.fromkeys(names, "pin"), FOLLOWS_LABEL: followed}}


def build_labels(
    spec: Json, before: Json, current: CurrentVersions, kinds: Container[str] = KINDS
) -> dict[str, str]:
    """Return the labels that select the current versions, where the spec's own labels select none.

    ``before``: the stored spec, or {}. Kinds other than ``kinds`` keep their versions.
    """
    labels, old = spec.get("Labels") or {}, before.get("Labels") or {}
    own, used = list_own_labels(old), list_references(before)
    numbers = {}
    for one in sorted(list_references(spec)):
        label = format_label(*one)
        if get_selection(labels, *one):
            continue
        if one[0] in kinds and (label in own or (one in used and _is_behind(before, current.get(one)))):
            numbers[one] = str(current.get(one, {}).get("Number", 1))
        elif label in own and label in old:
            numbers[one] = old[label]
    found = {format_label(*one): number for one, number in numbers.items()}
    return {**found, FOLLOWS_LABEL: ",".join(map(".".join, numbers))} if found else {}


def list_outdated(spec: Json, current: CurrentVersions) -> list[str]:
    """Return the labels that are right although the service has another version.

    A rollback to a revision restores its contents, but not the labels.
    """
    labels = spec.get("Labels") or {}
    own = list_own_labels(labels)
    return [
        label
        for one in sorted(list_references(spec))
        if (label := format_label(*one)) in own
        and _is_behind(spec, current.get(one))
        and labels.get(label) == str(current[one]["Number"])
    ]


def list_skipped(spec: Json, before: Json, current: CurrentVersions, kinds: Container[str]) -> list[str]:
    """Return the version labels of what a service tracks, but has in an older version.

    The swarm does not apply a tracked version again after a rollback.
    """
    return [
        format_label(*one)
        for one in sorted(list_references(spec) & list_references(before))
        if one[0] in kinds
        and all(get_selection(each.get("Labels") or {}, *one) == "track" for each in (spec, before))
        and _is_behind(before, current.get(one))
    ]


def _is_behind(spec: Json, version: Json | None) -> bool:
    return version is not None and spec["Name"] not in version["Services"]
