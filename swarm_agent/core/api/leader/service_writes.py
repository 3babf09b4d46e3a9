"""Creates, updates, rolls back and removes services."""

from __future__ import annotations

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.service_rows import (
    acceptable,
    amend,
    back_to,
    check_data_kept,
    created,
    list_hold_warnings,
    resolved,
    updated,
    warnings,
    with_known_digest,
)
from swarm_agent.core.api.leader.writes import must_be_free, set_result, write_spec, write_until
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.control import private_ports, removed_volumes
from swarm_agent.core.control.changes import (
    AcceptedRemoval,
    AcceptedRollback,
    AcceptedService,
    DeclaredService,
)
from swarm_agent.core.control.equivalent_specs import keep_stored_spelling
from swarm_agent.core.control.orchestrator import stopping
from swarm_agent.core.control.replica_count import list_scaling_warnings
from swarm_agent.core.control.revisions import previous_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.service_changes import open_change
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import CreateService, RemoveService, RollBackService, UpdateService
from swarm_agent.core.objects.errors import AlreadyExists, FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.notices import Notice, with_code
from swarm_agent.core.objects.spec import name_servers
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.stored.replica_records import ImageLayout
from swarm_agent.core.store import Delete, PendingView, Put, Store, View
from swarm_agent.core.store.uniqueness import name_is_taken


async def create(backend: Leader, command: CreateService) -> Response:
    """Validate the spec, and store the service with its first revision. The orchestrator adds the tasks."""
    usage = backend.controllers.usage  # not later: whoever leads no more has to say so before the write
    spec = resolved(backend.store, _named(backend, command.spec), as_docker=True)
    acceptable(backend, backend.store, spec)
    id_ = command.id or backend.new_id()
    left: list[str] = []
    opened: dict[str, int] = {}

    def decide() -> list[Put | Delete]:
        must_be_free(backend.store, id_)
        view, replaced = _remove_replaced(backend.store, command.replaces)
        if name_is_taken(view.services, spec.name or ""):
            raise AlreadyExists(f"name conflicts with an existing object: service {spec.name} already exists")
        resolved(backend.store, spec)  # a network may have been removed meanwhile
        service, revision = created(backend, view, id_, spec, command.registry_auth)
        if command.startable:
            backend.admission.check(view, DeclaredService(None, service))
        service = open_change(None, amend(backend, view, service, replaced), backend.now())
        opened.update(_name_change(None, service) if command.startable else {})
        left[:] = _list_left_by_replaced(backend, replaced, service)
        return [*_list_deletions(replaced), Put(revision, 0), Put(service, 0)]

    notices = await _probe(backend, command, Service(id=id_, spec=spec))
    set_result(backend, lambda: json_response({"ID": id_, "Warnings": notices + left or None, **opened}, 201))
    await write_until(backend, id_, decide)
    said = notices + left + _warnings(backend, usage, id_)
    return json_response({"ID": id_, "Warnings": said or None, **opened}, 201)


async def update(backend: Leader, command: UpdateService) -> Response:
    usage = backend.controllers.usage
    service = resolve_as_docker(backend.store, Service, command.service)
    if service.id in command.replaces:
        raise InvalidSpec(f"an update of service {service.spec.name} cannot replace that service")
    spec, notices = with_known_digest(resolved(backend.store, command.spec, as_docker=True), service.spec)
    spec = name_servers.keep_stored(keep_stored_spelling(spec, service.spec), service.spec)
    acceptable(backend, backend.store, spec, service.spec)
    # Only ``docker stack deploy`` names networks instead of their ids.
    is_deployment = (
        STACK_LABEL in spec.labels and spec.task_template.networks != command.spec.task_template.networks
    )

    layout = await _read_layout(backend, spec, command.registry_auth)
    left: list[str] = []
    opened: dict[str, int] = {}

    def change(now: Service) -> list[Put | Delete]:
        resolved(backend.store, spec)  # a network may have been removed meanwhile
        private_ports.check_update(now.spec, spec)
        view, replaced = _remove_replaced(backend.store, command.replaces)
        changed, revision = updated(
            backend, view, now, spec, command.registry_auth, layout=layout
        )  # secret tracking may have changed ``now``
        changed = amend(backend, view, changed, replaced)
        if changed.stopped_at:  # ``docker stack deploy`` and ``docker service scale`` are updates too
            changed = stopping.resume(changed, backend.now())
        changed = open_change(now, changed, backend.now())
        if command.startable:
            opened.update(_name_change(now, changed))
            check_data_kept(view, changed, revision)
            backend.admission.check(view, DeclaredService(now, changed))
        known = backend.store.revisions.get(revision.id) is not None
        left[:] = _list_left_by_replaced(backend, replaced, changed)
        return [
            *_list_deletions(replaced),
            *(() if known else (Put(revision, 0),)),
            Put(changed, now.version),
        ]

    unsent = [change(service)]  # an invalid spec is reported before an outdated version

    def decide(now: Service) -> list[Put | Delete]:
        """The first attempt follows without a pause, but ``service`` was read before the last one."""
        first = unsent.pop() if unsent else None
        return first if first and now is service else change(now)

    notices += left + private_ports.list_warnings(service.spec, spec)
    if not is_deployment:  # a redeployment is no manual scaling
        notices += with_code(Cause.NOTE, list_scaling_warnings(spec, service.spec))
    set_result(backend, lambda: json_response({"Warnings": notices or None, **opened}))
    await write_spec(backend, Service, service.id, command.version, service.id, decide)
    return json_response({"Warnings": [*notices, *_warnings(backend, usage, service.id)] or None, **opened})


