# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: give services the current versions of their secrets and configs.

The version becomes part of the spec, as the label ``swarm-agent.secret.NAME``. Unlike with ``track``, a new
image and its new config then arrive in one update, a diff shows the version, and a rollback leaves a
difference that the next run applies again.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Any
from urllib.parse import quote

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client

Json = dict[str, Any]
Reference = tuple[str, str]  # secret or config, and its name

# Lists the version labels that a module wrote. The agent rejects unknown labels with "swarm-agent.".
FOLLOWS_LABEL = "swarm-agent-follows"


def format_label(kind: str, name: str) -> str:
    return f"swarm-agent.{kind}.{name}"


def list_references(spec: Json) -> Iterator[Reference]:
    container = spec["TaskTemplate"].get("ContainerSpec") or {}
    for kind in ("Secret", "Config"):
        for reference in container.get(f"{kind}s") or ():
            yield kind.lower(), reference[f"{kind}Name"]


def get_selection(labels: Json, kind: str, name: str) -> str:
    """Return what the labels select: track, pin, a number, or "" if none applies."""
    return str(labels.get(format_label(kind, name)) or labels.get(f"swarm-agent.{kind}s") or "")


def list_own_labels(labels: Json) -> list[str]:
    """Return the names of the labels that ``CurrentVersions.build_labels`` has added."""
    followed = labels.get(FOLLOWS_LABEL)
    return [FOLLOWS_LABEL, *(f"swarm-agent.{one}" for one in followed.split(","))] if followed else []


class CurrentVersions:
    """Looks up each secret and config once. ``renewed``: those that get a new version, in check mode."""

    def __init__(self, client: Client, renewed: Container[Reference]) -> None:
        self._client = client
        self._renewed = renewed
        self._found: dict[Reference, Json] = {}

    def build_labels(self, spec: Json) -> dict[str, str]:
        """Return the labels that select the current versions, where the spec's own labels select none."""
        labels = spec.get("Labels") or {}
        followed = sorted({one for one in list_references(spec) if not get_selection(labels, *one)})
        numbers = {format_label(*one): str(self._fetch(one).get("Number", 1)) for one in followed}
        return {**numbers, FOLLOWS_LABEL: ",".join(map(".".join, followed))} if followed else {}

    def predict_labels(self, spec: Json) -> dict[str, str]:
        """Return the labels of a spec from ``build_labels`` that name a renewed version in a real run."""
        own = list_own_labels(spec.get("Labels") or {})
        return {
            format_label(*one): str(self._fetch(one).get("Number", 0) + 1)
            for one in list_references(spec)
            if one in self._renewed and format_label(*one) in own
        }

    def list_outdated(self, spec: Json) -> list[str]:
        """Return the labels that are right although the service has another version.

        A rollback to a revision restores its contents, but not the labels.
        """
        labels = spec.get("Labels") or {}
        return [
            label
            for one in sorted(set(list_references(spec)))
            if (label := format_label(*one)) in list_own_labels(labels)
            and labels.get(label) == str(self._fetch(one).get("Number"))
            and spec["Name"] not in self._fetch(one)["Services"]
        ]

    def describe_kept(self, before: Json, after: Json) -> Iterator[str]:
        """Warn about each older version that a service has kept, although no label selects it."""
        labels, name = after.get("Labels") or {}, after["Name"]
        for one in sorted(set(list_references(before)).intersection(list_references(after))):
            try:
                current = {} if get_selection(labels, *one) else self._fetch(one)
            except ApiError as error:
                yield f"cannot check whether service {name} has the current {' '.join(one)}: {error}"
                continue
            if current and name not in current["Services"]:
                yield (
                    f"service {name} stays on an older version of {' '.join(one)}, and the current "
                    f"version is {current['Number']}: {_format_remedy(labels, one, current['Number'])}"
                )

    def _fetch(self, reference: Reference) -> Json:
        """Return the current version, or {} if there is no such object."""
        if reference not in self._found:
            kind, name = reference
            try:
                versions = self._client.get(f"/swarm-agent/{kind}s/{quote(name, safe='')}/versions")
            except ApiError as error:
                if error.status != 404:
                    raise
                versions = []
            self._found[reference] = next((one for one in versions if one["Current"]), {})
        return self._found[reference]


def label_stack(spec: Json, versions: CurrentVersions) -> Json:
    """Return a stack's spec with the version labels. Its own secrets and configs already have a label."""
    services = [
        {**one, "Labels": {**(one.get("Labels") or {}), **versions.build_labels(one)}}
        for one in spec.get("Services") or ()
    ]
    return {**spec, "Services": services}


def predict_changes(changes: list[Json], spec: Json, versions: CurrentVersions) -> list[Json]:
    """Add the updates for renewed versions to a stack's plan. The swarm cannot plan with a future version."""
    found = {(change["Kind"], change["Name"]): change for change in changes}
    for service in spec.get("Services") or ():
        key = ("service", service["Name"])
        for label, number in versions.predict_labels(service).items():
            change = found.get(key) or {"Action": "update", "Kind": "service", "Name": service["Name"]}
            if change["Action"] == "update":
                path = f"Labels.{label}"
                fields = {field["Path"]: field for field in change.get("Changes") or ()}
                planned = fields.get(path) or {"Path": path, "Before": service["Labels"][label]}
                fields[path] = {**planned, "After": number}
                found[key] = {**change, "Changes": list(fields.values())}
    return list(found.values())


def find_outdated_services(
    client: Client, reference: Reference, versions: list[Json], number: int
) -> tuple[list[str], list[str]]:
    """Return the services that stay on a version before ``number``, and warnings about them.

    ``versions``: as they were before this run, which may have added ``number``.
    """
    is_new = all(version["Number"] != number for version in versions)
    used = {name: one["Number"] for one in versions if one["Number"] != number for name in one["Services"]}
    if not used:
        return [], []
    labels = {one["Spec"]["Name"]: one["Spec"].get("Labels") or {} for one in client.get("/services")}
    outdated, warnings = [], []
    for name in sorted(used.keys() & labels.keys()):
        if is_new and get_selection(labels[name], *reference) == "track":
            continue
        outdated.append(name)
        follows = format_label(*reference) in list_own_labels(labels[name])
        if not (is_new and follows):  # else its own task is still to come
            warnings.append(
                f"service {name} stays on version {used[name]} of {' '.join(reference)}, and the current "
                f"version is {number}: {_format_remedy(labels[name], reference, number)}"
            )
    return outdated, warnings


def _format_remedy(labels: Json, reference: Reference, number: int) -> str:
    label, selection = format_label(*reference), get_selection(labels, *reference)
    if label in list_own_labels(labels):
        return "it gets that version when the playbook's task for this service runs"
    if selection == "track":
        return f"it was rolled back; to try again, give it the label {label}={number}"
    if selection:
        return f"change or remove its label {label if label in labels else f'swarm-agent.{reference[0]}s'}"
    is_stack = "com.docker.stack.namespace" in labels
    option = "follow_external: true in swarm_stack" if is_stack else "exclusive: true in swarm_service"
    return f"set {option}, or give the service the label swarm-agent.{reference[0]}s=track"
