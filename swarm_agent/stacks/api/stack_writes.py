"""Creates, changes and removes stacks: all their networks, secrets, configs and services at once, or nothing."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from swarm_agent.access.policy.quota import list_members
from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader import network_writes, retry_writes
from swarm_agent.core.api.leader.attachment_writes import release_networks
from swarm_agent.core.api.leader.secret_writes import removal
from swarm_agent.core.api.leader.writes import run_surveys, set_result
from swarm_agent.core.control.changes import AcceptedRemoval
from swarm_agent.core.control.plan import forecast
from swarm_agent.core.http.server import HttpError, Response, json_response
from swarm_agent.core.objects.commands import ApplyStack, RemoveStack
from swarm_agent.core.objects.errors import NotFound, SwarmError, UserError
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.core.objects.spec.stack_errors import locate_errors
from swarm_agent.core.objects.stored.records import Config, Network, Secret, Service
from swarm_agent.core.store import Delete, Group, PendingView, Put
from swarm_agent.data.api import scoped_surveys
from swarm_agent.data.api.image_facts import read_image_facts
from swarm_agent.data.backups.control import coverage, stack_labels
from swarm_agent.data.failover import stack_standbys, standby_needs
from swarm_agent.images import catalog
from swarm_agent.stacks.api import stack_plan
from swarm_agent.stacks.api.filled_services import complete_stack
from swarm_agent.stacks.api.held_changes import describe_held
from swarm_agent.stacks.api.plans import MAX_TASKS, show_steps
from swarm_agent.stacks.api.service_images.image_paths import read_for_stack, read_layouts
from swarm_agent.stacks.api.service_images.new_servers import check_new_servers
from swarm_agent.stacks.api.stack_draft import StackDraft, StackImages, list_of_stack
from swarm_agent.stacks.api.stack_plan import StackPlan
from swarm_agent.stacks.planning import expected_volumes, selection
from swarm_agent.stacks.planning.expected_volumes import ImagePaths
from swarm_agent.stacks.planning.live_files import LiveFileCheck, LiveFiles


async def apply(backend: Leader, command: ApplyStack) -> Response:
    """The changes, made or, with ``dry_run``, forecast."""
    await backend.read_barrier()
    with locate_errors(command.spec.origins or {}):
        names = (name.removeprefix(f"{command.name}_") for name in command.only)  # a short one is tried first
        only = selection.select_services(command.name, command.spec, names)
        command = msgspec.structs.replace(command, only=only)
        spec = complete_stack(backend.store, command.spec)
        paths = await read_for_stack(backend, msgspec.structs.replace(command, spec=spec))
        labelled = expected_volumes.fill_labels(backend.store, command.name, spec, paths)
        expected = expected_volumes.complete(backend.store, command.name, spec, paths)
        # The entries may name volumes of images, which are not read for held services.
        warnings = [] if only else stack_labels.list_unused(expected) + stack_standbys.list_unused(expected)
        held = [one for one in labelled.services if only and one.name not in only]
        labelled = selection.narrow(command.name, labelled, only) if only else labelled
        standby_needs.check_services(backend.store, labelled.services)
        command = msgspec.structs.replace(command, spec=labelled)
        return await _apply(backend, command, warnings, held, spec, image_paths=paths)


async def _apply(
    backend: Leader,
    command: ApplyStack,
    warnings: list[str],
    held: list[ServiceSpec],
    files: StackSpec,
    *,
    image_paths: ImagePaths,
) -> Response:
    layouts = await read_layouts(backend, command.spec.services, command.registry_auth, command.name)

    def prepare() -> StackPlan:
        return stack_plan.plan_deployment(backend, command, held, StackImages(image_paths, layouts))

    def respond(
        plan: StackPlan, placements: dict[str, Json], images: Mapping[str, ImageFacts] | None = None
    ) -> Response:
        plan = plan._replace(warnings=warnings + plan.warnings)
        answer = live.add_to(stack_plan.describe(plan, backend.now(), placements, images))
        return json_response(answer | describe_held(plan.draft.view, command.name, files, command.only))

    plan, index = prepare(), backend.store.index
    live = await survey_live_files(backend, plan.draft, is_rollback=False)
    if command.keep_live_files:
        live.refuse_replacing()
    await run_surveys(backend, command.spec.services)
    changed = [service for service, _ in plan.draft.services]
    probed = await check_new_servers(backend, plan.draft.view, changed, command.registry_auth)
    warnings += probed
    if probed or backend.store.index != index:
        plan = prepare()
    if command.dry_run:
        _check_uploaded(backend, plan.draft)
        placements = forecast_placements(backend, plan.draft)
        return respond(plan, placements, await _read_images(backend, plan.draft, command))
    set_result(backend, lambda: respond(plan, {}))
    if not await stack_plan.commit(backend, plan):
        async with backend.hold_services():
            while not await stack_plan.commit(backend, plan := prepare()):
                pass
    await _restart_retried(backend, plan)
    return respond(plan, {})


async def _restart_retried(backend: Leader, plan: StackPlan) -> None:
    """The deployment is committed, so an error is only a warning."""
    for service in plan.retried or ():
        try:
            await retry_writes.retry_slots(backend, service)
        except SwarmError as err:
            plan.warnings.append(f"service {service.spec.name} was not retried, so deploy again: {err}")


async def survey_live_files(backend: Leader, draft: StackDraft, *, is_rollback: bool) -> LiveFiles:
    """This waits for nodes, so the draft may be outdated afterwards."""
    check = LiveFileCheck(backend.store, draft.name, draft.view, draft.services, is_rollback=is_rollback)
    query = check.build_query()
    return check.describe(await scoped_surveys.survey_data(backend, query) if query else {})


async def _read_images(backend: Leader, draft: StackDraft, command: ApplyStack) -> Mapping[str, ImageFacts]:
    """Return what a plan needs to know of the images to describe the stack's backups."""
    specs = [service.spec for service in list_of_stack(draft.view, Service, command.name)]
    if coverage.uses_backups(backend.store) or any(options(spec.labels).volume for spec in specs):
        return await read_image_facts(backend, specs, command.registry_auth, stack=command.name)
    return {}


