"""Recognizes a release that follows a failed one. Pure.

Releases are judged by comparison with their predecessors, so a second bad one would otherwise pass. A
deployment stores only the text of its failure, which names the label of the check that has failed.
"""

from __future__ import annotations

from swarm_agent.control import route_errors
from swarm_agent.control.deployments.texts import has_change, list_changed
from swarm_agent.objects.causes import decoder
from swarm_agent.objects.labels import readiness
from swarm_agent.objects.labels.options import ROUTE_ERRORS
from swarm_agent.objects.spec.specs import STACK_LABEL
from swarm_agent.objects.stored.deployment_records import Deployment
from swarm_agent.objects.stored.records import Service, Stack
from swarm_agent.store import View


def find_previous_failure(view: View, service: Service) -> Deployment | None:
    """Return the deployment of the service's previous release, if that had failed or had broken a route."""
    name, stack = service.spec.name or "", view.stacks.get(service.spec.labels.get(STACK_LABEL, ""))
    if stack is None or not stack.deployments:
        return None
    deployed = stack.deployments[-1].services.get(name)
    return _find_failed(stack, name) if deployed and deployed.revision_id == service.revision_id else None


def has_broken(deployment: Deployment, url: str) -> bool:
    """Whether the deployment was blamed for the errors of the route with this URL."""
    texts = (_get_failure(deployment), deployment.warning)
    return any(ROUTE_ERRORS in text and route_errors.format_subject(url) in text for text in texts)


def follows_failed_check(view: View, service: Service) -> bool:
    """Whether the service's previous release had replaced a working one, and failed its ready path."""
    failed = find_previous_failure(view, service)
    if failed is None or not has_change(failed, service.spec.name or "", "update"):
        return False
    return readiness.LABEL in _get_failure(failed)


def explain_useless_rollback(view: View, stack: Stack, name: str, failure: str) -> str:
    """Return why undoing the running deployment would not repair the service's requests; "" if it may."""
    failed, before = _find_failed(stack, name), stack.deployments[-1].before.get(name)
    if failed is None or before is None or not _was_still_broken(view, name, before.revision_id, failure):
        return ""
    if (deployed := failed.services.get(name)) is None or deployed.revision_id != before.revision_id:
        return ""
    return f"it is not rolled back, because deployment {failed.number} was broken too"


def _was_still_broken(view: View, name: str, revision_id: str, failure: str) -> bool:
    """A failed release may have recovered since, or its deployment may have failed for another service."""
    service = next(iter(view.services.by("name", name.lower())), None)
    if service is None:
        return False
    if ROUTE_ERRORS in failure:
        errors = route_errors.get_errors(service)
        return errors is not None and errors.broken_by == route_errors.RELEASE
    tasks = [task for task in view.tasks.by("service", service.id) if task.revision_id == revision_id]
    has_served = any(task.status.started_at for task in tasks)
    return readiness.LABEL in failure and follows_failed_check(view, service) and not has_served


def _find_failed(stack: Stack, name: str) -> Deployment | None:
    """Return the deployment before the service's latest one, if the service or a route had failed in it."""
    own = [one for one in stack.deployments if name in list_changed(one)]
    if len(own) < 2 or own[-1].state == "rollback":
        return None
    failure = _get_failure(own[-2])
    is_failed = decoder.decode_failed_service(failure) == name or ROUTE_ERRORS in failure + own[-2].warning
    return own[-2] if is_failed else None


def _get_failure(deployment: Deployment) -> str:
    return deployment.message if deployment.state == "failed" else deployment.failure
