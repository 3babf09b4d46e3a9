"""``GET /swarm-agent/progress``: how far services are on their way to what is declared. Stacks show the same of theirs."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.control import route_errors
from swarm_agent.core.control.orchestrator import dependencies, upgrades
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.scheduler.start_order import choose_settings
from swarm_agent.core.control.slot_states import GRACE, SlotState, StateReason, is_slot_settled
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.remedies import ClientSyntax, get_syntax
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import IMAGE_LABEL
from swarm_agent.core.objects.stored.deployment_records import Deployment
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import Store
from swarm_agent.data.backups.control import migrations
from swarm_agent.data.findings import hidden_files, volume_data, volumes
from swarm_agent.https.control import maintenance
from swarm_agent.stacks.deployments import certificates, results, update_outage
from swarm_agent.stacks.deployments.outcome import (
    ChangeOutcome,
    await_retried,
    get_revision_number,
    judge_change,
    judge_deployment,
    judge_revision,
    judge_revisions,
    judge_run,
)
from swarm_agent.stacks.deployments.service_state import (
    classify_service,
    find_culprit,
    has_rolled_itself_back,
    is_serving,
    summarize_service,
)
from swarm_agent.stacks.deployments.waiting_note import describe_new
from swarm_agent.stacks.planning import repeated_runs, start_warnings
from swarm_agent.status import closed_ports
from swarm_agent.status.log_tail import describe_log
from swarm_agent.status.task_facts import task_fact

MOST_TASKS: Final = 20  # of a service, in an answer: a terminal shows no more
_DELAYS: Final = (Cause.NOT_LISTENING, Cause.PULL_STALLED)
# Reasons that usually end soon: nodes check a host path or a volume, or another service gets its node first.
_WAITS: Final = ("volume", "host-path", "affinity")
_JUDGES: Final = {"run": judge_run, "revision": judge_revision, "change": judge_change}
_STATES: Final = {
    StateReason.UPDATING: "updating",
    StateReason.PAUSED: "paused",
    StateReason.UPDATE_FAILED: "paused",
    StateReason.ROLLING_BACK: "rolling back",
    StateReason.ROLLED_BACK: "rolled back",
    StateReason.DEPENDENCY_FAILED: "failed",
    StateReason.VOLUME_DECISION: "failed",
}


async def of_services(backend: Reader, request: Request) -> Response:
    """``services``: names or ids, separated by commas. With a number, one service and that outcome."""
    names = [name for name in request.query.get("services", "").split(",") if name]
    if not names:
        raise HttpError(
            400, 'the parameter "services" is required, as in /swarm-agent/progress?services=web,db'
        )
    store, now = backend.store, backend.now()
    listed = (resolve(store, Service, name) for name in dict.fromkeys(names))
    services = list({one.id: one for one in listed}.values())
    found = [progress_of(store, service, now) for service in services]
    if asked := [name for name in _JUDGES if name in request.query]:
        name, number = asked[0], request.query[asked[0]]
        is_one = len(asked) == len(services) == 1 and (name != "run" or services[0].job is not None)
        if not (is_one and re.fullmatch(r"[0-9]{1,18}", number)):
            raise HttpError(
                400,
                f"the parameter {name} must be a {name} number, needs exactly one "
                f"{'job' if name == 'run' else 'service'}, and cannot be combined with "
                + " or ".join(other for other in _JUDGES if other != name),
            )
        outcome = _offer_to_go_on(_JUDGES[name](store, services[0], int(number), now), "wait: false")
        found[0]["Outcome"] = await describe_outcome(backend, request, outcome)
    return json_response(found)


async def describe_change(backend: Reader, request: Request, name: str) -> Json:
    """Return the ``answers.OutcomeView`` of the query's ``change`` of a stack."""
    match = re.fullmatch(r"([0-9]{1,9})-([0-9]{1,20})((?:,[^,:]+:[0-9]{1,9})*)", request.query["change"])
    if match is None:
        raise HttpError(
            400, "the parameter change must be the field Change from the response to a deployment or rollback"
        )
    stack = backend.store.stacks.get(name)
    if stack is None or not stack.deployments:
        raise HttpError(404, f"stack {name} has no deployment {match[1]}: the stack was removed")
    if revisions := {service: int(number) for service, number in re.findall(r",([^:]+):(\d+)", match[3])}:
        outcome = judge_revisions(backend.store, name, revisions, backend.now())
    else:
        outcome = judge_deployment(backend.store, stack, int(match[1]), int(match[2]), backend.now())
    only_own = request.query.get("retries") == "own"
    outcome = await_retried(backend.store, name, outcome, int(match[2]), backend.now(), only_own=only_own)
    outcome = _offer_to_go_on(outcome, "detach: true")
    if outcome.state != "pending":  # the leader may be about to store them
        stack = results.review(backend.store, stack, backend.now())
    own = [
        one for entry in stack.deployments if entry.number == int(match[1]) for one in describe_results(entry)
    ]
    return {**await describe_outcome(backend, request, outcome, int(match[2])), "Results": own}


