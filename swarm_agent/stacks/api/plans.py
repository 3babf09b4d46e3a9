"""Plans changes of services, on the leader, which has the controllers' memory."""

from __future__ import annotations

from collections import Counter

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Leader, Reader
from swarm_agent.core.api.docker import services
from swarm_agent.core.api.leader import service_rows
from swarm_agent.core.api.leader.writes import check_policies, run_surveys
from swarm_agent.core.control import filled_values
from swarm_agent.core.control.orchestrator import stopping
from swarm_agent.core.control.plan import PlanStep, forecast
from swarm_agent.core.control.replica_count import keep_live_count, list_scaling_warnings
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import PlanService, PlanServices
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec import name_servers
from swarm_agent.core.objects.spec.diff import service_diff
from swarm_agent.core.store import Group, Put
from swarm_agent.data.findings import volumes
from swarm_agent.stacks.api.filled_services import find_stored
from swarm_agent.stacks.api.service_images.image_paths import read_image_paths
from swarm_agent.stacks.api.service_images.new_servers import check_new_servers
from swarm_agent.stacks.planning.expected_volumes import has_kept
from swarm_agent.stacks.planning.succession import SuccessionPlanner
from swarm_agent.stacks.planning.update_forecast import list_update_warnings

MAX_TASKS = 5000  # a dry run blocks the leader until it is done


async def parse_plan(backend: Reader, request: Request) -> PlanService:
    """``POST /swarm-agent/plan`` with a ServiceSpec."""
    return PlanService(await services.parse_spec(backend, request))


async def plan(backend: Leader, command: PlanService) -> Response:
    """What it would do to create a service or, if there is one of this name, to update it.

    The checks are those of the real call. ``Index`` is the version of the service that the plan is based on. An update that states it is
    refused if the service has changed since.
    """
    await backend.read_barrier()
    store = backend.store
    spec = service_rows.resolved(store, command.spec)
    now = next(iter(store.services.by("name", (spec.name or "").lower())), None)
    if now is not None:
        spec = filled_values.prepare_write(name_servers.keep_stored(spec, now.spec), now.spec)
    service_rows.acceptable(backend, store, spec, now.spec if now is not None else None)
    if max(service_rows.size(store, s) for s in (spec, now.spec if now is not None else spec)) > MAX_TASKS:
        raise HttpError(
            400, f"cannot plan more than {MAX_TASKS} tasks: it would block the leader for too long"
        )
    if now is None:
        after, revision = service_rows.created(backend, store, backend.new_id(), spec, "")
    else:
        after, revision = service_rows.updated(backend, store, now, spec, "")
        after = stopping.resume(after, backend.now()) if after.stopped_at else after
    check_policies(backend, (Group(after.id, (Put(revision, 0), Put(after, after.version))),))
    found = forecast(store, backend.controllers.memory, backend.now(), backend.new_id, [(after, revision)])
    steps = found[after.id]
    warnings = list_update_warnings(store, backend.controllers.usage, after, revision)
    warnings += volumes.list_warnings(store, after)
    if now is not None:
        warnings += list_scaling_warnings(spec, now.spec)
    changes = service_diff(now.spec, keep_live_count(spec, now.spec)) if now is not None else ()
    if now is None:
        action = "create"
    else:
        touched = changes or any(s.action not in ("keep", "wait") for s in steps)
        action = "update" if touched else "none"
    if action != "none":
        await run_surveys(backend, [spec])
        warnings += await check_new_servers(backend, store, [after], None)
    return json_response(
        {
            "Action": action,
            "Index": now.version if now is not None else 0,
            "Changes": [msgspec.to_builtins(c) for c in changes],
            "NewRevision": now is None or now.revision_id != revision.id,
            "Tasks": dict(Counter(s.action for s in steps)),
            "Placement": [shown_step(backend, s) for s in steps],
            **({"Warnings": warnings} if warnings else {}),
        }
    )


async def plan_services(backend: Reader, command: PlanServices) -> Response:
    await backend.read_barrier()
    store, names = backend.store, (*command.removed, *command.dropped, *command.prunable)
    dropped = (one for name in names for one in store.services.by("name", name.lower()))
    specs = (
        [spec for entry in command.entries for spec in entry.services] if any(map(has_kept, dropped)) else []
    )
    paths = await read_image_paths(backend, [spec for spec in specs if find_stored(store, spec) is None])
    return json_response(msgspec.to_builtins(SuccessionPlanner(store, command, paths).plan()))


def shown_step(backend: Leader, step: PlanStep) -> Json:
    slot = (
        {"Slot": step.slot_key}
        if isinstance(step.slot_key, int)
        else {"Node": views.host_name(backend.store, step.slot_key)}
    )
    out: Json = {**slot, "Action": step.action}
    for key, node_id in (("From", step.before), ("To", step.after)):
        if node_id:
            out[key] = views.host_name(backend.store, node_id)
    if step.reasons:
        out["Reasons"] = views.reasons(step.reasons)
    return out
