"""Findings about the deployments of stacks. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.store import View
from swarm_agent.diagnostics.findings.services import ROLLBACK_REMEMBERED
from swarm_agent.status.findings import Finding, finding


def find_failures(view: View, now: int) -> Iterator[Finding]:
    """Report a failed deployment for an hour, or until a client deploys the stack again.

    ``docker stack rm`` removes only the services, so a stack without any is left out.
    """
    present = {service.spec.labels.get(STACK_LABEL) for service in view.services.all()}
    for stack in (one for one in view.stacks.all() if one.id in present):
        for back, state, outcome in ((1, "failed", "failed"), (2, "rolled back", "was rolled back")):
            one = stack.deployments[-back] if len(stack.deployments) >= back else None
            if one is not None and one.state == state and now - one.ended_at < ROLLBACK_REMEMBERED:
                entry = f"deployment {one.number} of stack {stack.id}"
                what = f"{entry} {outcome}: {one.message}"
                yield finding("DEPLOYMENT_FAILED", "", entry, what, since=one.ended_at, stack=stack.id)
