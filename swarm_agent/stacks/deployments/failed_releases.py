"""Recognizes a release that follows a failed one. Pure.

Releases are judged by comparison with their predecessors, so a second bad one would otherwise pass.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.control import route_errors
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.deployment_records import FAILED, SUCCEEDED, Deployment, ServiceResult
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments.results import DeploymentEnd, get_results
from swarm_agent.stacks.deployments.texts import has_change, list_changed


class FailedRelease(NamedTuple):
    """A service's previous release, which had failed or whose deployment had broken a route."""

    deployment: Deployment
    cause: str  # "" if only another service's release is to blame
    routes: set[str]  # the URLs that the deployment had broken


def find_previous_failure(view: View, service: Service) -> FailedRelease | None:
    name, stack = service.spec.name or "", view.stacks.get(service.spec.labels.get(STACK_LABEL, ""))
    if stack is None or not stack.deployments:
        return None
    deployed = stack.deployments[-1].services.get(name)
    return _find_failed(stack, name) if deployed and deployed.revision_id == service.revision_id else None


def follows_failed_check(view: View, service: Service) -> bool:
    """Whether the service's previous release had replaced a working one, and failed its ready path."""
    failed = find_previous_failure(view, service)
    if failed is None or not has_change(failed.deployment, service.spec.name or "", "update"):
        return False
    return failed.cause == Cause.READY_PATH


def explain_useless_rollback(view: View, stack: Stack, end: DeploymentEnd) -> str:
    """Return why undoing the running deployment would not repair the service's requests; "" if it may."""
    name, running = end.service, stack.deployments[-1]
    failed, before = _find_failed(stack, name), running.before.get(name)
    if failed is None or before is None or running.returns_to:
        return ""
    deployed = failed.deployment.services.get(name)
    if deployed is None or deployed.revision_id != before.revision_id:
        return ""
    if not _was_still_broken(view, end, before.revision_id):
        return ""
    return f"it is not rolled back, because deployment {failed.deployment.number} was broken too"


def _was_still_broken(view: View, end: DeploymentEnd, revision_id: str) -> bool:
    """A failed release may have recovered since, or its deployment may have failed for another service."""
    service = next(iter(view.services.by("name", end.service.lower())), None)
    if service is None:
        return False
    if end.cause == Cause.ROUTE_ERRORS:
        errors = route_errors.get_errors(service)
        return errors is not None and errors.broken_by == route_errors.RELEASE
    tasks = [task for task in view.tasks.by("service", service.id) if task.revision_id == revision_id]
    has_served = any(task.status.started_at for task in tasks)
    return end.cause == Cause.READY_PATH and follows_failed_check(view, service) and not has_served


def read_sentences(deployment: Deployment) -> dict[str, ServiceResult]:
    """Return the results that a deployment's warning and failure name. Trimming leaves only these."""
    failure = deployment.message if deployment.state == "failed" else deployment.failure
    found = {}
    for state, text in ((SUCCEEDED, deployment.warning), (FAILED, failure)):
        if text:
            cause, route = decoder.decode_release_failure(text)
            message = text if state == FAILED else ""
            found[decoder.decode_failed_service(text)] = ServiceResult(
                state=state, deployment=deployment.number, cause=str(cause), route=route, message=message
            )
    return found


def _find_failed(stack: Stack, name: str) -> FailedRelease | None:
    own = [index for index, one in enumerate(stack.deployments) if name in list_changed(one)]
    if len(own) < 2 or stack.deployments[own[-1]].state == "rollback":
        return None
    released, last_kept = stack.deployments[own[-2]], stack.deployments[own[-1] - 1]
    stored = {n: one for n, one in get_results(last_kept).items() if one.deployment == released.number}
    results = stored or read_sentences(released)
    routes = {one.route for one in results.values() if one.route}
    if name in results and results[name].state == FAILED:
        return FailedRelease(released, results[name].cause, routes)
    return FailedRelease(released, "", routes) if routes else None
