"""Swarm's defaults (behaviour.md 4), and specs with all defaults filled in.

Controllers read optional spec fields through these functions instead of writing ``or 1`` themselves.
"""

from __future__ import annotations

import ipaddress
from typing import NamedTuple

import msgspec

from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    ContainerSpec,
    DNSConfig,
    EndpointSpec,
    IPAMConfig,
    Limits,
    NetworkCreate,
    Placement,
    PortConfig,
    Reservations,
    Resources,
    RestartPolicy,
    ServiceSpec,
    TaskTemplate,
    UpdateConfig,
)

SECOND = 1_000_000_000
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
DAY = 24 * HOUR
STOP_GRACE = 10 * SECOND
HEARTBEAT_PERIOD = 5 * SECOND
SHORTEST_HEARTBEAT_PERIOD = SECOND  # with a shorter one, busy nodes would be taken for lost
NODE_CERT_EXPIRY = 2160 * 3600 * SECOND
TASK_HISTORY_LIMIT = 5
SNAPSHOT_INTERVAL = 10_000
SLOW_FOLLOWER_ENTRIES = 500
ELECTION_TICK = 10
HEARTBEAT_TICK = 1


class RestartSettings(NamedTuple):
    condition: str
    delay: int
    max_attempts: int
    window: int


class Update(NamedTuple):
    parallelism: int  # 0: all at once
    delay: int
    failure_action: str
    monitor: int
    max_failure_ratio: float
    order: str


def has_no_replicas(spec: ServiceSpec) -> bool:
    return is_replicated(spec) and not replicas(spec)


def replicas(spec: ServiceSpec) -> int:
    """How many tasks a replicated service should have."""
    mode = spec.mode.replicated
    return 1 if mode is None or mode.replicas is None else mode.replicas


def is_replicated(spec: ServiceSpec) -> bool:
    mode = spec.mode
    return mode.global_ is None and mode.replicated_job is None and mode.global_job is None


def mode(spec: ServiceSpec) -> str:
    """Docker's name for the mode: replicated, global, replicated-job or global-job."""
    given = spec.mode
    if given.global_ is not None:
        return "global"
    if given.replicated_job is not None:
        return "replicated-job"
    return "replicated" if given.global_job is None else "global-job"


def get_image(spec: ServiceSpec) -> str:
    return container(spec.task_template).image or ""


def is_job(spec: ServiceSpec) -> bool:
    return spec.mode.replicated_job is not None or spec.mode.global_job is not None


def is_global(spec: ServiceSpec) -> bool:
    """Whether it runs one task per node: global services and global jobs."""
    return spec.mode.global_ is not None or spec.mode.global_job is not None


class Job(NamedTuple):
    max_concurrent: int
    total: int


def job(spec: ServiceSpec) -> Job:
    """The settings of a replicated job."""
    given = spec.mode.replicated_job
    concurrent = 1 if given is None or given.max_concurrent is None else given.max_concurrent
    return Job(
        concurrent,
        concurrent if given is None or given.total_completions is None else given.total_completions,
    )


def restart(template: TaskTemplate) -> RestartSettings:
    policy = template.restart_policy or RestartPolicy()
    return RestartSettings(
        policy.condition or "any",
        5 * SECOND if policy.delay is None else policy.delay,
        policy.max_attempts or 0,
        policy.window or 0,
    )


def update(config: UpdateConfig | None) -> Update:
    if config is None:
        return Update(1, 0, "pause", 5 * SECOND, 0.0, "stop-first")
    return Update(
        config.parallelism,
        config.delay or 0,
        config.failure_action or "pause",
        config.monitor or 5 * SECOND,
        config.max_failure_ratio,
        config.order or "stop-first",
    )


def stop_grace(container: ContainerSpec) -> int:
    return STOP_GRACE if container.stop_grace_period is None else container.stop_grace_period


def publishes_on_ingress(endpoint: EndpointSpec | None) -> bool:
    """Whether any port is published on all hosts."""
    return any(publish_mode(port) == "ingress" for port in (endpoint and endpoint.ports) or ())


def endpoint_mode(endpoint: EndpointSpec | None) -> str:
    return (endpoint and endpoint.mode) or "vip"


def protocol(port: PortConfig) -> str:
    return port.protocol or "tcp"


def publish_mode(port: PortConfig) -> str:
    return port.publish_mode or "ingress"


def container(template: TaskTemplate) -> ContainerSpec:
    return template.container_spec or ContainerSpec()


def name_servers(template: TaskTemplate) -> tuple[str, ...]:
    """The DNS servers that the spec sets for its containers, without invalid ones."""
    dns = container(template).dns_config
    return tuple(filter(_is_address, (dns and dns.nameservers) or ()))


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def constraints(template: TaskTemplate) -> tuple[str, ...]:
    return (template.placement and template.placement.constraints) or ()


