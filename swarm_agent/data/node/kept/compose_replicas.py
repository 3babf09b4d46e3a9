"""Reports the Compose containers that have anonymous volumes, so that their successors start on this node."""

from __future__ import annotations

import asyncio
import logging

from msgspec.structs import replace

from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.kept_volumes import ANONYMOUS_NAME
from swarm_agent.core.objects.stored.records import NodeDescription
from swarm_agent.core.system.supervision import LoopFunction
from swarm_agent.data.node.kept.inheritance import list_compose_replicas

log = logging.getLogger(__name__)


class NodeComposeReplicas(NodePart):
    """Adds the replicas that Compose containers have data for to the node's description."""

    def __init__(self, member: LocalMember) -> None:
        self._engine, self._on_change = member.context.engine, member.describer.report_change
        self._due = asyncio.Event()
        self._replicas: tuple[str, ...] = ()

    def list_loops(self) -> dict[str, LoopFunction]:
        return {"Compose containers": self._watch}

    def describe(self, description: NodeDescription) -> NodeDescription:
        if self._replicas or any(map(ANONYMOUS_NAME.fullmatch, description.volumes)):
            self._due.set()
        return description

    def handle_outside_event(self, event: Json) -> None:
        if "com.docker.compose.project" in ((event.get("Actor") or {}).get("Attributes") or {}):
            self._due.set()

    def add_status(self, description: NodeDescription) -> NodeDescription:
        return replace(description, compose_replicas=self._replicas)

    async def _watch(self) -> None:
        while True:
            await self._due.wait()
            self._due.clear()
            try:
                self._replicas = await list_compose_replicas(self._engine)
            except SwarmError as error:
                log.warning("cannot list the containers of Compose projects: %s", error)
            self._on_change()
