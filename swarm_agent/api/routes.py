"""The table of all calls served here: the handler of each, and where it runs. All other calls go to the engine.

Each route needs an access class in ``access.route_classes``.
"""

from __future__ import annotations

import asyncio
import enum
import importlib
import re
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple
from urllib.parse import unquote

from swarm_agent.api.docker import attach, containers, distribution, events, info, networks, swarm
from swarm_agent.process.deferred import DeferredHandlers

openapi = DeferredHandlers("api.openapi")
SECRETS = DeferredHandlers("api.docker.secrets:SECRETS")
CONFIGS = DeferredHandlers("api.docker.secrets:CONFIGS")
logs = DeferredHandlers("api.docker.logs")
nodes = DeferredHandlers("api.docker.nodes")
services = DeferredHandlers("api.docker.services")
tasks = DeferredHandlers("api.docker.tasks")
audit = DeferredHandlers("api.extensions.audit")
backup = DeferredHandlers("api.extensions.backup")
backup_files = DeferredHandlers("api.extensions.backup_files")
certificates = DeferredHandlers("api.extensions.certificates")
explain = DeferredHandlers("api.extensions.explain")
identities = DeferredHandlers("api.extensions.identities")
images = DeferredHandlers("api.extensions.images")
logins = DeferredHandlers("api.extensions.logins")
mutes = DeferredHandlers("api.extensions.mutes")
node_engine = DeferredHandlers("api.extensions.node_engine")
notifications = DeferredHandlers("api.extensions.notifications")
policies = DeferredHandlers("api.extensions.policies")
progress = DeferredHandlers("api.extensions.progress")
revisions = DeferredHandlers("api.extensions.revisions")
stacks = DeferredHandlers("api.extensions.stacks")
stats = DeferredHandlers("api.extensions.stats")
task_exec = DeferredHandlers("api.extensions.task_exec")
volume_operations = DeferredHandlers("api.extensions.volume_operations")
volumes = DeferredHandlers("api.extensions.volumes")
what_if = DeferredHandlers("api.extensions.what_if")


class Where(enum.Enum):
    """Where a call is served, and what its handler returns accordingly."""

    ENGINE = "engine"  # by this node's engine, in any version of the API; the handler changes its answer and returns it
    NODE = "node"  # on this node, in any state; the handler returns the response
    MANAGER = "manager"  # on any manager, from its own store once that is up to date; returns the response
    LEADER = "leader"  # on the leader; the handler returns the command to carry out
    DRY_RUN = "dry run"  # likewise, but the command is only checked


class ApiRoute(NamedTuple):
    """``serve(backend, request, **ids)``; ``ids`` are the parts of the path in braces, decoded."""

    where: Where
    method: str
    pattern: re.Pattern[str]
    serve: Callable[..., Awaitable[Any]]
    path: str = ""  # as it is written here, and in ``access.route_classes``


def make_route(where: Where, method: str, path: str, serve: Callable[..., Awaitable[Any]]) -> ApiRoute:
    is_image = path.startswith("/distribution/")  # its name has slashes
    wanted = "(?P<wanted>.+)" if is_image else "(?P<wanted>[^/]+)"
    return ApiRoute(
        where,
        method,
        re.compile(path.replace("{id}", wanted).replace("{exec}", "(?P<exec_id>[^/]+)")),
        serve,
        path,
    )


_route = make_route  # keeps the table's lines short


def _secrets(word: str, own: DeferredHandlers) -> tuple[ApiRoute, ...]:
    return (
        _route(Where.MANAGER, "GET", f"/{word}", own.list_),
        _route(Where.LEADER, "POST", f"/{word}/create", own.parse_create),
        _route(Where.MANAGER, "GET", f"/{word}/{{id}}", own.inspect),
        _route(Where.LEADER, "DELETE", f"/{word}/{{id}}", own.parse_remove),
        _route(Where.LEADER, "POST", f"/{word}/{{id}}/update", own.parse_update),
        # our own
        _route(Where.MANAGER, "GET", f"/swarm-agent/{word}/{{id}}/versions", own.versions),
        _route(Where.LEADER, "POST", f"/swarm-agent/{word}/{{id}}/versions", own.parse_add_version),
        _dry_run("POST", f"/{word}/create", own.parse_create),
        _dry_run("DELETE", f"/{word}/{{id}}", own.parse_remove),
        _dry_run("POST", f"/{word}/{{id}}/update", own.parse_update),
        _dry_run("POST", f"/swarm-agent/{word}/{{id}}/versions", own.parse_add_version),
    )


