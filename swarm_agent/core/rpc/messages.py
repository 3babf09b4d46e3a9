"""All messages between daemons: tagged structs in msgpack. Unknown fields are ignored, so that releases can be mixed."""

from __future__ import annotations

from typing import Any

import msgspec

from swarm_agent.core.ca.join_server import Issued, IssueRequest, ManagerAddress, ReissueRequest
from swarm_agent.core.objects import features
from swarm_agent.core.objects.commands import AnyCommand, AttachContainer, DetachContainer
from swarm_agent.core.objects.data_surveys import DataQuery, DataReport
from swarm_agent.core.objects.examination import Examination
from swarm_agent.core.objects.findings import FindingSet
from swarm_agent.core.objects.labels.readiness import ReadyCheck
from swarm_agent.core.objects.samples import NodeSample, UsagePoint
from swarm_agent.core.objects.stored.identity_records import ClientCredential
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.path_records import PathState, PathSurvey
from swarm_agent.core.objects.stored.pool_records import ExpectedSnapshots
from swarm_agent.core.objects.stored.receipt_records import WriteKey
from swarm_agent.core.objects.stored.records import Node, NodeDescription, Revision, Task, TaskStatus
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep

BEATS_A_PERIOD = 5  # beats that a node sends in a heartbeat period


# --- what a node receives ------------------------------------------------------------------------------------------------
class VolumeKeeping(msgspec.Struct, frozen=True):
    """The node names the task's anonymous volumes, and also mounts one at each of the ``image_paths``.

    ``awaits_record``: if the image has further paths, the node only reports them, and the leader replaces the task.
    """

    image_paths: tuple[str, ...] = ()
    awaits_record: bool = False
    reports_layout: bool = False  # the task's status has the layout of its image (feature level 16)


class Assignment(msgspec.Struct, frozen=True):
    """A task that this node has to run. Its revision is in the same message or in an earlier one of the session.

    ``logins``: by image, the headers X-Registry-Auth with which to try to pull it, in order. ``drain``: for how long, once the task has to stop, it
    may go on serving its open connections; nanoseconds.
    """

    task: Task
    logins: dict[str, tuple[str, ...]] = {}
    drain: int = 0
    volumes: tuple[str, ...] = ()  # managed ones whose data must be here
    copies: bool = False  # whether managers keep copies of upstream images
    ready_check: ReadyCheck | None = None  # until the task runs
    donor: str = ""  # the name of the task whose anonymous volumes it inherits
    is_rollback: bool = False  # its project files bring back those that were kept
    keeping: VolumeKeeping | None = None  # None: its anonymous volumes end with it


class Piece(msgspec.Struct, frozen=True):
    """The data of one version of a secret or config."""

    id: str  # "<owner>.<number>"
    data: bytes
    templated: bool = False

    def __repr__(self) -> str:
        return f"Piece(id={self.id})"


# --- a node's session: one stream, both ways ---------------------------------------------------------------------------
class Hello(msgspec.Struct, frozen=True, tag="hello"):
    """The first message from a node."""

    description: NodeDescription
    data_addr: str
    manager_addr: str = ""  # managers only: join server
    rpc_addr: str = ""
    feature_level: int = features.CURRENT
    slowness: int = 1
    boot: str = ""  # differs between hosts and between boots
    local_addr: str = ""  # one that the host really has, unlike an advertised one behind NAT
    refused: bool = False  # since its last session, even before a restart, it was refused as a second host with this identity
    leasing: bool = False  # it runs tasks under a lease
    networks: dict[str, int] = {}  # digests of the parts of its network view
    restart_s: float = 0.0  # the time that is left of a planned restart; a new process sends 0


class Beat(msgspec.Struct, frozen=True, tag="beat"):
    """A heartbeat; sent five times per heartbeat period, and every second while the node needs a lease."""

    lease: int = 0  # a number that the manager confirms with ``Leased``; 0: no lease is needed
    answer: bool = False  # asks for ``Heard``
    slowness: int = 1  # the node's, see ``swarm_agent.core.system.slowness``