def _check_uploaded(backend: Leader, draft: StackDraft) -> None:
    """Refuse the plan of an unknown uploaded image. A build is planned by its digest before its upload."""
    for service, _ in draft.services:
        stored = backend.store.services.get(service.id)
        if not any("@" in image for image in catalog.list_images(service.spec) if is_uploaded(image)):
            catalog.check_uploaded(backend.store, service.spec, stored.spec if stored else None)


def forecast_placements(backend: Leader, draft: StackDraft) -> dict[str, Json]:
    """Where the tasks of changed services would run, by service id."""
    if draft.count_tasks() > MAX_TASKS:
        raise HttpError(
            400, f"cannot plan more than {MAX_TASKS} tasks: it would block the leader for too long"
        )
    found = forecast(
        backend.store,
        backend.controllers.memory,
        backend.now(),
        backend.new_id,
        draft.services,
        draft.networks,
        draft.removed,
        [stack for stack in draft.view.stacks.all() if backend.store.stacks.get(stack.id) is None],
    )
    return {id_: show_steps(backend, steps) for id_, steps in found.items()}


# --- removal ---------------------------------------------------------------------------------------------------------------
async def remove(backend: Leader, command: RemoveStack) -> Response:
    """Remove everything that carries the stack's label. What others use stays, and is named."""
    await backend.read_barrier()
    name = command.name
    while True:
        store = backend.store
        # with its one-off tasks
        services = [one for one in list_members(store, Service, name) if isinstance(one, Service)]
        others = [row for kind in (Secret, Config, Network) for row in list_of_stack(store, kind, name)]
        stack = store.stacks.get(name)
        if not services and not others and stack is None:
            raise NotFound(f"stack {name} not found")
        view = PendingView(store)
        for service in services:
            view.delete(service)
        writes: list[Put | Delete] = [Delete("service", service.id, service.version) for service in services]
        gone: list[Service | Secret | Config | Network] = [*services]
        kept = []
        for row in others:
            try:
                writes += (
                    network_writes.removal(view, row.id)
                    if isinstance(row, Network)
                    else removal(backend, view, row)
                )
                gone.append(row)
            except UserError as err:
                kept.append(str(err))
        writes += release_networks(store, {row.id for row in gone})
        if stack is not None:
            writes.append(Delete("stack", stack.id, stack.version))
        removed = [f"{type(row).__name__.lower()} {row.spec.name}" for row in gone]
        answer = {"Removed": removed, "Warnings": kept}
        if left := backend.admission.list_warnings(view, AcceptedRemoval(store, services)):
            answer["VolumeWarnings"] = left
        set_result(backend, response := json_response(answer))
        if (await backend.propose((Group(f"stack/{name}", tuple(writes)),))).accepted[0]:
            return response