def _offer_to_go_on(outcome: ChangeOutcome, option: str) -> ChangeOutcome:
    """Name the way in which a play passes a service that waits for a person. Entries lack ``option``."""
    if not (outcome.is_blocked and get_syntax().is_ansible):
        return outcome
    step = "pass --skip-tags workloads" if get_syntax() is ClientSyntax.LIST else f"set {option}"
    return outcome._replace(message=f"{outcome.message}. To run the rest of the play meanwhile, {step}")


def describe_results(deployment: Deployment) -> list[Json]:
    """Return an ``answers.ServiceResultView`` for each service."""
    return [
        {
            "Service": name,
            "State": result.state,
            "Cause": result.cause,
            "Route": result.route,
            "Message": result.message,
            "Deployment": result.deployment,
        }
        for name, result in sorted(results.get_results(deployment).items())
    ]


async def describe_outcome(
    backend: Reader, request: Request, outcome: ChangeOutcome, asked_at: int = 0
) -> Json:
    """``asked_at``: the time of the request for the change, if it is known."""
    task = backend.store.tasks.get(outcome.task_id)
    wants_log = outcome.state != "pending" or request.query.get("log") == "1"
    store, names = backend.store, outcome.services if outcome.state == "pending" else ()
    awaited = (service for name in names for service in store.services.by("name", name.lower()))
    return {
        "State": outcome.state,
        "Reason": outcome.reason,
        "Message": outcome.message,
        "Service": outcome.service,
        "Services": outcome.services,
        "Cause": outcome.cause,
        "Route": outcome.route,
        "Results": [],
        "Waiting": describe_new(store, outcome.services, asked_at) if outcome.state == "succeeded" else "",
        "Upgrading": any(upgrades.has_open_upgrade(store, service, backend.now()) for service in awaited),
        "TaskID": task.id if task is not None else "",
        "Log": await describe_log(backend, task) if wants_log and task and task.status.container else None,
    }


def _describe_wait(slot: SlotState, now: int) -> str:
    """Return what a task without a node waits for, if that is part of a healthy start; otherwise ""."""
    task = slot.task
    if task.node_id or not task.status.err:
        return ""
    waits = [one.text for one in task.reasons if one.code in _WAITS]
    if slot.reason == StateReason.NO_NODE and (not waits or now - task.status.timestamp >= GRACE):
        return ""
    return "; ".join(waits) or "the previous task has not stopped"


def _describe_task(store: Store, task: Task, wait: str) -> Json:
    """Add what delays a starting task, which has no error yet."""
    fact: Json = msgspec.to_builtins(task_fact(store, task))
    fact["Why"] = wait or fact["Why"]
    if not fact["Why"] and task.status.cause in _DELAYS and not task.status.state.terminal:
        fact["Why"] = task.status.message
    return fact


def _describe_update(service: Service, reason: StateReason) -> str:
    """Return the message of the last update, unless that has ended as requested or a newer problem exists."""
    status = service.update_status
    if status is None or status.state == "completed":
        return ""
    is_news = reason == StateReason.ROLLED_BACK and has_rolled_itself_back(service)
    return status.message if is_news or status.state != "rollback_completed" else ""


