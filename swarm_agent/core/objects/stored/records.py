"""The records of the replicated store. Only ``core/api/views.py`` turns them into Docker's JSON.

Who may write a field:

- the API: ``spec``, and Revisions
- the leader's control loop: ``desired_state``, ``node_id`` and addresses of tasks, ``Node.number`` and ``Node.active_since``, and all deletions
  of history
- the node to which a task is assigned: ``Task.status`` (the control loop while the task has no node)
- the leader's dispatcher: ``Node.status``
- the leader's role manager: ``Node.role``
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal

from swarm_agent.core.objects.base import Part, Record
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause, UpdateCause
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.ipv6 import Subnets6
from swarm_agent.core.objects.labels.host_paths import DeviceMapping
from swarm_agent.core.objects.labels.http_routes import TaskListener
from swarm_agent.core.objects.labels.options import PreStart, wants_discovery
from swarm_agent.core.objects.labels.secret_env import SecretVariables
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    ConfigSpec,
    EndpointSpec,
    Labels,
    NetworkCreate,
    NodeSpec,
    PortConfig,
    SecretSpec,
    ServiceSpec,
    StackSpec,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.certificate_records import CertificateIssuers, SiteCertificate
from swarm_agent.core.objects.stored.change_records import ServiceChange
from swarm_agent.core.objects.stored.conditions import NodeCondition, get_effect
from swarm_agent.core.objects.stored.departure_records import Departure
from swarm_agent.core.objects.stored.deployment_records import ContentRef, Deployment, RouteErrors
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.identity_records import ClientTrust, Identity
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.loss_records import LostNode
from swarm_agent.core.objects.stored.mount_records import DataMount
from swarm_agent.core.objects.stored.mute_records import Mute
from swarm_agent.core.objects.stored.notification_records import Notifications
from swarm_agent.core.objects.stored.one_off_records import OneOff
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.pool_records import PoolState
from swarm_agent.core.objects.stored.receipt_records import WriteReceipt
from swarm_agent.core.objects.stored.replica_records import ImageLayout, ReplicaData
from swarm_agent.core.objects.stored.scaling_records import ScalingStatus
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, StateBackup
from swarm_agent.core.objects.underlay import DEFAULT_ADDR_POOL, Underlay


# --- cluster -----------------------------------------------------------------------------------------------------
class RootCA(Part, frozen=True, kw_only=True):
    cert: bytes  # PEM
    key: bytes  # PEM, PKCS#8; never leaves the managers
    digest: str  # SHA-256 of ``cert`` in base 36: the second part of every join token
    cross_signed: bytes = b""  # PEM: its certificate signed by the root before it, and so on, newest first

    def __repr__(self) -> str:
        return f"RootCA(digest={self.digest})"


class JoinTokens(Part, frozen=True, kw_only=True):
    worker: str
    manager: str


class UnlockKey(Part, frozen=True, kw_only=True):
    """The key that encrypts the managers' key files; empty if autolock is off. Only the API call for the unlock key returns it."""

    key: bytes = b""
    version: int = 0  # increases with every change, also when the key is removed

    def __repr__(self) -> str:
        return f"UnlockKey(version={self.version})"


class Cluster(Record, frozen=True, kw_only=True, tag="cluster"):
    """The one cluster object."""

    spec: ClusterSpec
    root_ca: RootCA
    next_root: RootCA | None = None  # already signs; replaces ``root_ca`` once nodes have its certificates
    join_tokens: JoinTokens
    unlock: UnlockKey = UnlockKey()
    spec_version: int = 0
    default_addr_pool: tuple[str, ...] = DEFAULT_ADDR_POOL
    pool_given: bool = False  # whether a user set the pool: Docker shows no default pool
    subnet_size: int = 24
    underlay: Underlay = Underlay()
    feature_level: int = 1
    removed_nodes: dict[str, int] = {}  # node id -> when its last certificate expires
    mutes: dict[str, Mute] = {}  # by what they mute, such as "SERVICE_SHORT service web"
    state_backup: StateBackup | None = None
    lineage: str = ""  # see ``objects.backup_choice``; "": it was never restored
    rehearsal: str = ""  # see ``core.store.rehearsal``
    lost_nodes: tuple[LostNode, ...] = ()  # the last ones that were removed as lost
    encrypted: bool = False  # level 15: the default that the label overrides; read ``encryption.of_all``


