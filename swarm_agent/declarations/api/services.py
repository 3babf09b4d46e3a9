"""Declares a service: fetches it, builds what the options want, compares the two, and writes a difference."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from msgspec.structs import replace

from swarm_agent.access.identities.request_limits import check_spec
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import Request, Response
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.store import View
from swarm_agent.declarations import declared_options, filled_values, kept_labels, service_changes
from swarm_agent.declarations.api import lookups, repairs
from swarm_agent.declarations.api.caller import CallerApi, CallRefused, build_path
from swarm_agent.declarations.api.serving import DeclarationRequest, DeclaredView, respond
from swarm_agent.declarations.options import ServiceOptions, ServiceSettings
from swarm_agent.declarations.service_changes import NamedObjects, WantedSpec, describe_change
from swarm_agent.declarations.service_fields import LABELS, build_spec, get_mode, list_assignments, make_base
from swarm_agent.shared import hidden_values, version_labels
from swarm_agent.shared.assignments import FieldAssignment, apply, diff, find_option, get_field, readable
from swarm_agent.shared.option_values import Invalid
from swarm_agent.stacks.planning import expected_volumes
from swarm_agent.stacks.planning.successors import check_successors

TRACKING_S: Final = 0.5  # in which the swarm begins to apply a new version of a tracked secret
# In check mode, an earlier task of another module may provide these.
_PROVIDED: Final = ("secret", "config", "network", "backup target", "hosts")
_NETWORKS: Final = ("TaskTemplate", "Networks")


class ServiceDeclaration(DeclarationRequest, frozen=True, kw_only=True):
    options: ServiceOptions


async def serve(backend: Reader, request: Request) -> Response:
    return await respond(backend, request, ServiceDeclaration, partial(_declare, backend.store), _name_option)


def _name_option(declaration: ServiceDeclaration, field: str) -> str:
    options, blank = declaration.options, ServiceSettings(mode=declaration.options.mode)
    given = {name: getattr(options, name) for name in ServiceSettings.__struct_fields__}
    return find_option(field, given, lambda some: list_assignments(replace(blank, **some)))


async def _declare(view: View, api: CallerApi, declaration: ServiceDeclaration) -> DeclaredView:
    options = declaration.options
    service_changes.check_options(options)
    if api.is_repeated:
        options = replace(options, force_update=False)
    stored = await lookups.find_service(api, options.name)
    if options.state == "absent":
        result, change = await _remove(api, options, stored)
    elif options.state == "rolled_back":
        if stored is None:
            raise Invalid("name", f"there is no service {options.name} to roll back")
        result, change = await repairs.roll_back(api, options, stored), {"id": stored["ID"]}
    else:
        result, change = await _converge(view, api, options, stored)
    if not options.show_values:
        result["service"] = hidden_values.hide_values(result["service"])
    return DeclaredView(result={"rebuilt": False, **result}, warnings=api.warnings, change=change)


async def _remove(api: CallerApi, options: ServiceOptions, stored: Json | None) -> tuple[Json, Json]:
    result: Json = {"changed": stored is not None, "service": {}, "changes": []}
    if stored is None:
        return result, {"id": ""}
    await api.remove(build_path("/services", stored["ID"]), repairs.build_force_query(options))
    return result | {"diff": {"before": {"service": options.name}, "after": {}}}, {"id": stored["ID"]}


async def _converge(
    view: View, api: CallerApi, options: ServiceOptions, stored: Json | None
) -> tuple[Json, Json]:
    """Return the module's result, and the change to wait for."""
    if stored is None and options.image is None:
        raise Invalid("image", f"service {options.name} does not exist yet, and creating it needs an image")
    task = await _Task.fetch(api, options, stored)
    if stored is None:
        return await task.create(view, None)
    if options.image is not None and options.exclusive is None:
        await task.check_omitted(stored["Spec"])
    if task.options.mode in (None, mode := get_mode(stored["Spec"])):
        return await task.update(view, stored)
    if not options.recreate:
        raise Invalid(
            "mode",
            f"service {options.name} is {mode}, and a service's mode cannot be changed. "
            "Set recreate to remove the service and create it again",
        )
    if options.image is None:
        raise Invalid("image", "is required with recreate")
    return await task.create(view, stored)


