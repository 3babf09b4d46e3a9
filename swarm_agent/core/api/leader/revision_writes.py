"""Changes that the docker command has no verb for: rolling back to any kept revision, pausing an update, running a job again, rebalancing."""

from __future__ import annotations

import hashlib

import msgspec

from swarm_agent.core.api.answers import JobStartedView
from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.service_rows import back_to, check_changeable
from swarm_agent.core.api.leader.writes import mark_resumable, set_result, write_spec
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.api.views import host_name, time_text
from swarm_agent.core.control import private_ports
from swarm_agent.core.control.changes import ServiceTransition
from swarm_agent.core.control.orchestrator import jobs, protection
from swarm_agent.core.control.orchestrator.rebalance import movable, suggest
from swarm_agent.core.control.orchestrator.update import going
from swarm_agent.core.control.slot_volumes import is_tracked
from swarm_agent.core.control.tasks import live
from swarm_agent.core.http.server import HttpError, Response, json_response
from swarm_agent.core.objects.causes.codes import Cause, UpdateCause
from swarm_agent.core.objects.causes.sentences import PAUSED_ON_REQUEST
from swarm_agent.core.objects.commands import PauseUpdate, Rebalance, RollBackToRevision, RunJob
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.kept_volumes import shares_local_data
from swarm_agent.core.objects.labels import secret_env
from swarm_agent.core.objects.labels.finishing import can_finish
from swarm_agent.core.objects.labels.http_routes import list_listeners
from swarm_agent.core.objects.labels.options import PREFIX, SOCKET_LABEL, options, wants_discovery
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Revision, Service
from swarm_agent.core.store import Delete, Put, Store


async def roll_back(backend: Leader, command: RollBackToRevision) -> Response:
    """Restore the task template and endpoint spec of a revision."""
    service = resolve(backend.store, Service, command.service)
    found = [
        r for r in backend.store.revisions.by("service", service.id) if str(r.number) == command.revision
    ]
    if not found:
        kept = sorted(r.number for r in backend.store.revisions.by("service", service.id))
        raise HttpError(
            404,
            f"service {service.spec.name} has no revision {command.revision or '(none given)'}: {', '.join(map(str, kept))} are kept",
        )
    revision = found[0]
    if revision.id == service.revision_id:
        raise FailedPrecondition(f"service {service.spec.name} is already at revision {revision.number}")
    notices: list[str] = []

    def change(now: Service) -> list[Put | Delete]:
        writes, notices[:] = _back(backend, now, revision)
        return writes

    def respond() -> Response:
        return json_response({"Warnings": notices or None})

    set_result(backend, respond)
    await write_spec(backend, Service, service.id, service.version, service.id, change)
    return respond()


def _back(backend: Leader, now: Service, revision: Revision) -> tuple[list[Put | Delete], list[str]]:
    wanted = options(now.spec.labels)
    spec = msgspec.structs.replace(now.spec, task_template=revision.template, endpoint_spec=revision.endpoint)
    for what, asked, had in (
        (f"{PREFIX}singleton", wanted.singleton, revision.singleton),
        (f"{PREFIX}privileged", wanted.privileged == "true", revision.privileged),
        (f"{PREFIX}pid", wanted.pid == "host", revision.host_pid),
        (f"{PREFIX}devices", wanted.devices, revision.devices),
        (f"{PREFIX}pre-start", wanted.pre_start, revision.pre_start),
        (secret_env.LABEL, secret_env.resolve_variables(spec), revision.secret_env),
        (SOCKET_LABEL, wants_discovery(now.spec.labels), revision.discovery),
        (f"{PREFIX}http.port", wanted.http.port if wanted.http is not None else 0, revision.http_port),
        (
            f"{PREFIX}http.protocol or of a further route's port",
            list_listeners(wanted.routes),
            revision.listeners,
        ),
    ):
        if asked != had:
            raise FailedPrecondition(
                f"revision {revision.number} was created with a different value of the label {what}. Change "
                "the label back first, or update the service to that revision's settings"
            )
    return back_to(
        backend,
        backend.store,
        now,
        private_ports.fit_to_revision(now, spec),
        revision,
        f"manually requested rollback to revision {revision.number}",
        refuses_hold=True,
    )


async def pause(backend: Leader, command: PauseUpdate) -> Response:
    service = resolve(backend.store, Service, command.service)

    def change(now: Service) -> list[Put | Delete]:
        status = now.update_status
        if status is None or not (going(now) or status.is_retried):
            raise FailedPrecondition(f"service {now.spec.name} is not being updated")
        state = "rollback_paused" if status.state.startswith("rollback") else "paused"
        cause = UpdateCause(code=Cause.REQUESTED)
        status = msgspec.structs.replace(
            status, state=state, message=PAUSED_ON_REQUEST, stored_cause=cause, is_retried=False
        )
        return [Put(msgspec.structs.replace(now, update_status=status), now.version)]

    set_result(backend, Response())
    await write_spec(backend, Service, service.id, service.version, service.id, change)
    return Response()


