"""Adds a deployment to its stack's history, and shows that history as it is now. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.stored.deployment_records import Deployment
from swarm_agent.core.objects.stored.records import Stack
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import history, results, targets
from swarm_agent.stacks.deployments.texts import list_changed


def append(view: View, stack: Stack, deployment: Deployment) -> Stack:
    """Add a deployment to the history. ``view``: the store without it."""
    stack, deployment = results.hand_over(view, _add_warning(view, stack), deployment)
    added = replace(stack, deployments=(*stack.deployments, deployment))
    deployment = replace(deployment, returns_to=targets.choose_fallback(view, added))
    stack = history.append(view, stack, deployment)
    return history.trim(view, stack, {one.number for one in targets.list_protected(stack)})


def refresh(view: View, stack: Stack, now: int) -> Stack:
    """Return the stack with what is known by now about its latest deployment, unless that is running."""
    if not stack.deployments or stack.deployments[-1].state == "running":
        return stack
    return _add_warning(view, results.review(view, stack, now))


def _add_warning(view: View, stack: Stack) -> Stack:
    if not stack.deployments:
        return stack
    *earlier, last = stack.deployments
    last = replace(last, warning=_find_warning(view, stack))
    return replace(stack, deployments=(*earlier, last))


def _find_warning(view: View, stack: Stack) -> str:
    """Return the warning about a release of the stack's latest deployment whose requests fail, or ""."""
    last = stack.deployments[-1]
    for service in list_services(view, stack.id):
        name = service.spec.name or ""
        if warnings := route_errors.list_warnings(view, service):
            deployed = last.services.get(name)
            if deployed and deployed.revision_id == service.revision_id and name in list_changed(last):
                return warnings[0]
    return ""
