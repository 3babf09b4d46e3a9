"""The API routes of findings, statistics, notifications and the dashboard."""

from __future__ import annotations

import asyncio
import functools
import importlib
from types import ModuleType
from typing import Any

from swarm_agent.core.api.routing import (
    ADMIN,
    DEPLOYER,
    LEADER,
    MANAGER,
    NODE,
    VIEWER,
    VIEWER_OF_ALL,
    ManagerModule,
    RouteHandler,
    route,
)


class DashboardModule:
    """Stands for a module of handlers that is imported on first use: most nodes never serve a page."""

    def __init__(self, name: str) -> None:
        self._name = f"swarm_agent.{name}"
        self._module: ModuleType | None = None

    def __getattr__(self, function: str) -> RouteHandler:
        return functools.partial(self._serve, function)

    async def _serve(self, function: str, *arguments: Any, **ids: str) -> Any:
        if self._module is None:
            self._module = await asyncio.to_thread(importlib.import_module, self._name)
        return await getattr(self._module, function)(*arguments, **ids)


diagnostic_views = ManagerModule("diagnostics.api.diagnostic_views")
explain = ManagerModule("diagnostics.api.explain")
mutes = ManagerModule("diagnostics.api.mutes")
port_probes = ManagerModule("diagnostics.api.port_probes")
notification_views = ManagerModule("diagnostics.api.notification_views")
notifications = ManagerModule("diagnostics.api.notifications")
overview = ManagerModule("diagnostics.views.overview")
stats = ManagerModule("diagnostics.api.stats")
swarm_stats = ManagerModule("diagnostics.views.stats")
what_if = ManagerModule("diagnostics.api.what_if")
what_if_model = ManagerModule("diagnostics.findings.what_if")
actions = DashboardModule("diagnostics.api.dashboard.dashboard_actions")
log_pages = DashboardModule("diagnostics.api.dashboard.log_pages")
pages = DashboardModule("diagnostics.api.dashboard.dashboard_pages")
route_page = DashboardModule("diagnostics.api.dashboard.route_page")
serving = DashboardModule("diagnostics.api.dashboard.serving")
stack_page = DashboardModule("diagnostics.api.dashboard.stack_page")
volume_page = DashboardModule("diagnostics.api.dashboard.volume_page")