async def run(backend: Leader, command: RunJob) -> Response:
    await backend.read_barrier()
    service = resolve(backend.store, Service, command.service)
    if not defaults.is_job(service.spec):
        advice = "only jobs can be run again"
        template = service.spec.task_template
        if defaults.restart(template).condition != "any" or can_finish(service.spec.labels, template):
            advice = f"run it again with docker service update --force {service.spec.name}"
        raise InvalidSpec(
            f"service {service.spec.name} is not a job; {advice}. "
            f"For a one-off task, add a command: swarmctl run {service.spec.name} -- COMMAND"
        )
    check_changeable(service)
    if service.stopped_at:
        raise FailedPrecondition(
            f"job {service.spec.name} is stopped: run swarmctl start {service.spec.name} first"
        )
    iteration, replaced = 0, ""

    def change(now: Service) -> list[Put | Delete]:
        nonlocal iteration, replaced
        changed = jobs.again(now, backend.now())
        assert changed.job is not None
        backend.admission.check(backend.store, ServiceTransition(now, changed))
        if not command.force:
            check_overlap(backend.store, now)
        waits = not command.force and any(protection.list_work(backend.store, now, backend.now()))
        iteration, replaced = changed.job.iteration, "" if waits else _describe_active_run(backend.store, now)
        return [Put(changed, now.version)]

    def respond() -> Response:
        warnings = [f"this stops the active {replaced}"] if replaced else []
        return json_response(JobStartedView(iteration=iteration, warnings=warnings))

    set_result(backend, respond)
    await write_spec(backend, Service, service.id, command.version or service.version, service.id, change)
    return respond()


def check_overlap(store: Store, service: Service) -> None:
    """Raise if the service is a job whose schedule forbids replacing its active run."""
    schedule = options(service.spec.labels).schedule
    if schedule is None or schedule.overlap != "forbid":
        return
    if active := _describe_active_run(store, service):
        raise FailedPrecondition(
            f"the {active} is still active, and {PREFIX}schedule.overlap is forbid: wait for it, or stop "
            f"and replace it with swarmctl run --force {service.spec.name}"
        )


def _describe_active_run(store: Store, service: Service) -> str:
    """Return "" if the job has no run that its schedule would count as active."""
    job, tasks = service.job, list(store.tasks.by("service", service.id))
    if job is None or jobs.waits_for_its_time(service) or jobs.finished(service, tasks):
        return ""
    details = [f"started at {time_text(job.last_execution)[:19]}Z"]
    unfinished = [
        t for t in tasks if t.iteration == job.iteration and live(t) and not t.status.state.terminal
    ]
    if unfinished:
        task = min(unfinished, key=lambda one: (one.created_at, one.id))
        where = f" on {host_name(store, task.node_id)}" if task.node_id else ""
        more = f", and {len(unfinished) - 1} more" if unfinished[1:] else ""
        details.append(f"task {task.id[:12]} is {task.status.state.word}{where}{more}")
    return f"run of job {service.spec.name} ({'; '.join(details)})"


async def rebalance(backend: Leader, command: Rebalance) -> Response:
    """The tasks that would move, and whether they are being moved."""
    store = backend.store
    named = [resolve(store, Service, name) for name in command.services]
    services = named or sorted(store.services.all(), key=lambda s: s.spec.name or "")
    left_out = {s.spec.name: movable(s) for s in services if movable(s)}
    found = suggest(store, backend.controllers.memory, backend.now(), backend.new_id, services)
    moving = {one.service_id for one in found}
    for service in named:
        if service.id not in moving and is_tracked(service) and shares_local_data(service.spec):
            left_out.setdefault(service.spec.name, "its tasks stay with the volumes that they write to")
    moves = [
        {
            "Service": _name(store.services.get(s.service_id)),
            "Slot": s.slot_key,
            "TaskID": s.task_id,
            "From": host_name(store, s.before),
            "To": host_name(store, s.after),
            "Why": s.text,
        }
        for s in found
    ]
    if command.fingerprint not in ("", digest_moves(moves)):
        raise HttpError(409, "the plan is out of date: review it again")
    if command.apply:
        mark_resumable(backend)
        for service_id in dict.fromkeys(s.service_id for s in found):
            await _wish(backend, service_id, command.parallel)
    counted = [s for s in services if not movable(s)]
    total = sum(
        1 for s in counted for t in store.tasks.by("service", s.id) if t.desired_state.word == "running"
    )
    return json_response(
        {
            "Moves": moves,
            "Tasks": total,
            "LeftOut": left_out,
            "Applied": command.apply and bool(found),
        }
    )


def digest_moves(moves: list[Json]) -> str:
    """Return a fingerprint of which tasks move where."""
    return hashlib.sha256(repr([(move["TaskID"], move["To"]) for move in moves]).encode()).hexdigest()[:16]


async def _wish(backend: Leader, service_id: str, parallel: int) -> None:
    service = backend.store.services.get(service_id)
    if service is not None:
        await write_spec(
            backend,
            Service,
            service_id,
            service.version,
            service_id,
            lambda now: [Put(msgspec.structs.replace(now, rebalancing=parallel), now.version)],
        )


def _name(service: Service | None) -> str:
    return "" if service is None else service.spec.name or ""
