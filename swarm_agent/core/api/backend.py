"""What the API needs from the daemon behind it, by responsibility.

A function asks for the least that it needs. Handlers that a viewer or deployer can reach take a ``Reader``,
commands take a ``Leader``, and only handlers for admins take the whole ``Backend``.
"""

from __future__ import annotations

import socket
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, cast

from swarm_agent.core.agent.attached.attachment_watcher import AttachmentWatcher
from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.api.cluster_events import ClusterEvents
from swarm_agent.core.ca.ca import Source
from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.spec.specs import InitRequest, JoinRequest, RecoverOptions
from swarm_agent.core.rpc.messages import (
    CommandReply,
    ContainerPort,
    ManagerHealth,
    Order,
    UsageQuery,
    UsageResponse,
)
from swarm_agent.core.store import ApplyResult, Group, Store
from swarm_agent.core.system.parts import Parts

if TYPE_CHECKING:
    from swarm_agent.core.api.leader.extensions import Admission
    from swarm_agent.core.ca.external import ExternalSigner
    from swarm_agent.core.control.controllers import Controllers
    from swarm_agent.core.extensions import Extensions
    from swarm_agent.core.manager.audit import AuditEntry
    from swarm_agent.core.manager.log_reading import LogLine, LogQuery


class RemoteManager(NamedTuple):
    node_id: str
    addr: str  # join server, ip:port


class EngineAccess(Protocol):
    """The part of ``EngineClient`` that every role has. Calls of a viewer or deployer fail with 403."""

    async def call(
        self, method: str, path: str, *, query: Any = ..., headers: Any = ..., timeout_s: Any = ...
    ) -> Any: ...


class HostMembership(Protocol):
    """Changes which swarm this host belongs to. Implemented by ``LocalNode``."""

    async def init(self, request: InitRequest) -> str: ...
    async def force_new_cluster(self, request: InitRequest) -> str:
        """Continue this node's swarm with this node as its only manager. Returns its node id."""

    async def backup(self, key: bytes) -> Iterator[bytes]:
        """An archive of the current state, in pieces."""

    async def recover(self, options: RecoverOptions, data: bytes, key: bytes) -> str:
        """Restore a cluster from an archive, with this host as its only manager. Returns its node id."""

    async def join(self, request: JoinRequest) -> tuple[str, ...]:
        """Returns warnings."""

    async def leave(self, *, force: bool) -> None: ...
    async def unlock(self, unlock_key: bytes) -> None:
        """Unlock this manager and start it. If that fails, it stays locked. Only in state ``locked``."""

    async def announce_restart(self, seconds: float) -> None:
        """Return once the leader will wait up to ``seconds`` for this node's next process."""


class ReplicaInfo(Protocol):
    @property
    def is_leader(self) -> bool: ...
    def has_member(self, node_id: str) -> bool: ...
    def has_voter(self, node_id: str) -> bool: ...

    async def wait_until(self, condition: Callable[[], bool], seconds: float, what: str) -> None:
        """Wait for a condition about Raft's members or leader. Raises Unavailable after ``seconds``."""

    def may_lose(self, node_id: str) -> bool:
        """Whether Raft keeps its quorum without this manager."""

    def now(self) -> int:
        """The controllers' time, which is ahead of ``Reader.now`` after a leader's clock was fast."""


class LocalManager(Protocol):
    """The part of ``Manager`` that commands use directly. It has no writes: those must pass admission."""

    @property
    def replica(self) -> ReplicaInfo: ...
    @property
    def parts(self) -> Parts[object]: ...


class NodeInfo(Protocol):
    """This node's place in the swarm."""

    @property
    def state(self) -> str:
        """inactive, pending, active, error or locked."""

    @property
    def error(self) -> str: ...
    @property
    def node_id(self) -> str: ...
    @property
    def node_addr(self) -> str: ...
    @property
    def role(self) -> str:
        """manager or worker, according to the node's certificate; a manager may still be unable to serve."""

    @property
    def is_manager(self) -> bool: ...
    @property
    def is_leader(self) -> bool: ...
    def remote_managers(self) -> list[RemoteManager]: ...
    async def started(self, within_s: float) -> None:
        """Wait until the member whose state is "pending" runs, or cannot start, or the time is over."""

    def leaderless_s(self) -> float:
        """For how many seconds this manager has had no leader; 0.0 while it may be just an election."""

    def cluster_events(self) -> ClusterEvents | None:
        """The events of the swarm that this node manages. They are recorded from the first call on."""