# --- nodes -------------------------------------------------------------------------------------------------------
class EnginePlugin(Part, frozen=True, kw_only=True):
    type: str
    name: str


class Generic(Part, frozen=True, kw_only=True):
    """A generic resource: an amount of a kind (``count``), or a single named item. A name that is a path is a device."""

    kind: str
    count: int = 0
    name: str = ""


class HeldPort(Part, frozen=True, kw_only=True):
    """A port that a program on the host holds; the swarm does not publish it there."""

    protocol: str  # "tcp" | "udp"
    number: int
    holder: str = ""  # for people: "sshd"


class FirewallRule(Part, frozen=True, kw_only=True):
    """As ``shared.firewall_rules.InputRule``."""

    action: str
    protocol: str = ""
    first: int = 0
    last: int = 65535
    family: int = 0
    zone: str = ""
    origin: str = ""


class HostFirewall(Part, frozen=True, kw_only=True):
    """A host's active ufw or firewalld, as ``shared.firewall_rules.Firewall``."""

    name: str
    rules: tuple[FirewallRule, ...] = ()
    zones: tuple[str, ...] = ()
    has_ipv6: bool = False
    error: str = ""
    is_obeyed: bool = True  # by published ports


class PortHandover(Part, frozen=True, kw_only=True):
    """Which swarm serves a service's published ports on a node, see ``handover``."""

    state: str
    draining: bool = False  # TCP connections through this node are still open on the other side


class HostSubnet(Part, frozen=True, kw_only=True):
    """A subnet that the host itself uses, through an address or a route."""

    subnet: str
    device: str = ""
    connected: bool = False  # the host has an address in it


class HostNet(Part, frozen=True, kw_only=True):
    """A host's own networks. ``addresses``: the IPv4 ones at which others reach it; ``mtus``: of its links, by address; ``name_servers``: those that it
    asks; ``ipv6``: whether its kernel has IPv6; ``tunnel_key``: the node's public key for encrypted networks, empty if it can have none."""

    subnets: tuple[HostSubnet, ...] = ()
    addresses: tuple[str, ...] = ()
    mtus: dict[str, int] = {}  # "" has that of the default route, for an address behind NAT
    name_servers: tuple[str, ...] = ()
    ipv6: bool = True
    tunnel_key: bytes = b""
    tunnel_port: int = 0
    has_wireguard: bool = True  # also known before the host has a key
    tunnel_peers: tuple[int, ...] = ()  # as in ``NodeDescription``
    source_guard: bool = False  # it is enforced

    def get_mtu(self, address: str) -> int:
        """Return the MTU of the link that carries an address's traffic; 0 if it is unknown."""
        return self.mtus.get(address) or self.mtus.get("", 0)


class VolumeDetails(Part, frozen=True, kw_only=True):
    """How a volume was created. The defaults describe a plain local volume."""

    shared: bool = False  # its data does not depend on the node
    digest: str = ""  # of its driver and options


class AnonymousVolume(Part, frozen=True, kw_only=True):
    """A volume that a node has named for a service whose spec does not."""

    name: str
    service_id: str
    service: str
    path: str
    is_set_aside: bool = False  # it was renamed, because its service was removed
    expires_at: int = 0  # on the node's clock; 0: never