class Statuses(msgspec.Struct, frozen=True, tag="statuses"):
    items: tuple[tuple[str, TaskStatus], ...]


class Described(msgspec.Struct, frozen=True, tag="described"):
    """The node's description changed."""

    description: NodeDescription


class Leaving(msgspec.Struct, frozen=True, tag="leaving"):
    """The node leaves the swarm: the manager need not wait for missed beats."""


class Pausing(msgspec.Struct, frozen=True, tag="pausing"):
    """The node's agent restarts: the manager ignores its silence for ``seconds``."""

    seconds: float


class NetworksWanted(msgspec.Struct, frozen=True, tag="networks-wanted"):
    """The node's network view does not match what the manager sent: it needs the whole view again."""


class UsageReport(msgspec.Struct, frozen=True, tag="usage"):
    """The node's resource usage."""

    sample: NodeSample


class CheckReport(msgspec.Struct, frozen=True, tag="check"):
    """The results of the node's own checks; they replace earlier ones."""

    found: Examination


class VolumeReports(msgspec.Struct, frozen=True, tag="volume-reports"):
    """Only sent about the steps of this session's last ``VolumeSteps``."""

    reports: tuple[VolumeReport, ...]


class ProbeReply(msgspec.Struct, frozen=True, tag="probe-reply"):
    number: int


class PathsChecked(msgspec.Struct, frozen=True, tag="paths-checked"):
    """The state of each path of this session's last ``PathsWanted``, in its order."""

    request_id: str
    states: tuple[PathState, ...]


Up = (
    Hello
    | Beat
    | Statuses
    | Described
    | Leaving
    | Pausing
    | NetworksWanted
    | UsageReport
    | CheckReport
    | VolumeReports
    | ProbeReply
    | PathsChecked
)


class Welcome(msgspec.Struct, frozen=True, tag="welcome"):
    """The first message from the manager."""

    session_id: str
    heartbeat_period: int  # nanoseconds
    slowness: int = 1  # the manager's
    reconnect_s: float = 0.0  # a worker that loses this leader may wait so long before it tries another
    restarts: bool = False  # it has stored ``Hello.restart_s``; false only below feature level 14
    confirms_restart: bool = False  # ``RestartConfirmed`` follows an announcement; level 16


class Trust(msgspec.Struct, frozen=True, tag="trust"):
    """The root certificate to trust from now on, and the one that has to have signed the node's certificate: a node with another one renews it at a
    random moment within the next ``within`` nanoseconds. PEM."""

    root: bytes
    issuer: bytes
    within: int = 0


class Assignments(msgspec.Struct, frozen=True, tag="assignments"):
    """Tasks that the node has to run. ``full``: it must remove all others. ``sequence`` increases by one with each message.

    ``revisions``: those of the assignments that were not sent in this session yet, or have changed since. Both ends drop a revision when no
    assigned task uses it.
    """

    sequence: int
    full: bool
    assignments: tuple[Assignment, ...]
    removed: tuple[str, ...] = ()
    revisions: tuple[Revision, ...] = ()


class Contents(msgspec.Struct, frozen=True, tag="contents"):
    """Secrets and configs that the next assignments need. Each is sent once, for as long as any task of the node needs it."""

    pieces: tuple[Piece, ...]


class Networks(msgspec.Struct, frozen=True, tag="networks"):
    """Changes of the node's network view (``network.model.view_parts``). ``whole``: they replace everything that was sent before. ``sequence``
    increases by one; a node that misses a message, or computes another digest, asks for the whole view (``NetworksWanted``). A session's first
    message is ``whole``, or it changes the view that ``Hello.networks`` described."""

    sequence: int
    parts: tuple[msgspec.Raw, ...]  # of ``ViewPart``, each encoded once for all nodes
    dropped: tuple[str, ...] = ()  # names of parts that the node no longer needs
    whole: bool = False


class NodeChanged(msgspec.Struct, frozen=True, tag="node"):
    """The node's own record, which includes its desired role."""

    node: Node


