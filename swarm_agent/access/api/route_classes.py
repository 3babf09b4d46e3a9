"""The access classes of routes: the least that an identity needs to call one. Pure.

Rules, in order:

1. An admin may call everything.
2. A dry run has the class of its call.
3. A path that has no route, such as any of the engine's, is for admins.
4. The role must suffice for the class.

The class does not say which objects a caller gets: ``scoped_store`` does, and ``policy`` for writes.
Each route names its class in its table.
"""

from __future__ import annotations

from swarm_agent.access.identities.authentication import AccessRefused
from swarm_agent.core.api.routing import RouteClass
from swarm_agent.core.objects.stored.identity_records import ALL_STACKS, Identity


def is_allowed(identity: Identity, needed: RouteClass) -> bool:
    return (
        identity.is_admin
        or needed is RouteClass.VIEWER
        or (needed is RouteClass.VIEWER_OF_ALL and ALL_STACKS in identity.stacks)
        or (needed is RouteClass.RELEASER and identity.role == "deployer")
        or (needed is RouteClass.DEPLOYER and identity.role == "deployer" and not identity.services)
    )


def require(identity: Identity, needed: RouteClass, what: str) -> None:
    """Raise AccessRefused, naming the missing role, unless the identity has it."""
    if not is_allowed(identity, needed):
        scope = "all stacks" if ALL_STACKS in identity.stacks else ", ".join(identity.stacks)
        scope = scope or f"only these services: {', '.join(identity.services)}"
        raise AccessRefused(
            f"{what} needs {needed.value}; identity {identity.id} is a {identity.role} of {scope}"
        )