class NodeDescription(Part, frozen=True, kw_only=True):
    hostname: str = ""
    architecture: str = ""
    os: str = ""
    nano_cpus: int = 0
    memory_bytes: int = 0
    engine_version: str = ""
    engine_labels: Labels = {}
    plugins: tuple[EnginePlugin, ...] = ()
    generic: tuple[Generic, ...] = ()  # other reservable resources, including devices
    volumes: tuple[str, ...] = ()  # names of its local volumes, sorted
    # by name, except plain local volumes; None: not reported
    volume_details: dict[str, VolumeDetails] | None = None
    # "rsync", "restic", and "btrfs" if it has a pool; the port of its transfer server
    volume_tools: tuple[str, ...] = ()
    volume_port: int = 0
    cert_issuer_subject: bytes = b""  # DER
    cert_issuer_public_key: bytes = b""  # DER
    trust_root: str = ""  # ``RootCA.digest`` of the root that it trusts
    agent_version: str = ""
    held_ports: tuple[HeldPort, ...] = ()  # sorted by protocol and number
    conditions: tuple[NodeCondition, ...] = ()
    # Only ``core.migrations`` reads these two. Without them, a snapshot would drop them from unconverted rows.
    trouble: str = ""
    manager_trouble: str = ""
    subnets: tuple[HostSubnet, ...] = ()  # subnets that the host itself uses, sorted
    addresses: tuple[str, ...] = ()  # IPv4 addresses at which others reach the host, sorted
    mtu: int = 0  # of the link that carries traffic between containers; 0: unknown
    ipv6: bool = True  # whether its kernel has IPv6
    tunnel_key: bytes = b""  # its public key of WireGuard, for encrypted networks; empty: it can have none
    tunnel_port: int = 0  # where it is reached for these, UDP
    other_swarm: str = ""  # the state of the engine's own swarm mode; "" if it is not used
    port_handover: dict[str, PortHandover] = {}  # by service id
    unlimited_logs: bool = False  # the engine does not rotate them
    pool: PoolState | None = None
    # Whether a standby has each image and host path that it was asked to check.
    standby_needs: dict[str, bool] = {}
    # Feature level 15. True for the mount point of each network file system, False for local ones in those.
    network_mounts: dict[str, bool] = {}
    empty_volumes: tuple[str, ...] = ()  # feature level 15; only those that no task uses
    anonymous_volumes: tuple[AnonymousVolume, ...] = ()  # feature level 15
    # Feature level 15. The replicas, such as "shop_db.1", whose Compose containers have anonymous volumes.
    compose_replicas: tuple[str, ...] = ()
    firewall: HostFirewall | None = None  # feature level 15
    # Feature level 15. While encryption is pending, the numbers of the nodes with a recent handshake.
    tunnel_peers: tuple[int, ...] = ()


class NodeStatus(Part, frozen=True, kw_only=True):
    state: NodeState = NodeState.UNKNOWN
    message: str = ""
    addr: str = ""
    since: int = 0  # when it was marked down, nanoseconds; 0 while it is not down
    fenced: bool = False  # it is down or restarts, and everything that it ran under a lease has ended
    pause: int = 0  # how long a new leader waits for a node that restarts or is slow, nanoseconds
    message_code: str = ""
    long_lease: bool = False  # it may hold the longer lease of an announced restart; level 16

    @property
    def is_silent(self) -> bool:
        """Whether the node is down because its heartbeats stopped, so its tasks may still run."""
        return self.state == NodeState.DOWN and self.message_code == Cause.HEARTBEAT_FAILURE


class Node(Record, frozen=True, kw_only=True, tag="node"):
    spec: NodeSpec
    spec_version: int = 0  # version at which the current spec was written; set by the store
    role: str = "worker"  # observed; ``spec.role`` is desired
    number: int = 0  # 1.., unique in the cluster; determines the host's subnet of the node network
    description: NodeDescription = NodeDescription()
    status: NodeStatus = NodeStatus()
    data_addr: str = ""  # where other hosts send VXLAN packets
    manager_addr: str = ""  # ip:port of the join server; managers only
    rpc_addr: str = ""  # ip:port of the RPC server; managers only
    raft_id: int = 0
    cert_not_after: int = 0
    cert_keys: tuple[bytes, ...] = ()  # SHA-256 of the public keys of its last two certificates, newest first
    feature_level: int = 0  # the highest level its daemon knows; 0: not reported (objects/features.py)
    active_since: int = 0  # since when it takes tasks, nanoseconds; 0 while it is down or not active
    departure: Departure | None = None  # it is leaving the swarm
    removed_services: tuple[str, ...] = ()  # ids of those whose volumes it has to set aside (level 15)

    @property
    def conditions(self) -> tuple[NodeCondition, ...]:
        """What impairs the node. Those of a node that is down are the last ones known."""
        return self.description.conditions

    def get_condition(self, type_: str) -> NodeCondition | None:
        return next((one for one in self.conditions if one.type == type_), None)

    @property
    def blocking_condition(self) -> NodeCondition | None:
        """The first condition that keeps new tasks off the node."""
        for one in self.conditions:
            if get_effect(one).blocks_tasks:
                return one
        return None

    @property
    def is_working_manager(self) -> bool:
        down = self.status.state == NodeState.DOWN
        blocked = any(get_effect(one).blocks_manager for one in self.conditions)
        return self.role == "manager" and not down and not blocked


