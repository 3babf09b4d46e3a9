"""What the features add to the API of every node."""

from __future__ import annotations

from swarm_agent.access.api import routes as access
from swarm_agent.access.api.listeners import ClientAuthority
from swarm_agent.core.api import routes as core
from swarm_agent.core.api.extensions import ApiExtensions, ManagerApi
from swarm_agent.core.api.routing import RouteTable, add_dry_runs
from swarm_agent.data.api import routes as data
from swarm_agent.data.backups.api import routes as backups
from swarm_agent.declarations.api import routes as declarations
from swarm_agent.diagnostics.api import routes as diagnostics
from swarm_agent.https.api import routes as https
from swarm_agent.images.api import routes as images
from swarm_agent.stacks.api import routes as stacks
from swarm_agent.takeover.api import routes as takeover

ROUTES = add_dry_runs(
    *core.ROUTES,
    *stacks.ROUTES,
    *declarations.ROUTES,
    *data.ROUTES,
    *backups.ROUTES,
    *https.ROUTES,
    *images.ROUTES,
    *access.ROUTES,
    *diagnostics.ROUTES,
    *takeover.ROUTES,
)


def _load_manager() -> ManagerApi:
    from swarm_agent.wiring.manager_api import MANAGER_API  # noqa: PLC0415 - not on workers

    return MANAGER_API


API = ApiExtensions(routes=RouteTable(ROUTES), load_manager=_load_manager, client_ca=ClientAuthority)
