"""``/swarm-agent/compose`` turns Compose files into specs; ``/swarm-agent/stacks`` plans, deploys and shows stacks. ``stacks.api.stack_writes`` carries changes out."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from http import HTTPStatus
from typing import Annotated, TypeVar

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.leader import service_rows
from swarm_agent.core.api.local_accounts import name_author
from swarm_agent.core.api.query import list_replaced
from swarm_agent.core.control.equivalent_specs import keep_stored_spelling
from swarm_agent.core.control.replica_count import keep_live_count
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.commands import ApplyStack, RemoveStack, RollBackStack
from swarm_agent.core.objects.errors import UNDECODABLE, SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.http_routes import list_closed_urls, list_urls
from swarm_agent.core.objects.spec import stack_checks
from swarm_agent.core.objects.spec.diff import service_diff
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.spec.specs import STACK_LABEL, StackSpec
from swarm_agent.core.objects.stored.deployment_records import Deployment
from swarm_agent.core.objects.stored.records import Config, Network, Secret, Service, Stack
from swarm_agent.core.store import Store
from swarm_agent.data.api.volume_views import describe_stores
from swarm_agent.data.findings.failovers import show_failovers
from swarm_agent.data.operations.stack_data import describe_data
from swarm_agent.stacks.api.preparation.inputs import ComposeOptions, ComposeRequest
from swarm_agent.stacks.api.preparation.steps import StackPreparation
from swarm_agent.stacks.api.progress import describe_change, describe_results, progress_of
from swarm_agent.stacks.api.stack_draft import list_of_stack, with_ids
from swarm_agent.stacks.compose.export import compose_file
from swarm_agent.stacks.compose.relative.paths import NeededMounts
from swarm_agent.stacks.compose.sources import FilesNeeded
from swarm_agent.stacks.deployments import history
from swarm_agent.stacks.deployments.history import with_network_names
from swarm_agent.stacks.deployments.recording import refresh
from swarm_agent.stacks.planning import digests, networks, standbys
from swarm_agent.stacks.planning.change_details import describe_entries

T = TypeVar("T")


# --- from files to specs -------------------------------------------------------------------------------------------------
async def read(backend: Reader, request: Request) -> Response:
    """Either the specs, or under ``Needed`` the files to send as well.

    A client that builds images passes ``build=missing`` or ``build=all``.
    With ``mounts=1``, it describes the paths of ``NeededMounts`` under ``Mounts``.
    ``resolve`` decides which tags keep their digest. With ``only=defaults``, the response has only ``Defaults``.
    Clients of 0.13 send ``env_file``. It has no effect, because the stack records the set variables.
    ``env_set`` and ``env_unset`` list the variables to which an env file refers that the client has expanded.
    With ``cautions=1``, warnings that do not fail ``--strict`` are under ``Cautions`` instead of ``Notes``.
    """
    options = _parse_options(request)
    try:
        given = await _parse_body(request, lambda body: msgspec.json.decode(body, type=ComposeRequest))
    except UNDECODABLE as err:
        raise HttpError(400, f"invalid request for a stack: {err}") from err
    preparation = StackPreparation(backend, given, options)
    try:
        if "only" in request.query:
            return json_response({"Defaults": await preparation.read_defaults()})
        prepared = await preparation.prepare()
    except FilesNeeded as needed:
        return json_response({"Needed": needed.paths})
    if isinstance(prepared, NeededMounts):
        return json_response({"NeededMounts": msgspec.to_builtins(prepared)})
    project, is_apart = prepared.project, request.query.get("cautions") == "1"
    return json_response(
        {
            "Name": project.name,
            "Defaults": project.defaults,
            "Standbys": project.spec.standbys.count if project.spec.standbys else 0,
            "Spec": msgspec.to_builtins(prepared.spec),
            "RegistryAuth": prepared.registry_auth,
            **({"Only": project.only} if project.only else {}),
            "Warnings": prepared.warnings,
            "Notes": [*prepared.notes, *(() if is_apart else prepared.cautions)],
            **({"Cautions": prepared.cautions, "NoteServices": prepared.note_services} if is_apart else {}),
            **({"NoteMounts": prepared.note_mounts} if is_apart else {}),
            **({"Builds": msgspec.to_builtins(project.builds)} if options.build else {}),
            **({"BuildVariables": project.build_variables} if options.build and given.env_files else {}),
        }
    )


def _parse_options(request: Request) -> ComposeOptions:
    build = request.query.get("build", "")
    if build not in ("", "missing", "all"):
        raise HttpError(400, 'the option build must be "missing" or "all"')
    resolve = request.query.get("resolve", "always")
    if resolve not in digests.MODES:
        raise HttpError(400, f"the option resolve must be one of {', '.join(digests.MODES)}")
    if request.query.get("only", "defaults") != "defaults":
        raise HttpError(400, "only must be defaults")
    return ComposeOptions(
        is_admin=_is_admin(request),
        build=build,
        resolve=resolve,
        describes_mounts=request.query.get("mounts") == "1",
        env_set=tuple(filter(None, request.query.get("env_set", "").split(","))),
        env_unset=tuple(filter(None, request.query.get("env_unset", "").split(","))),
    )


def _is_admin(request: Request) -> bool:
    return request.identity is None or request.identity.is_admin


async def _parse_body(request: Request, parse: Callable[[bytes], T]) -> T:
    most = limits.STACK_BODY if _is_admin(request) else limits.API_BODY
    try:
        return await request.parse_body(parse, most)
    except HttpError as err:
        if err.http_status != HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            raise
        raise HttpError(err.http_status, f"the stack is too large, so split it: {err}") from err


# --- changes -------------------------------------------------------------------------------------------------------------
async def parse_plan(backend: Reader, request: Request, wanted: str) -> ApplyStack:  # noqa: ARG001
    return msgspec.structs.replace(await _parse(request, wanted), dry_run=True)


async def parse_deploy(backend: Reader, request: Request, wanted: str) -> ApplyStack:  # noqa: ARG001
    return await _parse(request, wanted)


async def _parse(request: Request, name: str) -> ApplyStack:
    """``{"Spec": ..., "RegistryAuth": {...}, "Prune": true}``, the first two as ``/swarm-agent/compose`` returned them.

    ``Remove`` names services of the stack that go even without ``Prune``. With ``Retry``, unchanged services
    that have failed are tried again, and the response has ``Retried``.
    ``Only`` names the services to deploy, and the response then has the others under ``HeldBack``,
    and those that differ from the spec under ``HeldChanges``.
    With ``KeepLiveFiles``, the request is refused if it may replace a file that a service has changed.
    """
    command = await _parse_body(request, lambda body: _decode(body, name))
    return msgspec.structs.replace(command, replaces=list_replaced(request))


def _decode(body: bytes, name: str) -> ApplyStack:
    raw = parse_json(body)
    if not isinstance(raw, dict) or not isinstance(raw.get("Spec"), dict):
        raise HttpError(400, 'the body must be {"Spec": ...} with the spec of a stack')
    auth = raw.get("RegistryAuth") or {}
    if not isinstance(auth, dict) or not all(isinstance(value, str) for value in auth.values()):
        raise HttpError(400, "the field RegistryAuth must map each service to a string")
    remove = raw.get("Remove") or []
    if not isinstance(remove, list) or not all(isinstance(name, str) for name in remove):
        raise HttpError(400, "the field Remove must be a list of service names")
    guarded = bool(raw.get("RollbackOnFailure"))
    spec = normalise(raw["Spec"], StackSpec)
    stack_checks.check_size(name, spec, auth)  # before it is forwarded to the leader
    return ApplyStack(
        name,
        spec,
        bool(raw.get("Prune")),
        auth,
        rollback_on_failure=guarded,
        remove=tuple(remove),
        retry=bool(raw.get("Retry")),
        only=_decode_only(raw),
        keep_live_files=bool(raw.get("KeepLiveFiles")),
    )


def _decode_only(raw: Json) -> tuple[str, ...]:
    if (only := raw.get("Only")) is None:
        return ()
    if not (only and isinstance(only, list) and all(isinstance(name, str) for name in only)):
        raise HttpError(400, "the field Only must be a list with the name of at least one service")
    if raw.get("Prune") or raw.get("Remove"):
        raise HttpError(400, "the field Only cannot be combined with Prune or Remove")
    return tuple(only)


class StackRollbackRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """To is the number of a deployment, or 0 for the previous one. With DryRun, the response is only a plan.

    With the Fingerprint of that plan, the rollback is refused if the stack has changed since.
    """

    to: Annotated[int, msgspec.Meta(ge=0, lt=1 << 31)] = 0
    dry_run: bool = False
    fingerprint: Annotated[str, msgspec.Meta(max_length=64)] = ""


async def parse_rollback(backend: Reader, request: Request, wanted: str) -> RollBackStack:  # noqa: ARG001
    try:
        given = msgspec.json.decode(await request.body() or b"{}", type=StackRollbackRequest)
    except UNDECODABLE as err:
        raise HttpError(400, f"invalid request for a rollback: {err}") from err
    return RollBackStack(wanted, given.to, given.dry_run, given.fingerprint)


async def parse_remove(backend: Reader, request: Request, wanted: str) -> RemoveStack:  # noqa: ARG001
    return RemoveStack(wanted)


# --- what there is ---------------------------------------------------------------------------------------------------------
async def list_(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    counts = known(backend.store).items()
    return json_response(
        [{"Name": name, "Services": count, **_mark_removed(backend.store, name)} for name, count in counts]
    )


def _mark_removed(store: Store, name: str) -> Json:
    """``docker stack rm`` removes a stack's objects one by one, and leaves its history."""
    stack = store.stacks.get(name)
    has_objects = any(list_of_stack(store, kind, name) for kind in (Service, Network, Secret, Config))
    return {"Removed": True} if stack is not None and stack.spec.services and not has_objects else {}


