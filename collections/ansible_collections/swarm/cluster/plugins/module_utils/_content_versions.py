# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: give services the current versions of their secrets and configs.

Once a service is behind, the version becomes part of its spec, as the label ``swarm-agent.secret.NAME``.
Unlike with ``track``, a new image and its new config then arrive in one update, a diff shows the version, and
a rollback leaves a difference that the next run applies again. A service that has the current version gets no
label, because a new label would run a job again.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterator
from typing import Any
from urllib.parse import quote

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client

Json = dict[str, Any]
Reference = tuple[str, str]  # secret or config, and its name

# Lists the version labels that a module wrote. The agent rejects unknown labels with "swarm-agent.".
FOLLOWS_LABEL = "swarm-agent-follows"
DECLARED_LABEL = "swarm-agent-declared"  # see _declared_options
KINDS = ("secret", "config")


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


def remove_own_labels(labels: Json) -> Json:
    own = list_own_labels(labels)
    return {name: value for name, value in labels.items() if name not in own}


def add_pins(spec: Json, names: Collection[str]) -> Json:
    """Return the spec with these labels set to pin, and marked as ours so that the next task resets them."""
    own = {*list_own_labels(spec["Labels"])[1:], *names}
    followed = ",".join(sorted(name.removeprefix("swarm-agent.") for name in own))
    return {**spec, "Labels": {**spec["Labels"], **dict.fromkeys(names, "pin"), FOLLOWS_LABEL: followed}}


class CurrentVersions:
    """Looks up each secret and config once. ``renewed``: those that get a new version, in check mode."""

    def __init__(self, client: Client, renewed: Container[Reference] = ()) -> None:
        self._client = client
        self._renewed = renewed
        self._found: dict[Reference, Json] = {}

    def build_labels(self, spec: Json, before: Json, kinds: Container[str] = KINDS) -> dict[str, str]:
        """Return the labels that select the current versions, where the spec's own labels select none.

        ``before``: the stored spec, or {}. Kinds other than ``kinds`` keep their versions.
        """
        labels, old = spec.get("Labels") or {}, before.get("Labels") or {}
        own, used = list_own_labels(old), set(list_references(before)) if before else ()
        numbers = {}
        for one in sorted(set(list_references(spec))):
            label = format_label(*one)
            if get_selection(labels, *one):
                continue
            if one[0] in kinds and (label in own or (one in used and self._is_behind(before, one))):
                numbers[one] = str(self._fetch(one).get("Number", 1))
            elif label in own and label in old:
                numbers[one] = old[label]
        found = {format_label(*one): number for one, number in numbers.items()}
        return {**found, FOLLOWS_LABEL: ",".join(map(".".join, numbers))} if found else {}

    def _is_behind(self, spec: Json, reference: Reference) -> bool:
        current = self._fetch(reference)
        return bool(current) and spec["Name"] not in current["Services"]

    def list_future(self, spec: Json) -> dict[str, str]:
        """Return the labels whose versions would exist only outside check mode. The swarm refuses them."""
        labels = spec.get("Labels") or {}
        return {
            label: labels[label]
            for one in (list_references(spec) if self._client.check_mode else ())
            if labels.get(label := format_label(*one), "").isdigit()
            and self._fetch(one).get("Predicted")
            and int(labels[label]) == self._fetch(one)["Number"]
        }

    def remove_future(self, spec: Json) -> Json:
        if not (future := self.list_future(spec)):
            return spec
        return {**spec, "Labels": {key: value for key, value in spec["Labels"].items() if key not in future}}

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
            and self._is_behind(spec, one)
        ]

    def list_skipped(self, spec: Json, before: Json, kinds: Container[str]) -> list[str]:
        """Return the version labels of what a service tracks, but has in an older version.

        The swarm does not apply a tracked version again after a rollback.
        """
        both = set(list_references(spec)).intersection(list_references(before))
        return [
            format_label(*one)
            for one in sorted(both)
            if one[0] in kinds
            and all(get_selection(each.get("Labels") or {}, *one) == "track" for each in (spec, before))
            and self._is_behind(before, one)
            and not self._fetch(one).get("Predicted")
        ]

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
            current: Json = next((one for one in versions if one["Current"]), {})
            if current and reference in self._renewed:
                current = {"Number": current["Number"] + 1, "Services": [], "Predicted": True}
            self._found[reference] = current
        return self._found[reference]


