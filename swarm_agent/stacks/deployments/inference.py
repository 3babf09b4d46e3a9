"""Infers what a deployment without stored results would have stored. Pure.

These are the records of earlier releases, and all records below feature level 12. They have one sentence
about their first failure. Unless the leader watched the deployment, that is written when the next one
replaces it, from the tasks that remain. For each service that it changed, the first rule decides:

1. The service has returned to the revision of the deployment before, by itself or on request: failed.
2. A client has changed its containers since, or has run the job again: unknown.
3. The revision has worked, and neither its update nor its requests have failed:
   a later outage is not the deployment's failure.
4. ``verdict`` finds a failure, or it is being replaced and no new task works: failed.

A rotated secret gives a service a new revision. That counts as the deployment's if the deployment had not
worked before (``Service.unproven_revisions``). Otherwise the rotation may be at fault.
"""

from __future__ import annotations

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.orchestrator.restart import ended_at, has_exited, has_worked
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects import features
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.stored.deployment_records import FAILED, SUCCEEDED, Deployment, ServiceResult
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import history
from swarm_agent.stacks.deployments.restoration import list_awaited
from swarm_agent.stacks.deployments.service_state import classify_update
from swarm_agent.stacks.deployments.texts import format_failure, list_changed
from swarm_agent.stacks.deployments.verdict import (
    MIN_MONITOR,
    classify_stalled,
    explain_return,
    explain_unfinished,
    get_cause,
    judge_services,
)
from swarm_agent.status.slots import StateReason

_UNJUDGED = ("", "rollback", "running")


def decode_results(deployment: Deployment) -> dict[str, ServiceResult]:
    """Return the results that the deployment's warning and failure name."""
    failure = deployment.message if deployment.state == "failed" else deployment.failure
    return dict(
        _decode(deployment, state, text)
        for state, text in ((SUCCEEDED, deployment.warning), (FAILED, failure))
        if text
    )


def _decode(deployment: Deployment, state: str, text: str) -> tuple[str, ServiceResult]:
    cause, route = decoder.decode_release_failure(text)
    result = ServiceResult(state=state, deployment=deployment.number, cause=cause, route=route)
    return decoder.decode_failed_service(text), result


def list_inherited_failures(stack: Stack, deployment: Deployment) -> dict[str, ServiceResult]:
    """Return the failed releases that the deployment still has, and that a later one has replaced."""
    replaced = {n for one in stack.deployments if one.number > deployment.number for n in list_changed(one)}
    found: dict[str, ServiceResult] = {}
    for one in reversed([one for one in stack.deployments if one.number <= deployment.number]):
        found |= {n: r for n, r in decode_results(one).items() if r.state == FAILED and n in replaced}
        replaced.difference_update(list_changed(one))
    return found


def recall_failure(
    view: View, deployment: Deployment, present: dict[str, Service]
) -> tuple[str, ServiceResult]:
    """Return the service whose failure ended a watched deployment, and its result. Its tasks may be gone."""
    name = decoder.decode_failed_service(deployment.message)
    tasks = view.tasks.by("service", present[name].id) if name in present else ()
    own = [task for task in tasks if deployment.at <= task.created_at <= deployment.ended_at]
    reason, task = StateReason.TASK_FAILED, max(filter(has_exited, own), key=ended_at, default=None)
    if task is None:
        task = next((one for one in own if one.status.container and not one.status.started_at), None)
        reason = classify_stalled(view, task)
    cause, route = decoder.decode_release_failure(deployment.message)
    return name, ServiceResult(
        state=FAILED,
        deployment=deployment.number,
        cause=cause or get_cause(reason),
        route=route,
        reason=reason,
        task_id=task.id if task is not None else "",
    )


def find_failure(view: View, stack: Stack, now: int, *, is_final: bool = False) -> str:
    """Return why the stack's latest deployment has failed; "" if it has not, or if the leader judged it."""
    if not stack.deployments or stack.deployments[-1].state not in _UNJUDGED:
        return ""
    last = stack.deployments[-1]
    present = {service.spec.name: service for service in list_services(view, stack.id)}
    awaited = list_awaited(stack.id, (service.spec for service in present.values()))
    for name in list_changed(last):
        service, deployed = present.get(name), last.services.get(name)
        if service is None or deployed is None or deployed.result is not None:
            continue
        own = history.list_revisions(view, service, deployed)
        if service.revision_id not in own:
            returned = explain_return(view, stack, service, last.at, now)
            failure = returned.failure if returned is not None else ""
        elif deployed.revision_id in service.unproven_revisions and (
            errors := route_errors.describe_inherited(service)
        ):
            failure = format_failure(name, errors)
        elif _may_blame_rotation(view, service, own, deployed.revision_id, now):
            continue
        else:
            failure = _judge_revision(view, service, awaited, last.at, now, is_final=is_final)
        if failure:
            return failure
    return ""


def _judge_revision(
    view: View, service: Service, awaited: set[str], since: int, now: int, *, is_final: bool
) -> str:
    if service.job is not None and service.job.last_execution > since + MIN_MONITOR:
        return ""
    has_stopped = classify_update(service) == StateReason.UPDATE_FAILED or route_errors.describe_failure(
        service
    )
    if not has_stopped and _has_worked(view, service, {service.revision_id}, now):
        return ""
    if is_final:
        return explain_unfinished(view, service, awaited, since, now).failure
    return judge_services(view, [service], awaited, since, now, now + 1).failure


def _may_blame_rotation(view: View, service: Service, own: set[str], deployed: str, now: int) -> bool:
    """Return whether a deployment with the revisions ``own`` may have worked until a secret was rotated."""
    if service.revision_id == deployed:
        return False
    tasks, replaced = list(view.tasks.by("service", service.id)), own - {service.revision_id}
    if history.get_level(view) >= features.LEVEL_11:
        if deployed not in service.unproven_revisions:
            return True
    elif {task.revision_id for task in tasks} <= own - {deployed}:
        return True  # a crash loop has pushed the earlier tasks out of the history
    serves = any(task.ready and task.revision_id in replaced for task in tasks)
    return serves or _has_worked(view, service, replaced, now)


def _has_worked(view: View, service: Service, revisions: set[str], now: int) -> bool:
    tasks = (t for t in view.tasks.by("service", service.id) if t.revision_id in revisions)
    return service.job is None and any(has_worked(task, now) for task in tasks)
