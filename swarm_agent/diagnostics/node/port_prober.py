"""Takes this node's steps in the probe of a new host's ports, so that Ansible need not log in to it."""

from __future__ import annotations

import json
import logging
from collections.abc import Awaitable, Callable

from swarm_agent.core.node.extensions import NodePart, PartOrder
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.examination import Examination
from swarm_agent.core.rpc.messages import Examined, PortProbeWanted
from swarm_agent.core.system import one_shot

log = logging.getLogger(__name__)
STEP_TIMEOUT_S = 25.0
REPORT_TIMEOUT_S = 5.0

TakeProbeStep = Callable[[bytes], Awaitable[bytes]]


async def take_probe_step(job: bytes) -> bytes:
    """A process of its own enters a namespace to send, and stays behind to observe."""
    return await one_shot.run_module("swarm_agent.shared.port_probe.steps", job, STEP_TIMEOUT_S, "the probe")


class PortProber(NodePart):
    def __init__(self, member: LocalMember, take_step: TakeProbeStep) -> None:
        self._member, self._take_step = member, take_step

    def handle_order(self, order: PartOrder, /) -> None:
        if isinstance(order, PortProbeWanted):
            self._member.supervisor.spawn(self._respond(order), "port probe")

    async def _respond(self, wanted: PortProbeWanted) -> None:
        try:
            result = (await self._take_step(wanted.job.encode())).decode(errors="replace")
        except one_shot.ProcessFailed as error:
            result = json.dumps({"error": str(error)})
        try:
            report = Examined(wanted.request_id, Examination(probe=result))
            await self._member.leader.ask("Examined", report, REPORT_TIMEOUT_S)
        except SwarmError as error:
            log.info("cannot send the result of a port probe to the leader: %s", error)
