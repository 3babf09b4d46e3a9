"""``/swarm-agent/compose`` turns Compose files into specs; ``/swarm-agent/stacks`` plans, deploys and shows stacks. ``api.leader.stack_writes`` carries changes out."""

from __future__ import annotations

import asyncio
import posixpath
from collections.abc import Callable, Iterable, Mapping
from http import HTTPStatus
from typing import Annotated, TypeVar
from urllib.parse import quote

import msgspec

from swarm_agent.access.request_limits import check_spec
from swarm_agent.agent.engine.engine_client import EngineError
from swarm_agent.api import readiness, views
from swarm_agent.api.backend import Reader
from swarm_agent.api.extensions.build_platforms import assign_platforms
from swarm_agent.api.extensions.images import resolve as resolve_uploaded
from swarm_agent.api.extensions.progress import describe_change, progress_of
from swarm_agent.api.extensions.project_mounts import resolve_relative_mounts
from swarm_agent.api.extensions.stack_backups import check_backup
from swarm_agent.api.extensions.stack_paths import apply_host_paths
from swarm_agent.api.identities.scoped_backend import ScopedBackend, open_for_image
from swarm_agent.api.leader import service_rows
from swarm_agent.api.leader.stack_draft import list_of_stack, with_ids
from swarm_agent.api.recommended_defaults import add_swarm_state
from swarm_agent.api.volume_views import describe_stores
from swarm_agent.compose import blanked_variables, validation
from swarm_agent.compose.advice import list_volume_notes
from swarm_agent.compose.budget import MAX_ADMIN_VALUES, MAX_VALUES
from swarm_agent.compose.export import compose_file
from swarm_agent.compose.relative.paths import LocalPath, NeededMounts
from swarm_agent.compose.relative.sent_files import MountConsent
from swarm_agent.compose.sources import FilesNeeded, Remark, Sources
from swarm_agent.compose.stack import Project, read_defaults, read_stack
from swarm_agent.control.deployments import databases, history, networks, renamed_stacks, stack_warnings
from swarm_agent.control.deployments.failures import find_failure, find_warning
from swarm_agent.control.deployments.history import with_network_names
from swarm_agent.control.equivalent_specs import keep_stored_spelling
from swarm_agent.control.replica_count import keep_live_count
from swarm_agent.control.volumes.stores import stack_labels
from swarm_agent.http.client import EngineUnreachable
from swarm_agent.http.server import HttpError, Request, Response, json_response
from swarm_agent.objects import features, limits
from swarm_agent.objects.commands import ApplyStack, RemoveStack, RollBackStack
from swarm_agent.objects.errors import UNDECODABLE, SwarmError
from swarm_agent.objects.images import is_uploaded, parse_image
from swarm_agent.objects.json_types import Json
from swarm_agent.objects.labels.http_routes import list_urls
from swarm_agent.objects.registries import find_config_key, header, login_for
from swarm_agent.objects.spec import defaults, stack_checks
from swarm_agent.objects.spec.diff import service_diff
from swarm_agent.objects.spec.normalise import normalise, parse_json
from swarm_agent.objects.spec.specs import STACK_LABEL, Placement, Platform, ServiceSpec, StackSpec
from swarm_agent.objects.stored.deployment_records import Deployment
from swarm_agent.objects.stored.records import Config, Network, Secret, Service, Stack
from swarm_agent.recommended import digests
from swarm_agent.store import Store

T = TypeVar("T")
_NOT_OFFERED = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)