def known(store: Store) -> dict[str, int]:
    """How many services each stack has, by its name."""
    names: dict[str, int] = {stack.id: 0 for stack in store.stacks.all()}
    for service in store.services.all():
        name = service.spec.labels.get(STACK_LABEL)
        if name and service.one_off is None:
            names[name] = names.get(name, 0) + 1
    return dict(sorted(names.items()))


async def inspect(backend: Reader, request: Request, wanted: str) -> Response:
    found = described(backend.store, wanted, backend.now())
    if "change" in request.query:
        found["Outcome"] = await describe_change(backend, request, wanted)
    return json_response(found)


def described(store: Store, wanted: str, now: int = 0) -> Json:
    """A stack's services with their progress, its deployments, and what was changed since by other means."""
    stack = store.stacks.get(wanted)
    services = sorted(list_services(store, wanted), key=lambda service: service.spec.name or "")
    if stack is None and not services:
        raise HttpError(404, f"stack {wanted} not found")
    deployments = refresh(store, stack, now or store.now).deployments if stack is not None else ()
    closed = [url for one in services for url in list_closed_urls(one.spec.labels)]
    return {
        "Name": wanted,
        "Services": [progress_of(store, service, now) for service in services],
        **{
            f"{kind.__name__}s": sorted(row.spec.name for row in list_of_stack(store, kind, wanted))
            for kind in (Network, Secret, Config)
        },
        "Deployments": [
            {
                "Number": d.number,
                "At": views.time_text(d.at),
                "Changes": d.changes,
                **_describe_result(d),
                "Warning": d.warning,
                "Result": history.summarize(d),
                "Results": describe_results(d),
                "Restorable": bool(d.services),
                "By": d.author.client if d.author is not None else "",
                "Author": name_author(d.author) if d.author is not None else "",
                "Images": d.images,
                "OmittedImages": d.omitted_images,
            }
            for d in deployments
        ],
        "URLs": {one.spec.name: urls for one in services if (urls := list_urls(one.spec.labels))},
        **({"Maintenance": closed} if closed else {}),
        **({"Backups": stores} if (stores := describe_stores(store, wanted, now or store.now)) else {}),
        **standbys.describe(standbys.build_report(store, services, now or store.now)),
        **({"Failovers": msgspec.to_builtins(past)} if (past := show_failovers(store, wanted)) else {}),
        **describe_data(store, wanted),
        "Drift": _drift(store, stack, services) if stack is not None else [],
        **_mark_removed(store, wanted),
    }


