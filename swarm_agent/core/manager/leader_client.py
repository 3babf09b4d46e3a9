"""What a manager asks of the leader, which may be this manager itself."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from swarm_agent.core.ca import ca
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.join_server import Issued, IssueRequest, ReissueRequest
from swarm_agent.core.manager.certificate_issuer import CertificateIssuer
from swarm_agent.core.manager.replica import LEADER_WAIT_S, Replica
from swarm_agent.core.manager.rpc_handlers import Execute
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import (
    NodeRemoved,
    NoLeader,
    NotLeading,
    SwarmError,
    Unavailable,
    UserError,
)
from swarm_agent.core.rpc.grpc import Call, Client, NotTaken, Redirect, Rpc
from swarm_agent.core.rpc.messages import (
    CommandReply,
    ForNode,
    IssueFor,
    LogsWanted,
    ManagerHealth,
    ManagersHealth,
    Nothing,
    Order,
    Told,
    TunnelWanted,
    UsageQuery,
    UsageResponse,
)
from swarm_agent.core.system import slowness


async def _read_reply(call: Call) -> CommandReply:
    try:
        await call.connected()
        reply: CommandReply = await call.read()
    except (Redirect, NotTaken, UserError, NoLeader):  # the command has not begun
        raise
    except SwarmError as err:
        raise Unavailable(f"the leader has not responded, so the outcome is unknown: {err}").with_cause(
            Cause.OUTCOME_UNKNOWN
        ) from err
    return reply


class LeaderClient:
    """Implements ``join_server.Authority``. ``execute`` carries out commands while this manager leads."""

    def __init__(
        self,
        replica: Replica,
        identity: Callable[[], NodeIdentity],
        rpc: Rpc,
        issuer: CertificateIssuer,
        execute: Execute,
    ) -> None:
        self._replica = replica
        self._rpc = rpc
        self._issuer = issuer
        self._identity = identity
        self._execute = execute
        self._clients: dict[str, Client] = {}  # by address

    async def addr(self) -> str:
        """The leader's RPC address. Waits for a short election; raises NoLeader if there is no leader after that."""
        if not (addr := self._known_addr()):
            await self._replica.holds(lambda: bool(self._known_addr()), LEADER_WAIT_S)
            addr = self._known_addr()
        if not addr:
            raise NoLeader
        return addr

    def _known_addr(self) -> str:
        """The known leader's address; "" if there is none, or if it is this manager and cannot make decisions yet."""
        replica = self._replica
        leader = replica.status.leader
        if leader is None or (leader.raft_id == replica.settings.raft_id and not replica.is_leader):
            return ""
        return leader.addr

    async def client(self) -> Client:
        addr = await self.addr()
        client = self._clients.get(addr)
        if client is None:
            client = self._clients[addr] = self._rpc.client(addr, self._identity())
        return client

    async def unary(self, name: str, request: Any) -> Any:
        return await (await self.client()).unary(name, request)

    def _require_valid_root(self) -> None:
        """Raise Unavailable if this manager cannot connect to the leader because the root CA has expired."""
        replica = self._replica
        leader = replica.status.leader
        node = replica.store.nodes.get(leader.node_id) if leader is not None else None
        if node is not None and 0 < ca.read_root_expiry(replica.store.cluster) <= replica.now():
            raise Unavailable(
                "this manager cannot connect to the leader, because the swarm's root CA has expired: run "
                f"docker swarm ca --rotate on the leader, {node.description.hostname} ({node.status.addr})"
            )

    async def ask_node(self, node_id: str, wanted: LogsWanted | TunnelWanted) -> bool:
        """Have the leader pass a request on to a node; returns whether the node has a session with it."""
        leadership = self._replica.leadership
        if leadership is not None:
            return leadership.dispatcher.tell(node_id, wanted)
        told: Told = await self.unary("AskNode", ForNode(node_id, wanted))
        return told.reached

    async def execute(self, order: Order) -> CommandReply:
        """Have the leader carry out a command; returns its reply.

        Until a leader accepts the command, it is offered again, to whichever manager leads by then. Only the client can repeat it after that,
        so a lost reply has the cause ``OUTCOME_UNKNOWN``.
        """
        deadline = asyncio.get_running_loop().time() + LEADER_WAIT_S * slowness.get_factor()
        while True:
            try:
                if await self.addr() == self._replica.settings.rpc_addr:
                    return await self._execute(order)
                call = (await self.client()).download("Execute", order)
                return await _read_reply(call)
            except (Redirect, NotTaken, NotLeading):
                if asyncio.get_running_loop().time() > deadline:
                    self._require_valid_root()
                    raise
                await asyncio.sleep(0.02)

    async def health(self) -> dict[str, ManagerHealth]:
        """``Replica.health`` as the leader sees it, or as this manager does if the leader cannot be asked."""
        replica = self._replica
        if replica.is_leader or replica.status.leader is None:
            return replica.health()
        try:
            answer: ManagersHealth = await self.unary("Health", Nothing())
        except SwarmError:
            return replica.health()
        return answer.managers

    async def query_usage(self, query: UsageQuery) -> UsageResponse:
        """Raises Unavailable if the leader cannot be asked."""
        replica = self._replica
        if replica.leadership is not None:
            return replica.leadership.dispatcher.query_usage(query)
        if replica.status.leader is None:
            raise Unavailable("resource usage is unavailable: the swarm has no leader")
        try:
            response: UsageResponse = await self.unary("Usage", query)
        except (Redirect, NotTaken) as err:
            raise Unavailable("resource usage is unavailable while the leader changes: try again") from err
        return response

    async def issue(self, request: IssueRequest) -> Issued:
        """Issue a certificate for the join server: here if this manager leads, else through the leader."""
        if self._replica.is_leader:
            return await self._issuer.issue(request)
        issued: Issued = await self.unary("Issue", IssueFor(request))
        return issued

    async def reissue(self, request: ReissueRequest) -> Issued:
        """Likewise for a member that proves who it is."""
        if self._replica.is_leader:
            return await self._issuer.reissue(request)
        try:
            issued: Issued = await self.unary("Reissue", request)
        except NodeRemoved as err:
            if ca.subject_of(request.cert).node_id in str(err):
                raise
            raise Unavailable("this manager was removed from the swarm: ask another one") from err
        return issued

    def root(self) -> bytes:
        """The certificate of the root that join tokens are made for."""
        cluster = self._replica.store.cluster
        return cluster.root_ca.cert if cluster is not None else self._identity().root

    def certificate_renewed(self) -> None:
        """Connect again for the next call: a channel that reconnects years later would still present the old certificate. Calls in progress
        keep their connection."""
        self._clients.clear()

    async def close(self) -> None:
        for client in self._clients.values():
            await client.close()
        self._clients.clear()