def label_stack(spec: Json, live: dict[str, Json], versions: CurrentVersions) -> Json:
    """Return a stack's spec with the version labels. Its own secrets and configs already have a label.

    ``live``: the stored specs, by name.
    """
    services = [
        {
            **one,
            "Labels": {**(one.get("Labels") or {}), **versions.build_labels(one, live.get(one["Name"], {}))},
        }
        for one in spec.get("Services") or ()
    ]
    return {**spec, "Services": services}


def predict_changes(
    changes: list[Json], services: list[Json], live: dict[str, Json], versions: CurrentVersions
) -> list[Json]:
    """Add the labels of future versions to a stack's plan, which was made without them."""
    found = {(change["Kind"], change["Name"]): change for change in changes}
    for service in services:
        key = ("service", service["Name"])
        for label, number in versions.list_future(service).items():
            change = found.get(key) or {"Action": "update", "Kind": "service", "Name": service["Name"]}
            if change["Action"] == "update":
                path = f"Labels.{label}"
                old = (live.get(service["Name"], {}).get("Labels") or {}).get(label)
                fields = {field["Path"]: field for field in change.get("Changes") or ()}
                fields[path] = {"Path": path, "Before": old, "After": number}
                found[key] = {**change, "Changes": list(fields.values())}
    return list(found.values())


def find_outdated_services(
    client: Client, reference: Reference, versions: list[Json], number: int, stacks: Container[str]
) -> tuple[list[str], list[str], list[str]]:
    """Return the services that stay on a version before ``number``, warnings, and those that track it.

    ``versions``: as they were before this run, which may have added ``number``. ``stacks``: those that
    the same task deploys next.
    """
    is_new = all(version["Number"] != number for version in versions)
    used = {name: one["Number"] for one in versions if one["Number"] != number for name in one["Services"]}
    if not used:
        return [], [], []
    labels = {one["Spec"]["Name"]: one["Spec"].get("Labels") or {} for one in client.get("/services")}
    outdated, warnings, tracking = [], [], []
    for name in sorted(used.keys() & labels.keys()):
        selection = get_selection(remove_own_labels(labels[name]), *reference)
        if is_new and selection == "track":
            tracking.append(name)
            continue
        outdated.append(name)
        declared = labels[name].get(DECLARED_LABEL, "").split(",")
        has_task = f"{reference[0]}s" in declared or FOLLOWS_LABEL in labels[name]
        has_task = has_task or labels[name].get("com.docker.stack.namespace") in stacks
        if selection or not (is_new and has_task):  # else its own task is still to come
            warnings.append(
                f"service {name} stays on version {used[name]} of {' '.join(reference)}, and the current "
                f"version is {number}: {_format_remedy(labels[name], reference, number)}"
            )
    return outdated, warnings, tracking


def _format_remedy(labels: Json, reference: Reference, number: int) -> str:
    label, selection = format_label(*reference), get_selection(remove_own_labels(labels), *reference)
    if selection == "track":
        return f"it was rolled back; to try again, run its task, or give it the label {label}={number}"
    if selection:
        return f"change or remove its label {label if label in labels else f'swarm-agent.{reference[0]}s'}"
    module = "swarm_stack" if "com.docker.stack.namespace" in labels else "swarm_service"
    return (
        f"it gets that version from the next {module} task that names this {reference[0]}, "
        f"or with the label swarm-agent.{reference[0]}s=track"
    )
