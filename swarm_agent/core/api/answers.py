"""What the API's answers contain, for its OpenAPI document (``api.openapi``). ``api.views`` and the handlers make them; tests hold both to each other. The
document's names are without "View". Each feature has the answers of its own routes.

Fields that are there only sometimes are ``Maybe``. Specs are those of ``objects.specs``; clients may find fewer fields in answers to older versions of the API.
"""

from __future__ import annotations

from typing import TypeAlias, TypeVar, Union

import msgspec
from msgspec import UNSET, UnsetType

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    ConfigSpec,
    EndpointSpec,
    NodeSpec,
    PortConfig,
    SecretSpec,
    ServiceSpec,
    TaskTemplate,
)

T = TypeVar("T")
Maybe: TypeAlias = Union[T, UnsetType]  # noqa: UP007 - an alias of a union with ``|`` takes no parameters


class ApiAnswer(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", forbid_unknown_fields=True):
    """Base class: whatever an answer has besides is an error in this file."""


class ReasonView(ApiAnswer, frozen=True, kw_only=True):
    """Why nodes do not accept a task: the filter, how many nodes it refuses, a sentence, and the node that comes nearest."""

    code: str
    nodes: int
    text: str
    best: Maybe[str] = UNSET


class ChangedView(ApiAnswer, frozen=True, kw_only=True):
    changed: bool


class RetriedView(ApiAnswer, frozen=True, kw_only=True):
    retried: int


class JobStartedView(ApiAnswer, frozen=True, kw_only=True):
    """``Iteration``: the new run's ``JobIteration``. A warning names an active run that it has replaced."""

    iteration: int
    warnings: list[str]


class NumberedView(ApiAnswer, frozen=True, kw_only=True):
    number: int
    warnings: tuple[str, ...] = ()


class RevisionView(ApiAnswer, frozen=True, kw_only=True):
    number: int
    id: str = msgspec.field(name="ID")
    created_at: str
    image: str
    tasks: int
    current: bool
    previous: bool


class MoveView(ApiAnswer, frozen=True, kw_only=True):
    service: str
    slot: int | str
    task_id: str = msgspec.field(name="TaskID")
    from_: str = msgspec.field(name="From")
    to: str
    why: str


class MovesView(ApiAnswer, frozen=True, kw_only=True):
    """``left_out``: why a service is not evened out, by its name."""

    moves: list[MoveView]
    tasks: int
    left_out: dict[str, str]
    applied: bool


class EncryptionView(ApiAnswer, frozen=True, kw_only=True):
    """State is on, off or pending. Reason is what a pending swarm waits for."""

    state: str
    reason: str


class OpenedDraftView(ApiAnswer, frozen=True, kw_only=True):
    """New is false if the draft was open already."""

    swarm_id: str = msgspec.field(name="SwarmID")
    new: bool


class LoginView(ApiAnswer, frozen=True, kw_only=True):
    server: str
    username: str
    created_at: str
    updated_at: str


class LoggedInView(ApiAnswer, frozen=True, kw_only=True):
    """Changed is false if the swarm already had this user name and password or token."""

    server: str
    changed: bool
    warnings: Maybe[list[str]] = UNSET


# --- objects of the swarm -----------------------------------------------------------------------------------
class VersionView(ApiAnswer, frozen=True, kw_only=True):
    index: int


class StoredView(ApiAnswer, frozen=True, kw_only=True):
    """``version`` is to be sent along with an update."""

    id: str = msgspec.field(name="ID")
    version: VersionView
    created_at: str
    updated_at: str


class TLSInfoView(ApiAnswer, frozen=True, kw_only=True):
    trust_root: str
    cert_issuer_subject: str
    cert_issuer_public_key: str


class JoinTokensView(ApiAnswer, frozen=True, kw_only=True):
    worker: str
    manager: str


class ClusterView(StoredView, frozen=True, kw_only=True):
    spec: ClusterSpec
    tls_info: TLSInfoView = msgspec.field(name="TLSInfo")
    root_rotation_in_progress: bool
    default_addr_pool: list[str] | None
    subnet_size: int
    data_path_port: int


class SwarmView(ClusterView, frozen=True, kw_only=True):
    join_tokens: Maybe[JoinTokensView] = UNSET


class UnlockKeyView(ApiAnswer, frozen=True, kw_only=True):
    unlock_key: str


class NodePlatformView(ApiAnswer, frozen=True, kw_only=True):
    architecture: str
    os: str = msgspec.field(name="OS")


class NodeResourcesView(ApiAnswer, frozen=True, kw_only=True):
    nano_cpus: int = msgspec.field(name="NanoCPUs")
    memory_bytes: int
    generic_resources: Maybe[list[Json]] = UNSET


class PluginView(ApiAnswer, frozen=True, kw_only=True):
    type: str
    name: str


class EngineView(ApiAnswer, frozen=True, kw_only=True):
    engine_version: str
    labels: Maybe[dict[str, str]] = UNSET
    plugins: list[PluginView]


class HeldPortView(ApiAnswer, frozen=True, kw_only=True):
    """A port that a program of the host holds; the swarm does not publish it there."""

    protocol: str
    port: int
    holder: str


class PortHandoverView(ApiAnswer, frozen=True, kw_only=True):
    """Whether the node serves a service's ports in place of Docker Swarm: standby, serving or blocked."""

    state: str
    draining: bool


class NodeDescriptionView(ApiAnswer, frozen=True, kw_only=True):
    hostname: str
    platform: NodePlatformView
    resources: NodeResourcesView
    engine: EngineView
    tls_info: TLSInfoView = msgspec.field(name="TLSInfo")
    held_ports: Maybe[list[HeldPortView]] = UNSET
    port_handover: Maybe[dict[str, PortHandoverView]] = UNSET
    agent_version: Maybe[str] = UNSET
    feature_level: Maybe[int] = UNSET


class NodeStatusView(ApiAnswer, frozen=True, kw_only=True):
    state: str
    addr: str
    message: Maybe[str] = UNSET
    departure: Maybe[str] = UNSET


class ManagerStatusView(ApiAnswer, frozen=True, kw_only=True):
    reachability: str
    addr: str
    leader: Maybe[bool] = UNSET


class NodeView(StoredView, frozen=True, kw_only=True):
    spec: NodeSpec
    description: NodeDescriptionView
    status: NodeStatusView
    manager_status: Maybe[ManagerStatusView] = UNSET


class VirtualIPView(ApiAnswer, frozen=True, kw_only=True):
    network_id: str = msgspec.field(name="NetworkID")
    addr: str


class EndpointView(ApiAnswer, frozen=True, kw_only=True):
    spec: EndpointSpec
    ports: Maybe[list[PortConfig]] = UNSET
    virtual_ips: Maybe[list[VirtualIPView]] = msgspec.field(default=UNSET, name="VirtualIPs")


class UpdateStatusView(ApiAnswer, frozen=True, kw_only=True):
    state: str
    started_at: str
    completed_at: Maybe[str] = UNSET
    message: str


class IterationView(ApiAnswer, frozen=True, kw_only=True):
    """Of a job; the first one has no number."""

    index: Maybe[int] = UNSET


class JobStatusView(ApiAnswer, frozen=True, kw_only=True):
    job_iteration: IterationView
    last_execution: str


class ServiceStatusView(ApiAnswer, frozen=True, kw_only=True):
    running_tasks: int
    desired_tasks: int
    completed_tasks: int


class ServiceView(StoredView, frozen=True, kw_only=True):
    """``service_status`` is there in lists with ``status=true``."""

    spec: ServiceSpec
    previous_spec: Maybe[ServiceSpec] = UNSET
    endpoint: EndpointView
    update_status: Maybe[UpdateStatusView] = UNSET
    job_status: Maybe[JobStatusView] = UNSET
    service_status: Maybe[ServiceStatusView] = UNSET


class ContainerStatusView(ApiAnswer, frozen=True, kw_only=True):
    container_id: str = msgspec.field(name="ContainerID")
    pid: int = msgspec.field(name="PID")
    exit_code: int


class PortStatusView(ApiAnswer, frozen=True, kw_only=True):
    ports: Maybe[list[PortConfig]] = UNSET


class TaskStatusView(ApiAnswer, frozen=True, kw_only=True):
    timestamp: str
    state: str
    message: str
    err: Maybe[str] = UNSET
    container_status: Maybe[ContainerStatusView] = UNSET
    port_status: PortStatusView


class NetworkAttachmentView(ApiAnswer, frozen=True, kw_only=True):
    network: Json
    addresses: list[str]


class TaskView(StoredView, frozen=True, kw_only=True):
    """``reasons`` is not in Docker's API."""

    labels: dict[str, str]
    spec: TaskTemplate
    service_id: str = msgspec.field(name="ServiceID")
    slot: Maybe[int] = UNSET
    node_id: Maybe[str] = msgspec.field(default=UNSET, name="NodeID")
    job_iteration: Maybe[IterationView] = UNSET
    status: TaskStatusView
    desired_state: str
    reasons: Maybe[list[ReasonView]] = UNSET
    generic_resources: Maybe[list[Json]] = UNSET
    networks_attachments: Maybe[list[NetworkAttachmentView]] = UNSET
    volumes: Maybe[list[Json] | None] = UNSET


class SecretView(StoredView, frozen=True, kw_only=True):
    spec: SecretSpec


class ConfigView(StoredView, frozen=True, kw_only=True):
    spec: ConfigSpec


class SubnetView(ApiAnswer, frozen=True, kw_only=True):
    subnet: str
    gateway: Maybe[str] = UNSET
    ip_range: Maybe[str] = msgspec.field(default=UNSET, name="IPRange")
    auxiliary_addresses: Maybe[dict[str, str]] = UNSET


class NetworkIPAMView(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    driver: str
    options: dict[str, str] | None
    config: list[SubnetView] | None


class AnyNetworkView(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Of the swarm or of the engine, which may say more of its own."""

    name: str
    id: str
    created: str
    scope: str
    driver: str
    enable_ipv4: Maybe[bool] = msgspec.field(default=UNSET, name="EnableIPv4")
    enable_ipv6: bool = msgspec.field(name="EnableIPv6")
    ipam: NetworkIPAMView = msgspec.field(name="IPAM")
    internal: bool
    attachable: bool
    ingress: bool
    config_from: dict[str, str]
    config_only: bool
    containers: Maybe[dict[str, Json] | None] = UNSET  # not in lists of Engine 29
    options: dict[str, str] | None
    labels: dict[str, str] | None
    peers: Maybe[list[dict[str, str]]] = UNSET
    services: Maybe[dict[str, Json]] = UNSET


# --- answers to changes -------------------------------------------------------------------------------------
class CreatedView(ApiAnswer, frozen=True, kw_only=True):
    id: str = msgspec.field(name="ID")
    warnings: Maybe[list[str] | None] = UNSET


class NetworkCreatedView(ApiAnswer, frozen=True, kw_only=True):
    id: str
    warning: str


class WarnedView(ApiAnswer, frozen=True, kw_only=True):
    warnings: list[str] | None


class PrunedView(ApiAnswer, frozen=True, kw_only=True):
    networks_deleted: list[str] | None
