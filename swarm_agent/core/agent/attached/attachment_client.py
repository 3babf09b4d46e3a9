"""Changes this node's attachments at the leader, and waits until the host's network has the result."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

import msgspec

from swarm_agent.core.network.model.contract import Endpoint, LocalNetwork, NetworkView, Overlay
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import AttachContainer, DetachContainer, WantedNetwork
from swarm_agent.core.objects.errors import UNDECODABLE, SwarmError, Unavailable
from swarm_agent.core.objects.stored.records import Attachment, AttachmentState
from swarm_agent.core.rpc.messages import CommandReply
from swarm_agent.shared.api_errors import read_api_error

APPLY_TIMEOUT_S = 60.0  # a busy host may have to set up many overlays first
FIRST_VIEW_TIMEOUT_S = 15.0
_POLL_S = 0.02

Ask = Callable[[AttachContainer | DetachContainer], Awaitable[CommandReply]]
"""Has the leader carry out a command. Raises SwarmError if none can be asked."""
Held = dict[str, Endpoint | None]
"""An attachment's endpoints by network id; None on a local network where its address is unknown."""


class LeaderRefused(SwarmError):
    """The leader refused; the status and the text are its own."""

    code = ""

    @property
    def address_in_use(self) -> bool:
        return self.cause_code == Cause.ADDRESS_IN_USE


class AttachmentClient:
    """``view`` returns the view that was last applied. Changes raise LeaderRefused and Unavailable."""

    def __init__(self, node_id: str, ask: Ask, view: Callable[[], NetworkView | None]) -> None:
        self._node_id = node_id
        self._ask = ask
        self.view = view
        self._indexed: NetworkView | None = None
        self._held: dict[str, Held] = {}

    @property
    def held(self) -> dict[str, Held]:
        """This node's attachments by id."""
        view = self.view()
        if view is not None and view is not self._indexed:
            self._indexed = view
            self._held = {one.task_id: dict.fromkeys(one.networks) for one in view.local if one.attached}
            for endpoint in view.endpoints if self._held else ():
                if endpoint.network_id in self._held.get(endpoint.task_id, ()):
                    self._held[endpoint.task_id][endpoint.network_id] = endpoint
        return self._held

    @property
    def by_node_address(self) -> dict[str, str]:
        view = self.view()
        return {one.address: one.task_id for one in view.local if one.attached} if view else {}

    def find_network(self, wanted: str) -> Overlay | LocalNetwork | None:
        """A network of this node by id, name or id prefix."""
        view = self.view()
        known: list[Overlay | LocalNetwork] = [*view.overlays, *view.local_networks] if view else []
        found = [one for one in known if wanted in (one.network_id, one.name)]
        found = found or [one for one in known if one.network_id.startswith(wanted)]
        return found[0] if len(found) == 1 else None

    async def wait_for_view(self) -> None:
        await self._wait(lambda: self.view() is not None, FIRST_VIEW_TIMEOUT_S)

    async def update(
        self, id_: str, name: str, state: AttachmentState, networks: Iterable[WantedNetwork] = ()
    ) -> Attachment:
        """Create or update an attachment. Networks that are not listed stay as they are."""
        reply = await self._send(AttachContainer(self._node_id, name, tuple(networks), id_, state=state))
        record = msgspec.json.decode(reply.body, type=Attachment)
        await self._wait(lambda: _is_applied(record, self.held.get(id_, {})))
        return record

    async def release(self, id_: str, network_id: str = "") -> None:
        """Release the address on one network, or the whole attachment."""
        await self._send(DetachContainer(self._node_id, id_, network_id))
        await self._wait(
            lambda: network_id not in self.held.get(id_, {}) if network_id else id_ not in self.held
        )

    async def _send(self, command: AttachContainer | DetachContainer) -> CommandReply:
        reply = await self._ask(command)
        if reply.status < 400:
            return reply
        try:
            body = msgspec.json.decode(reply.body)
            text, cause = str(body["message"]), read_api_error(body)
        except (*UNDECODABLE, KeyError, TypeError):
            text, cause = reply.body.decode(errors="replace"), ""
        if reply.status == 503:
            raise Unavailable(text.rpartition(" desc = ")[2])
        refused = LeaderRefused(text).with_cause(cause)
        # docker run takes "not found" for an image that it has to pull
        refused.http_status = 400 if reply.status == 404 else reply.status
        raise refused

    async def _wait(self, done: Callable[[], bool], timeout_s: float = APPLY_TIMEOUT_S) -> None:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        while not done():
            if loop.time() > deadline:
                raise Unavailable(f"this node did not set up the container's networks within {timeout_s:g} s")
            await asyncio.sleep(_POLL_S)


def _is_applied(record: Attachment, held: Held) -> bool:
    running = record.state == "running"
    for part in record.networks:
        endpoint = held.get(part.network_id)
        if endpoint is None:
            if record.state != "reclaimable" and not (part.local and part.network_id in held):
                return False
        elif (
            endpoint.ready != running
            or endpoint.address != (part.address.partition("/")[0] or part.requested)
            or (running and (endpoint.task_name, endpoint.aliases) != (record.name, part.aliases))
        ):
            return False
    return True
