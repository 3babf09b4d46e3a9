"""Declares a secret or config.

A content is compared by the digest that the client itself may read, so a declaration gives no further way to
guess a secret. With ``rolling_versions``, each content is an object ``NAME_vN``. These names and their label
are those of community.docker, so that its objects are continued.
"""

from __future__ import annotations

import base64
import re
from dataclasses import dataclass, field
from functools import partial

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import Request, Response
from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations import kept_labels, outdated_services
from swarm_agent.declarations.api.caller import CallerApi, CallRefused, build_path
from swarm_agent.declarations.api.serving import DeclarationRequest, DeclaredView, respond
from swarm_agent.declarations.options import ContentOptions
from swarm_agent.shared.option_values import Invalid, text_map
from swarm_agent.shared.version_labels import format_versions_path

_NUMBER_LABEL = "ansible_version"
_DIGEST_LABEL = "ansible_key"


class ContentDeclaration(DeclarationRequest, frozen=True, kw_only=True):
    """Stacks names those that the same task deploys next. Their services get no warning."""

    options: ContentOptions
    stacks: tuple[str, ...] = ()


@dataclass
class _Change:
    name: str
    id: str = ""
    number: int = 0
    changes: list[str] = field(default_factory=list)
    before: Json = field(default_factory=dict)
    after: Json = field(default_factory=dict)
    outdated: list[str] = field(default_factory=list)


async def serve_secret(backend: Reader, request: Request) -> Response:
    return await respond(backend, request, ContentDeclaration, partial(_declare, "secret"))


async def serve_config(backend: Reader, request: Request) -> Response:
    return await respond(backend, request, ContentDeclaration, partial(_declare, "config"))


async def _declare(kind: str, api: CallerApi, declaration: ContentDeclaration) -> DeclaredView:
    done = await _Contents(kind, api, declaration).converge()
    result = {
        "changed": bool(done.changes),
        "changes": done.changes,
        f"{kind}_id": done.id,
        f"{kind}_name": done.name,
        "version": done.number,
        "outdated_services": done.outdated,
        "diff": {"before": done.before, "after": done.after},
    }
    return DeclaredView(result=result, warnings=api.warnings)