# --- services ----------------------------------------------------------------------------------------------------
class Revision(Record, frozen=True, kw_only=True, tag="revision"):
    """The immutable template of a service's tasks. ``id`` is ``<service id>.<content digest>``.

    Only ``has_run`` and ``data`` change.
    """

    service_id: str
    template: TaskTemplate
    endpoint: EndpointSpec = EndpointSpec()
    networks: tuple[str, ...] = ()  # ids, in the order of the spec
    number: int = 0  # 1.., in the order in which the service got its revisions; 0: unknown
    contents: tuple[ContentRef, ...] = ()  # of secrets, then of configs, in the order of the references
    pre_start: PreStart | None = None
    singleton: bool = False  # never two tasks at once, even in a partition: they run under a lease
    discovery: bool = False  # its tasks get the read-only socket
    http_port: int = 0  # at which the reverse proxy reaches its tasks
    one_off: bool = False  # a client attaches to its task
    devices: tuple[DeviceMapping, ...] = ()
    privileged: bool = False
    host_pid: bool = False
    secret_env: SecretVariables = ()  # with the full names of the secrets
    http_listeners: tuple[TaskListener, ...] = ()  # empty if that port with HTTP is all
    has_run: bool = False  # set when a task that ran is deleted
    data: tuple[DataMount, ...] = ()  # level 16; read it with ``data_mounts.list_of_revision``
    isolated: bool = False  # only as it is sent to the nodes of a rehearsal

    @property
    def listeners(self) -> tuple[TaskListener, ...]:
        """What its tasks serve for routes, beginning with the main route's port."""
        return self.http_listeners or (((self.http_port, "http"),) if self.http_port else ())


class VirtualAddress(Part, frozen=True, kw_only=True):
    network_id: str
    address: str  # "10.0.1.2/24"


class ServiceEndpoint(Part, frozen=True, kw_only=True):
    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualAddress, ...] = ()


class UpdateStatus(Part, frozen=True, kw_only=True):
    state: str
    message: str
    started_at: int = 0
    completed_at: int = 0
    awaits_volume: bool = False  # it is paused until the service's volumes are available
    stored_cause: UpdateCause | None = None
    is_retried: bool = False  # it is paused until its failed slots run
    note: str = ""  # the warnings of an automatic rollback, for its last message; level 16

    @property
    def cause(self) -> UpdateCause:
        return self.stored_cause or UpdateCause()

    @property
    def is_going(self) -> bool:
        return self.state in ("updating", "rollback_started")

    @property
    def is_paused(self) -> bool:
        return self.state in ("paused", "rollback_paused")

    @property
    def is_rollback(self) -> bool:
        return self.state.startswith("rollback")


class JobStatus(Part, frozen=True, kw_only=True):
    """The current run of a job; tasks of other iterations are history."""

    iteration: int = 0  # increases with every run
    last_execution: int = 0  # when this iteration started, nanoseconds
    due: int = 0  # scheduled jobs: the last scheduled time that was handled, nanoseconds
    skipped: int = 0  # runs that were skipped because the previous one was still running
    is_abandoned: bool = False  # no further task of this run may start; level 15


