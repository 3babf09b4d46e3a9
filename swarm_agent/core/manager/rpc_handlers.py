"""The RPC methods that a manager offers to nodes and other managers, and who may call them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TypeVar

import msgspec

from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.ca.join_server import Issued, ReissueRequest
from swarm_agent.core.discovery.publisher import SnapshotPublisher
from swarm_agent.core.manager.certificate_issuer import CertificateIssuer
from swarm_agent.core.manager.log_broker import LogBroker
from swarm_agent.core.manager.node_tunnels import NodeTunnels
from swarm_agent.core.manager.replica import Replica
from swarm_agent.core.manager.role_manager import admit, let_go
from swarm_agent.core.objects.commands import AttachContainer, DetachContainer
from swarm_agent.core.objects.errors import NotLeading, PermissionDenied
from swarm_agent.core.rpc.grpc import Method, Redirect
from swarm_agent.core.rpc.messages import (
    CommandReply,
    DiscoveryQuery,
    DiscoveryResponse,
    Down,
    ForNode,
    IssueFor,
    JoinRaft,
    Leave,
    LeaveRaft,
    LogPiece,
    ManagersHealth,
    Members,
    Nothing,
    Order,
    Renew,
    Told,
    TunnelPiece,
    Up,
    UsageQuery,
    UsageResponse,
)
from swarm_agent.core.store import Group, Put
from swarm_agent.core.system.waiting import cancel_tasks

LET_GO_S = 10.0

Execute = Callable[[Order], Awaitable[CommandReply]]


T = TypeVar("T")


async def _next(stream: AsyncIterator[T]) -> T | None:
    return await anext(stream, None)


class RpcHandlers:
    """``execute`` carries out, on the leader, the commands of clients that are connected to other managers."""

    def __init__(
        self,
        replica: Replica,
        authority: CertificateIssuer,
        logs: LogBroker,
        tunnels: NodeTunnels,
        execute: Execute,
    ) -> None:
        self._replica = replica
        self._log_broker = logs
        self._tunnels = tunnels
        self._authority = authority
        self._execute_here = execute
        self._publisher: SnapshotPublisher | None = None
        self._open: dict[asyncio.Event, tuple[Subject, Method]] = {}  # open streams; the event ends one

    def methods(self) -> list[Method]:
        return [
            Method("Session", True, True, True, self._session),
            Method("Logs", True, False, True, self._logs),
            Method("Tunnel", True, True, True, self._tunnel),
            Method("AskNode", False, False, False, self._ask_node),
            Method("Execute", False, False, False, self._execute),
            Method("Attach", False, False, True, self._attach),
            Method("Health", False, False, False, self._health),
            Method("Usage", False, False, False, self._query_usage),
            Method("Discovery", False, False, True, self._query_discovery),
            Method("JoinRaft", False, False, False, self._join_raft),
            Method("LeaveRaft", False, False, False, self._leave_raft),
            Method("Renew", False, False, True, self._renew),
            Method("Issue", False, False, False, self._issue_for),
            Method("Reissue", False, False, False, self._reissue_for),
            Method("Leave", False, False, True, self._leave),
        ]

    def allow(self, caller: Subject, method: Method) -> None:
        """The second check of every call, after the certificate: the node table."""
        self._replica.access.admit_call(caller, workers=method.workers)

    def admit_again(self) -> None:
        """End the streams of callers that have lost their access. Sessions end in the dispatcher when their node is removed."""
        for revoked, (caller, method) in list(self._open.items()):
            try:
                self.allow(caller, method)
            except PermissionDenied:
                revoked.set()

    async def _while_allowed(
        self, caller: Subject, method: Method, stream: AsyncIterator[T]
    ) -> AsyncIterator[T]:
        revoked = asyncio.Event()
        self._open[revoked] = (caller, method)
        over = asyncio.ensure_future(revoked.wait())
        coming: asyncio.Future[T | None] | None = None
        try:
            while True:
                coming = asyncio.ensure_future(_next(stream))
                await asyncio.wait({coming, over}, return_when=asyncio.FIRST_COMPLETED)
                if over.done():
                    raise PermissionDenied(
                        f"Permission denied: node {caller.node_id} may no longer call this method"
                    )
                piece = coming.result()
                if piece is None:
                    return
                yield piece
        finally:
            del self._open[revoked]
            ending = [future for future in (over, coming) if future is not None]
            await cancel_tasks(ending)

    async def _logs(self, caller: Subject, pieces: AsyncIterator[LogPiece]) -> Nothing:
        method = Method("Logs", True, False, True, self._logs)
        return await self._log_broker.serve(caller, self._while_allowed(caller, method, pieces))

    async def _tunnel(
        self, caller: Subject, pieces: AsyncIterator[TunnelPiece]
    ) -> AsyncIterator[TunnelPiece]:
        method = Method("Tunnel", True, True, True, self._tunnel)
        async for piece in self._tunnels.serve(caller, self._while_allowed(caller, method, pieces)):
            yield piece

    async def _ask_node(self, caller: Subject, request: ForNode) -> Told:  # noqa: ARG002 - managers only
        return Told(self._replica.must_lead().dispatcher.tell(request.node_id, request.wanted))

    async def _session(self, caller: Subject, requests: AsyncIterator[Up]) -> AsyncIterator[Down]:
        self._replica.must_lead()
        # a deposed leader that does not know it yet would send outdated assignments
        await self._replica.read_barrier()
        leadership = self._replica.must_lead()
        async for message in leadership.dispatcher.session(caller.node_id, requests, ""):
            yield message

    async def _execute(self, caller: Subject, order: Order) -> CommandReply:  # noqa: ARG002 - managers only
        self._replica.must_lead()
        try:
            return await self._execute_here(order)
        except NotLeading as err:
            raise Redirect("") from err  # leadership was lost meanwhile: the caller looks for the new leader

    async def _attach(self, caller: Subject, command: AttachContainer | DetachContainer) -> CommandReply:
        """What a node asks for its own containers. A worker may ask for no others, and carry out no other commands."""
        self._replica.must_lead()
        if command.node != caller.node_id:
            raise PermissionDenied(
                f"Permission denied: node {caller.node_id} asks for a container of another node"
            )
        return await self._execute_here(Order(command, f"node {caller.node_id}"))

    async def _health(self, caller: Subject, request: Nothing) -> ManagersHealth:  # noqa: ARG002 - managers only
        self._replica.must_lead()
        return ManagersHealth(self._replica.health())

    async def _query_usage(self, caller: Subject, query: UsageQuery) -> UsageResponse:  # noqa: ARG002 - managers only
        return self._replica.must_lead().dispatcher.query_usage(query)

    async def _query_discovery(self, caller: Subject, query: DiscoveryQuery) -> DiscoveryResponse:
        self._replica.must_lead()
        await self._replica.read_barrier()  # a deposed leader would replace the node's data with older data
        self._publisher = self._publisher or SnapshotPublisher(self._replica.store, self._replica.health)
        return await self._publisher.serve(caller.node_id, query)

    async def _join_raft(self, caller: Subject, request: JoinRaft) -> Members:
        self._replica.must_lead()
        assert self._replica.raft is not None
        await admit(self._replica.raft, self._replica.store, self._replica.propose, caller.node_id, request)
        members = tuple((m.raft_id, m.node_id, m.addr) for m in self._replica.status.members)
        return Members(members, self._replica.settings.cluster_id)

    async def _leave_raft(self, caller: Subject, request: LeaveRaft) -> Nothing:
        """Once this returns, a majority works without the caller's log, and so has everything that was acknowledged."""
        self._replica.must_lead()
        assert self._replica.raft is not None
        await let_go(self._replica.raft, caller.node_id, request.raft_id)
        await self._replica.read_barrier()
        return Nothing()

    async def _renew(self, caller: Subject, request: Renew) -> Issued:
        self._replica.must_lead()
        return await self._authority.renew(caller, request.csr)

    async def _issue_for(self, caller: Subject, request: IssueFor) -> Issued:  # noqa: ARG002 - managers only
        self._replica.must_lead()
        return await self._authority.issue(request.request)

    async def _reissue_for(self, caller: Subject, request: ReissueRequest) -> Issued:  # noqa: ARG002 - managers only
        self._replica.must_lead()
        return await self._authority.reissue(request)

    async def _leave(self, caller: Subject, request: Leave) -> Nothing:  # noqa: ARG002
        """A node leaves for good. A manager is demoted first, so that it no longer counts towards the majority."""
        self._replica.must_lead()
        while True:
            node = self._replica.store.nodes.get(caller.node_id)
            if node is None:
                return Nothing()
            changed = msgspec.structs.replace(node, spec=msgspec.structs.replace(node.spec, role="worker"))
            if changed == node:
                break
            if (
                await self._replica.propose((Group(f"node/{node.id}", (Put(changed, node.version),)),))
            ).accepted[0]:
                break
        replica = self._replica
        await replica.wait_until(
            lambda: not replica.has_member(caller.node_id) and replica.status.is_confirmed,
            LET_GO_S,
            "for the manager to be removed from Raft",
        )
        return Nothing()
