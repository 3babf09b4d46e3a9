"""What the API needs from the daemon behind it."""

from __future__ import annotations

import socket
from collections.abc import AsyncGenerator, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple, Protocol

from swarm_agent.agent.attached.attachment_watcher import AttachmentWatcher
from swarm_agent.agent.engine.engine_client import EngineClient
from swarm_agent.api.cluster_events import ClusterEvents
from swarm_agent.ca.ca import Source
from swarm_agent.network.model.contract import NetworkView
from swarm_agent.objects.findings import FindingSet
from swarm_agent.objects.ports import PortKey
from swarm_agent.objects.spec.specs import InitRequest, JoinRequest, RecoverOptions
from swarm_agent.rpc.messages import CommandReply, ManagerHealth, Order, UsageQuery, UsageResponse
from swarm_agent.store import ApplyResult, Group, Store

if TYPE_CHECKING:
    from swarm_agent.ca.external import ExternalSigner
    from swarm_agent.control.controllers import Controllers
    from swarm_agent.dispatcher.volume_steps import VolumeDispatcher
    from swarm_agent.images.service import ImageService
    from swarm_agent.manager.audit import AuditEntry
    from swarm_agent.manager.doctor import Diagnosis
    from swarm_agent.manager.log_reading import LogLine, LogQuery
    from swarm_agent.manager.past import Past
    from swarm_agent.notifications.notifier import NotifierContext


class RemoteManager(NamedTuple):
    node_id: str
    addr: str  # join server, ip:port


class Backend(Protocol):
    """Implemented by the daemon; by a small fake in tests."""

    engine: EngineClient

    # --- this node -------------------------------------------------------------------------------------------------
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
    def state_dir(self) -> str: ...
    @property
    def role(self) -> str:
        """manager or worker, according to the node's certificate; a manager may still be unable to serve."""

    @property
    def is_manager(self) -> bool: ...
    @property
    def is_leader(self) -> bool: ...
    def remote_managers(self) -> list[RemoteManager]: ...
    async def manager_health(self) -> dict[str, ManagerHealth]:
        """The managers' health by node id, as the leader sees it, or as this manager does while there is no leader."""

    @property
    def certificate_trouble(self) -> str:
        """Why this node's certificate is or will soon be refused; "" if nothing is wrong."""

    @property
    def own_ports(self) -> Mapping[PortKey, str]:
        """The ports that the swarm itself uses on its hosts, and what for."""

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

    # --- membership --------------------------------------------------------------------------------------------------
    async def init(self, request: InitRequest) -> str: ...
    async def force_new_cluster(self, request: InitRequest) -> str:
        """Continue this node's swarm with this node as its only manager. Returns its node id."""

    async def backup(self, key: bytes) -> Iterator[bytes]:
        """An archive of the current state, in pieces."""

    async def recover(self, options: RecoverOptions, data: bytes, key: bytes) -> str:
        """Restore a cluster from an archive, with this host as its only manager. Returns its node id."""

    async def join(self, request: JoinRequest) -> tuple[str, ...]:
        """Returns warnings."""
        ...

    async def leave(self, *, force: bool) -> None: ...
    async def unlock(self, unlock_key: bytes) -> None:
        """Unlock this manager and start it. If that fails, it stays locked. Only in state ``locked``."""

    @property
    def certificates(self) -> Source:
        """The source of keys, tokens and certificates."""

    @property
    def external_signer(self) -> ExternalSigner:
        """Asks external CAs, in this node's name."""

    # --- the cluster's state -----------------------------------------------------------------------------------------
    @property
    def store(self) -> Store: ...
    @property
    def controllers(self) -> Controllers:
        """The leader's controllers. Raises NotLeading on any other node."""

    @property
    def volume_dispatcher(self) -> VolumeDispatcher:
        """Raises NotLeading on any other node than the leader."""

    @property
    def images(self) -> ImageService:
        """This manager's image store."""

    @property
    def notifier_context(self) -> NotifierContext:
        """How this manager sends notifications."""

    async def propose(self, groups: tuple[Group, ...], by: str = "", did: str = "") -> ApplyResult:
        """Commit writes. ``by``: the client who asked for them; ``did``: as in ``StoreEntry``."""
        ...

    def audited(self) -> list[AuditEntry]:
        """Who changed what, oldest first."""

    async def query_usage(self, query: UsageQuery) -> UsageResponse:
        """Resource usage, from the leader. Raises SwarmError."""

    async def query_findings(self) -> FindingSet:
        """The leader's findings. If it cannot be asked, an incomplete set from this manager's state."""

    def past(self) -> Past:
        """How the swarm was in the last day."""

    async def read_barrier(self) -> None:
        """Return once the store has everything that was acknowledged before the call. Raises NotLeading or NoLeader if that is not certain."""

    async def staleness(self) -> float:
        """Like ``read_barrier``, and return 0.0. Without a leader, return for how many seconds there has been none."""

    async def started(self, within_s: float) -> None:
        """Wait until the member whose state is "pending" runs, or cannot start, or the time is over."""

    def leaderless_s(self) -> float:
        """For how many seconds this manager has had no leader; 0.0 while it may be just an election."""

    async def ask_leader(self, order: Order) -> CommandReply:
        """Have the leader carry out a command. Raises NoLeader if nothing was done."""
        ...

    def cluster_events(self) -> ClusterEvents | None:
        """The events of the swarm that this node manages. They are recorded from the first call on."""

    def logs(self, query: LogQuery) -> AsyncGenerator[list[LogLine], None]:
        """The lines of a service's or a task's log as they arrive."""
        ...

    async def engine_of(self, node_id: str) -> socket.socket:
        """A connection with the engine of another node. Raises SwarmError."""
        ...

    async def diagnose(self, port: PortKey | None = None) -> Diagnosis:
        """Have all nodes examine themselves, and conclude what is wrong. ``port``: a published one to report about. Raises NotLeading."""
        ...

    def may_lose(self, node_id: str) -> bool:
        """Whether Raft keeps its quorum without this manager."""

    def new_id(self) -> str: ...
    def now(self) -> int: ...
    def cluster_now(self) -> int:
        """The controllers' time, which is ahead of ``now`` after a leader's clock was fast."""