class Service(Record, frozen=True, kw_only=True, tag="service"):
    spec: ServiceSpec
    previous_spec: ServiceSpec | None = None
    revision_id: str = ""
    previous_revision_id: str = ""  # of ``previous_spec``
    job: JobStatus | None = None
    spec_version: int = 0
    endpoint: ServiceEndpoint | None = None
    update_status: UpdateStatus | None = None
    registry_auth: str = ""  # X-Registry-Auth for the registry of its image
    former_logins: dict[str, str] = {}  # the same for earlier images, by registry
    rebalancing: int = 0  # how many of its tasks may move at a time to rebalance it; 0: not being rebalanced
    evened: int = 0  # ``active_since`` of the last node for which the on-join policy rebalanced it
    tracked: tuple[ContentRef, ...] = ()  # newest handled version of each tracked secret and config
    scaling: ScalingStatus | None = None
    one_off: OneOff | None = None
    route_errors: RouteErrors | None = None  # read it with ``core.control.route_errors``
    had_addresses: bool = False  # a spec has limited ports to some host addresses
    unproven_revisions: tuple[str, ...] = ()  # rotations replaced them before they worked
    predecessors: tuple[str, ...] = ()  # ids of the removed services whose data it took
    retried_at: int = 0  # when a client last repeated its failed release
    stopped_at: int = 0  # since when it should have no tasks, whatever its spec states
    stops_after: tuple[str, ...] = ()  # ids of the dependents that were stopped with it
    started_at: int = 0  # of the last request to start it, which frees its ended slots
    interrupted_at: int = 0  # a forced change has ended the protection of earlier tasks; level 15
    kept_paths: tuple[str, ...] = ()  # where nodes keep volumes that the spec does not name; level 15
    image_paths: tuple[str, ...] = ()  # where any of its images has had data; level 15
    awaited: bool = False  # the files of its last deployment wait for it to complete; level 15
    # An update has returned to this revision, whose earlier runs then do not count; level 15
    returned_to: str = ""
    returned_at: int = 0
    replica_data: ReplicaData | None = None  # level 16: read it with ``core.control.left_data``
    change: ServiceChange | None = None  # read it with ``core.control.service_changes.get_change``


# --- tasks -------------------------------------------------------------------------------------------------------
class ContainerStatus(Part, frozen=True, kw_only=True):
    container_id: str = ""
    pid: int = 0
    exit_code: int = 0
    has_started: bool | None = None  # it, or its init container; None: not reported; level 16
    image_paths: tuple[str, ...] = ()  # those of its image that the spec does not mount; level 15
    anonymous_paths: tuple[str, ...] = ()  # whose data the next task inherits; level 15
    layout: ImageLayout | None = None  # level 16; None if it is empty


class NetworkAddress(Part, frozen=True, kw_only=True):
    network_id: str
    address: str  # "10.0.1.3/24"; "" on a local network, see ``TaskStatus.addresses``


class TaskStatus(Part, frozen=True, kw_only=True):
    state: TaskState = TaskState.NEW
    message: str = ""
    err: str = ""
    timestamp: int = 0
    container: ContainerStatus | None = None
    ports: tuple[PortConfig, ...] = ()
    started_at: int = 0  # when it first was RUNNING
    finished_at: int = 0  # when it became terminal
    addresses: tuple[NetworkAddress, ...] = ()  # on local networks, whose addresses the engine assigns
    message_code: str = ""  # whoever changes ``message`` or ``err`` also sets its code
    err_code: str = ""
    lease: int = 0  # the ``Task.lease`` that its node enforces
    ran_for: int = 0  # how long it had been running when its node confirmed ``Task.monitor``

    @property
    def cause(self) -> str:
        return self.message_code

    @property
    def err_cause(self) -> str:
        return self.err_code or decoder.decode_task_error(self.err)


class Reason(Part, frozen=True, kw_only=True):
    """Why a task is not placed: a filter, how many nodes it rejected, and the nearest miss.

    A placed task can have one too: "volume-moved" if it has an empty or older copy of a volume.
    """

    code: str
    nodes: int
    text: str
    best: str = ""  # the nearest miss at the time when the other three last changed
    cause_code: str = ""
    volumes: tuple[str, ...] = ()  # those that "volume-moved" is about

    @property
    def cause(self) -> str:
        return self.cause_code