class Managers(msgspec.Struct, frozen=True, tag="managers"):
    managers: tuple[ManagerAddress, ...]


class TaskLog(msgspec.Struct, frozen=True):
    """One task's log: its container, and the query with which the node's engine is asked for it."""

    task_id: str
    container: str
    query: dict[str, str]
    access_log: str = ""  # a service id; its access log is sent instead


class LogsWanted(msgspec.Struct, frozen=True, tag="logs"):
    """Open a ``Logs`` stream to the manager at this RPC address and send these logs."""

    request_id: str
    addr: str
    logs: tuple[TaskLog, ...]


class ContainerPort(msgspec.Struct, frozen=True):
    container_id: str
    port: int


class TunnelWanted(msgspec.Struct, frozen=True, omit_defaults=True, tag="tunnel"):
    """Open a ``Tunnel`` stream to the manager at this RPC address, and connect it with this node's engine."""

    request_id: str
    addr: str
    target: ContainerPort | None = None  # instead of the engine


COMPARE_ONLY = ""
"""The id of an ``ExaminationWanted`` that asks only for the comparison, whose result goes into ``CheckReport``."""


class ExaminationWanted(msgspec.Struct, frozen=True, tag="examination"):
    """Examine this node and call ``Examined`` with this id.

    What the node has to have after all earlier messages: ``tasks``: the desired state of each of its tasks; ``networks``: the digests of the parts of its
    network view. None: there is nothing to compare with. ``port``: a published port (protocol, number) to report about.
    """

    request_id: str
    tasks: dict[str, int] | None = None
    networks: dict[str, int] | None = None
    port: tuple[str, int] | None = None


class PortProbeWanted(msgspec.Struct, frozen=True, tag="port-probe"):
    """Take a step of a port probe, and call ``Examined`` with this id; level 16."""

    request_id: str
    job: str  # JSON, for ``shared/port_probe``


class Leased(msgspec.Struct, frozen=True, omit_defaults=True, tag="leased"):
    """The manager was still the leader after it received the beat with this number. Sent only on request."""

    number: int
    slowness: int = 1  # the manager's
    is_long: bool = False  # it lasts ``LONG_LEASE_S``; level 16


class RestartConfirmed(msgspec.Struct, frozen=True, tag="restart-confirmed"):
    """The leases that an announced restart would interrupt have been made long; level 16."""


class Heard(msgspec.Struct, frozen=True, tag="heard"):
    """The manager was still the leader after it received a beat. Sent only on request, and once for all beats within about a second."""

    slowness: int = 1  # the manager's


class Silent(msgspec.Struct, frozen=True, tag="silent"):
    """The nodes that the manager does not hear from at the moment."""

    nodes: tuple[str, ...]


class VolumeSteps(msgspec.Struct, frozen=True, omit_defaults=True, tag="volume-steps"):
    """All the node's steps."""

    steps: tuple[VolumeStep, ...]
    # The standbys' newest snapshot of each volume that the node owns.
    confirmed: dict[str, int] = {}
    has_unsent: bool = False  # a standby may lack writes, so a shutdown should wait for a last snapshot
    expected: dict[str, ExpectedSnapshots] = {}  # of the volumes that other nodes own
    kept: tuple[tuple[str, int], ...] = ()  # the volumes and numbers of the snapshots that the node keeps


class Probe(msgspec.Struct, frozen=True, tag="probe"):
    """Reply at once: another host claims to be this node."""

    number: int


class PathsWanted(msgspec.Struct, frozen=True, tag="paths"):
    """All host paths that the node has to watch, and those of them to create."""

    request_id: str
    paths: tuple[str, ...] = ()
    create: tuple[str, ...] = ()


class DataWanted(msgspec.Struct, frozen=True, tag="data"):
    """The node responds with the call ``DataChecked``."""

    request_id: str
    query: DataQuery