# --- from files to specs -------------------------------------------------------------------------------------------------
class ComposeRequest(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", forbid_unknown_fields=True):
    """The body of ``POST /swarm-agent/compose``. ``contents``: base64 by absolute path; null if there is no such file. ``digests``: whether to ask registries for the digests
    of tags. ``registries``: logins in the form of Docker's ``X-Registry-Config``.

    The paths in ``allow_empty`` and ``send_files`` begin at the folder of the first file.
    """

    files: tuple[str, ...]
    contents: dict[str, bytes | None]
    environment: dict[str, str] = {}
    env_files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    name: str = ""
    digests: bool = True
    registries: dict[str, Json] = {}
    mounts: dict[str, LocalPath] = {}
    allow_empty: tuple[str, ...] = ()
    send_files: tuple[str, ...] = ()


async def read(backend: Reader, request: Request) -> Response:
    """Either the specs, or under ``Needed`` the files to send as well.

    A client that builds images passes ``build=missing`` or ``build=all``: in the query, which older agents ignore.
    With ``mounts=1``, it describes the paths of ``NeededMounts`` under ``Mounts``.
    ``resolve`` decides which tags keep their digest. With ``only=defaults``, the response has only ``Defaults``.
    ``env_file`` is ``read`` or ``missing``: whether ``Environment`` includes a file with variables.
    With ``cautions=1``, warnings that do not fail ``--strict`` are under ``Cautions`` instead of ``Notes``.
    """
    build = request.query.get("build", "")
    if build not in ("", "missing", "all"):
        raise HttpError(400, "build must be missing or all")
    resolve = request.query.get("resolve", "always")
    if resolve not in digests.MODES:
        raise HttpError(400, f"resolve must be one of {', '.join(digests.MODES)}")
    if request.query.get("only", "defaults") != "defaults":
        raise HttpError(400, "only must be defaults")
    try:
        given = await _parse_body(request, lambda body: msgspec.json.decode(body, type=ComposeRequest))
    except UNDECODABLE as err:
        raise HttpError(400, f"not a request for a stack: {err}") from err
    deployed = {}
    await readiness.wait_for_start(backend)
    if readiness.is_managing(backend):
        await backend.staleness()  # waits for recent writes
        deployed = {service.spec.name or "": service.spec for service in backend.store.services.all()}
    sources = Sources(
        files=given.files,
        contents=given.contents,
        environment=given.environment,
        env_files=given.env_files,
        profiles=given.profiles,
        build=build,
        max_values=MAX_ADMIN_VALUES if _is_admin(request) else MAX_VALUES,
        deployed=deployed,
    )
    if readiness.is_managing(backend):
        sources = add_swarm_state(backend, sources)
    try:
        if "only" in request.query:
            return json_response({"Defaults": await asyncio.to_thread(read_defaults, sources, given.name)})
        project = await _read_project(backend, sources, given)
        env_file = request.query.get("env_file", "")
        if not _is_without_env_file(backend, project.name):
            await asyncio.to_thread(_refuse_blanked, sources, project, given, env_file)
    except FilesNeeded as needed:
        return json_response({"Needed": needed.paths})
    if not _is_admin(request):  # anchors can multiply a small file
        await asyncio.to_thread(check_spec, project.spec)
    await asyncio.to_thread(stack_checks.check_size, project.name, project.spec, {})
    await asyncio.to_thread(validation.check_project, project)
    if request.query.get("mounts") == "1":
        folder = posixpath.dirname(given.files[0])
        consent = MountConsent(_locate(given, given.allow_empty), _locate(given, given.send_files))
        resolved = await resolve_relative_mounts(
            backend, project, folder, given.mounts, consent, is_admin=_is_admin(request)
        )
        if isinstance(resolved, NeededMounts):
            return json_response({"NeededMounts": msgspec.to_builtins(resolved)})
        project = resolved
    if project.builds:
        if not backend.is_manager:
            raise HttpError(
                503, "this node is not a manager, and only managers accept images: connect to one"
            )
        if backend.store.feature_level < features.LEVEL_8:
            raise HttpError(501, "services with build: need feature level 8: upgrade all managers")
        project = assign_platforms(project, list(backend.store.nodes.all()))
    if readiness.is_managing(backend):
        project = check_backup(backend.store, project, is_admin=_is_admin(request))
        project = await apply_host_paths(backend, project, is_admin=_is_admin(request))
    unknown: list[str] = []
    if given.digests:
        project, unknown = await _pin_images(backend, project, deployed, resolve, given.registries)
    spec = project.spec
    warned = set()
    unmet = []
    cautions, is_apart = list(map(str, project.cautions)), request.query.get("cautions") == "1"
    if readiness.is_managing(backend):
        unmet = stack_warnings.list_unmet(backend.store, spec)
        cautions += renamed_stacks.list_warnings(backend.store, project.name, spec)
        warned = {
            one.name
            for one in spec.services
            if databases.list_warnings(backend.store, StackSpec(services=(one,)))
        }
        if backend.store.feature_level >= features.LEVEL_10:
            spec = msgspec.structs.replace(spec, origins=validation.list_origins(project))
        if backend.store.feature_level >= features.LEVEL_12:
            spec = msgspec.structs.replace(spec, env_file=_classify_env_file(given, env_file))
    labelled = stack_labels.fill_labels(spec).services
    advice = list_volume_notes(project.name, labelled, project.fields, warned)
    auth = {service.name: _login(_image(service), given.registries) for service in spec.services}
    return json_response(
        {
            "Name": project.name,
            "Defaults": project.defaults,
            "Spec": msgspec.to_builtins(spec),
            "RegistryAuth": {name: login for name, login in auth.items() if login},
            "Warnings": [*map(str, project.warnings), *unknown, *unmet],
            "Notes": [*map(str, project.notes), *map(str, advice), *(() if is_apart else cautions)],
            **({"Cautions": cautions} if is_apart else {}),
            **({"Builds": msgspec.to_builtins(project.builds)} if build else {}),
            **({"BuildVariables": project.build_variables} if build and given.env_files else {}),
        }
    )


def _locate(given: ComposeRequest, paths: Iterable[str]) -> frozenset[str]:
    folder = posixpath.dirname(given.files[0])
    return frozenset(posixpath.normpath(posixpath.join(folder, path)) for path in paths)


def _classify_env_file(given: ComposeRequest, reported: str) -> str | None:
    """Return ``StackSpec.env_file``. A .env that a service or an included project has read counts too."""
    found = (posixpath.basename(path) for path, content in given.contents.items() if content is not None)
    if given.env_files or reported == "read" or blanked_variables.ENV_FILE in found:
        return "read"
    return "missing" if reported else None


def _is_without_env_file(backend: Reader, name: str) -> bool:
    """Return whether a stack is known to get its variables from elsewhere, so that no .env can be missing."""
    stack = backend.store.stacks.get(name) if readiness.is_managing(backend) else None
    return stack is not None and stack.spec.env_file == "missing"


def _refuse_blanked(sources: Sources, project: Project, given: ComposeRequest, env_file: str) -> None:
    """Raise BadProject if deployed values would be lost for lack of a .env. May raise FilesNeeded."""
    (path,) = _locate(given, [blanked_variables.ENV_FILE])
    is_allowed = blanked_variables.ENV_FILE in map(posixpath.basename, given.allow_empty)
    if is_allowed or given.env_files or env_file == "read":
        return
    if not (blanked := blanked_variables.list_blanked(sources, project)):
        return
    if not env_file and path not in given.contents:  # a client before 0.10.0
        raise FilesNeeded((path,))
    if env_file or given.contents[path] is None:
        raise blanked_variables.build_refusal(project, blanked)


async def _read_project(backend: Reader, sources: Sources, given: ComposeRequest) -> Project:
    """Read the project, and read it again if a service has to build an image that no registry offers."""
    project = await asyncio.to_thread(read_stack, sources, given.name)
    if not (given.digests and project.buildable):
        return project
    absent: set[str] = set()
    await _digests(backend, set(project.buildable), given.registries, absent)
    sources = msgspec.structs.replace(sources, absent_images=frozenset(absent))
    return await asyncio.to_thread(read_stack, sources, given.name) if absent else project


async def _pin_images(
    backend: Reader,
    project: Project,
    deployed: Mapping[str, ServiceSpec],
    mode: str,
    registries: Mapping[str, Json],
) -> tuple[Project, list[str]]:
    """Return the project with the digests of the images that it pulls, and the warnings of the lookups."""
    built = {build.service for build in project.builds}
    pulled = {one.name or "": one for one in project.spec.services if one.name not in built}
    fields = {name: project.fields[f"service {name}"] for name in pulled}
    kept = {
        name: service_rows.with_known_digest(one, deployed[name])[0]
        for name, one in pulled.items()
        if digests.keeps_digest(one, deployed.get(name), mode, fields[name].text("pull_policy"))
    }
    (found, warnings), (current, _) = await asyncio.gather(
        _digests(backend, {_image(one) for name, one in pulled.items() if name not in kept}, registries),
        _digests(backend, {_image(pulled[name]) for name in kept if mode == "default"}, registries),
    )
    notes = list(project.notes)
    for name, one in kept.items():
        tag, newest = _image(pulled[name]), current.get(_image(pulled[name]))
        if newest and _image(one).partition("@")[2] not in ("", newest["Descriptor"]["digest"]):
            place, path = fields[name].locate([["image"]])
            advice = "to pull it, use --resolve-image always, or resolve_image: always in Ansible"
            text = f"{tag} has a new image, but a service with data keeps its digest: {advice}"
            notes.append(Remark(*place, path, text))
    pinned = {name: kept.get(name) or _with_digest(one, found[_image(one)]) for name, one in pulled.items()}
    services = tuple(pinned.get(one.name or "", one) for one in project.spec.services)
    spec = msgspec.structs.replace(project.spec, services=services)
    return msgspec.structs.replace(project, spec=spec, notes=tuple(notes)), warnings


def _is_admin(request: Request) -> bool:
    return request.identity is None or request.identity.is_admin


async def _parse_body(request: Request, parse: Callable[[bytes], T]) -> T:
    most = limits.STACK_BODY if _is_admin(request) else limits.API_BODY
    try:
        return await request.parse_body(parse, most)
    except HttpError as err:
        if err.http_status != HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            raise
        raise HttpError(err.http_status, f"the stack is too large, so divide it: {err}") from err


def _image(service: ServiceSpec) -> str:
    return defaults.container(service.task_template).image or ""


async def _digests(
    backend: Reader, images: set[str], registries: Mapping[str, Json], absent: set[str] | None = None
) -> tuple[dict[str, Json | None], list[str]]:
    """Look up each image in its registry. A failed lookup gives None and a warning.

    Clients without a login use the swarm's. ``absent`` receives the images that a registry lacks or denies:
    Docker Hub does not distinguish the two.
    """
    warnings = []

    async def ask(image: str) -> Json | None:
        if is_uploaded(image):
            if (uploaded := await resolve_uploaded(backend, image)) is None:
                warnings.append(
                    f"image {image} was not found in the swarm: upload it with swarmctl image push"
                )
            return uploaded
        allowed, login = open_for_image(backend, image), _login(image, registries)
        if isinstance(allowed, ScopedBackend):
            return {}  # it may not be looked up, and the policy will refuse it
        if not login and backend.is_manager:
            login = login_for(image, allowed.store.logins.get)
        try:
            found: Json = await allowed.engine.call(
                "GET",
                f"/distribution/{quote(image)}/json",
                headers={"X-Registry-Auth": login} if login else {},
            )
        except (EngineError, EngineUnreachable) as err:
            if absent is not None and err.http_status in _NOT_OFFERED:
                absent.add(image)
            result = "was not found" if err.http_status == HTTPStatus.NOT_FOUND else "could not be looked up"
            warnings.append(
                f"image {image} {result} in a registry, so hosts may run different images under this tag: {err}"
            )
            return None
        return found

    tags = sorted(image for image in images if (known := parse_image(image)) is not None and not known.digest)
    answers = await asyncio.gather(*map(ask, tags))
    return {**{image: {} for image in images}, **dict(zip(tags, answers, strict=True))}, sorted(warnings)


def _with_digest(service: ServiceSpec, found: Json | None) -> ServiceSpec:
    """The service with its image's digest and platforms, as the docker command adds them."""
    if not found:
        return service
    template = service.task_template
    container = defaults.container(template)
    placement = template.placement or Placement()
    platforms = tuple(
        Platform(architecture=_architecture(p), os=p.get("os")) for p in found.get("Platforms") or ()
    )
    template = msgspec.structs.replace(
        template,
        container_spec=msgspec.structs.replace(
            container, image=f"{container.image}@{found['Descriptor']['digest']}"
        ),
        placement=msgspec.structs.replace(placement, platforms=placement.platforms or platforms or None),
    )
    return msgspec.structs.replace(service, task_template=template)


def _architecture(platform: Json) -> str | None:
    """None for ``arm``, as in the docker command: nodes report its variant, such as ``armv7l``."""
    name: str | None = platform.get("architecture")
    return None if name is not None and name.lower() == "arm" else name


def _login(image: str, registries: Mapping[str, Json]) -> str:
    """The header X-Registry-Auth for an image; "" if there is no login for its registry."""
    key = find_config_key(image, registries)
    return header(registries[key]) if key and registries[key] else ""


# --- changes -------------------------------------------------------------------------------------------------------------
async def parse_plan(backend: Reader, request: Request, wanted: str) -> ApplyStack:
    return msgspec.structs.replace(await _parse(backend, request, wanted), dry_run=True)


async def parse_deploy(backend: Reader, request: Request, wanted: str) -> ApplyStack:
    return await _parse(backend, request, wanted)


async def _parse(backend: Reader, request: Request, name: str) -> ApplyStack:
    """``{"Spec": ..., "RegistryAuth": {...}, "Prune": true}``, the first two as ``/swarm-agent/compose`` returned them."""
    command = await _parse_body(request, lambda body: _decode(body, name))
    if backend.store.feature_level < features.LEVEL_10:
        if len(await request.body()) > limits.API_BODY:  # an older leader takes no larger command
            most = f"{limits.API_BODY >> 20} MiB"
            raise HttpError(
                501, f"stack {name} has more than {most}, which needs feature level 10: upgrade all managers"
            )
        command = msgspec.structs.replace(command, spec=msgspec.structs.replace(command.spec, origins=None))
    if backend.store.feature_level < features.LEVEL_12:
        command = msgspec.structs.replace(command, spec=msgspec.structs.replace(command.spec, env_file=None))
    if command.spec.backup and backend.store.feature_level < features.LEVEL_11:  # the leader might ignore it
        raise HttpError(501, "x-swarm-backup needs feature level 11: upgrade all managers")
    if command.rollback_on_failure:
        _require_rollbacks(backend)
    return command


def _decode(body: bytes, name: str) -> ApplyStack:
    raw = parse_json(body)
    if not isinstance(raw, dict) or not isinstance(raw.get("Spec"), dict):
        raise HttpError(400, 'the body must be {"Spec": ...} with the spec of a stack')
    auth = raw.get("RegistryAuth") or {}
    if not isinstance(auth, dict) or not all(isinstance(value, str) for value in auth.values()):
        raise HttpError(400, "RegistryAuth must have a text for each service")
    guarded = bool(raw.get("RollbackOnFailure"))
    spec = normalise(raw["Spec"], StackSpec)
    stack_checks.check_size(name, spec, auth)  # before it is forwarded to the leader
    return ApplyStack(name, spec, bool(raw.get("Prune")), auth, rollback_on_failure=guarded)


class StackRollbackRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """To is the number of a deployment, or 0 for the previous one. With DryRun, the response is only a plan.

    With the Fingerprint of that plan, the rollback is refused if the stack has changed since.
    """

    to: Annotated[int, msgspec.Meta(ge=0, lt=1 << 31)] = 0
    dry_run: bool = False
    fingerprint: Annotated[str, msgspec.Meta(max_length=64)] = ""


async def parse_rollback(backend: Reader, request: Request, wanted: str) -> RollBackStack:
    try:
        given = msgspec.json.decode(await request.body() or b"{}", type=StackRollbackRequest)
    except UNDECODABLE as err:
        raise HttpError(400, f"not a request for a rollback: {err}") from err
    _require_rollbacks(backend)
    if given.fingerprint:
        require_fingerprints(backend)
    return RollBackStack(wanted, given.to, given.dry_run, given.fingerprint)


def require_fingerprints(backend: Reader) -> None:
    """Raise below feature level 10, where the leader might ignore the fingerprint."""
    if backend.store.feature_level < features.LEVEL_10:
        raise HttpError(
            501,
            "a rollback that is bound to its preview needs feature level 10: "
            "upgrade all managers, or use swarmctl stack rollback",
        )


def _require_rollbacks(backend: Reader) -> None:
    if backend.store.feature_level < features.LEVEL_8:
        raise HttpError(501, "the rollback of stacks needs feature level 8: upgrade all managers")


async def parse_remove(backend: Reader, request: Request, wanted: str) -> RemoveStack:  # noqa: ARG001
    return RemoveStack(wanted)


# --- what there is ---------------------------------------------------------------------------------------------------------
async def list_(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    return json_response([{"Name": name, "Services": count} for name, count in known(backend.store).items()])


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
    services = sorted(history.list_services(store, wanted), key=lambda service: service.spec.name or "")
    if stack is None and not services:
        raise HttpError(404, f"stack {wanted} not found")
    latest, failure, warning = None, "", find_warning(store, stack) if stack is not None else ""
    if stack is not None and stack.deployments and stack.deployments[-1].state != "running":
        latest, failure = stack.deployments[-1], find_failure(store, stack, now or store.now)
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
                **_describe_result(d, d.failure or (failure if d is latest else "")),
                "Warning": d.warning or (warning if d is latest else ""),
                "Restorable": bool(d.services),
                "By": d.author.client if d.author is not None else "",
                "Images": d.images,
                "OmittedImages": d.omitted_images,
            }
            for d in (stack.deployments if stack is not None else ())
        ],
        "URLs": {one.spec.name: urls for one in services if (urls := list_urls(one.spec.labels))},
        **({"Backups": stores} if (stores := describe_stores(store, wanted)) else {}),
        "Drift": _drift(store, stack, services) if stack is not None else [],
    }


def _describe_result(deployment: Deployment, failure: str) -> Json:
    if failure and deployment.state == "rollback":
        return {"State": "rollback", "Message": f"{deployment.message}; failed: {failure}"}
    return {"State": deployment.state or (failure and "failed"), "Message": deployment.message or failure}


async def export(backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG001
    """A stack as it runs, as a Compose file. Its secrets and configs are named in it."""
    store = backend.store
    services = sorted(history.list_services(store, wanted), key=lambda service: service.spec.name or "")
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
        changes = service_diff(wanted, service.spec)
        if changes:
            out.append(
                {"Service": deployed.name, "Changes": [msgspec.to_builtins(change) for change in changes]}
            )
    out += [{"Service": name, "Says": "is not in the files"} for name in there]
    for name, differences in networks.list_differences(store, stack.spec):
        out.append({"Service": name, "Kind": "network", "Changes": msgspec.to_builtins(differences)})
    return out