class Task(Record, frozen=True, kw_only=True, tag="task"):
    service_id: str
    service_name: str
    revision_id: str
    service_labels: Labels = {}
    slot: int = 0
    node_id: str = ""
    desired_state: TaskState = TaskState.RUNNING
    status: TaskStatus = TaskStatus()
    reasons: tuple[Reason, ...] = ()
    networks: tuple[NetworkAddress, ...] = ()
    node_address: str = ""  # on the node network; "" if the task needs none
    start_after: int = 0  # do not start before this time (restart delay), nanoseconds
    attempt: int = 0  # how many restarts of this slot and revision preceded it
    cause: str = ""  # why it was created: "create", "scale", "update", "restart", "node down", "drain", "rebalance", "run"
    displaced: bool = False  # it lost its node, and serves until its replacement does if the node returns
    preset: str = ""  # global modes: the node it belongs to
    iteration: int = 0  # jobs: the run it belongs to
    failures: int = 0  # consecutive early failures of this slot; determines the restart delay
    recovered_at: int = 0  # when an earlier task ended the crash loop of those failures
    replaces: str = ""  # the running task that it replaces (drain, rebalance)
    generic: tuple[Generic, ...] = ()  # the generic resources of its node that are assigned to it
    lease: int = 0  # when it was asked to run under its node's lease (``data.failover.leasing``); 0: not
    monitor: int = 0  # its node is asked to confirm that it has been running for this long

    @property
    def running_since(self) -> int:
        """When it began to run. Its node's clock may be ahead, so the time of its last write counts too."""
        return min(self.status.started_at, self.updated_at)

    @property
    def ready(self) -> bool:
        """Whether it receives traffic."""
        return self.status.state == TaskState.RUNNING and self.desired_state <= TaskState.COMPLETE

    @property
    def awaits_port(self) -> bool:
        """Whether its program runs, but does not accept connections for its route yet."""
        return self.status.state == TaskState.STARTING and self.status.cause == Cause.NOT_LISTENING

    def uses_discovery(self, revision: Revision) -> bool:
        """Whether it gets the read-only socket. Its labels may be newer than its revision; either suffices."""
        return revision.discovery or wants_discovery(self.service_labels)

    def address_on(self, network_id: str) -> str:
        """With its prefix length; "" if it is not on that network, or the engine has not assigned the address yet."""
        for part in self.networks:
            if part.network_id == network_id:
                assigned = (a.address for a in self.status.addresses if a.network_id == network_id)
                return part.address or next(assigned, "")
        return ""

    @property
    def slot_key(self) -> int | str:
        """The key of its slot within the service: slot number or, in global modes, node id."""
        return self.preset or self.slot

    @property
    def name(self) -> str:
        return f"{self.service_name}.{self.slot or self.preset or self.node_id}.{self.id}"


class Stack(Record, frozen=True, kw_only=True, tag="stack"):
    """What was last deployed under a name, which is also the id. A stack that the docker command deployed has none."""

    spec: StackSpec  # without the data of secrets and configs
    deployments: tuple[Deployment, ...] = ()  # the latest, oldest first

    @property
    def is_deploying(self) -> bool:
        return bool(self.deployments) and self.deployments[-1].state == "running"


# --- networks, secrets, configs ------------------------------------------------------------------------------------
class NetworkSubnet(Part, frozen=True, kw_only=True):
    """An IPv4 subnet of a network, and the IPv6 subnet in which the same interfaces have their IPv6 addresses (``objects.ipv6``). Several IPv4 subnets may
    share that one."""

    subnet: str  # "10.0.1.0/24"
    gateway: str  # "10.0.1.1"
    subnet6: str = ""  # "fd73:7761:726d:1::/64"; "" without IPv6
    gateway6: str = ""


def ipv6_subnets(subnets: Iterable[NetworkSubnet]) -> Subnets6:
    """In the form in which ``objects.ipv6`` takes them."""
    return tuple((one.subnet, one.subnet6) for one in subnets if one.subnet6)


class Network(Record, frozen=True, kw_only=True, tag="network"):
    spec: NetworkCreate
    subnets: tuple[NetworkSubnet, ...] = ()  # in the order of the spec; empty until allocated
    vni: int = 0


