"""Copies the decisions about services' changes into the results of a stack's deployments. Pure.

Only the latest deployment is reviewed. A service that it did not change inherits its result, so a release is
still followed when the next deployment has begun. For each service, the first rule decides:

1. A pending result takes the decision of the release's record. A success without evidence is unproven.
   It must still hold when it is stored, so a crash counts while the deployment waits for other services.
2. A client has rolled the service back from the release: failed.
3. A client has changed, removed or stopped it: a pending result becomes unproven, and any other stays.
4. A success is final. Any other result follows the present, so a release that works later becomes a success.

A failure also applies to the earlier deployments in which the same release was unproven. A success does not,
because a later change of another service may have brought it about.

A deployment also records the releases that it only *finds*, such as a change by hand to a service that it
holds back. No client waits for these, so an undecided one notes whether it was running without a failure.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.orchestrator.dependencies import runs_once
from swarm_agent.core.control.orchestrator.restart import has_failed, ran_long
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.slot_states import TIMER_DELAY, StateReason
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.change_records import ChangeEvidence, ChangeKind, ServiceChange
from swarm_agent.core.objects.stored.deployment_records import (
    FAILED,
    PENDING,
    SUCCEEDED,
    UNPROVEN,
    DeployedService,
    Deployment,
    ServiceResult,
)
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import history, obstacles, reading
from swarm_agent.stacks.deployments.restoration import has_replaced_worker, was_changed_since
from swarm_agent.stacks.deployments.texts import format_failure, list_changed

PATIENCE = 10 * MINUTE  # for which successes wait to be stored together with those that are still pending
EXITED = "it has exited with 0, although its previous release kept running"
STOPPED = "it was stopped before its result was known"

Results = dict[str, ServiceResult]


class DeploymentEnd(NamedTuple):
    """How a deployment that rolls back on failure has ended. All fields are empty after a success."""

    service: str = ""
    failure: str = ""
    cause: str = ""


def get_results(deployment: Deployment) -> Results:
    """Return the results by the services' names; none for an older or a trimmed record."""
    return {name: one.result for name, one in deployment.services.items() if one.result is not None}


def may_recover(result: ServiceResult) -> bool:
    """Return whether later evidence would make the release a success."""
    return result.state == FAILED or result.lacks_evidence


def was_found_running(result: ServiceResult) -> bool:
    """Return whether a release that no deployment made was running when it was left undecided."""
    return result.state == UNPROVEN and result.reason == StateReason.RUNNING


def review(view: View, stack: Stack, now: int) -> Stack:
    """Return the stack with the present results of its latest deployment."""
    return _store(stack, _list_news(view, stack, now)) if stack.deployments else stack


def record(view: View, stack: Stack, now: int) -> Stack | None:
    """Return the stack if it has results to write.

    A deployment's successes are written together, once no service that its client awaits is pending.
    """
    last = stack.deployments[-1]
    stored = get_results(last)
    news = {
        name: one for name, one in _list_news(view, stack, now).items() if one.state != stored[name].state
    }
    pending = {name for name, one in (stored | news).items() if one.state == PENDING}
    if now < last.at + PATIENCE and pending.intersection(list_changed(last)):
        news = {n: one for n, one in news.items() if one.state != SUCCEEDED or one.deployment != last.number}
    return _store(stack, news) if news else None


def find_end(view: View, stack: Stack, now: int) -> DeploymentEnd | None:
    """Return how the reviewed stack's running deployment has ended; None while it is pending.

    It depends on all services that its client awaits, except those that someone has stopped or changed since.
    """
    last = stack.deployments[-1]
    stored, present = get_results(last), _map_services(view, stack)
    own = [
        (not runs_once(view, service), stored[name].cause == Cause.DEPENDENCY, name)
        for name, service in present.items()
        if name in last.before and name in stored
        if not (service.stopped_at or was_changed_since(last, name, service))
    ]
    # Jobs come first, because other services may have failed because of them.
    for *_, name in sorted(own):
        if (result := stored[name]).state == FAILED:
            return DeploymentEnd(name, result.message, result.cause)
    is_pending = any(stored[name].state == PENDING for *_, name in own)
    for name in last.released or ():
        service = present.get(name)
        if service is None or service.stopped_at or not history.has_deployed_run(last, service):
            continue
        is_scheduled = options(service.spec.labels).schedule is not None
        change = None if is_scheduled else reading.read_request(view, service, last.at, now)
        if change is not None and change.has_failed:
            return DeploymentEnd(name, reading.describe_failure(view, service, change.message), change.cause)
        is_pending = is_pending or (change is not None and change.is_pending)
    return None if is_pending or now < last.at + history.MIN_STEADY else DeploymentEnd()


