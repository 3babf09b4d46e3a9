"""Connects the reverse proxy and the readiness of routed tasks to a node."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from swarm_agent.core.network.host.port_report import Connect
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects.stored.records import Revision, Task
from swarm_agent.core.system.supervision import LoopFunction
from swarm_agent.https.access_log.stream import send_access_log
from swarm_agent.https.node.route_port import PortAccess, RoutePort
from swarm_agent.https.node.route_response import SendRequest
from swarm_agent.https.proxy.controller import ReverseProxy


class NodeRoutes(NodePart):
    def __init__(self, member: LocalMember, directory: Path, connect: Connect, send: SendRequest) -> None:
        environment = member.context.environment
        self._access = PortAccess(connect, environment.sockets, environment.forward_port, send)
        self._usage, self._session = member.workload.usage, member.session
        self.proxy = ReverseProxy(directory, member.views.ready, member.conditions.set)
        self.proxy.report_at_once = self._report_traffic
        self._usage.complete = self.proxy.add_traffic
        member.views.on_change = member.supervisor.contain("reverse proxy")(self.proxy.take)
        member.logs.send_access_log = partial(send_access_log, self.proxy.access_log)

    def _report_traffic(self) -> None:
        if self._usage.sample is not None:
            self._session.report_usage(self.proxy.add_traffic(self._usage.sample), at_once=True)

    def list_loops(self) -> dict[str, LoopFunction]:
        return {"reverse proxy": self.proxy.run}

    def create_gate(self, task: Task, revision: Revision) -> RoutePort | None:
        is_routed = revision.http_port and task.node_address
        return RoutePort(self._access, task, dict(revision.listeners)) if is_routed else None

    async def leave(self) -> None:
        await self.proxy.remove()