def _describe_result(deployment: Deployment) -> Json:
    failure = deployment.failure
    if failure and deployment.state == "rollback":
        return {"State": "rollback", "Message": f"{deployment.message}; failed: {failure}"}
    return {"State": deployment.state or (failure and "failed"), "Message": deployment.message or failure}


async def export(backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG001
    """A stack as it runs, as a Compose file. Its secrets and configs are named in it."""
    store = backend.store
    services = sorted(list_services(store, wanted), key=lambda service: service.spec.name or "")
    if not services:
        raise HttpError(404, f"stack {wanted} not found")
    specs = [with_network_names(store, service.spec) for service in services]
    text = await asyncio.to_thread(
        compose_file, wanted, specs, [network.spec for network in store.networks.all()]
    )
    return Response(200, text.encode(), (("Content-Type", "application/yaml"),))


def _drift(store: Store, stack: Stack, services: list[Service]) -> list[Json]:
    """How services and networks differ from what was deployed."""
    there = {service.spec.name: service for service in services}
    out: list[Json] = []
    for deployed in stack.spec.services:
        service = there.pop(deployed.name, None)
        if service is None:
            out.append({"Service": deployed.name, "Says": "was removed"})
            continue
        try:
            wanted = keep_stored_spelling(
                service_rows.resolved(store, with_ids(store, deployed)), service.spec
            )
        except SwarmError as err:
            out.append({"Service": deployed.name, "Says": str(err)})
            continue
        force = (
            service.spec.task_template.force_update
        )  # counts how often tasks were replaced for no other reason
        template = msgspec.structs.replace(wanted.task_template, force_update=force)
        wanted = keep_live_count(msgspec.structs.replace(wanted, task_template=template), service.spec)
        if changes := [msgspec.to_builtins(change) for change in service_diff(wanted, service.spec)]:
            entries = describe_entries(store, wanted, service.spec, changes)
            out.append({"Service": deployed.name, "Changes": changes, **entries})
    out += [{"Service": name, "Says": "is not in the files"} for name in there]
    for name, differences in networks.list_differences(store, stack.spec):
        out.append({"Service": name, "Kind": "network", "Changes": msgspec.to_builtins(differences)})
    return out