def hand_over(view: View, stack: Stack, new: Deployment) -> tuple[Stack, Deployment]:
    """Close the results of the stack's latest deployment, and open those of the one that replaces it."""
    stack = review(view, stack, new.at)
    last = stack.deployments[-1] if stack.deployments else replace(new, services={})
    present, changed = _map_services(view, stack), set(list_changed(new))
    opened = {
        name: _open(view, new, name, present.get(name), last.services.get(name)) for name in new.services
    }
    closed: Results = {}
    for name, result in get_results(last).items():
        service, deployed = present.get(name), last.services[name]
        is_running = service is not None and history.runs_release(view, service, deployed)
        if is_running and name in opened and name not in changed:
            opened[name] = _inherit(result, deployed, new.services[name])
        if result.state == PENDING:
            closed[name] = _leave_undecided(view, stack, name, service, new.at)
    return _store(stack, closed), _assign(new, opened)


def describe_doubt(view: View, service: Service, change: ServiceChange) -> str:
    """Return why a successful change is no evidence that the release works; "" if it is, or needs none."""
    if change.evidence == ChangeEvidence.COMPLETED:
        is_timer = defaults.restart(service.spec.task_template).delay >= TIMER_DELAY
        may_end = is_timer or service.job is not None or runs_once(view, service)
        return EXITED if not may_end and has_replaced_worker(view, service) else ""
    if change.evidence or options(service.spec.labels).schedule is not None:
        return ""
    if change.kind == ChangeKind.STOP or service.stopped_at:
        return STOPPED
    why = "no available node matches it" if defaults.is_global(service.spec) else "it was scaled to 0"
    return f"no task has worked, and {why}"


def note_route(result: ServiceResult, service: Service) -> ServiceResult:
    """Errors that only warn leave a success, but the next release is compared with it."""
    route = route_errors.get_broken_route(service)
    return replace(result, cause=Cause.ROUTE_ERRORS.value if route else "", route=route)


def find_return(view: View, service: Service, deployed: DeployedService, now: int) -> ServiceResult | None:
    """Return the failure of a release that the service no longer runs, if a client has rolled it back."""
    status, revisions = service.update_status, history.list_revisions(view, service, deployed)
    is_back = status is not None and status.state.startswith("rollback")
    if not (deployed.result and is_back and service.previous_revision_id in revisions):
        return None
    message = format_failure(service.spec.name or "", "it was rolled back on request")
    return fail(deployed.result, message, Cause.REQUESTED, StateReason.ROLLED_BACK, now)


def fail(result: ServiceResult, message: str, cause: str, reason: str, now: int) -> ServiceResult:
    return replace(_reset(result, FAILED, now), message=message, cause=str(cause), reason=str(reason))


def decide(
    view: View, service: Service, deployed: DeployedService, change: ServiceChange, now: int
) -> ServiceResult:
    """Return the result that a decided record gives a release."""
    result = deployed.result
    assert result is not None
    if change.has_failed:
        message = reading.describe_failure(view, service, change.message)
        failed = fail(result, message, change.cause, change.reason, now)
        return replace(failed, route=change.route, task_id=change.task_id)
    if not defaults.has_no_replicas(deployed.spec) and (doubt := describe_doubt(view, service, change)):
        return replace(_reset(result, UNPROVEN, now), message=doubt)
    passed = _reset(result, SUCCEEDED, now)
    return note_route(replace(passed, has_run_steadily=change.evidence == ChangeEvidence.STEADY), service)


