"""``POST /swarm-agent/services/control/progress``: the outcome of a stop, start, restart or scaling."""

from __future__ import annotations

import re

import msgspec

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.control.orchestrator import data_hold
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.slot_states import StateReason, get_host
from swarm_agent.core.control.tasks import live, lost_node, runs_under_lease, stopped
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.service_control import ControlServices
from swarm_agent.core.objects.stored.change_records import ChangeKind
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import PendingView, Store, View
from swarm_agent.stacks.api.progress import describe_outcome, progress_of
from swarm_agent.stacks.api.service_control.requests import select_services
from swarm_agent.stacks.api.stack_views import OutcomeView, ProgressView
from swarm_agent.stacks.deployments import outcome, reading
from swarm_agent.stacks.deployments.outcome import ChangeOutcome


class ControlProgressView(ApiAnswer, frozen=True, kw_only=True):
    services: list[ProgressView]
    outcome: OutcomeView


class AwaitedControl(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """Change is that of the response, and Services has the full names of the services to wait for."""

    change: str
    services: tuple[str, ...]


async def show_progress(backend: Reader, request: Request) -> Response:
    """The names are in the body, because those of a large stack would not fit into a URL."""
    try:
        given = msgspec.json.decode(await request.body(), type=AwaitedControl)
    except UNDECODABLE as err:
        raise HttpError(400, f"invalid request for the outcome of an action: {err}") from err
    match = re.fullmatch(r"(stop|start|restart|scale)-([0-9]{1,20})-([0-9]{1,20})", given.change)
    if match is None or not given.services:
        raise HttpError(
            400,
            "the request needs the field Change from the action's response, and at least one entry in "
            "Services",
        )
    store, now = backend.store, backend.now()
    listed = select_services(store, ControlServices("start", services=given.services))
    services = list({one.id: one for one in listed}.values())
    if store.index < int(match[2]):  # this manager's state is behind
        found = ChangeOutcome("pending", StateReason.NOT_APPLIED)
    elif match[1] == "stop":
        found = _judge_stop(store, services, int(match[3]), now)
    else:
        found = _judge_start(store, services, match[1].replace("scale", "scaling"), int(match[3]), now)
    found = found._replace(services=tuple(one.spec.name or "" for one in services))
    return json_response(
        {
            "Services": [progress_of(store, service, now) for service in services],
            "Outcome": await describe_outcome(backend, request, found),
        }
    )


def _judge_stop(view: View, services: list[Service], asked_at: int, now: int) -> ChangeOutcome:
    """A stop fails if a task may still run on a node that is down."""
    for service in services:
        if not service.stopped_at and service.started_at >= asked_at:
            return _supersede(service, "started")
        if service.stopped_at and reading.read(view, service, now).is_pending:
            return ChangeOutcome("pending", StateReason.STOPPING, service=service.spec.name or "")
    for service, task in ((one, task) for one in services for task in view.tasks.by("service", one.id)):
        is_lost = not task.status.state.terminal and lost_node(view.nodes.get(task.node_id)) == "node down"
        if is_lost and not runs_under_lease(view, task):
            message = (
                f"service {service.spec.name} is stopped, but its task on {get_host(view, task)} may still "
                "run, because that node is down. The task ends when the node returns"
            )
            return ChangeOutcome("failed", StateReason.NODE_LOST, message, service.spec.name or "")
    return ChangeOutcome("succeeded", StateReason.STOPPED, "the stop has succeeded")


def _judge_start(view: Store, services: list[Service], action: str, asked_at: int, now: int) -> ChangeOutcome:
    """A success also waits until surplus tasks have ended."""
    if halted := next((one for one in services if one.stopped_at), None):
        return _supersede(halted, "stopped")
    found = outcome.sum_up(view, [_follow(view, service, asked_at, now) for service in services])
    if found.state == "succeeded" and (busy := next((s for s in services if _has_surplus(view, s)), None)):
        return ChangeOutcome("pending", StateReason.STOPPING, service=busy.spec.name or "")
    return outcome.conclude(f"the {action}", found)


def _follow(store: Store, service: Service, asked_at: int, now: int) -> ChangeOutcome:
    """A client may start services after it has scaled others, so a later start or run supersedes nothing."""
    change, data = get_change(service), service.replica_data
    if data_hold.is_held(service) and data and (revision := store.revisions.get(data.revision_id)):
        # It starts and scales with the revision that has its data.
        spec = msgspec.structs.replace(service.spec, task_template=revision.template)
        serving = msgspec.structs.replace(service, spec=spec, revision_id=revision.id, update_status=None)
        view = PendingView(store)
        view.put(serving)
        return outcome.report(view, serving, reading.judge_again(view, serving, change, now), now)
    if change.kind in (ChangeKind.RETRY, ChangeKind.RUN):
        asked_at = max(asked_at, change.requested_at)
    return outcome.follow_request(store, service, asked_at, now)


def _has_surplus(view: View, service: Service) -> bool:
    tasks = list(view.tasks.by("service", service.id))
    slots = {task.slot for task in tasks if live(task)}
    if defaults.is_replicated(service.spec) and len(slots) > defaults.replicas(service.spec):
        return True
    return any(not live(task) and not stopped(view, task) for task in tasks)


def _supersede(service: Service, state: str) -> ChangeOutcome:
    name = service.spec.name or ""
    return ChangeOutcome("superseded", StateReason.SUPERSEDED, f"service {name} was {state} meanwhile", name)