def progress_of(store: Store, service: Service, now: int = 0) -> Json:
    """An ``answers.ProgressView``."""
    found = classify_service(store, service, now or store.now)
    tasks = list(store.tasks.by("service", service.id))
    running = [up_to_date(store, slot.running) for slot in found.slots if slot.running is not None]
    state = _STATES.get(found.reason) or ("converged" if found.is_settled else "starting")
    job, failure, wanted = None, found.obstacle, found.desired
    if service.job is not None:
        wanted = views.service_status(service, store)["DesiredTasks"]
        scheduled = options(service.spec.labels).schedule is not None
        job = {"Completed": found.resting, "Total": found.desired, "Scheduled": scheduled}
        if found.failure is not None:
            failure = found.failure.status.err or found.failure.status.message
            # a deployment neither starts nor awaits the runs of a scheduled job
            state, failure = (state, f"the last run failed: {failure}") if scheduled else ("failed", failure)
    spec = service.spec
    pace = choose_settings(service, back=state == "rolling back")
    unsettled = [slot for slot in found.slots if not is_slot_settled(store, slot)]
    failed = [slot.exit for slot in unsettled if slot.exit is not None and slot.exit.status.err]
    if found.update == StateReason.UPDATE_FAILED and (culprit := find_culprit(store, service, found)):
        failed += [culprit] if culprit.status.state.terminal and culprit not in failed else []
    errors = (
        t for t in (*failed, *(slot.task for slot in unsettled)) if t.status.err and up_to_date(store, t)
    )
    waits = {slot.task.id: _describe_wait(slot, now or store.now) for slot in unsettled}
    latest = max(errors, key=lambda t: t.status.timestamp, default=None)
    message = _describe_update(service, found.reason) or (
        waits.get(latest.id) or latest.status.err if latest else ""
    )
    if state in ("starting", "updating"):
        message = next((slot.task.status.message for slot in unsettled if slot.task.awaits_port), message)
    moving = [*failed, *(t for t in tasks if not t.status.state.terminal and not t.ready)]
    return {
        "Name": spec.name,
        "Image": spec.labels.get(IMAGE_LABEL) or defaults.container(spec.task_template).image or "",
        "Revision": get_revision_number(store, service),
        "Running": sum(running),
        "Outdated": running.count(False),
        "Wanted": wanted,
        "State": state,
        "Status": msgspec.to_builtins(summarize_service(service, found, now or store.now)),
        "Reason": found.reason,
        "Serving": is_serving(store, service, found, now or store.now),
        "Stopped": bool(service.stopped_at),
        "Message": failure or (message if state != "converged" else ""),
        "WaitsFor": dependencies.unmet(store, service) if state in ("starting", "updating") else "",
        "Warnings": [
            *(one.what for one in volume_data.find_problems(store, service) if one.what != failure),
            *hidden_files.list_warnings(store, service),
            *route_errors.list_warnings(store, service),
            *maintenance.list_warnings(store, service),
            *closed_ports.list_warnings(store, service),
            *start_warnings.list_warnings(store, service, now or store.now),
            *repeated_runs.list_warnings(store, service, now or store.now),
            *certificates.list_warnings(store, service, now or store.now),
        ],
        "Outage": str(update_outage.find_outage(store, service, now or store.now) or ""),
        "MovedVolumes": [f"{one.what}; {one.do}" for one in volumes.find_moves(store, service)],
        "Awaited": dependencies.is_awaited(store, service),
        "Undone": [one.text for one in migrations.list_undone(store, service) if one.is_repeated],
        "Job": job,
        "Order": pace.order,
        "Parallelism": pace.parallelism,
        "Rebalancing": bool(service.rebalancing),
        "Tasks": [
            _describe_task(store, task, waits.get(task.id, ""))
            for task in sorted(moving, key=lambda t: (t.slot, t.created_at))[:MOST_TASKS]
        ],
    }