class AttachedNetwork(Part, frozen=True, kw_only=True):
    network_id: str
    address: str = ""  # "10.0.1.3/24"; "" until allocated
    requested: str = ""  # the address that the user asked for
    aliases: tuple[str, ...] = ()
    local: bool = False  # a network on which the engine assigns the address


AttachmentState = Literal["running", "stopped", "reclaimable"]
"""Only a running container has names and ports. A reclaimable one is stopped and may lose its addresses."""


class Attachment(Record, frozen=True, kw_only=True, tag="attachment"):
    """A container that belongs to no service, on attachable networks."""

    node_id: str
    name: str  # of the container; others on its networks find it by this name
    networks: tuple[AttachedNetwork, ...]
    node_address: str = ""  # on the node network; "" until allocated
    ports: tuple[PortConfig, ...] = ()  # published on its host alone
    refused: str = ""  # why it gets no address
    refused_code: str = ""
    state: AttachmentState = "running"

    @property
    def complete(self) -> bool:
        """Whether it has all its addresses."""
        return bool(self.node_address) and all(network.address or network.local for network in self.networks)


class Secret(Record, frozen=True, kw_only=True, tag="secret"):
    """``spec`` has no data: each version of it is a Content record."""

    spec: SecretSpec
    number: int = 1  # of the current version
    spec_version: int = 0  # version at which the current spec was written; set by the store


class Config(Record, frozen=True, kw_only=True, tag="config"):
    """See :class:`Secret`."""

    spec: ConfigSpec
    number: int = 1
    spec_version: int = 0


class Content(Record, frozen=True, kw_only=True, tag="content"):
    """One version of a secret's or config's data; immutable. ``id`` is ``<owner>.<number>``."""

    owner: str
    number: int
    data: bytes

    def __repr__(self) -> str:
        return f"Content(id={self.id})"


class Login(Record, frozen=True, kw_only=True, tag="login"):
    """A login to an image registry. ``id`` is its scope (``objects.registries``). It has a password or, if the registry gave one for it, a token."""

    username: str = ""
    password: str = ""
    identity_token: str = ""

    def __repr__(self) -> str:
        return f"Login(id={self.id})"


class VolumeCopy(Part, frozen=True, kw_only=True):
    """A local volume on one node."""

    node_id: str
    hostname: str  # outlives the node's record
    deleted: bool = False
    untracked: bool = False  # found after a restore, so its age is unknown


class VolumeClaim(Record, frozen=True, kw_only=True, tag="volumeclaim"):
    """The copy of a local volume or host directory that a slot last used.

    ``id`` is ``<service>/<slot>/<volume>``, by names, so that the claim outlives its service.
    """

    volume: str
    service: str
    slot: int
    current: VolumeCopy
    previous: tuple[VolumeCopy, ...] = ()  # left behind, oldest first; a warning until an operator chooses
    used_at: int = 0  # tasks created up to this time are accounted for, nanoseconds
    confirmed: bool = False  # the node has reported the copy, so its absence means that it was deleted
    pending: bool = False  # an operator chose ``current``, and no task has run there yet
    retired: bool = False  # the slot was scaled away while others remained
    restored: bool = False  # from a backup, and no operator has chosen a copy since
    awaits_host: bool = False  # from a backup, and no task has started since
    given_up: bool = False  # an operator chose to continue without its lost data
    abandoned: bool = False  # level 15: an operator removes the node, and leaves this data on it


class GroupPart(Record, frozen=True, kw_only=True, tag="grouppart"):
    """A part of a group's compressed writes, stored until that group is applied."""

    data: bytes

    def __repr__(self) -> str:
        return f"GroupPart(id={self.id})"


AnyRecord = (
    Cluster
    | Node
    | Service
    | Revision
    | Task
    | Network
    | Attachment
    | Secret
    | Config
    | Content
    | Stack
    | StackPolicy
    | Login
    | Identity
    | ClientTrust
    | SiteCertificate
    | CertificateIssuers
    | Notifications
    | VolumeClaim
    | ManagedVolume
    | StoredImage
    | HostPath
    | SlotHostName
    | GroupPart
    | WriteReceipt
)