class Reader(NodeInfo, Protocol):
    """The swarm's state, as far as the caller may see it. Viewers and deployers get a ``ScopedReader``."""

    @property
    def engine(self) -> EngineAccess: ...
    @property
    def store(self) -> Store: ...
    @property
    def controllers(self) -> Controllers:
        """The leader's controllers. Raises NotLeading on any other node."""

    async def manager_health(self) -> dict[str, ManagerHealth]:
        """The managers' health by node id, as the leader sees it, or as this manager does while there is no leader."""

    def audited(self) -> list[AuditEntry]:
        """Who changed what, oldest first."""

    async def query_usage(self, query: UsageQuery) -> UsageResponse:
        """Resource usage, from the leader. Raises SwarmError."""

    async def read_barrier(self) -> None:
        """Return once the store has everything that was acknowledged before the call. Raises NotLeading or NoLeader if that is not certain."""

    async def staleness(self) -> float:
        """Like ``read_barrier``, and return 0.0. Without a leader, return for how many seconds there has been none."""

    async def ask_leader(self, order: Order) -> CommandReply:
        """Have the leader carry out a command. Raises NoLeader if nothing was done."""

    def logs(self, query: LogQuery) -> AsyncGenerator[list[LogLine], None]:
        """The lines of a service's or a task's log as they arrive."""

    def new_id(self) -> str: ...
    def now(self) -> int: ...


class Leader(Reader, Protocol):
    """What commands need to change the swarm."""

    @property
    def engine(self) -> EngineClient: ...
    @property
    def extensions(self) -> Extensions: ...
    @property
    def manager(self) -> LocalManager:
        """Raises NoLeader on a node that is not a manager."""

    @property
    def admission(self) -> Admission: ...
    @property
    def leader_parts(self) -> Parts[object]:
        """The features' objects for this term. Raises NotLeading on any other node than the leader."""

    @property
    def own_ports(self) -> Mapping[PortKey, str]:
        """The ports that the swarm itself uses on its hosts, and what for."""

    @property
    def certificates(self) -> Source:
        """The source of keys, tokens and certificates."""

    @property
    def external_signer(self) -> ExternalSigner:
        """Asks external CAs, in this node's name."""

    async def propose(self, groups: tuple[Group, ...], by: str = "", did: str = "") -> ApplyResult:
        """Commit writes. ``by``: the client who asked for them; ``did``: as in ``StoreEntry``."""

    def hold_services(self) -> AbstractAsyncContextManager[None]:
        """Delay other writers of services meanwhile."""


class Backend(Leader, Protocol):
    """Adds this host's own resources. Implemented by the daemon; by a small fake in tests."""

    @property
    def host(self) -> HostMembership: ...
    @property
    def state_dir(self) -> str: ...
    @property
    def certificate_trouble(self) -> str:
        """Why this node's certificate is or will soon be refused; "" if nothing is wrong."""

    async def stop_tasks(self) -> None:
        """Stop this host's tasks, because it shuts down."""

    def describe_tls_port(self, host: str) -> tuple[int, str]:
        """Return the port of ``api_addr``, and the operator's CA that verifies it, if any, as PEM.

        Raises:
            FailedPrecondition: a client could not connect to it as ``host``.
        """

    @property
    def attachments(self) -> AttachmentWatcher | None:
        """This host's containers on the swarm's attachable networks; None if the host is not a member."""

    def get_overlay_names(self) -> dict[str, str]:
        """By id, the names of the overlays that this node has had recently. Engine events outlive them."""

    def network_view(self) -> NetworkView | None:
        """What managers last told this node of the swarm's networks; None if it is no member."""

    async def engine_of(self, node_id: str, target: ContainerPort | None = None) -> socket.socket:
        """A connection with the engine of another node, or with ``target`` there. Raises SwarmError."""


class ScopedReader:
    """The base class of a ``Reader`` that shows only what one identity may see."""

    unscoped: Backend


def get_unscoped(backend: Reader) -> Backend:
    """Return the whole backend. The caller has to filter what it reads."""
    # A handler's reader that is not scoped is an admin's backend.
    return backend.unscoped if isinstance(backend, ScopedReader) else cast("Backend", backend)
