"""Declares a network. Its settings cannot be changed, so ``force`` removes it and creates it again."""

from __future__ import annotations

from msgspec.structs import asdict, replace

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import Request, Response
from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations import kept_labels
from swarm_agent.declarations.api.caller import CallerApi, CallRefused, build_path
from swarm_agent.declarations.api.serving import DeclarationRequest, DeclaredView, respond
from swarm_agent.declarations.network_fields import diff_replacement, list_assignments
from swarm_agent.declarations.options import NetworkOptions
from swarm_agent.shared.assignments import FieldAssignment, apply, diff, difference, find_option
from swarm_agent.shared.option_values import Invalid

_OF_SWARM = {"scope": "swarm"}


class NetworkDeclaration(DeclarationRequest, frozen=True, kw_only=True):
    options: NetworkOptions


async def serve(backend: Reader, request: Request) -> Response:
    return await respond(backend, request, NetworkDeclaration, _declare, _name_option)


def _name_option(declaration: NetworkDeclaration, field: str) -> str:
    given, blank = asdict(declaration.options), NetworkOptions(name="")
    return find_option(field, given, lambda some: list_assignments(replace(blank, **some)))


async def _declare(api: CallerApi, declaration: NetworkDeclaration) -> DeclaredView:
    result = await _converge(api, declaration.options)
    return DeclaredView(result={"changed": bool(result["changes"]), **result}, warnings=api.warnings)


async def _converge(api: CallerApi, options: NetworkOptions) -> Json:
    if not options.name:
        raise Invalid("name", "must not be empty")
    wanted = list_assignments(options)
    found = await api.find(build_path("/networks", options.name), _OF_SWARM)
    stored = found if found and found["Name"] == options.name else None  # an id would match, too
    if options.state == "absent":
        return await _remove(api, stored) if stored else {"changes": [], "network": {}}
    if stored is None:
        spec = _build_spec(options.name, wanted)
        shown = {"before": {}, "after": {"network": options.name, **diff({}, spec, wanted)["after"]}}
        return {"changes": ["network"], "network": await _create(api, spec), "diff": shown}
    wanted = kept_labels.keep(wanted, stored)
    if not (changed := difference(stored, wanted)):
        return {"changes": [], "network": stored, "diff": {"before": {}, "after": {}}}
    if not options.force:
        differing = ", ".join(f"{one.field} is {one.now(stored) or 'not set'}" for one in changed)
        raise Invalid(
            "name",
            f"the network exists with other settings ({differing}), and these cannot be changed. "
            "Set force to remove it and create it again",
        )
    spec = _build_spec(options.name, kept_labels.keep_stack(wanted, stored))
    network = await _replace(api, stored, spec)
    return {
        "changes": [one.field for one in changed],
        "network": network,
        "diff": diff_replacement(stored, spec),
    }


def _build_spec(name: str, wanted: list[FieldAssignment]) -> Json:
    return apply({"Name": name, "Driver": "overlay", "Scope": "swarm"}, wanted)


async def _remove(api: CallerApi, stored: Json) -> Json:
    await api.remove(build_path("/networks", stored["Id"]))
    return {
        "changes": ["network"],
        "network": {},
        "diff": {"before": {"network": stored["Name"]}, "after": {}},
    }


async def _create(api: CallerApi, spec: Json) -> Json:
    """Return the new network, or {} in check mode."""
    created = await api.write("POST", "/networks/create", body=spec)
    return {} if api.is_check else dict(await api.get(build_path("/networks", created["Id"]), _OF_SWARM))


async def _replace(api: CallerApi, stored: Json, spec: Json) -> Json:
    await api.remove(build_path("/networks", stored["Id"]))
    try:
        return await _create(api, spec)
    except CallRefused as error:
        if api.is_check:
            raise
        message = f"the network was removed, but could not be created again: {error}"
        raise CallRefused(
            error.status, {"message": message, "cause": error.cause, "changed": True}
        ) from error
