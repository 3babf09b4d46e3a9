# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: in check mode, show a module the swarm as earlier tasks would have left it.

The predicted objects are rows in the form of the API, by kind and name; None stands for a removed one. They
have the key ``Predicted``, and one that does not exist yet has its name as its id. Reads return them in place
of the stored ones. The swarm still checks each write in a dry run, without the parts that it does not have.
"""

# The base class has no annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import base64
import copy
import hashlib
import json
import re
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote, unquote

from ansible_collections.swarm.cluster.plugins.module_utils import _conflicts, _secret_env
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client
from ansible_collections.swarm.cluster.plugins.module_utils._compare import Assignment, apply
from ansible_collections.swarm.cluster.plugins.module_utils._content_versions import (
    CurrentVersions,
    get_selection,
    list_references,
)

Json = dict[str, Any]

_PATH = re.compile(r"(?:/swarm-agent)?/(service|secret|config|network|stack)s(?:/([^/]+))?(?:/([\w-]+))?")
_NAMESPACE = "com.docker.stack.namespace"
_NETWORKS = ("TaskTemplate", "Networks")


def _get_spec(row: Json) -> Json:
    return dict(row.get("Spec", row))  # a network has none


def _get_id(row: Json) -> str:
    return str(row.get("ID") or row["Id"])


def is_new(row: Json | None) -> bool:
    """Return whether only an earlier task of this check would have created the object."""
    return bool(row and row.get("Predicted") and _get_id(row) == _get_spec(row)["Name"])


def strip(row: Json) -> Json:
    """Return a row without the keys that the API does not have."""
    return {key: value for key, value in row.items() if key not in ("Predicted", "Uses", "Versions")}


def _matches(spec: Json, filters: Json) -> bool:
    labels = {f"{name}={value}" for name, value in (spec.get("Labels") or {}).items()}
    names = filters.get("names") or filters.get("name") or [spec["Name"]]
    return spec["Name"] in names and labels.issuperset(filters.get("label", ()))


def _build_version(number: int, data: str) -> Json:
    digest = "sha256:" + hashlib.sha256(base64.b64decode(data)).hexdigest()
    return {"Number": number, "Current": True, "Digest": digest, "Services": [], "Predicted": True}


class PreviewClient(Client):
    """``predicted`` has what this module would change."""

    def __init__(self, path: str, timeout: int, earlier: dict[str, Json]) -> None:
        super().__init__(path, timeout, check_mode=True)
        self.sees_own_changes = True
        self.predicted: dict[str, Json] = {}
        kinds = ("service", "secret", "config", "network", "stack")
        self._rows: dict[str, Json] = {kind: earlier.get(kind, {}) for kind in kinds}

    def would_create(self, kind: str, name: str) -> bool:
        return is_new(self._rows.get(kind, {}).get(name))

    def _put(self, kind: str, name: str, row: Json | None) -> None:
        row = row and {**row, "Predicted": True}
        self._rows[kind][name] = self.predicted.setdefault(kind, {})[name] = row

    # -- reads

    def get(self, path: str, query: Json | None = None, headers: Json | None = None) -> Any:
        kind, key, part = match.groups() if (match := _PATH.fullmatch(path)) else ("", None, None)
        if part == "versions":
            return self._list_versions(kind, self._find(kind, unquote(key or "")))
        if kind in ("", "stack") or part:
            return super().get(path, query, headers)
        return self._find(kind, unquote(key)) if key else self._list(kind, query)

    def _list(self, kind: str, query: Json | None = None) -> list[Json]:
        rows, filters = self._rows[kind], (query or {}).get("filters", {})
        stored = [one for one in super().get(f"/{kind}s", query) or () if _get_spec(one)["Name"] not in rows]
        return stored + [
            copy.deepcopy(one) for one in rows.values() if one and _matches(_get_spec(one), filters)
        ]

    def _find(self, kind: str, key: str) -> Json:
        rows = self._rows[kind]
        if key not in rows:
            stored = self._fetch_stored(kind, key)
            if (key := _get_spec(stored)["Name"]) not in rows:
                return stored
        if rows[key] is None:
            raise ApiError(f"{kind} {key} not found", 404)
        return dict(copy.deepcopy(rows[key]))

    def _fetch_stored(self, kind: str, key: str) -> Json:
        query = {"scope": "swarm"} if kind == "network" else None
        return dict(super().get(f"/{kind}s/{quote(key, safe='')}", query))

    def _list_versions(self, kind: str, row: Json) -> list[Json]:
        name, services = row["Spec"]["Name"], self._rows["service"]
        versions: list[Json] = row.get("Versions") or super().get(
            f"/swarm-agent/{kind}s/{row['ID']}/versions"
        )
        used = {one: version["Number"] for version in versions for one in version["Services"]}
        used |= {
            one: (service or {}).get("Uses", {}).get(f"{kind}.{name}") for one, service in services.items()
        }
        if versions[-1].get("Predicted"):
            for spec in map(_get_spec, self._list("service")):
                if used.get(spec["Name"]) and get_selection(spec.get("Labels") or {}, kind, name) == "track":
                    used[spec["Name"]] = versions[-1]["Number"]
        return [
            {**version, "Services": sorted(one for one in used if used[one] == version["Number"])}
            for version in versions
        ]

    # -- writes

    def change(
        self,
        method: str,
        path: str,
        query: Json | None = None,
        body: Any = None,
        headers: Json | None = None,
    ) -> Any:
        kind, key, part = match.groups() if (match := _PATH.fullmatch(path)) else ("", None, None)
        if not key or (method == "POST" and key != "create" and part not in ("update", "versions")):
            return super().change(method, path, query, body, headers)
        if method == "DELETE":
            if kind == "stack":
                return self._remove_stack(path, unquote(key), query)
            return self._remove(kind, key, query)
        row = None if key == "create" else self._find(kind, key)
        if kind == "service":
            return self._write_service(row, query or {}, body, headers)
        # The swarm would refuse the name of a removed object, and knows nothing of a new one.
        is_checked = not is_new(row) if row else body["Name"] not in self._rows[kind]
        if part == "update" and row and row.get("Predicted"):
            is_checked = False  # its content may differ from the stored one
        answer = super().change(method, path, query, body, headers) if is_checked else None
        if row is None:
            self._create(kind, body)
        elif part == "versions":
            return {**(answer or {}), "Number": self._add_version(kind, row, body["Data"])}
        else:
            self._put(kind, body["Name"], {**row, "Spec": {**row["Spec"], "Labels": body["Labels"]}})
        return answer or {}

    def _create(self, kind: str, spec: Json) -> None:
        name = spec["Name"]
        if kind == "network":
            self._put(kind, name, {**spec, "Id": name})
            return
        shown = {key: value for key, value in spec.items() if (kind, key) != ("secret", "Data")}
        versions = [_build_version(1, spec.get("Data") or "")]
        self._put(kind, name, {"ID": name, "Version": {"Index": 0}, "Spec": shown, "Versions": versions})

    def _add_version(self, kind: str, row: Json, data: str) -> int:
        older = [{**one, "Current": False} for one in self._list_versions(kind, row)]
        number = int(older[-1]["Number"]) + 1
        spec = {**row["Spec"], "Data": data} if kind == "config" else row["Spec"]
        self._put(
            kind, spec["Name"], {**row, "Spec": spec, "Versions": [*older, _build_version(number, data)]}
        )
        return number

    def remove(self, path: str, module: Any) -> None:
        """Also one that is in use counts as removed, as the warning assumes."""
        kind, key = path.strip("/").split("s/", 1)
        name = _get_spec(self._find(kind, key))["Name"]
        super().remove(path, module)
        self._put(kind, name, None)

    def _remove(self, kind: str, key: str, query: Json | None) -> Any:
        row, answer = self._find(kind, key), None
        name = _get_spec(row)["Name"]
        if users := sorted(self._list_users(kind, row, self._list("service"))):
            raise ApiError(f"{kind} {name} is in use by service {', '.join(users)}", 400)
        try:
            if not is_new(row):
                answer = super().change("DELETE", f"/{kind}s/{key}", query)
        except ApiError as error:
            if "in use by" not in str(error) or not any(
                self._list_users(kind, row, super().get("/services"))
            ):
                raise
        self._put(kind, name, None)
        return answer

    @staticmethod
    def _list_users(kind: str, row: Json, services: list[Json]) -> Iterator[str]:
        name = _get_spec(row)["Name"]
        for spec in map(_get_spec, services):
            networks = {one["Target"] for one in Assignment(_NETWORKS, None).now(spec) or ()}
            if (kind, name) in list_references(spec) or (
                kind == "network" and networks & {name, _get_id(row)}
            ):
                yield spec["Name"]

    def _write_service(self, row: Json | None, query: Json, spec: Json, headers: Json | None) -> Json:
        replaced = set(self.list_replaced()) - {row["ID"] if row else ""}
        replaced |= set(query.get("replace", "").split(",")) - {"", spec["Name"]}
        query = {key: value for key, value in query.items() if key != "replace"}
        query |= {"replace": ",".join(sorted(replaced))} if replaced else {}
        path = f"/services/{row['ID']}/update" if row and not is_new(row) else "/services/create"
        try:
            answer = super().change("POST", path, query, self._remove_future_parts(spec), headers)
        except ApiError as error:
            missing = _conflicts.list_missing(error)
            if not (missing and all(self.would_create(*one) for one in missing)):
                raise
            answer = {}  # a label names it
        self._put_service(row, spec)
        return dict(answer)

    def list_replaced(self, stack: str = "") -> list[str]:
        """Return the ids of the services outside ``stack`` that would have given up their name or a port."""
        stored = super().get("/services") if self._rows["service"] else ()
        others = (one for one in stored if (one["Spec"].get("Labels") or {}).get(_NAMESPACE) != stack)
        return [one["ID"] for one in others if self._makes_room(one)]

    def _makes_room(self, stored: Json) -> bool:
        row = self._rows["service"].get(stored["Spec"]["Name"], stored)
        ports = Assignment(("EndpointSpec", "Ports"), None)
        if not row or is_new(row):
            return True
        old, new = (
            {port.get("PublishedPort") for port in ports.now(one["Spec"]) or ()} for one in (stored, row)
        )
        return not old <= new

    def _remove_future_parts(self, spec: Json) -> Json:
        networks = Assignment(_NETWORKS, None).now(spec) or ()
        kept = [Assignment(_NETWORKS, [n for n in networks if not self.would_create("network", n["Target"])])]
        for kind in ("Secret", "Config"):
            path = ("TaskTemplate", "ContainerSpec", f"{kind}s")
            references = Assignment(path, None).now(spec) or ()
            stored = [
                {
                    **one,
                    f"{kind}ID": one.get(f"{kind}ID") or self._find(kind.lower(), one[f"{kind}Name"])["ID"],
                }
                for one in references
                if not self.would_create(kind.lower(), one[f"{kind}Name"])
            ]
            kept.append(Assignment(path, stored))
        kept.append(_secret_env.omit_secrets(spec, lambda name: self.would_create("secret", name)))
        spec = CurrentVersions(self).remove_future(spec)
        return dict(apply(spec, [one for one in kept if not one.holds(spec)]))

    def _put_service(self, row: Json | None, spec: Json) -> None:
        uses = {}
        for kind, name in list_references(spec):
            try:
                versions = self._list_versions(kind, self._find(kind, name))
            except ApiError as error:
                if error.status != 404:
                    raise
                continue
            selection = get_selection(spec.get("Labels") or {}, kind, name)
            used = [one["Number"] for one in versions if row and spec["Name"] in one["Services"]]
            kept = used[0] if used and selection != "track" else versions[-1]["Number"]
            uses[f"{kind}.{name}"] = int(selection) if selection.isdigit() else kept
        row = row or {"ID": spec["Name"], "Version": {"Index": 0}}
        self._put("service", spec["Name"], {**row, "Spec": spec, "Uses": uses})

    def control_new(self, request: Json) -> Json | None:
        """Return the response to a stop, start or restart of services that do not exist yet, or None."""
        label = f"{_NAMESPACE}={request.get('Stack')}"
        rows = [] if request.get("Services") else self._list("service", {"filters": {"label": {label: True}}})
        names = request.get("Services") or [one["Spec"]["Name"] for one in rows]
        if not (names and all(self.would_create("service", name) for name in names)):
            return None
        effect = "none" if request["Action"] == "start" else request["Action"]
        return {"Change": "", "Warnings": [], "Services": [{"Name": one, "Effect": effect} for one in names]}

    # -- stacks

    def _remove_stack(self, path: str, name: str, query: Json | None) -> Any:
        answer = super().change("DELETE", path, query)
        for kind in ("service", "secret", "config", "network"):
            for row in self._list(kind, {"filters": {"label": {f"{_NAMESPACE}={name}": True}}}):
                self._put(kind, _get_spec(row)["Name"], None)
        self._put("stack", name, {"Digest": ""})
        return answer

    def deploy_stack(self, name: str, spec: Json, changes: list[Json]) -> list[Json] | None:
        """Apply a stack's plan, and return its changes that are left. None: that cannot be known."""
        digest = hashlib.sha256(json.dumps(spec, sort_keys=True).encode()).hexdigest()
        earlier = self._rows["stack"].get(name)
        if earlier and earlier["Digest"] == digest:
            return []
        self._put("stack", name, {"Digest": digest})
        for change in sorted(changes, key=lambda one: one["Kind"] == "service"):
            kind, own = change["Kind"], change["Name"]
            part = next((one for one in spec.get(f"{kind.title()}s") or () if one["Name"] == own), None)
            if kind in self._rows and (part or change["Action"] == "remove"):
                self._apply_change(kind, own, change["Action"], part or {})
        return None if earlier else changes

    def _apply_change(self, kind: str, name: str, action: str, spec: Json) -> None:
        rows = self._list(kind, {"filters": {"name": {name: True}}}) if action == "update" else []
        row = next((one for one in rows if _get_spec(one)["Name"] == name), None)
        if action == "remove":
            self._put(kind, name, None)
        elif kind == "service":
            self._put_service(row, spec)
        elif row is None:
            self._create(kind, spec)
        elif spec.get("Data"):
            current = self._list_versions(kind, row)[-1]
            if current["Digest"] != _build_version(0, spec["Data"])["Digest"]:
                self._add_version(kind, row, spec["Data"])