ROUTES = (
    route(LEADER, VIEWER, "GET /swarm-agent/services/{id}/why", explain.parse_why,
          "Explain why a service is not in its desired state", diagnostic_views.ExplainedView),
    route(LEADER, ADMIN, "GET /swarm-agent/doctor", explain.parse_doctor,
          "Run diagnostics on all nodes", diagnostic_views.DiagnosisView),
    route(MANAGER, VIEWER, "GET /swarm-agent/findings", explain.list_findings,
          "List the current findings", diagnostic_views.FindingsView),
    route(LEADER, ADMIN, "GET /swarm-agent/ports/{id}/trace", explain.parse_trace,
          "Trace a request to a published port", [diagnostic_views.HopView], query=("client", "protocol")),
    route(LEADER, ADMIN, "POST /swarm-agent/port-probes", port_probes.parse_probe,
          "Have nodes probe the ports of a new host; for the collection only", port_probes.PortProbeView,
          takes=port_probes.PortProbeRequest),
    route(MANAGER, VIEWER_OF_ALL, "GET /swarm-agent/mutes", mutes.list_,
          "List muted findings", [diagnostic_views.MuteView]),
    route(LEADER, ADMIN, "POST /swarm-agent/mutes", mutes.parse_mute,
          "Mute findings of a code; For is in nanoseconds", [diagnostic_views.MuteView],
          takes=mutes.MuteRequest),
    route(LEADER, ADMIN, "DELETE /swarm-agent/mutes/{id}", mutes.parse_unmute,
          "Unmute findings of a code", query=("node", "service"), status=204),
    route(MANAGER, ADMIN, "GET /swarm-agent/notifications", notifications.inspect,
          "List receivers without their URLs, silences and reported problems",
          notification_views.NotificationsView),
    route(LEADER, ADMIN, "POST /swarm-agent/notifications", notifications.parse_configure,
          "Set or remove receivers and the heartbeat URL", notification_views.NotificationsChangedView,
          takes=notifications.NotificationsRequest, dry_run=True),
    route(LEADER, ADMIN, "POST /swarm-agent/notifications/test", notifications.parse_test,
          "Send a test message", [notification_views.NotificationTestView],
          takes=notifications.NotificationTestRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/notifications/silences", notifications.parse_silence,
          "Start or end a silence", [notification_views.SilenceView], takes=notifications.SilenceRequest),
    route(MANAGER, VIEWER_OF_ALL, "GET /swarm-agent/what-if", what_if.ask,
          "Simulate losing or adding nodes", [what_if_model.Outcome],
          query=("lose", "add", "each", "pairs", "drain", "activate")),
    route(MANAGER, VIEWER, "GET /swarm-agent/stats", stats.get_stats,
          "Get resource usage by node, service and task", swarm_stats.SwarmStats,
          query=("service", "node", "tasks")),
    route(MANAGER, VIEWER, "GET /swarm-agent/stats/history", stats.get_history,
          "Get the last hour's CPU and memory usage, by id", stats.UsageHistory, query=("ids",)),
    route(MANAGER, VIEWER, "GET /swarm-agent/overview", serving.overview_facts,
          "Get a summary of nodes, services and problems", overview.SwarmFacts),
    route(MANAGER, VIEWER_OF_ALL, "GET /swarm-agent/plot", pages.plot_of_swarm,
          "Plot the last day's task states, or commit latency", "image/svg+xml", query=("of",)),
    route(MANAGER, VIEWER, "GET /swarm-agent/services/{id}/plot", pages.plot_of_update,
          "Plot a service's last update by slot", "image/svg+xml"),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/", pages.overview,
          "Dashboard: overview, or a section of the manual", "text/html", query=("help",)),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/nodes", pages.nodes,
          "Dashboard: nodes", "text/html", query=("q", "node")),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/routes", route_page.routes,
          "Dashboard: HTTPS routes", "text/html"),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/services", pages.services,
          "Dashboard: services", "text/html", query=("q", "sort")),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/services/{id}", pages.service,
          "Dashboard: one service", "text/html"),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/tasks/{id}", pages.task,
          "Dashboard: one task", "text/html"),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/logs/{id}", log_pages.logs,
          "Dashboard: the logs of a service or a task", "text/html"),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/logs/{id}/lines", log_pages.log_lines,
          "Dashboard: follow logs as server-sent events", "text/event-stream"),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/stacks", stack_page.show_stacks,
          "Dashboard: stacks, or one with its history", "text/html", query=("stack",)),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/volumes", volume_page.volumes,
          "Dashboard: volumes", "text/html"),
    route(NODE, ADMIN, "GET /swarm-agent/dashboard/network", pages.network,
          "Dashboard: networks and latency; runs diagnostics", "text/html"),
    route(NODE, VIEWER_OF_ALL, "GET /swarm-agent/dashboard/managers", pages.managers,
          "Dashboard: managers", "text/html"),
    route(NODE, VIEWER_OF_ALL, "GET /swarm-agent/dashboard/what-if", pages.losses,
          "Dashboard: simulated node failures", "text/html"),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/time", pages.time,
          "Dashboard: history of the last day", "text/html", query=("at", "minutes")),
    route(NODE, DEPLOYER, "GET /swarm-agent/dashboard/plan", actions.show_plan,
          "Dashboard: preview an action", "text/html",
          query=("do", "service", "node", "replicas", "stack", "to", "key")),
    route(NODE, DEPLOYER, "POST /swarm-agent/dashboard/do", actions.carry_out,
          "Dashboard: apply an action", takes="application/x-www-form-urlencoded", status=303),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/assets/{id}", serving.asset,
          "Dashboard: static assets", "text/plain"),
    route(NODE, VIEWER, "GET /swarm-agent/dashboard/events", serving.events,
          "Dashboard: state index changes as server-sent events", "text/event-stream"),
    route(MANAGER, VIEWER_OF_ALL, "GET /swarm-agent/nodes/{id}/drain", explain.why_node,
          "List a draining node's remaining tasks and what blocks them", diagnostic_views.DrainView),
    route(MANAGER, VIEWER, "GET /swarm-agent/tasks/{id}/history", explain.task_history,
          "List the tasks of the same slot, oldest first", [diagnostic_views.PastTaskView]),
)  # fmt: skip
