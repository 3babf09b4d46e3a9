"""What a policy's ``allow`` lets the stack's deployers do besides deploying."""

from __future__ import annotations

from swarm_agent.core.objects.errors import PermissionDenied
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import get_policy

# See ``data.operations.other_stacks``.
SHARED_VOLUMES = "shared-volumes"
PERMISSIONS = ("backup", "exec", "run", SHARED_VOLUMES)


def require_permission(view: View, stack: str, permission: str) -> None:
    policy = get_policy(view, stack)
    if policy is None or permission not in policy.spec.allow:
        raise PermissionDenied(
            f"this needs the role admin, or a policy of stack {stack} that lists {permission} under allow"
        )
