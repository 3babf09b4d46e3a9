"""What a policy's ``allow`` lets the stack's deployers do besides deploying."""

from __future__ import annotations

from swarm_agent.objects.errors import PermissionDenied
from swarm_agent.policy.lookup import get_policy
from swarm_agent.store import View

PERMISSIONS = ("backup", "exec", "run")


def require_permission(view: View, stack: str, permission: str) -> None:
    policy = get_policy(view, stack)
    if policy is None or permission not in policy.spec.allow:
        raise PermissionDenied(
            f"this needs the role admin, or a policy of stack {stack} that lists {permission} under allow"
        )