class RemovedServices(msgspec.Struct, frozen=True, tag="expiry"):
    """Ids of the services whose anonymous volumes the node sets aside."""

    removed_services: tuple[str, ...] = ()


Down = (
    Welcome
    | Assignments
    | Contents
    | Networks
    | NodeChanged
    | Managers
    | Trust
    | LogsWanted
    | TunnelWanted
    | ExaminationWanted
    | Leased
    | RestartConfirmed
    | Heard
    | Silent
    | VolumeSteps
    | Probe
    | PathsWanted
    | PortProbeWanted
    | DataWanted
    | RemovedServices
)


# --- logs --------------------------------------------------------------------------------------------------------------
class LogPiece(msgspec.Struct, frozen=True):
    """Bytes of one task's log as its engine streams them; ``done`` ends this task's log. The first piece of a stream belongs to no task: it says
    which request the node answers."""

    request_id: str
    task_id: str
    data: bytes = b""
    done: bool = False
    error: str = ""


class TunnelPiece(msgspec.Struct, frozen=True, omit_defaults=True):
    """Bytes on their way to or from a node's engine; none: this direction has ended. The first piece from the node says which request it answers, or with ``error`` why
    it cannot."""

    data: bytes = b""
    request_id: str = ""
    error: str = ""  # also in the last piece, if the container has reset the connection
    target: ContainerPort | None = None  # in the first piece: what the node has connected, if not its engine


class Examined(msgspec.Struct, frozen=True):
    request_id: str
    found: Examination


# --- manager to manager ------------------------------------------------------------------------------------------------
class ForNode(msgspec.Struct, frozen=True):
    """The leader is asked to pass ``wanted`` on to a node."""

    node_id: str
    wanted: LogsWanted | TunnelWanted


class Told(msgspec.Struct, frozen=True):
    """``reached``: whether the node has a session with the leader."""

    reached: bool


class Order(msgspec.Struct, frozen=True):
    """A client's command. ``by``: who it is, for the audit log."""

    command: AnyCommand
    by: str
    credential: ClientCredential | None = None  # of an identity; the leader checks it again
    account: str = ""  # as in ``DeploymentAuthor``
    key: WriteKey | None = None  # level 15
    force: bool = False  # it may interrupt protected work
    syntax: str = ""  # the client's, for remedies


class CommandReply(msgspec.Struct, frozen=True):
    """The HTTP response to a command."""

    status: int = 0
    headers: tuple[tuple[str, str], ...] = ()
    body: bytes = b""


class ManagerHealth(msgspec.Struct, frozen=True):
    """A manager as Raft sees it. ``behind``: how many entries of the log it has not confirmed; only the leader knows. ``latencies``: the leader's
    commits, as ``raft.latency`` counts them."""

    leader: bool
    reachable: bool
    behind: int = 0
    latencies: tuple[int, ...] = ()


class ManagersHealth(msgspec.Struct, frozen=True):
    managers: dict[str, ManagerHealth]  # by node id


class UsageQuery(msgspec.Struct, frozen=True):
    """Requests the history of these nodes, services or tasks; without any, each node's latest sample."""

    history: tuple[str, ...] = ()


class UsageResponse(msgspec.Struct, frozen=True):
    nodes: dict[str, NodeSample] = {}
    history: dict[str, tuple[UsagePoint, ...]] = {}


class PathQuery(msgspec.Struct, frozen=True):
    paths: tuple[str, ...]


class PathResponse(msgspec.Struct, frozen=True):
    surveys: dict[str, PathSurvey]


class DataChecked(msgspec.Struct, frozen=True):
    request_id: str
    report: DataReport


class DataResponse(msgspec.Struct, frozen=True):
    reports: dict[str, DataReport]


class DiscoveryQuery(msgspec.Struct, frozen=True):
    digest: bytes = b""  # of the snapshot that the node has


class DiscoveryResponse(msgspec.Struct, frozen=True):
    """``data``: an encoded ``discovery.snapshot.DiscoverySnapshot``; empty if the node has this one."""

    digest: bytes
    data: bytes = b""