class _Task:
    """A task's options, with the objects that they name. ``missing``: those that the swarm lacks."""

    def __init__(
        self, api: CallerApi, options: ServiceOptions, named: NamedObjects, missing: list[str]
    ) -> None:
        self._api, self._named, self._missing = api, named, missing
        self.options = service_changes.make_exclusive(options) if options.exclusive else options
        self._stated = declared_options.list_stated(options)

    @classmethod
    async def fetch(cls, api: CallerApi, options: ServiceOptions, stored: Json | None) -> _Task:
        ids, missing = await lookups.fetch_ids(api, options)
        references = set()
        if stored is not None:
            references = version_labels.list_references(stored["Spec"])
            references |= {("secret", one.name) for one in options.secrets or ()}
            references |= {("config", one.name) for one in options.configs or ()}
        return cls(api, options, NamedObjects(ids, await lookups.fetch_versions(api, references)), missing)

    async def build(self, options: ServiceOptions, before: Json, replaced: Json | None = None) -> WantedSpec:
        """Return what the options want. For a new service, ``replaced`` is its predecessor's spec, or {}."""
        named, is_new = self._named, replaced is not None
        if service_changes.must_resolve(options, before):
            named = NamedObjects(
                named.ids, named.versions, await lookups.resolve_image(self._api, options.image or "")
            )
        stated = kept_labels.keep_stack(service_changes.list_stated(options, named, before), replaced or {})
        stated = kept_labels.keep(stated, before)
        record: Json = {}
        if is_new or filled_values.has_any(before):
            whole = service_changes.complete(stated, options, named, before).assignments
            after = build_spec(before, whole if options.exclusive else stated)
            is_partial = not (is_new or options.exclusive)
            request, query = filled_values.build_request(stated, after), {"partial": int(is_partial)}
            filled = await self._api.ask("/swarm-agent/service-defaults", query, request)
            stated, record = filled_values.add(stated, before, after, filled, is_partial=is_partial)
        wanted = service_changes.complete(stated, options, named, before)
        return WantedSpec(wanted.assignments, wanted.reset, record)

    async def check_omitted(self, stored: Json) -> None:
        """Refuse a task that may either have dropped an option, or only release an image."""
        declared, before = declared_options.read(stored), declared_options.write(stored, None)
        omitted = declared_options.list_effective(before, {}) - self._stated
        if not (omitted := declared_options.select_declared(omitted, declared)):
            return
        whole = service_changes.make_exclusive(self.options)
        whole = replace(
            whole, resolve_image="never", mode=get_mode(before), replicas=None, max_concurrent=None
        )
        bare = apply(before, (await self.build(whole, before)).assignments)
        if omitted := omitted & declared_options.list_effective(before, bare):
            raise declared_options.build_refusal(omitted, declared)

    async def create(self, view: View, old: Json | None) -> tuple[Json, Json]:
        options, replaced = self.options, declared_options.write(old["Spec"], None) if old else {}
        base = make_base(options.name, options.mode)
        wanted = await self.build(options, base, replaced)
        spec = build_spec(base, wanted.assignments)
        if old:
            _check_data(view, old["ID"], spec)
        declared = declared_options.renew(None, self._stated, replace(options, exclusive=True))
        recorded = declared_options.write(spec, declared) | wanted.record
        created = await self._send("/services/create", {"replace": old["ID"]} if old else {}, recorded)
        lost = (
            service_changes.complete(wanted.assignments, options, self._named, replaced).reset if old else []
        )
        result = {
            "changed": True,
            "changes": sorted({one.field for one in wanted.assignments}),
            "reset": lost,
            "rebuilt": bool(old),
            **self._describe(view, readable("", replaced), readable("", spec)),
            "service": {"Spec": spec},
        }
        return result, {"id": created.get("ID", ""), "change": created.get("Change"), "is_new": True}

    async def update(self, view: View, stored: Json) -> tuple[Json, Json]:
        declared, before = declared_options.read(stored["Spec"]), declared_options.write(stored["Spec"], None)
        options = replace(self.options, mode=get_mode(before))  # which decides what replicas means
        wanted = await self.build(options, before)
        unrecorded = set() if declared is None else self._stated - declared
        changed = service_changes.compare(wanted, options, self._named, before, unrecorded)
        after = build_spec(before, changed)
        if options.labels is not None and not options.exclusive:
            kept_labels.check_settings(before.get("Labels") or {}, after.get("Labels") or {})
        if skipped := await self._list_skipped(options, before, after):
            # After a pin, which replaces no task, tracking begins again with the current version.
            await self._send_update(stored, version_labels.add_pins(stored["Spec"], skipped))
            stored = await self._api.get(build_path("/services", stored["ID"]))
            changed += [FieldAssignment((*LABELS, label), "track") for label in skipped]
        spec, number = stored["Spec"], None
        if changed:
            spec = declared_options.write(after, declared_options.renew(declared, self._stated, options))
            number = (await self._send_update(stored, spec | wanted.record)).get("Change")
        changes = [one.field for one in changed] or await repairs.repair(self._api, options, stored["ID"])
        result = {
            "changed": bool(changes),
            "changes": changes,
            "reset": wanted.reset,
            **self._describe(view, **diff(before, after, changed)),
            "service": stored | {"Spec": spec},
        }
        if _is_run_again(options, spec, changes):
            result["diff"]["prepared"] = f"job {options.name} runs again"
        return result, {"id": stored["ID"], "change": number}

    def _describe(self, view: View, before: Json, after: Json) -> Json:
        shown = (_name_networks(view, one) for one in (before, after))
        return describe_change(*shown, show_values=self.options.show_values)

    async def _list_skipped(self, options: ServiceOptions, before: Json, after: Json) -> list[str]:
        """Return the version labels of the tracked secrets and configs that a rollback has left behind."""
        kinds = service_changes.list_named_kinds(options)
        if "job" in get_mode(before) or not version_labels.list_skipped(
            after, before, self._named.versions, kinds
        ):
            return []
        await asyncio.sleep(TRACKING_S)
        versions = await lookups.fetch_versions(self._api, self._named.versions)
        return version_labels.list_skipped(after, before, versions, kinds)

    async def _send_update(self, stored: Json, spec: Json) -> Json:
        query = {"version": stored["Version"]["Index"], "registryAuthFrom": "spec"}
        return await self._send(build_path("/services", stored["ID"], "/update"), query, spec)

    async def _send(self, path: str, query: Json, spec: Json) -> Json:
        """Return the response, or {} in check mode if the swarm lacks an object that the service needs."""
        api, missing = self._api, self._missing
        query = query | repairs.build_force_query(self.options) | {"startable": "1"}
        try:
            if not missing:
                return await api.write("POST", path, query, spec, with_login=True)
        except CallRefused as error:
            conflicts = (one for one in error.body.get("conflicts") or () if one["Reason"] == "missing")
            missing = [f"{one['Kind']} {one['Name']}" for one in conflicts if one["Kind"] in _PROVIDED]
            if not api.is_check or not missing:
                raise
        api.warnings.append(
            f"the swarm has no {', '.join(missing)} yet, so service {self.options.name} cannot be checked"
        )
        return {}


def _name_networks(view: View, spec: Json) -> Json:
    """Return a spec, or a part of one, with the names of its networks in place of their ids."""
    named = [
        one | {"Target": found.spec.name} if (found := view.networks.get(one["Target"])) else one
        for one in get_field(spec, _NETWORKS) or ()
    ]
    return apply(spec, [FieldAssignment(_NETWORKS, named)]) if named else spec


def _check_data(view: View, old_id: str, spec: Json) -> None:
    """Refuse a service that would start without the data of the one that it replaces."""
    if old := view.services.get(old_id):
        new = normalise(spec, ServiceSpec)
        check_spec(new)
        check_successors([complete_spec(old)], [complete_spec(expected_volumes.expect(view, new, {}))], ())


def _is_run_again(options: ServiceOptions, spec: Json, changes: list[str]) -> bool:
    """Any update runs a job again, but one with a schedule needs a forced update."""
    if "job" not in get_mode(spec) or not set(changes) - {"RegistryAuth"}:
        return False
    return options.force_update or "swarm-agent.schedule" not in (spec.get("Labels") or {})