def _list_news(view: View, stack: Stack, now: int) -> Results:
    stored = get_results(stack.deployments[-1])
    present = _map_services(view, stack) if stored else {}
    judged = {name: _judge(view, stack, name, present.get(name), now) for name in stored}
    return {name: one for name, one in judged.items() if one != stored[name]}


def _judge(view: View, stack: Stack, name: str, service: Service | None, now: int) -> ServiceResult:
    """Apply the rules above."""
    last = stack.deployments[-1]
    deployed, result = last.services[name], get_result(last, name)
    if result.state == PENDING and service and (change := _find_decision(view, service, deployed, now)):
        return decide(view, service, deployed, change, now)
    if service is None or not history.runs_release(view, service, deployed):
        may_fail = result.state == PENDING or (result.deployment == last.number and result.state != FAILED)
        if may_fail and service is not None and (returned := find_return(view, service, deployed, now)):
            return returned
        return _leave_undecided(view, stack, name, service, now) if result.state == PENDING else result
    if result.state == PENDING:
        obstacle = obstacles.find_obstacle(view, service, reading.read(view, service, now), now)
        return replace(
            result, message=obstacle.message if obstacle else "", cause=obstacle.cause if obstacle else ""
        )
    if may_recover(result):
        return _follow_present(view, service, deployed, now)
    return note_route(result, service) if result.state == SUCCEEDED and result.route else result


def get_result(deployment: Deployment, name: str) -> ServiceResult:
    result = deployment.services[name].result
    assert result is not None
    return result


def _find_decision(view: View, service: Service, deployed: DeployedService, now: int) -> ServiceChange | None:
    """Return the first record of the release that was decided. A stop or a schedule needs no decision."""
    change, revisions = get_change(service), history.list_revisions(view, service, deployed)
    if service.change is None:
        change = reading.read(view, service, now)
    own = [one for one in (change.previous, change) if one and one.number >= deployed.change]
    own = [one for one in own if one.revision_id in revisions]
    if own and options(service.spec.labels).schedule is not None:
        return replace(change, state=SUCCEEDED, evidence=ChangeEvidence.NONE.value)
    decided = next((one for one in own if not one.is_pending or one.kind == ChangeKind.STOP), None)
    if decided is not change or change.state != SUCCEEDED:
        return decided
    present = reading.read_present(view, service, now)
    return None if present.is_pending else present if present.has_failed else change


def _follow_present(view: View, service: Service, deployed: DeployedService, now: int) -> ServiceResult:
    """Apply rule 4. After a rotation, running tasks show nothing about the requests that had failed."""
    result, change = deployed.result, reading.read_present(view, service, now)
    assert result is not None
    is_rotated = service.revision_id != deployed.revision_id
    if change.is_pending or (is_rotated and result.cause == Cause.ROUTE_ERRORS):
        return result
    new = decide(view, service, deployed, change, now)
    is_proof = new.state == SUCCEEDED and bool(change.evidence)
    return new if is_proof or (new.state == FAILED and result.state != FAILED) else result


def _leave_undecided(view: View, stack: Stack, name: str, service: Service | None, now: int) -> ServiceResult:
    deployed, result = stack.deployments[-1].services[name], get_result(stack.deployments[-1], name)
    if defaults.has_no_replicas(deployed.spec):
        return _reset(result, SUCCEEDED, now)
    is_found = any(
        one.number == result.deployment and name not in list_changed(one) for one in stack.deployments
    )
    is_running = is_found and service is not None and _has_run_cleanly(view, service, deployed)
    return replace(
        result, state=UNPROVEN, judged_at=now, reason=StateReason.RUNNING.value if is_running else ""
    )


def _has_run_cleanly(view: View, service: Service, deployed: DeployedService) -> bool:
    """Return whether a release has had a running task, and neither an exit nor failing requests."""
    revisions = history.list_revisions(view, service, deployed)
    tasks = [task for task in view.tasks.by("service", service.id) if task.revision_id in revisions]
    has_exited = any(has_failed(task) or task.status.state == TaskState.COMPLETE for task in tasks)
    has_errors = service.route_errors is not None and service.route_errors.revision_id in revisions
    return any(task.status.started_at for task in tasks) and not (has_exited or has_errors)