class LeaveRaft(msgspec.Struct, frozen=True):
    """A manager's log is damaged: it asks to be taken out of Raft, so that it can begin again with an empty one."""

    raft_id: int


class ImageQuery(msgspec.Struct, frozen=True):
    reference: str  # as in a task of the caller


class ImageNames(msgspec.Struct, frozen=True):
    names: tuple[str, ...]


class CopyStatus(msgspec.Struct, frozen=True):
    """Of the managers' copy of an upstream image. While it is ``pending``, the node asks again."""

    stored: bool = False
    pending: bool = False


class BlobRange(msgspec.Struct, frozen=True):
    """A blob from ``offset`` to its end. Only managers may omit ``image``, or ``follow`` a running upload."""

    digest: str
    size: int
    offset: int = 0
    image: str = ""  # as in ``ImageQuery``
    follow: bool = False


class BlobPiece(msgspec.Struct, frozen=True):
    """An empty one shows that the manager is still working."""

    data: bytes = b""
    last: bool = False


class CopyBlobs(msgspec.Struct, frozen=True):
    """Asks a manager to fetch blobs from the caller."""

    blobs: dict[str, int]  # sizes by digest
    follow: bool = False


class RepositoryRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A request in restic's REST protocol, for a worker's volume step. Later messages have only ``data``."""

    step: str = ""
    repository: str = ""  # the name of its volume
    method: str = ""
    path: str = ""  # within the repository
    range: str = ""  # HTTP's header
    size: int = 0  # of the body
    data: bytes = b""


class RepositoryResponse(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The first one accepts the request, the second has the ``status``, and the others have the body."""

    status: int = 0
    size: int = -1  # of the body or, after HEAD, of the file; -1: unknown
    data: bytes = b""
    last: bool = False


class JoinRaft(msgspec.Struct, frozen=True):
    """A new manager asks to become a member of Raft."""

    raft_id: int
    rpc_addr: str
    manager_addr: str
    feature_level: int = features.CURRENT


class Members(msgspec.Struct, frozen=True):
    members: tuple[tuple[int, str, str], ...]  # raft id, node id, rpc address
    cluster_id: str


class Nothing(msgspec.Struct, frozen=True):
    pass


class Renew(msgspec.Struct, frozen=True):
    csr: bytes


class IssueFor(msgspec.Struct, frozen=True):
    """A join request that arrived at a follower's join server."""

    request: IssueRequest


class Leave(msgspec.Struct, frozen=True):
    """A node leaves the swarm for good; a manager is removed from Raft first."""


TYPES: dict[str, tuple[Any, Any]] = {
    "Session": (Up, Down),
    "Logs": (LogPiece, Nothing),
    "Tunnel": (TunnelPiece, TunnelPiece),
    "AskNode": (ForNode, Told),
    "Examined": (Examined, Nothing),
    "Execute": (Order, CommandReply),
    "Attach": (AttachContainer | DetachContainer, CommandReply),
    "Health": (Nothing, ManagersHealth),
    "Usage": (UsageQuery, UsageResponse),
    "Paths": (PathQuery, PathResponse),
    "Data": (DataQuery, DataResponse),
    "DataChecked": (DataChecked, Nothing),
    "Findings": (Nothing, FindingSet),
    "Discovery": (DiscoveryQuery, DiscoveryResponse),
    "FindImage": (ImageQuery, StoredImage),
    "ReadBlob": (BlobRange, BlobPiece),
    "CopyBlobs": (CopyBlobs, BlobPiece),
    "AwaitCopy": (ImageQuery, CopyStatus),
    "FilterImages": (ImageNames, ImageNames),
    "Repository": (RepositoryRequest, RepositoryResponse),
    "JoinRaft": (JoinRaft, Members),
    "LeaveRaft": (LeaveRaft, Nothing),
    "Renew": (Renew, Issued),
    "Issue": (IssueFor, Issued),
    "Reissue": (ReissueRequest, Issued),
    "Leave": (Leave, Nothing),
}
