"""What the API's answers contain, for its OpenAPI document (``api.openapi``). ``api.views`` and the handlers make them; tests hold both to each other. The
document's names are without "View".

Fields that are there only sometimes are ``Maybe``. Specs are those of ``objects.specs``; clients may find fewer fields in answers to older versions of the API.
"""

from __future__ import annotations

from typing import Any, TypeAlias, TypeVar, Union

import msgspec
from msgspec import UNSET, UnsetType

from swarm_agent.compose.builds import ServiceBuild
from swarm_agent.manager.overview import TaskFact
from swarm_agent.objects.spec.diff import FieldChange
from swarm_agent.objects.spec.specs import (
    ClusterSpec,
    ConfigSpec,
    EndpointSpec,
    NodeSpec,
    PortConfig,
    SecretSpec,
    ServiceSpec,
    StackSpec,
    TaskTemplate,
)

T = TypeVar("T")
Maybe: TypeAlias = Union[T, UnsetType]  # noqa: UP007 - an alias of a union with ``|`` takes no parameters
Json = dict[str, Any]


class ApiAnswer(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", forbid_unknown_fields=True):
    """Base class: whatever an answer has besides is an error in this file."""


def _id() -> Any:
    return msgspec.field(name="ID")


# --- objects of the swarm ---------------------------------------------------------------------------------------------------
class VersionView(ApiAnswer, frozen=True, kw_only=True):
    index: int


class StoredView(ApiAnswer, frozen=True, kw_only=True):
    """``version`` is to be sent along with an update."""

    id: str = _id()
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


class NodeStatusView(ApiAnswer, frozen=True, kw_only=True):
    state: str
    addr: str
    message: Maybe[str] = UNSET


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


class ReasonView(ApiAnswer, frozen=True, kw_only=True):
    """Why nodes do not accept a task: the filter, how many nodes it refuses, a sentence, and the node that comes nearest."""

    code: str
    nodes: int
    text: str
    best: Maybe[str] = UNSET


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


# --- answers to changes -------------------------------------------------------------------------------------------------------
class CreatedView(ApiAnswer, frozen=True, kw_only=True):
    id: str = _id()
    warnings: Maybe[list[str] | None] = UNSET


class NetworkCreatedView(ApiAnswer, frozen=True, kw_only=True):
    id: str
    warning: str


class WarnedView(ApiAnswer, frozen=True, kw_only=True):
    warnings: list[str] | None


class ChangedView(ApiAnswer, frozen=True, kw_only=True):
    changed: bool


class RetriedView(ApiAnswer, frozen=True, kw_only=True):
    retried: int


class PrunedView(ApiAnswer, frozen=True, kw_only=True):
    networks_deleted: list[str] | None


class NumberedView(ApiAnswer, frozen=True, kw_only=True):
    number: int


# --- calls of our own ---------------------------------------------------------------------------------------------------------
class ContentVersionView(ApiAnswer, frozen=True, kw_only=True):
    """``services``: those whose current revision uses it."""

    number: int
    created_at: str
    digest: str
    size: int
    current: bool
    services: list[str]


class StepView(ApiAnswer, frozen=True, kw_only=True):
    """What happens to one slot, or on one node: ``create``, ``replace``, ``move``, ``remove``, ``keep`` or ``wait``."""

    slot: Maybe[int] = UNSET
    node: Maybe[str] = UNSET
    action: str
    from_: Maybe[str] = msgspec.field(default=UNSET, name="From")
    to: Maybe[str] = UNSET
    reasons: Maybe[list[ReasonView]] = UNSET


class PlanView(ApiAnswer, frozen=True, kw_only=True):
    """``action``: ``create``, ``update`` or ``none``. ``index``: the version of the service on which the plan is based."""

    action: str
    index: int
    changes: list[FieldChange]
    new_revision: bool
    tasks: dict[str, int]
    placement: list[StepView]
    warnings: Maybe[list[str]] = UNSET


class RevisionView(ApiAnswer, frozen=True, kw_only=True):
    number: int
    id: str = _id()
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


class LeftTaskView(ApiAnswer, frozen=True, kw_only=True):
    service: str
    slot: int | None
    task_id: str = msgspec.field(name="TaskID")
    says: str


class DrainView(ApiAnswer, frozen=True, kw_only=True):
    node: str
    availability: str
    left: list[LeftTaskView]


class PastTaskView(ApiAnswer, frozen=True, kw_only=True):
    task_id: str = msgspec.field(name="TaskID")
    cause: str
    revision: int
    image: str
    node: str
    created_at: str
    started_at: str
    finished_at: str
    state: str
    desired_state: str
    err: str
    text: str


class LoginView(ApiAnswer, frozen=True, kw_only=True):
    server: str
    username: str
    created_at: str
    updated_at: str


class LoggedInView(ApiAnswer, frozen=True, kw_only=True):
    server: str
    warnings: Maybe[list[str]] = UNSET


class ComposeReadView(ApiAnswer, frozen=True, kw_only=True):
    """Either ``needed``, the files to send as well, or all the rest."""

    needed: Maybe[list[str]] = UNSET
    name: Maybe[str] = UNSET
    spec: Maybe[StackSpec] = UNSET
    registry_auth: Maybe[dict[str, str]] = UNSET
    warnings: Maybe[list[str]] = UNSET
    builds: Maybe[list[ServiceBuild]] = UNSET


class StackListedView(ApiAnswer, frozen=True, kw_only=True):
    name: str
    services: int


class JobProgressView(ApiAnswer, frozen=True, kw_only=True):
    """The tasks of a job's current run."""

    completed: int
    total: int
    scheduled: bool


class ProgressView(ApiAnswer, frozen=True, kw_only=True):
    """``state``: ``converged``, ``starting``, ``updating``, ``paused``, ``rolling back``, ``rolled back`` or ``failed`` (a job, or a service that waits for it
    or for a decision about its volume). ``warnings``: what nodes have found out about its volumes.
    ``waits_for``: its unmet dependency. ``order`` and ``parallelism`` (0: all at once) are those of its updates,
    or of the rollback under way. ``tasks``: those that start or stop, and the last that failed in each slot where none runs; at most 20."""

    name: str
    image: str
    running: int
    wanted: int
    state: str
    message: str
    order: str
    parallelism: int
    rebalancing: bool
    waits_for: str
    warnings: list[str]
    job: JobProgressView | None
    tasks: list[TaskFact]


class DeploymentView(ApiAnswer, frozen=True, kw_only=True):
    """``state``: empty, ``rollback`` or, with RollbackOnFailure, ``running``, ``succeeded``, ``failed``, ``rolled back`` or ``superseded``."""

    number: int
    at: str
    changes: Any
    state: str
    message: str
    restorable: bool


class DriftedView(ApiAnswer, frozen=True, kw_only=True):
    service: str
    says: Maybe[str] = UNSET
    changes: Maybe[list[FieldChange]] = UNSET


class StackView(ApiAnswer, frozen=True, kw_only=True):
    name: str
    services: list[ProgressView]
    networks: list[str]
    secrets: list[str]
    configs: list[str]
    deployments: list[DeploymentView]
    drift: list[DriftedView]


class StackChangeView(ApiAnswer, frozen=True, kw_only=True):
    """``action``: ``create``, ``update`` or ``remove``; ``kind``: what it is. Placement only in plans."""

    action: str
    kind: str
    name: str
    id: Maybe[str] = msgspec.field(default=UNSET, name="ID")
    changes: Maybe[list[FieldChange]] = UNSET
    tasks: Maybe[dict[str, int]] = UNSET
    placement: Maybe[list[StepView]] = UNSET


class StackAppliedView(ApiAnswer, frozen=True, kw_only=True):
    """``deployment``: the number of the one that results; 0 if nothing changes. ``to``: of the one that a rollback restores."""

    changes: list[StackChangeView]
    warnings: list[str]
    deployment: int
    to: Maybe[int] = UNSET


class StackRemovedView(ApiAnswer, frozen=True, kw_only=True):
    removed: list[str]
    warnings: list[str]
