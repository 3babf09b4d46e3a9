"""Finds the failure of a deployment that the leader has not judged, so that no rollback returns to it. Pure.

It is stored when the next deployment replaces it. For each service that it changed, the first rule decides:

1. The service has returned to the revision of the deployment before, by itself or on request: failed.
2. A client has changed its containers since, or has run the job again: unknown.
3. The revision has worked, and neither its update nor its requests have failed:
   a later outage is not the deployment's failure.
4. ``verdict`` finds a failure: failed.
5. It is being replaced, a task is at fault, and none of the revision works: failed.

A rotated secret gives a service a new revision. That counts as the deployment's if the deployment had not
worked before (``Service.unproven_revisions``). Otherwise the rotation may be at fault.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.control import route_errors
from swarm_agent.control.deployments import history
from swarm_agent.control.deployments.restoration import list_awaited
from swarm_agent.control.deployments.texts import format_failure, list_changed
from swarm_agent.control.deployments.verdict import MIN_MONITOR, judge_services
from swarm_agent.control.diagnostics.service_state import (
    classify_service,
    classify_update,
    has_rolled_itself_back,
    is_slot_settled,
)
from swarm_agent.control.diagnostics.slots import StateReason, describe_exit
from swarm_agent.control.orchestrator.restart import has_failed, has_worked
from swarm_agent.objects import features
from swarm_agent.objects.stored.records import Service, Stack
from swarm_agent.store import View

_UNJUDGED = ("", "rollback", "running")
_RETURNING = (StateReason.ROLLING_BACK, StateReason.ROLLED_BACK)


def record_failure(view: View, stack: Stack, now: int) -> Stack:
    """Return the stack with the ``failure`` of its latest deployment, which is about to be replaced."""
    if view.cluster is None or view.cluster.feature_level < features.LEVEL_10:
        return stack
    failure, warning = find_failure(view, stack, now, is_final=True), find_warning(view, stack)
    if not failure and not warning:
        return stack
    *earlier, last = stack.deployments
    return replace(stack, deployments=(*earlier, replace(last, failure=failure, warning=warning)))


def find_warning(view: View, stack: Stack) -> str:
    """Return the warning about a release of the stack's latest deployment whose requests fail, or ""."""
    last = stack.deployments[-1] if stack.deployments else None
    for service in history.list_services(view, stack.id):
        name = service.spec.name or ""
        if last is not None and (warnings := route_errors.list_warnings(service)):
            deployed = last.services.get(name)
            if deployed and deployed.revision_id == service.revision_id and name in list_changed(last):
                return warnings[0]
    return ""


def find_failure(view: View, stack: Stack, now: int, *, is_final: bool = False) -> str:
    """Return why the stack's latest deployment has failed; "" if it has not, or if the leader judged it."""
    if not stack.deployments or stack.deployments[-1].state not in _UNJUDGED:
        return ""
    last = stack.deployments[-1]
    former = stack.deployments[-2].services if len(stack.deployments) > 1 else {}
    present = {service.spec.name: service for service in history.list_services(view, stack.id)}
    awaited = list_awaited(stack.id, (service.spec for service in present.values()))
    for name in list_changed(last):
        service, deployed = present.get(name), last.services.get(name)
        if service is None or deployed is None:
            continue
        own = history.list_revisions(view, service, deployed)
        earlier = history.list_revisions(view, service, former[name]) - own if name in former else set()
        if service.revision_id in own:
            is_unproven = deployed.revision_id in service.unproven_revisions
            if is_unproven and (errors := route_errors.describe_inherited(service)):
                return format_failure(name, errors)
            if _may_blame_rotation(view, service, own, deployed.revision_id, now):
                continue
            failure = _judge_revision(view, service, awaited, last.at, now, is_final=is_final)
        elif service.revision_id in earlier:
            failure = _describe_return(view, service, awaited, last.at, now)
            # A later rotation has replaced the status of the rollback.
            if not failure and service.previous_revision_id in earlier - {service.revision_id}:
                failure = format_failure(name, "it has returned to its earlier release")
        else:
            continue
        if failure:
            return failure
    return ""


def _describe_return(view: View, service: Service, awaited: set[str], since: int, now: int) -> str:
    if has_rolled_itself_back(service):
        return judge_services(view, [service], awaited, since, now).failure
    is_requested = classify_update(service) in _RETURNING
    return format_failure(service.spec.name or "", "it was rolled back on request") if is_requested else ""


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
    verdict = judge_services(view, [service], awaited, since, now, now + 1)
    task = verdict.task
    if verdict.failure or not is_final or task is None or task.revision_id != service.revision_id:
        return verdict.failure
    if any(is_slot_settled(view, slot) for slot in classify_service(view, service, now).slots):
        return ""
    cause = describe_exit(view, task) if has_failed(task) else task.status.err or task.status.message
    return format_failure(verdict.service, f"no new task has worked: {cause}")


def _may_blame_rotation(view: View, service: Service, own: set[str], deployed: str, now: int) -> bool:
    """Return whether a deployment with the revisions ``own`` may have worked until a secret was rotated."""
    if service.revision_id == deployed:
        return False
    tasks, replaced = list(view.tasks.by("service", service.id)), own - {service.revision_id}
    if view.cluster is not None and view.cluster.feature_level >= features.LEVEL_11:
        if deployed not in service.unproven_revisions:
            return True
    elif {task.revision_id for task in tasks} <= own - {deployed}:
        return True  # a crash loop has pushed the earlier tasks out of the history
    serves = any(task.ready and task.revision_id in replaced for task in tasks)
    return serves or _has_worked(view, service, replaced, now)


def _has_worked(view: View, service: Service, revisions: set[str], now: int) -> bool:
    tasks = (t for t in view.tasks.by("service", service.id) if t.revision_id in revisions)
    return service.job is None and any(has_worked(task, now) for task in tasks)