class _Contents:
    def __init__(self, kind: str, api: CallerApi, declaration: ContentDeclaration) -> None:
        self._kind, self._api = kind, api
        self._options, self._stacks = declaration.options, declaration.stacks

    async def converge(self) -> _Change:
        options = self._options
        labels = None if options.labels is None else text_map(options.labels, "labels")
        if options.rolling_versions:
            return await self._converge_numbered(labels)
        stored = await self._find(options.name)
        if options.state == "present":
            return await self._ensure(options.name, stored, labels)
        if stored is None:
            return _Change(options.name)
        await self._api.remove(self._locate(stored))
        return _Change(options.name, changes=[self._kind], before={self._kind: options.name})

    def _locate(self, stored: Json, verb: str = "") -> str:
        return build_path(f"/{self._kind}s", stored["ID"], verb)

    async def _find(self, name: str) -> Json | None:
        filters = msgspec.json.encode({"names": {name: True}}).decode()
        return next(iter(await self._api.get(f"/{self._kind}s", {"filters": filters})), None)

    async def _list_versions(self, stored: Json) -> list[Json]:
        return list(await self._api.get(format_versions_path(self._kind, stored["ID"])))

    def _differs(self, versions: list[Json]) -> bool:
        data = self._options.data
        return data is not None and _get_current(versions)["Digest"] != views.digest(data)

    async def _ensure(self, name: str, stored: Json | None, labels: Json | None) -> _Change:
        if stored is None:
            return await self._create(name, labels or {})
        old = stored["Spec"].get("Labels") or {}
        kept = kept_labels.select(old)
        driver = (stored["Spec"].get("Templating") or {}).get("Name")
        if self._options.template_driver in (None, driver):
            return await self._update(name, stored, old if labels is None else kept | labels)
        if not self._options.force or self._options.data is None:
            raise Invalid(
                "template_driver",
                f"cannot be changed: {self._kind} {name} has {driver or 'none'}. Remove it first "
                "(state: absent), or set force and data",
            )
        await self._api.remove(self._locate(stored))
        return await self._create(name, kept | (labels or {}))

    async def _create(self, name: str, labels: Json) -> _Change:
        options = self._options
        if options.data is None:
            problem = (
                f"{self._kind} {options.name} does not exist yet, and creating it needs data or data_src"
            )
            raise Invalid("data", problem)
        spec: Json = {"Name": name, "Labels": labels, "Data": options.data}
        if options.template_driver is not None:
            spec["Templating"] = {"Name": options.template_driver}
        created = await self._api.write("POST", f"/{self._kind}s/create", body=spec)
        shown = self._show(options.data, 1) | {"labels": labels}
        return _Change(name, "" if self._api.is_check else created["ID"], 1, [self._kind], after=shown)

    async def _update(self, name: str, stored: Json, labels: Json) -> _Change:
        api, versions = self._api, await self._list_versions(stored)
        done = _Change(name, stored["ID"], _get_current(versions)["Number"])
        if self._differs(versions):
            path = format_versions_path(self._kind, stored["ID"])
            done.before = self._show(base64.b64decode(stored["Spec"].get("Data") or ""), done.number)
            done.number = (await api.write("POST", path, body={"Data": self._options.data}))["Number"]
            done.after = self._show(self._options.data or b"", done.number)
            done.changes.append("Data")
        if labels != (old := stored["Spec"].get("Labels") or {}):
            now = await api.get(self._locate(stored))  # a new version has changed the record, too
            query, spec = {"version": now["Version"]["Index"]}, now["Spec"] | {"Labels": labels}
            await api.write("POST", self._locate(stored, "/update"), query, spec)
            done.before["labels"], done.after["labels"] = old, labels
            done.changes.append("Labels")
        if outdated_services.map_older_versions(versions, done.number):
            await self._report_users(done, versions)
        return done

    async def _report_users(self, done: _Change, versions: list[Json]) -> None:
        specs = (one["Spec"] for one in await self._api.get("/services"))
        labels = {spec["Name"]: spec.get("Labels") or {} for spec in specs}
        users = outdated_services.classify(
            (self._kind, done.name), versions, done.number, labels, self._stacks
        )
        self._api.warnings += users.warnings
        done.outdated = users.outdated
        if users.tracking:
            done.after["updated services"] = users.tracking

    def _show(self, data: bytes, number: int) -> Json:
        """Return one side of a diff. Only configs are readable."""
        return {"version": number} | (
            {"data": data.decode(errors="replace")} if self._kind == "config" else {}
        )

    async def _converge_numbered(self, labels: Json | None) -> _Change:
        name, rows = self._options.name, await self._list_numbered()
        if self._options.state == "absent":
            for row in rows.values():
                await self._api.remove(self._locate(row))
            removed: Json = {row["Spec"]["Name"]: {} for row in rows.values()}
            return _Change(name, changes=[self._kind] if rows else [], before=removed)
        number = max(rows, default=0)
        old = dict(rows[number]["Spec"].get("Labels") or {}) if rows else {}
        if not rows or self._differs(await self._list_versions(rows[number])):
            number += 1
            old.pop(_DIGEST_LABEL, None)
        own = {key: value for key, value in old.items() if labels is None or key == _DIGEST_LABEL}
        labels = {**own, **(labels or {}), _NUMBER_LABEL: str(number)}
        done = await self._ensure(f"{name}_v{number}", await self._find(f"{name}_v{number}"), labels)
        older, keep = [row for key, row in rows.items() if key != number], self._options.versions_to_keep
        for row in older[: max(0, len(older) + 1 - max(keep, 1))] if keep >= 0 else ():
            if await self._remove_unused(row):
                done.changes.append(f"remove {row['Spec']['Name']}")
        return done

    async def _list_numbered(self) -> dict[int, Json]:
        """Return the objects by their numbers, oldest first."""
        pattern = re.compile(re.escape(self._options.name) + r"_v([0-9]+)")
        matches = (
            (pattern.fullmatch(row["Spec"]["Name"]), row) for row in await self._api.get(f"/{self._kind}s")
        )
        return dict(sorted(((int(match[1]), row) for match, row in matches if match), key=lambda one: one[0]))

    async def _remove_unused(self, row: Json) -> bool:
        """An object stays while a service, or a stack's last good deployment, uses it."""
        versions = await self._api.find(format_versions_path(self._kind, row["ID"]))
        if versions is None or any(one.get("Stacks") for one in versions):
            return False
        try:
            await self._api.write("DELETE", self._locate(row))
        except CallRefused as error:
            if not error.is_in_use:
                raise
            return False
        return True


def _get_current(versions: list[Json]) -> Json:
    return next(one for one in versions if one["Current"])
