"""The access class of every route: the least that an identity needs to call it. Pure.

Rules, in order:

1. An admin may call everything.
2. A dry run has the class of its call.
3. A path that is not listed here, such as any of the engine's, is for admins.
4. The role must suffice for the class.

The class does not say which objects a caller gets: ``scoped_store`` does, and ``policy`` for writes.
A test fails for a route of ``api.routes`` that has no class.
"""

from __future__ import annotations

import enum
from typing import Final

from swarm_agent.access.authentication import AccessRefused
from swarm_agent.objects.stored.identity_records import ALL_STACKS, Identity


class RouteClass(enum.Enum):
    """The values complete the sentence "it needs ..."."""

    VIEWER = "any role"
    VIEWER_OF_ALL = f"the role admin, or viewer with the stacks {ALL_STACKS}"
    DEPLOYER = "the role deployer"
    ADMIN = "the role admin"


# Each line has the methods, and a path. "~" stands for "/swarm-agent".
_TABLE: Final = {
    RouteClass.VIEWER: """
        GET,HEAD /_ping
        GET /version
        GET /info
        GET /events
        GET /swarm
        GET /nodes
        GET /nodes/{id}
        GET /services
        GET /services/{id}
        GET /services/{id}/logs
        GET /tasks
        GET /tasks/{id}
        GET /tasks/{id}/logs
        GET /networks
        GET /networks/{id}
        GET /secrets
        GET /secrets/{id}
        GET /configs
        GET /configs/{id}
        GET ~/openapi.json
        GET ~/identities
        GET ~/secrets/{id}/versions
        GET ~/configs/{id}/versions
        GET ~/services/{id}/revisions
        GET ~/services/{id}/why
        GET ~/services/{id}/plot
        GET ~/tasks/{id}/history
        GET ~/tasks/{id}/story
        GET ~/policies
        GET ~/images
        GET ~/progress
        GET ~/stacks
        GET ~/stacks/{id}
        GET ~/volumes
        GET ~/volumes/{id}
        GET ~/routes
        GET ~/certificates
        GET ~/stats
        GET ~/stats/history
        GET ~/findings
        GET ~/overview
        GET ~/dashboard/
        GET ~/dashboard/assets/{id}
        GET ~/dashboard/events
        GET ~/dashboard/nodes
        GET ~/dashboard/services
        GET ~/dashboard/services/{id}
        GET ~/dashboard/tasks/{id}
        GET ~/dashboard/logs/{id}
        GET ~/dashboard/logs/{id}/lines
        GET ~/dashboard/stacks
        GET ~/dashboard/routes
        GET ~/dashboard/volumes
        GET ~/dashboard/time
    """,
    RouteClass.VIEWER_OF_ALL: """
        GET ~/audit
        GET ~/mutes
        GET ~/plot
        GET ~/what-if
        GET ~/nodes/{id}/drain
        GET ~/dashboard/managers
        GET ~/dashboard/what-if
    """,
    RouteClass.DEPLOYER: """
        POST /services/create
        POST /services/{id}/update
        DELETE /services/{id}
        POST /networks/create
        DELETE /networks/{id}
        POST /secrets/create
        POST /secrets/{id}/update
        DELETE /secrets/{id}
        POST /configs/create
        POST /configs/{id}/update
        DELETE /configs/{id}
        POST ~/secrets/{id}/versions
        POST ~/configs/{id}/versions
        POST ~/plan
        POST ~/services/{id}/rollback
        POST ~/services/{id}/pause
        POST ~/services/{id}/registry-auth
        POST ~/services/{id}/retry
        POST ~/services/{id}/run
        GET /distribution/{id}/json
        POST ~/images
        POST ~/images/missing
        GET,PUT ~/images/blobs/{id}
        DELETE ~/images/{id}
        POST ~/compose
        GET ~/stacks/{id}/compose
        POST ~/stacks/{id}/plan
        POST ~/stacks/{id}/deploy
        POST ~/stacks/{id}/rollback
        DELETE ~/stacks/{id}
        GET ~/dashboard/plan
        POST ~/dashboard/do
    """,
    RouteClass.ADMIN: """
        GET /swarm/unlockkey
        POST /swarm/init
        POST /swarm/join
        POST /swarm/leave
        POST /swarm/unlock
        POST /swarm/update
        POST /nodes/{id}/update
        DELETE /nodes/{id}
        GET /containers/json
        GET /containers/{id}/json
        POST /containers/create
        POST /containers/{id}/start
        POST /containers/{id}/restart
        POST /containers/{id}/stop
        POST /containers/{id}/kill
        POST /containers/{id}/rename
        DELETE /containers/{id}
        POST /networks/{id}/connect
        POST /networks/{id}/disconnect
        POST /networks/prune
        POST,DELETE ~/identities/{id}
        POST ~/identities/{id}/certificates
        POST ~/identities/{id}/revoke
        POST ~/log-level
        POST ~/backup
        GET,POST ~/state-backup
        POST ~/recover
        POST ~/rebalance
        POST ~/policies
        GET,POST ~/logins
        DELETE ~/logins/{id}
        POST ~/volumes/{id}/use
        POST ~/volumes/{id}/accept
        POST ~/volumes/{id}/move
        POST ~/volumes/{id}/failover
        POST ~/volumes/{id}/backup
        POST ~/volumes/{id}/verify
        POST ~/volumes/{id}/rekey
        POST ~/volumes/{id}/restore
        POST ~/volumes/{id}/prune
        POST ~/volumes/{id}/remove
        POST ~/volumes/{id}/cancel
        GET ~/volumes/{id}/backups
        GET ~/volumes/{id}/backups/files
        GET ~/volumes/{id}/backups/content
        GET ~/doctor
        GET ~/ports/{id}/trace
        GET ~/dashboard/network
        POST ~/acme
        POST ~/certificates/{id}/renew
        POST ~/mutes
        DELETE ~/mutes/{id}
        GET,POST ~/notifications
        POST ~/notifications/test
        POST ~/notifications/silences
        POST ~/tasks/{id}/exec
        POST ~/tasks/{id}/exec/{exec}/start
        POST ~/tasks/{id}/exec/{exec}/resize
        GET ~/tasks/{id}/exec/{exec}/json
        GET ~/nodes/{id}/engine/info
        GET ~/nodes/{id}/engine/containers
        GET ~/nodes/{id}/engine/networks
        POST ~/nodes/{id}/engine/leave
        POST,DELETE ~/nodes/{id}/engine/secret-reader
        POST ~/nodes/{id}/engine/secret-reader/attach
    """,
}
ROUTE_CLASSES: Final = {
    (method, path.replace("~", "/swarm-agent")): route_class
    for route_class, lines in _TABLE.items()
    for methods, path in map(str.split, lines.strip().splitlines())
    for method in methods.split(",")
}


def find_class(method: str, path: str) -> RouteClass | None:
    """``path``: as the route is written, with ``{id}``."""
    return ROUTE_CLASSES.get((method, path.removeprefix("/swarm-agent/dry-run")))


def is_allowed(identity: Identity, needed: RouteClass) -> bool:
    return (
        identity.is_admin
        or needed is RouteClass.VIEWER
        or (needed is RouteClass.VIEWER_OF_ALL and ALL_STACKS in identity.stacks)
        or (needed is RouteClass.DEPLOYER and identity.role == "deployer")
    )


def require(identity: Identity, needed: RouteClass, what: str) -> None:
    """Raise AccessRefused, naming the missing role, unless the identity has it."""
    if not is_allowed(identity, needed):
        raise AccessRefused(
            f"{what} needs {needed.value}; identity {identity.id} is a {identity.role} of "
            + ("all stacks" if ALL_STACKS in identity.stacks else ", ".join(identity.stacks))
        )