def ipam_configs(spec: NetworkCreate, *, ipv6: bool = False) -> tuple[IPAMConfig, ...]:
    """What a network's spec says of its IPv4 or IPv6 subnets; nothing if they are to be chosen."""
    configs = (spec.ipam and spec.ipam.config) or ()
    return tuple(config for config in configs if config.subnet and (":" in config.subnet) == ipv6)


def heartbeat_period(spec: ClusterSpec) -> int:
    return max(spec.dispatcher.heartbeat_period or HEARTBEAT_PERIOD, SHORTEST_HEARTBEAT_PERIOD)


def history_limit(spec: ClusterSpec) -> int:
    limit = spec.orchestration.task_history_retention_limit
    return TASK_HISTORY_LIMIT if limit is None else limit


def node_cert_expiry(spec: ClusterSpec) -> int:
    return spec.ca_config.node_cert_expiry or NODE_CERT_EXPIRY


_UPDATE_SHOWN = UpdateConfig(parallelism=1, monitor=5 * SECOND, max_failure_ratio=0.0)


def with_enum_defaults(spec: ServiceSpec) -> ServiceSpec:
    """Fill in the enumerations that Docker always shows in the sections that a spec has.

    Clients send the result back, so nothing filled in here may change the revision id.
    """
    replace = msgspec.structs.replace
    endpoint = spec.endpoint_spec
    if endpoint is not None:
        ports = endpoint.ports and tuple(
            replace(port, protocol=protocol(port), publish_mode=publish_mode(port)) for port in endpoint.ports
        )
        endpoint = EndpointSpec(mode=endpoint_mode(endpoint), ports=ports)
    return replace(
        spec,
        endpoint_spec=endpoint,
        update_config=spec.update_config and _fill_update(spec, spec.update_config),
        rollback_config=spec.rollback_config and _fill_update(spec, spec.rollback_config),
    )


def _fill_update(spec: ServiceSpec, config: UpdateConfig) -> UpdateConfig:
    """Leave the order of a routed service open: the leader chooses it, unless a client sends one back."""
    settings = update(config)
    order = config.order if HOSTS_LABEL in spec.labels else settings.order
    return msgspec.structs.replace(config, failure_action=settings.failure_action, order=order)


def _fill_monitor(config: UpdateConfig) -> UpdateConfig:
    return msgspec.structs.replace(config, monitor=update(config).monitor)


def with_defaults(spec: ServiceSpec) -> ServiceSpec:
    """The spec as ``insertDefaults=true`` shows it."""
    replace = msgspec.structs.replace
    spec = with_enum_defaults(spec)
    template = spec.task_template
    if template.container_spec is not None:
        shown = template.container_spec
        shown = replace(
            shown,
            stop_grace_period=stop_grace(shown),
            dns_config=shown.dns_config or DNSConfig(),
        )
        template = replace(template, container_spec=shown)
    resources = template.resources or Resources()
    policy = restart(template)
    template = replace(
        template,
        resources=replace(
            resources,
            limits=resources.limits or Limits(),
            reservations=resources.reservations or Reservations(),
        ),
        restart_policy=RestartPolicy(
            condition=policy.condition,
            delay=policy.delay,
            max_attempts=policy.max_attempts,
            window=template.restart_policy.window if template.restart_policy else None,
        ),
        placement=template.placement or Placement(),
    )
    endpoint = spec.endpoint_spec or EndpointSpec()
    return replace(
        spec,
        task_template=template,
        update_config=_fill_monitor(spec.update_config or _fill_update(spec, _UPDATE_SHOWN)),
        rollback_config=_fill_monitor(spec.rollback_config or _fill_update(spec, _UPDATE_SHOWN)),
        endpoint_spec=replace(endpoint, mode=endpoint_mode(endpoint)),
    )


def cluster_defaults(spec: ClusterSpec) -> ClusterSpec:
    """Fill in the defaults of a cluster spec on init and update; zero means default."""
    replace = msgspec.structs.replace
    raft = spec.raft
    return replace(
        spec,
        name=spec.name or "default",
        orchestration=replace(spec.orchestration, task_history_retention_limit=history_limit(spec)),
        raft=replace(
            raft,
            snapshot_interval=raft.snapshot_interval or SNAPSHOT_INTERVAL,
            keep_old_snapshots=raft.keep_old_snapshots or 0,
            log_entries_for_slow_followers=raft.log_entries_for_slow_followers or SLOW_FOLLOWER_ENTRIES,
            election_tick=raft.election_tick or ELECTION_TICK,
            heartbeat_tick=raft.heartbeat_tick or HEARTBEAT_TICK,
        ),
        dispatcher=replace(spec.dispatcher, heartbeat_period=heartbeat_period(spec)),
        ca_config=replace(spec.ca_config, node_cert_expiry=node_cert_expiry(spec)),
    )