def _dry_run(method: str, path: str, serve: Callable[..., Awaitable[Any]]) -> ApiRoute:
    return _route(Where.DRY_RUN, method, f"/swarm-agent/dry-run{path}", serve)


def _defer(module: str, name: str) -> Callable[..., Awaitable[Any]]:
    """A dashboard handler that is imported on first use: most nodes never serve a page."""
    handler = None

    async def serve(*arguments: Any, **ids: str) -> Any:
        nonlocal handler
        if handler is None:
            imported = await asyncio.to_thread(importlib.import_module, f"swarm_agent.api.dashboard.{module}")
            handler = getattr(imported, name)
        return await handler(*arguments, **ids)

    return serve


ROUTES: tuple[ApiRoute, ...] = (
    # Docker's
    _route(Where.NODE, "GET", "/_ping", info.ping),
    _route(Where.NODE, "HEAD", "/_ping", info.ping),
    _route(Where.NODE, "GET", "/info", info.info),
    _route(Where.NODE, "GET", "/events", events.events),
    _route(Where.NODE, "POST", "/swarm/init", swarm.init),
    _route(Where.NODE, "POST", "/swarm/join", swarm.join),
    _route(Where.NODE, "POST", "/swarm/leave", swarm.leave),
    _route(Where.NODE, "POST", "/swarm/unlock", swarm.unlock),
    _route(Where.MANAGER, "GET", "/swarm", swarm.inspect),
    _route(Where.MANAGER, "GET", "/swarm/unlockkey", swarm.unlock_key),
    _route(Where.LEADER, "POST", "/swarm/update", swarm.parse_update),
    _route(Where.MANAGER, "GET", "/nodes", nodes.list_),
    _route(Where.MANAGER, "GET", "/nodes/{id}", nodes.inspect),
    _route(Where.LEADER, "POST", "/nodes/{id}/update", nodes.parse_update),
    _route(Where.LEADER, "DELETE", "/nodes/{id}", nodes.parse_remove),
    _route(Where.MANAGER, "GET", "/services", services.list_),
    _route(Where.LEADER, "POST", "/services/create", services.parse_create),
    _route(Where.MANAGER, "GET", "/services/{id}", services.inspect),
    _route(Where.LEADER, "POST", "/services/{id}/update", services.parse_update),
    _route(Where.LEADER, "DELETE", "/services/{id}", services.parse_remove),
    _route(Where.MANAGER, "GET", "/services/{id}/logs", logs.of_service),
    _route(Where.MANAGER, "GET", "/tasks", tasks.list_),
    _route(Where.MANAGER, "GET", "/tasks/{id}", tasks.inspect),
    _route(Where.MANAGER, "GET", "/tasks/{id}/logs", logs.of_task),
    *_secrets("secrets", SECRETS),
    *_secrets("configs", CONFIGS),
    _route(Where.ENGINE, "GET", "/containers/json", containers.list_),
    _route(Where.ENGINE, "POST", "/containers/create", attach.create),
    _route(Where.ENGINE, "POST", "/containers/{id}/start", attach.start),
    _route(Where.ENGINE, "POST", "/containers/{id}/restart", attach.start),
    _route(Where.ENGINE, "POST", "/containers/{id}/stop", attach.change),
    _route(Where.ENGINE, "POST", "/containers/{id}/kill", attach.change),
    _route(Where.ENGINE, "POST", "/containers/{id}/rename", attach.change),
    _route(Where.ENGINE, "DELETE", "/containers/{id}", attach.change),
    _route(Where.ENGINE, "POST", "/networks/{id}/connect", attach.connect),
    _route(Where.ENGINE, "POST", "/networks/{id}/disconnect", attach.disconnect),
    _route(Where.ENGINE, "GET", "/containers/{id}/json", containers.inspect),
    _route(Where.ENGINE, "GET", "/distribution/{id}/json", distribution.inspect),
    _route(Where.NODE, "GET", "/networks", networks.list_),
    _route(Where.NODE, "POST", "/networks/create", networks.create),
    _route(Where.NODE, "POST", "/networks/prune", networks.prune),
    _route(Where.NODE, "GET", "/networks/{id}", networks.inspect),
    _route(Where.NODE, "DELETE", "/networks/{id}", networks.remove),
    # our own, for what the docker command has no verb for
    _route(Where.NODE, "GET", "/swarm-agent/openapi.json", openapi.serve),
    _route(Where.NODE, "POST", "/swarm-agent/log-level", info.log_level),
    _route(Where.NODE, "POST", "/swarm-agent/backup", backup.backup),
    _route(Where.MANAGER, "GET", "/swarm-agent/state-backup", backup.inspect_target),
    _route(Where.LEADER, "POST", "/swarm-agent/state-backup", backup.parse_target_backup),
    _route(Where.NODE, "POST", "/swarm-agent/recover", backup.recover),
    _route(Where.LEADER, "POST", "/swarm-agent/plan", explain.parse_plan),
    _route(Where.LEADER, "POST", "/swarm-agent/rebalance", revisions.parse_rebalance),
    _route(Where.MANAGER, "GET", "/swarm-agent/services/{id}/revisions", revisions.list_),
    _route(Where.LEADER, "POST", "/swarm-agent/services/{id}/rollback", revisions.parse_roll_back),
    _route(Where.LEADER, "POST", "/swarm-agent/services/{id}/pause", revisions.parse_pause),
    _route(Where.LEADER, "POST", "/swarm-agent/services/{id}/registry-auth", revisions.parse_registry_auth),
    _dry_run("POST", "/swarm-agent/services/{id}/registry-auth", revisions.parse_registry_auth),
    _route(Where.LEADER, "POST", "/swarm-agent/services/{id}/retry", revisions.parse_retry),
    _route(Where.LEADER, "POST", "/swarm-agent/services/{id}/run", revisions.parse_run),
    _route(Where.LEADER, "GET", "/swarm-agent/services/{id}/why", explain.parse_why),
    _route(Where.MANAGER, "GET", "/swarm-agent/progress", progress.of_services),
    _route(Where.NODE, "POST", "/swarm-agent/compose", stacks.read),
    _route(Where.MANAGER, "GET", "/swarm-agent/stacks", stacks.list_),
    _route(Where.MANAGER, "GET", "/swarm-agent/stacks/{id}", stacks.inspect),
    _route(Where.MANAGER, "GET", "/swarm-agent/stacks/{id}/compose", stacks.export),
    _route(Where.LEADER, "POST", "/swarm-agent/stacks/{id}/plan", stacks.parse_plan),
    _route(Where.LEADER, "POST", "/swarm-agent/stacks/{id}/deploy", stacks.parse_deploy),
    _route(Where.LEADER, "POST", "/swarm-agent/stacks/{id}/rollback", stacks.parse_rollback),
    _route(Where.LEADER, "DELETE", "/swarm-agent/stacks/{id}", stacks.parse_remove),
    _route(Where.MANAGER, "GET", "/swarm-agent/identities", identities.list_),
    _route(Where.LEADER, "POST", "/swarm-agent/identities/{id}", identities.parse_set),
    _dry_run("POST", "/swarm-agent/identities/{id}", identities.parse_set),
    _route(Where.LEADER, "DELETE", "/swarm-agent/identities/{id}", identities.parse_remove),
    _dry_run("DELETE", "/swarm-agent/identities/{id}", identities.parse_remove),
    _route(Where.LEADER, "POST", "/swarm-agent/identities/{id}/revoke", identities.parse_revoke),
    _route(Where.MANAGER, "POST", "/swarm-agent/identities/{id}/certificates", identities.issue),
    _route(Where.MANAGER, "GET", "/swarm-agent/images", images.list_),
    _route(Where.MANAGER, "POST", "/swarm-agent/images", images.commit),
    _route(Where.MANAGER, "POST", "/swarm-agent/images/missing", images.find_missing),
    _route(Where.MANAGER, "GET", "/swarm-agent/images/blobs/{id}", images.get_blob),
    _route(Where.MANAGER, "PUT", "/swarm-agent/images/blobs/{id}", images.put_blob),
    _route(Where.LEADER, "DELETE", "/swarm-agent/images/{id}", images.parse_remove),
    _route(Where.MANAGER, "GET", "/swarm-agent/logins", logins.list_),
    _route(Where.LEADER, "POST", "/swarm-agent/logins", logins.parse_set),
    _route(Where.LEADER, "DELETE", "/swarm-agent/logins/{id}", logins.parse_remove),
    _route(Where.MANAGER, "GET", "/swarm-agent/policies", policies.list_),
    _route(Where.LEADER, "POST", "/swarm-agent/policies", policies.parse_set),
    _dry_run("POST", "/swarm-agent/policies", policies.parse_set),
    _route(Where.MANAGER, "GET", "/swarm-agent/volumes", volumes.list_),
    _route(Where.MANAGER, "GET", "/swarm-agent/volumes/{id}", volumes.inspect),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/use", volumes.parse_use),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/accept", volumes.parse_accept),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/move", volume_operations.parse_move),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/failover", volume_operations.parse_failover),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/backup", volume_operations.parse_backup),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/verify", volume_operations.parse_verify),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/rekey", volume_operations.parse_rekey),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/restore", volume_operations.parse_restore),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/prune", volume_operations.parse_prune),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/remove", volume_operations.parse_remove),
    _route(Where.LEADER, "POST", "/swarm-agent/volumes/{id}/cancel", volume_operations.parse_cancel),
    _route(Where.LEADER, "GET", "/swarm-agent/volumes/{id}/backups", volume_operations.parse_list_backups),
    _route(Where.MANAGER, "GET", "/swarm-agent/volumes/{id}/backups/files", backup_files.list_files),
    _route(Where.MANAGER, "GET", "/swarm-agent/volumes/{id}/backups/content", backup_files.get_file),
    _route(Where.MANAGER, "GET", "/swarm-agent/audit", audit.list_),
    _route(Where.LEADER, "GET", "/swarm-agent/doctor", explain.parse_doctor),
    _route(Where.MANAGER, "GET", "/swarm-agent/findings", explain.list_findings),
    _route(Where.LEADER, "GET", "/swarm-agent/ports/{id}/trace", explain.parse_trace),
    _route(Where.MANAGER, "GET", "/swarm-agent/mutes", mutes.list_),
    _route(Where.LEADER, "POST", "/swarm-agent/mutes", mutes.parse_mute),
    _route(Where.LEADER, "DELETE", "/swarm-agent/mutes/{id}", mutes.parse_unmute),
    _route(Where.MANAGER, "GET", "/swarm-agent/routes", certificates.list_routes),
    _route(Where.MANAGER, "GET", "/swarm-agent/certificates", certificates.inspect),
    _route(Where.LEADER, "POST", "/swarm-agent/certificates/{id}/renew", certificates.parse_renew),
    _route(Where.LEADER, "POST", "/swarm-agent/acme", certificates.parse_configure),
    _dry_run("POST", "/swarm-agent/acme", certificates.parse_configure),
    _route(Where.MANAGER, "GET", "/swarm-agent/notifications", notifications.inspect),
    _route(Where.LEADER, "POST", "/swarm-agent/notifications", notifications.parse_configure),
    _dry_run("POST", "/swarm-agent/notifications", notifications.parse_configure),
    _route(Where.LEADER, "POST", "/swarm-agent/notifications/test", notifications.parse_test),
    _route(Where.LEADER, "POST", "/swarm-agent/notifications/silences", notifications.parse_silence),
    _route(Where.MANAGER, "GET", "/swarm-agent/what-if", what_if.ask),
    _route(Where.MANAGER, "GET", "/swarm-agent/stats", stats.get_stats),
    _route(Where.MANAGER, "GET", "/swarm-agent/stats/history", stats.get_history),
    _route(Where.MANAGER, "GET", "/swarm-agent/overview", _defer("serving", "overview_facts")),
    _route(Where.MANAGER, "GET", "/swarm-agent/plot", _defer("dashboard_pages", "plot_of_swarm")),
    _route(
        Where.MANAGER, "GET", "/swarm-agent/services/{id}/plot", _defer("dashboard_pages", "plot_of_update")
    ),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/", _defer("dashboard_pages", "overview")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/nodes", _defer("dashboard_pages", "nodes")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/services", _defer("dashboard_pages", "services")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/services/{id}", _defer("dashboard_pages", "service")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/tasks/{id}", _defer("dashboard_pages", "task")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/logs/{id}", _defer("log_pages", "logs")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/logs/{id}/lines", _defer("log_pages", "log_lines")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/stacks", _defer("dashboard_pages", "all_stacks")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/routes", _defer("route_page", "routes")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/volumes", _defer("volume_page", "volumes")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/network", _defer("dashboard_pages", "network")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/managers", _defer("dashboard_pages", "managers")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/what-if", _defer("dashboard_pages", "losses")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/time", _defer("dashboard_pages", "time")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/plan", _defer("dashboard_actions", "show_plan")),
    _route(Where.NODE, "POST", "/swarm-agent/dashboard/do", _defer("dashboard_actions", "carry_out")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/assets/{id}", _defer("serving", "asset")),
    _route(Where.NODE, "GET", "/swarm-agent/dashboard/events", _defer("serving", "events")),
    _route(Where.MANAGER, "GET", "/swarm-agent/nodes/{id}/drain", explain.why_node),
    _route(Where.MANAGER, "GET", "/swarm-agent/tasks/{id}/history", explain.task_history),
    _route(Where.MANAGER, "GET", "/swarm-agent/tasks/{id}/story", explain.task_story),
    _dry_run("POST", "/swarm/update", swarm.parse_update),
    _dry_run("POST", "/nodes/{id}/update", nodes.parse_update),
    _dry_run("DELETE", "/nodes/{id}", nodes.parse_remove),
    _dry_run("POST", "/services/create", services.parse_create),
    _dry_run("POST", "/services/{id}/update", services.parse_update),
    _dry_run("DELETE", "/services/{id}", services.parse_remove),
    _dry_run("POST", "/networks/create", networks.parse_create),
    _dry_run("DELETE", "/networks/{id}", networks.parse_remove),
    _dry_run("DELETE", "/swarm-agent/stacks/{id}", stacks.parse_remove),
    _route(Where.MANAGER, "POST", "/swarm-agent/tasks/{id}/exec", task_exec.create),
    _route(Where.MANAGER, "POST", "/swarm-agent/tasks/{id}/exec/{exec}/start", task_exec.start),
    _route(Where.MANAGER, "POST", "/swarm-agent/tasks/{id}/exec/{exec}/resize", task_exec.resize),
    _route(Where.MANAGER, "GET", "/swarm-agent/tasks/{id}/exec/{exec}/json", task_exec.inspect),
    _route(Where.MANAGER, "GET", "/swarm-agent/nodes/{id}/engine/info", node_engine.get_info),
    _route(Where.MANAGER, "GET", "/swarm-agent/nodes/{id}/engine/containers", node_engine.list_containers),
    _route(Where.MANAGER, "GET", "/swarm-agent/nodes/{id}/engine/networks", node_engine.list_networks),
    _route(Where.MANAGER, "POST", "/swarm-agent/nodes/{id}/engine/leave", node_engine.leave),
    _route(Where.MANAGER, "POST", "/swarm-agent/nodes/{id}/engine/secret-reader", node_engine.load_reader),
    _route(
        Where.MANAGER, "DELETE", "/swarm-agent/nodes/{id}/engine/secret-reader", node_engine.remove_reader
    ),
    _route(
        Where.MANAGER,
        "POST",
        "/swarm-agent/nodes/{id}/engine/secret-reader/attach",
        node_engine.attach_reader,
    ),
)
_BY_METHOD = {method: [r for r in ROUTES if r.method == method] for method in {r.method for r in ROUTES}}


def find_route(
    method: str, path: str, among: tuple[ApiRoute, ...] = ()
) -> tuple[ApiRoute, dict[str, str]] | None:
    """``among``: other routes than ``ROUTES``."""
    for route in among or _BY_METHOD.get(method, ()):
        match = route.pattern.fullmatch(path)
        if match is not None and route.method == method:
            return route, {k: unquote(v) for k, v in match.groupdict().items()}
    return None