def _open(
    view: View, new: Deployment, name: str, service: Service | None, old: DeployedService | None
) -> ServiceResult:
    """Return the first result of a release. ``service`` and ``old`` are from before the deployment."""
    result = ServiceResult(state=PENDING, deployment=new.number, since=new.at)
    if service is None or service.job is not None:
        return result
    is_worker = has_replaced_worker(view, service) or _keeps_running(view, service, old, new.at)
    result = replace(result, replaces_worker=is_worker)
    if new.state == "running" and _is_stranded(view, service, new.services[name]):
        message = format_failure(name, "no node matches its new placement constraints")
        return fail(result, message, Cause.NO_NODE, StateReason.NO_NODE, new.at)
    return result


def _is_stranded(view: View, service: Service, new: DeployedService) -> bool:
    """Return whether a release's constraints take a running global service off every node.

    It would have no task that could fail. Nodes that are down or drained count, because they may return.
    """
    constraints = defaults.constraints(new.spec.task_template)
    return (
        defaults.is_global(new.spec)
        and constraints != defaults.constraints(service.spec.task_template)
        and any(task.ready for task in view.tasks.by("service", service.id))
        and not any(node_matches(constraints, node) for node in view.nodes.all())
    )


def _keeps_running(view: View, service: Service, deployed: DeployedService | None, now: int) -> bool:
    """Return whether the service has run steadily, and has not then completed as a slow seed does."""
    last = max(view.tasks.by("service", service.id), key=lambda task: task.status.started_at, default=None)
    if last is not None and last.status.state == TaskState.COMPLETE:
        return False
    if deployed is not None and deployed.result is not None and deployed.result.has_run_steadily:
        return True
    return last is not None and last.ready and ran_long(last, now)


def _inherit(result: ServiceResult, old: DeployedService, new: DeployedService) -> ServiceResult:
    """Nothing shows whether a rotation has repaired the requests, so they count neither way from now on."""
    is_unknown = result.cause == Cause.ROUTE_ERRORS and old.revision_id != new.revision_id
    return replace(result, state=UNPROVEN) if is_unknown and result.state == FAILED else result


def _reset(result: ServiceResult, state: str, now: int) -> ServiceResult:
    """Return a result of the same release, without the details of its former state."""
    return ServiceResult(
        state=state,
        deployment=result.deployment,
        since=result.since,
        judged_at=now,
        replaces_worker=result.replaces_worker,
    )


def _map_services(view: View, stack: Stack) -> dict[str, Service]:
    return {service.spec.name or "": service for service in list_services(view, stack.id)}


def _store(stack: Stack, news: Results) -> Stack:
    if not news:
        return stack
    *earlier, last = stack.deployments
    failures = {name: one for name, one in news.items() if one.state == FAILED}
    for index, entry in enumerate(earlier if failures else ()):
        revised = {
            name: failures[name]
            for name, old in get_results(entry).items()
            if name in failures and old.state == UNPROVEN and old.deployment == failures[name].deployment
        }
        earlier[index] = _assign(entry, revised) if revised else entry
    return replace(stack, deployments=(*earlier, _assign(last, news)))


def _assign(deployment: Deployment, news: Results) -> Deployment:
    """Set results, and the sentence about the first service that the deployment changed and that failed."""
    services = {
        name: replace(one, result=news[name]) if name in news else one
        for name, one in deployment.services.items()
    }
    deployment = replace(deployment, services=services)
    if deployment.state in ("failed", "rolled back"):  # its message has the failure that ended it
        return deployment
    results = get_results(deployment)
    failed = [name for name in list_changed(deployment) if name in results and results[name].state == FAILED]
    blamed = min(failed, key=lambda name: results[name].judged_at, default="")
    return replace(deployment, blamed=blamed, failure=results[blamed].message if blamed else "")