def _name_change(before: Service | None, after: Service) -> dict[str, int]:
    """Return the key with which one of our clients awaits its write, if that has opened a record."""
    is_new = before is None or after.change != before.change
    return {"Change": after.change.number} if after.change and is_new else {}


async def _probe(backend: Leader, command: CreateService, service: Service) -> list[str]:
    """Run the checks that wait for nodes or registries, unless the name already rules the service out."""
    name, warnings = service.spec.name or "", []
    if not name_is_taken(backend.store.services, name):
        view, _ = _remove_replaced(backend.store, command.replaces)
        for probe in backend.admission.probes:
            warnings += await probe(backend, view, [service], {name: command.registry_auth})
    return with_code(Cause.VOLUME, warnings)


async def _read_layout(backend: Leader, spec: ServiceSpec, auth: str) -> ImageLayout | None:
    for read in backend.admission.image_readers:
        if layout := (await read(backend, [spec], {spec.name or "": auth}, "")).get(spec.name):
            return layout
    return None


def _remove_replaced(store: Store, ids: tuple[str, ...]) -> tuple[View, list[Service]]:
    """Return the store without these services, and those of them that still exist."""
    replaced = list(filter(None, map(store.services.get, ids)))
    if not replaced:
        return store, []
    view = PendingView(store)
    for service in replaced:
        view.delete(service)
    return view, replaced


def _list_deletions(services: list[Service]) -> list[Delete]:
    return [Delete("service", one.id, one.version) for one in services]


def _warnings(backend: Leader, usage: ClusterUsage, id_: str) -> list[str]:
    service = backend.store.services.get(id_)
    if service is None:
        return []
    return warnings(backend, backend.store, AcceptedService(usage, service, is_alone=True))


async def roll_back(backend: Leader, command: RollBackService) -> Response:
    """Exchange a service's spec and its previous one."""
    notices: list[str] = []

    def change(now: Service) -> list[Put | Delete]:
        before = previous_of(backend.store, now)
        if now.previous_spec is None or before is None:
            raise FailedPrecondition(f"service {now.id} does not have a previous spec")
        message = "manually requested rollback"
        writes, notices[:] = back_to(
            backend, backend.store, now, now.previous_spec, before, message, refuses_hold=command.startable
        )
        return writes

    usage = backend.controllers.usage
    id_ = resolve_as_docker(backend.store, Service, command.service).id
    set_result(backend, lambda: json_response({"Warnings": notices or None}))
    await write_spec(backend, Service, id_, command.version, id_, change)
    if (service := backend.store.services.get(id_)) is not None:
        notices += list_hold_warnings(backend.store, service) + list_rollback_warnings(service)
        notices += backend.admission.list_warnings(backend.store, AcceptedRollback(usage, service))
    return json_response({"Warnings": notices or None})


def list_rollback_warnings(service: Service) -> list[str]:
    """As on Docker Swarm, an update that changes nothing also replaces the previous spec."""
    if (service.previous_spec, service.previous_revision_id) != (service.spec, service.revision_id):
        return []
    name = service.spec.name
    warning = (
        f"this rollback changes nothing, because the last update of {name} did not change its spec. Find an "
        f"earlier revision with swarmctl revisions {name}, and restore it with swarmctl rollback {name} "
        "--to NUMBER"
    )
    return [Notice(warning, Cause.NO_EFFECT)]


async def remove(backend: Leader, command: RemoveService) -> Response:
    """The response is empty, like Docker's, unless the removal leaves volumes."""
    id_ = resolve_as_docker(backend.store, Service, command.service).id
    notices: list[str] = []

    def decide() -> list[Put | Delete]:
        service = resolve_as_docker(backend.store, Service, id_)
        volumes = () if command.keeps_volumes else removed_volumes.list_writes(backend.store, service)
        view = PendingView(backend.store)
        view.delete(service)
        for write in volumes:
            if isinstance(write, Put):
                view.put(write.record)
        notices[:] = _list_left(backend, view, [service])
        return [Delete("service", service.id, service.version), *volumes]

    def respond() -> Response:
        return json_response({"Warnings": notices}) if notices else Response()

    set_result(backend, respond)
    await write_until(backend, id_, decide)
    return respond()


def _list_left(backend: Leader, view: View, removed: list[Service]) -> list[str]:
    """Return the warnings about what removed services leave. ``view``: the state after the command."""
    return backend.admission.list_warnings(view, AcceptedRemoval(backend.store, removed))


def _list_left_by_replaced(backend: Leader, replaced: list[Service], successor: Service) -> list[str]:
    if not replaced:
        return []
    after = PendingView(backend.store)
    for service in replaced:
        after.delete(service)
    after.put(successor)
    return _list_left(backend, after, replaced)


def _named(backend: Leader, spec: ServiceSpec) -> ServiceSpec:
    """Give a service a name if it has none, as Docker does."""
    if spec.name:
        return spec
    return msgspec.structs.replace(spec, name=f"service-{backend.new_id()[:8]}")
