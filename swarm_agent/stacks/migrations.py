"""Gives deployments from below feature level 12 the results that their records and tasks show. Pure.

Such a record has one sentence about its first failure, which later deployments inherit until they change that
service. Unless the leader watched the deployment, that was only written when the next one replaced it.
For each service that the latest one changed, the first rule therefore decides:

1. The service has returned to the revision of the deployment before, by itself or on request: failed.
2. A client has changed its containers since, or has run the job again: unknown.
3. The revision has worked, and neither its update nor its requests have failed: succeeded, because
   a later outage is not the deployment's failure.
4. The judge of changes finds a failure: failed. Otherwise it is pending, like a new release.

A rotated secret gives a service a new revision. That counts as the deployment's if the deployment had not
worked before (``Service.unproven_revisions``). Otherwise the rotation may be at fault, so it is unknown.

An unknown release gets no result, and does not keep a rollback from choosing its deployment.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.orchestrator.restart import has_worked
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.stored.deployment_records import (
    FAILED,
    PENDING,
    SUCCEEDED,
    DeployedService,
    Deployment,
    ServiceResult,
)
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import history, reading, results
from swarm_agent.stacks.deployments.failed_releases import read_sentences
from swarm_agent.stacks.deployments.results import Results
from swarm_agent.stacks.deployments.service_state import classify_update, has_rolled_itself_back
from swarm_agent.stacks.deployments.texts import format_failure, list_changed


def convert_deployments(view: View, stack: Stack, now: int) -> Stack:
    if not stack.deployments:
        return stack
    *earlier, last = stack.deployments
    if not last.services:  # below feature level 8; they are still as it left them
        last = replace(last, services=history.capture(view, stack.id))
    stack = replace(stack, deployments=(*earlier, last))
    return replace(stack, deployments=tuple(_convert(view, stack, one, now) for one in stack.deployments))


def convert_awaited(view: View, stack: Stack, _now: int) -> Stack:
    """Store what the deployments from below feature level 15 waited for, as their specs and tasks show it."""

    def convert(one: Deployment) -> Deployment:
        if one.released is None:
            one = replace(one, released=tuple(history.list_released(view, stack, one)))
        after = history.list_awaited(stack.id, (state.spec for state in one.services.values()))
        earlier = (state.spec for state in (one.services | one.before).values() if state)
        before = history.list_awaited(stack.id, earlier)
        return replace(
            one,
            services={name: _mark(state, name, after) for name, state in one.services.items()},
            before={name: state and _mark(state, name, before) for name, state in one.before.items()},
        )

    return replace(stack, deployments=tuple(map(convert, stack.deployments)))


def convert_repeated(view: View, stack: Stack, _now: int) -> Stack:
    """Store the services that a repetition of the latest deployment awaits, if that has changed none.

    Until 0.13, each poll derived them from the history.
    """
    if not stack.deployments:
        return stack
    *earlier, last = stack.deployments
    if last.released or any(name in last.services for name in list_changed(last)):
        return stack
    last = replace(last, released=tuple(history.list_released(view, stack, last)))
    return replace(stack, deployments=(*earlier, last))


def _mark(state: DeployedService, name: str, awaited: set[str]) -> DeployedService:
    return replace(state, awaited=name.lower() in awaited) if state.awaited is None else state


def _convert(view: View, stack: Stack, deployment: Deployment, now: int) -> Deployment:
    if not deployment.services or results.get_results(deployment):
        return deployment
    present = {service.spec.name or "": service for service in list_services(view, stack.id)}
    found = _list_inherited(view, stack, deployment, present, now)
    if deployment is stack.deployments[-1] and deployment.state in ("", "rollback", "running"):
        found |= _judge_latest(view, stack, present, now)
    found |= _read_own(deployment)
    services = {name: replace(one, result=found.get(name)) for name, one in deployment.services.items()}
    blamed = next((n for n in list_changed(deployment) if n in found and found[n].state == FAILED), "")
    if blamed and not history.has_failed(deployment):
        deployment = replace(deployment, failure=found[blamed].message)
    return replace(deployment, services=services, blamed=blamed)


def _read_own(deployment: Deployment) -> Results:
    return {
        name: replace(one, since=deployment.at, judged_at=deployment.ended_at or deployment.at)
        for name, one in read_sentences(deployment).items()
    }


def _list_inherited(
    view: View, stack: Stack, deployment: Deployment, present: dict[str, Service], now: int
) -> Results:
    """Return the failed releases that a deployment has kept. One that still runs counts unless it works."""
    replaced = {n for one in stack.deployments if one.number > deployment.number for n in list_changed(one)}
    changed, found = set(list_changed(deployment)), {}
    for one in reversed([one for one in stack.deployments if one.number < deployment.number]):
        for name, result in _read_own(one).items():
            service, deployed = present.get(name), deployment.services.get(name)
            if result.state != FAILED or name in changed or deployed is None:
                continue
            if name in replaced or (
                service is not None
                and history.runs_release(view, service, deployed)
                and not _has_worked(view, service, {service.revision_id}, now)
            ):
                found[name] = result
        changed.update(list_changed(one))
    return found


def _judge_latest(view: View, stack: Stack, present: dict[str, Service], now: int) -> Results:
    last = stack.deployments[-1]
    names = (name for name in list_changed(last) if name in present and name in last.services)
    judged = {name: _judge(view, stack, present[name], now) for name in names}
    return {name: result for name, result in judged.items() if result is not None}


def _judge(view: View, stack: Stack, service: Service, now: int) -> ServiceResult | None:
    """Apply the rules above."""
    last, name = stack.deployments[-1], service.spec.name or ""
    deployed = last.services[name]
    pending = ServiceResult(state=PENDING, deployment=last.number, since=last.at)
    if last.state == "running":  # the leader has yet to decide whether it rolls back
        return pending
    own = history.list_revisions(view, service, deployed)
    if service.revision_id not in own:
        return _judge_return(view, service, replace(deployed, result=pending), now)
    is_unproven = deployed.revision_id in service.unproven_revisions
    if is_unproven and (errors := route_errors.describe_inherited(service)):
        message = format_failure(name, errors)
        return replace(pending, state=FAILED, judged_at=now, cause=Cause.ROUTE_ERRORS.value, message=message)
    is_unknown = _may_blame_rotation(view, service, own, deployed.revision_id, now)
    if is_unknown or not history.has_deployed_run(last, service):
        return None
    is_stopped = classify_update(service) == StateReason.UPDATE_FAILED
    if not (is_stopped or route_errors.describe_failure(service)) and _has_worked(
        view, service, {service.revision_id}, now
    ):
        worked = replace(pending, state=SUCCEEDED, judged_at=last.at, has_run_steadily=True)
        return results.note_route(worked, service)
    change = reading.judge_again(
        view, service, replace(get_change(service), opened_at=last.at, since=last.at), now
    )
    return (
        results.decide(view, service, replace(deployed, result=pending), change, now)
        if change.has_failed
        else pending
    )


def _judge_return(view: View, service: Service, deployed: DeployedService, now: int) -> ServiceResult | None:
    """Apply rule 1."""
    pending, status, name = deployed.result, service.update_status, service.spec.name or ""
    assert pending is not None
    if status is not None and status.started_at >= pending.since and has_rolled_itself_back(service):
        cause = status.cause.code or Cause.TASK_ENDED
        return results.fail(
            pending, format_failure(name, status.message), cause, StateReason.UPDATE_FAILED, now
        )
    return results.find_return(view, service, deployed, now)


def _may_blame_rotation(view: View, service: Service, own: set[str], deployed: str, now: int) -> bool:
    """Return whether a deployment with the revisions ``own`` may have worked until a secret was rotated."""
    if service.revision_id == deployed:
        return False
    tasks, replaced = list(view.tasks.by("service", service.id)), own - {service.revision_id}
    # Below feature level 11, only a remaining task shows that the revision had not worked.
    if deployed not in service.unproven_revisions and {t.revision_id for t in tasks} <= own - {deployed}:
        return True
    serves = any(task.ready and task.revision_id in replaced for task in tasks)
    return serves or _has_worked(view, service, replaced, now)


def _has_worked(view: View, service: Service, revisions: set[str], now: int) -> bool:
    tasks = (t for t in view.tasks.by("service", service.id) if t.revision_id in revisions)
    return service.job is None and any(has_worked(task, now) for task in tasks)
