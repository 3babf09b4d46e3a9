"""Validation of submitted specs, with Docker's error texts (behaviour.md 5).

These checks need only the spec. The API checks against the store whether a name or port is free. :func:`refuse_unsupported` names the features
of Docker that this version does not support.
"""

from __future__ import annotations

import ipaddress
import posixpath
import re
from collections.abc import Iterator

from swarm_agent.core.objects import ipv6
from swarm_agent.core.objects.enums import (
    AVAILABILITIES,
    ENDPOINT_MODES,
    FAILURE_ACTIONS,
    MOUNT_TYPES,
    PROTOCOLS,
    PUBLISH_MODES,
    RESTART_CONDITIONS,
    ROLES,
    UPDATE_ORDERS,
)
from swarm_agent.core.objects.errors import InvalidSpec, Unimplemented, UserError
from swarm_agent.core.objects.images import is_image_id, parse_image
from swarm_agent.core.objects.labels import encryption, metadata_services, secret_env
from swarm_agent.core.objects.labels.options import (
    PREFIX,
    check_socket_label,
    check_swarm_labels,
    options,
    wants_discovery,
)
from swarm_agent.core.objects.spec import (
    container_checks,
    contents,
    defaults,
    driver_options,
    go_types,
    local_networks,
    socket_mounts,
    templates,
)
from swarm_agent.core.objects.spec.constraints import parse_constraint
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    ContainerSpec,
    EndpointSpec,
    GenericResource,
    Healthcheck,
    IPAMConfig,
    NetworkCreate,
    NodeSpec,
    PortConfig,
    RestartPolicy,
    ServiceSpec,
    TaskTemplate,
    UpdateConfig,
)
from swarm_agent.core.objects.timetable import Timetable
from swarm_agent.core.objects.underlay import ENCRYPTED_OPTION, MTU_OPTION, MTUS

_NAME = re.compile(r"[a-zA-Z0-9](?:[-_A-Za-z0-9]*[A-Za-z0-9])?")  # Docker's form backtracks exponentially
_MIN_MEMORY = 4 * 1024 * 1024
_MIN_NANO_CPUS = 1_000_000
_MILLISECOND = 1_000_000
_LONGEST = (1 << 63) - 1  # nanoseconds
_HOUR = 3600 * defaults.SECOND
MAX_MOUNTS = 500  # of a container: the leader keeps a record of each volume of each replica
MAX_PORTS = 12_500  # of a service: an update writes four copies of the list into one entry of the log
_DRIVERS = ("overlay", "")
PREDEFINED_NETWORKS = ("host", "bridge", "none")  # exist on every engine; a service may use them


class BadWord(UserError):
    """An error that Docker's HTTP layer reports itself, without the gRPC prefix."""

    code = ""


def dns_name(name: str | None) -> None:
    if not name:
        raise InvalidSpec("meta: name must be provided", "Name")
    # Unlike Docker Swarm, and like Compose, we accept dots.
    if not _NAME.fullmatch(name.replace(".", "-")) or ".." in name:
        raise InvalidSpec("name must be valid as a DNS name component", "Name")
    if len(name) > 63:
        raise InvalidSpec("name must be 63 characters or fewer", "Name")


def service(spec: ServiceSpec) -> None:
    """Validate a service spec. Raises InvalidSpec, BadWord or Unimplemented."""
    modes = [
        m
        for m in (spec.mode.replicated, spec.mode.global_, spec.mode.replicated_job, spec.mode.global_job)
        if m
    ]
    if len(modes) > 1:
        raise BadWord("must specify only one service mode")
    dns_name(spec.name)
    durations(spec)
    task(spec.task_template)
    ctr = defaults.container(spec.task_template)
    container_checks.check(ctr, templates.sample(ctr, spec.name or "", spec.labels))
    for config in (spec.update_config, spec.rollback_config):
        update_config(config)
    endpoint(spec.endpoint_spec)
    predefined(spec)
    mode(spec)
    asked(spec)
    refuse_unsupported(spec)


def predefined(spec: ServiceSpec) -> None:
    """Refuse what cannot be had together with the host's own network or none at all. Docker drops the ports, or has every task fail."""
    targets = [attached.target or "" for attached in spec.task_template.networks or ()]
    for word in ("host", "none"):
        if word not in targets:
            continue
        if len(targets) > 1:
            raise InvalidSpec(
                f"a service on network {word} cannot also be on another network", "TaskTemplate.Networks"
            )
        if f"{PREFIX}http.hosts" in spec.labels:
            raise _at_odds("http.hosts", f"the reverse proxy cannot reach a service on network {word}")
        if spec.endpoint_spec is not None and spec.endpoint_spec.ports:
            why = "its programs listen on the host itself" if word == "host" else "nobody can reach its tasks"
            raise InvalidSpec(
                f"a service on network {word} cannot publish ports: {why}", "EndpointSpec.Ports"
            )


def durations(spec: ServiceSpec) -> None:
    """Refuse durations beyond Go's range: they are added to the current time, and the sum must fit into the log."""
    ctr = defaults.container(spec.task_template)
    policy = spec.task_template.restart_policy or RestartPolicy()
    update, rollback = (c or UpdateConfig() for c in (spec.update_config, spec.rollback_config))
    given = (
        ("TaskTemplate.RestartPolicy.Delay", policy.delay),
        ("TaskTemplate.RestartPolicy.Window", policy.window),
        ("TaskTemplate.ContainerSpec.StopGracePeriod", ctr.stop_grace_period),
        ("UpdateConfig.Delay", update.delay),
        ("UpdateConfig.Monitor", update.monitor),
        ("RollbackConfig.Delay", rollback.delay),
        ("RollbackConfig.Monitor", rollback.monitor),
    )
    for path, value in given:
        if value is not None and value > _LONGEST:
            raise InvalidSpec(f"{path}: {value} ns is longer than 292 years", path)


def mode(spec: ServiceSpec) -> None:
    if defaults.replicas(spec) < 0:
        raise InvalidSpec("Number of replicas must be non-negative", "Mode.Replicated.Replicas")
    if not defaults.is_job(spec):
        return
    wanted = defaults.job(spec)
    if wanted.max_concurrent < 0:
        raise InvalidSpec("Maximum concurrent jobs must not be negative", "Mode.ReplicatedJob.MaxConcurrent")
    if wanted.total < 0:
        raise InvalidSpec(
            "Number of total completions must not be negative", "Mode.ReplicatedJob.TotalCompletions"
        )
    if spec.update_config is not None:
        raise InvalidSpec("Jobs may not have an update config", "UpdateConfig")


def asked(spec: ServiceSpec) -> None:
    """Check the options in the labels (``objects.options``) against the rest of the spec."""
    wanted = options(spec.labels)
    check_socket_label(spec.labels)
    secret_env.check_spec(spec, wanted.secret_env)
    if wants_discovery(spec.labels):
        socket_mounts.check_discovery(defaults.container(spec.task_template).mounts or ())
    is_restarted = not defaults.is_job(spec) and defaults.restart(spec.task_template).condition == "any"
    if wanted.job_timeout and is_restarted:
        raise _at_odds(
            "job.timeout",
            "only jobs can have a time limit (--mode replicated-job or global-job), and one-time tasks "
            'with restart: "no" or on-failure',
        )
    if wanted.schedule is not None:
        if not defaults.is_job(spec):
            raise _at_odds("schedule", "only jobs can have a schedule (--mode replicated-job or global-job)")
        if not wanted.schedule.manual:
            Timetable.parse(wanted.schedule.cron, wanted.schedule.timezone)
    if wanted.singleton and (defaults.mode(spec) != "replicated" or defaults.replicas(spec) > 1):
        raise _at_odds("singleton", "a strict singleton must be a replicated service with one replica")
    orders = {c.order for c in (spec.update_config, spec.rollback_config) if c is not None}
    if wanted.singleton and "start-first" in orders:
        raise _at_odds("singleton", "a strict singleton cannot be updated start-first: two tasks would run")
    if wanted.singleton and wanted.pid == "host":
        raise _at_odds(
            "singleton",
            "a strict singleton cannot share the host's process ids, because its processes could outlive "
            "the task",
        )
    if wanted.volume is not None and wanted.volume.failover == "auto" and wanted.pid == "host":
        raise _at_odds(
            "pid",
            "a task with automatic failover cannot share the host's process ids, because its processes "
            "could keep writing after a failover",
        )
    for dependency in wanted.depends_on:
        if dependency.service == spec.name:
            raise _at_odds("depends-on", "a service cannot wait for itself")
    replicated, job, wide = (
        defaults.mode(spec) == "replicated",
        defaults.is_job(spec),
        defaults.is_global(spec),
    )
    means_nothing: tuple[tuple[str, bool, str], ...] = (
        ("update.progress-deadline", job, "an update of a job starts a new run"),
        ("http.hosts", job, "its tasks end"),
        ("rebalance", not replicated, "only replicated services are rebalanced"),
        ("min-healthy", not replicated, "only tasks of replicated services are moved"),
        ("placement.strategy", wide, "every node runs one task"),
        ("placement.affinity", wide, "every node runs one task; use a constraint"),
        ("volume-affinity", wide, "every node runs one task"),
    )
    for key, present, why in means_nothing:
        if present and f"{PREFIX}{key}" in spec.labels:
            raise _at_odds(key, f"it has no effect on a {defaults.mode(spec)} service: {why}")
    ctr = defaults.container(spec.task_template)
    named = {f"secret/{r.secret_name}" for r in ctr.secrets or ()}
    named |= {f"config/{r.config_name}" for r in ctr.configs or ()}
    for name, _ in wanted.versions:
        if name not in named:
            raise _at_odds(name.replace("/", "."), f"the service does not use {name.replace('/', ' ')}")


def _at_odds(key: str, why: str) -> InvalidSpec:
    return InvalidSpec(f"label {PREFIX}{key}: {why}", f"Labels['{PREFIX}{key}']")


def task(template: TaskTemplate) -> None:
    if template.container_spec is None:
        raise BadWord("mismatched Runtime and *Spec fields")
    resources(template)
    policy = template.restart_policy
    if policy is not None:
        if policy.condition and policy.condition not in RESTART_CONDITIONS:
            raise BadWord(f'invalid RestartCondition: "{policy.condition}"')
        for field, value in (("restart-delay", policy.delay), ("restart-window", policy.window)):
            if value is not None and value < 0:
                raise InvalidSpec(f"TaskSpec: {field} cannot be negative", "TaskTemplate.RestartPolicy")
    container(template.container_spec)
    for text in defaults.constraints(template):
        parse_constraint(text)
    placement(template)
    driver_options.check_sysctls(template)


def placement(template: TaskTemplate) -> None:
    wanted = template.placement
    if wanted is None:
        return
    if (wanted.max_replicas or 0) < 0:
        raise InvalidSpec(
            "TaskTemplate.Placement.MaxReplicas cannot be negative: omit it, or use 0, for no limit",
            "TaskTemplate.Placement.MaxReplicas",
        )


def resources(template: TaskTemplate) -> None:
    wanted = template.resources
    if wanted is None:
        return
    if wanted.swap_bytes is not None and not (wanted.limits and wanted.limits.memory_bytes):
        raise InvalidSpec(
            "a swap limit requires a memory limit (--limit-memory)", "TaskTemplate.Resources.SwapBytes"
        )
    if (wanted.swap_bytes or 0) < -1:
        raise InvalidSpec(
            f"invalid swap value {wanted.swap_bytes}: use -1 for no limit", "TaskTemplate.Resources.SwapBytes"
        )
    if wanted.memory_swappiness is not None and not -1 <= wanted.memory_swappiness <= 100:
        raise InvalidSpec(
            f"invalid memory swappiness {wanted.memory_swappiness}: must be 0 to 100, or -1 for the engine's default",
            "TaskTemplate.Resources.MemorySwappiness",
        )
    for part in (wanted.limits, wanted.reservations):
        if part is None:
            continue
        if part.nano_cpus and part.nano_cpus < _MIN_NANO_CPUS:
            cores = part.nano_cpus / 1e9
            raise InvalidSpec(
                f"invalid cpu value {cores:g}: Must be at least 0.001", "TaskTemplate.Resources"
            )
        if part.memory_bytes and part.memory_bytes < _MIN_MEMORY:
            raise InvalidSpec(
                f"invalid memory value {part.memory_bytes}: Must be at least 4MiB", "TaskTemplate.Resources"
            )
    for i, asked_for in enumerate((wanted.reservations and wanted.reservations.generic_resources) or ()):
        _generic(asked_for, f"TaskTemplate.Resources.Reservations.GenericResources[{i}]")


def _generic(resource: GenericResource, path: str) -> None:
    """A service requests an amount of a kind; the scheduler chooses the items (behaviour.md 29)."""
    if (resource.named_resource_spec or {}).get("Kind"):
        return  # by name: accepted as by Docker, with a warning
    wanted = resource.discrete_resource_spec
    if wanted is None or not wanted.kind:
        raise InvalidSpec(f"{path}.DiscreteResourceSpec: a generic resource needs a Kind", path)
    if (wanted.value or 0) < 1:
        raise InvalidSpec(f"{path}.DiscreteResourceSpec.Value: request at least 1 {wanted.kind}", path)


def container(spec: ContainerSpec) -> None:
    path = "TaskTemplate.ContainerSpec"
    if not spec.image:
        raise InvalidSpec("ContainerSpec: image reference must be provided", f"{path}.Image")
    if parse_image(spec.image) is None and not is_image_id(spec.image):
        raise InvalidSpec(f'ContainerSpec: "{spec.image}" is not a valid repository/tag', f"{path}.Image")
    if len(spec.mounts or ()) > MAX_MOUNTS:
        raise InvalidSpec(f"ContainerSpec: a service can have at most {MAX_MOUNTS} mounts", f"{path}.Mounts")
    targets: set[str] = set()
    for i, mount in enumerate(spec.mounts or ()):
        if mount.type and mount.type not in MOUNT_TYPES:
            raise BadWord(f'invalid MountType: "{mount.type}"')
        place = posixpath.normpath(mount.target or "")
        if place in targets:
            raise InvalidSpec(f"ContainerSpec: duplicate mount point: {mount.target}", f"{path}.Mounts[{i}]")
        targets.add(place)
    contents.check_references(spec)
    _privileges(spec, path)
    if spec.healthcheck is not None:
        healthcheck(spec.healthcheck)


def _privileges(spec: ContainerSpec, path: str) -> None:
    given = spec.privileges
    if given is None:
        return
    for word, asked_for, modes in (
        ("Seccomp", given.seccomp, ("default", "unconfined", "custom")),
        ("AppArmor", given.app_armor, ("default", "disabled")),
    ):
        mode = (asked_for or {}).get("Mode") or "default"
        if mode not in modes:
            raise BadWord(
                f'invalid {word} mode: "{mode}" ({path}.Privileges.{word}.Mode: {", ".join(modes)})'
            )
        if mode == "custom":
            contents.decoded(str((asked_for or {}).get("Profile") or ""))


def healthcheck(check: Healthcheck) -> None:
    for word, value in (
        ("Interval", check.interval),
        ("Timeout", check.timeout),
        ("StartPeriod", check.start_period),
        ("StartInterval", check.start_interval),
    ):
        if value and value < _MILLISECOND:
            raise InvalidSpec(f"ContainerSpec: {word} in HealthConfig cannot be less than 1ms")
    if check.retries is not None and check.retries < 0:
        raise InvalidSpec("ContainerSpec: Retries in HealthConfig cannot be negative")


def update_config(config: UpdateConfig | None) -> None:
    if config is None:
        return
    if config.failure_action and config.failure_action not in FAILURE_ACTIONS:
        raise BadWord(f"unrecognized update failure action {config.failure_action}")
    if config.order and config.order not in UPDATE_ORDERS:
        raise BadWord(f"unrecognized update order {config.order}")
    for field, value in (("update-delay", config.delay), ("update-monitor", config.monitor)):
        if value is not None and value < 0:
            raise InvalidSpec(f"TaskSpec: {field} cannot be negative")
    if config.parallelism < 0:
        raise InvalidSpec("TaskSpec: update-parallelism cannot be negative")
    if not 0 <= config.max_failure_ratio <= 1:
        raise InvalidSpec("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1")


def endpoint(spec: EndpointSpec | None) -> None:
    if spec is None:
        return
    if spec.mode and spec.mode not in ENDPOINT_MODES:
        raise BadWord(f'invalid resolution mode: "{spec.mode}"')
    if (count := len(spec.ports or ())) > MAX_PORTS:
        raise InvalidSpec(
            f"a service can publish at most {MAX_PORTS} ports, not {count}: use --network host for more",
            "EndpointSpec.Ports",
        )
    seen: set[tuple[str, int]] = set()
    for i, port in enumerate(spec.ports or ()):
        _port(port, f"EndpointSpec.Ports[{i}]")
        key = (defaults.protocol(port), port.published_port or 0)
        if key[1] and key in seen:
            raise InvalidSpec("EndpointSpec: duplicate published ports provided", f"EndpointSpec.Ports[{i}]")
        seen.add(key)
        if spec.mode == "dnsrr" and defaults.publish_mode(port) == "ingress":
            raise InvalidSpec("EndpointSpec: port published with ingress mode can't be used with dnsrr mode")


def _port(port: PortConfig, path: str) -> None:
    if port.protocol and port.protocol not in PROTOCOLS:
        raise BadWord(f'invalid protocol: "{port.protocol}" ({path}.Protocol: tcp, udp or sctp)')
    if port.publish_mode and port.publish_mode not in PUBLISH_MODES:
        raise BadWord(f'invalid publish mode: "{port.publish_mode}" ({path}.PublishMode: ingress or host)')
    for word, value in (("TargetPort", port.target_port), ("PublishedPort", port.published_port)):
        if value is not None and not 0 <= value <= 65535:
            raise InvalidSpec(
                f"EndpointSpec: {word} {value} is not in the range 0 to 65535", f"{path}.{word}"
            )
    if not port.target_port:
        raise InvalidSpec("EndpointSpec: a published port needs a target port", f"{path}.TargetPort")


def refuse_unsupported(spec: ServiceSpec) -> None:
    """Refuse features of Docker that this version would otherwise silently ignore."""
    template = spec.task_template
    ctr = defaults.container(template)
    privileges = ctr.privileges
    refused: tuple[tuple[str, object], ...] = (
        ("credential specs (--credential-spec)", privileges and privileges.credential_spec),
        ("isolation (--isolation)", ctr.isolation not in (None, "", "default")),
        ("named pipe mounts", any(m.type == "npipe" for m in ctr.mounts or ())),
        ("cluster volumes", any(m.type == "cluster" for m in ctr.mounts or ())),
        ("plugin services", template.plugin_spec),
        ("network attachment tasks", template.network_attachment_spec),
    )
    for what, present in refused:
        if present:
            raise Unimplemented(f"not supported by this version of swarm-agent: {what}")


def node(spec: NodeSpec) -> None:
    if spec.role not in ROLES:
        raise BadWord(f'invalid Role: "{spec.role}"')
    if spec.availability not in AVAILABILITIES:
        raise BadWord(f'invalid Availability: "{spec.availability}"')


def cluster(spec: ClusterSpec) -> None:
    if spec.name not in (None, "", "default"):
        raise BadWord('swarm spec must be named "default"')
    check_swarm_labels(spec.labels or {})
    metadata_services.check(spec.labels)
    if spec.ca_config.node_cert_expiry and spec.ca_config.node_cert_expiry < _HOUR:
        raise InvalidSpec("minimum certificate expiry time is: 1h0m0s")
    if spec.dispatcher.heartbeat_period is not None and spec.dispatcher.heartbeat_period < 0:
        raise InvalidSpec("heartbeat time period cannot be a negative duration")
    raft = spec.raft
    for name, count in (
        ("ElectionTick", raft.election_tick),
        ("HeartbeatTick", raft.heartbeat_tick),
        ("SnapshotInterval", raft.snapshot_interval),
        ("KeepOldSnapshots", raft.keep_old_snapshots),
        ("LogEntriesForSlowFollowers", raft.log_entries_for_slow_followers),
    ):
        if (count or 0) < 0:
            raise InvalidSpec(f"Raft.{name} {count} is negative", f"Raft.{name}")
    go_types.check(spec)


def network(spec: NetworkCreate) -> None:
    dns_name(spec.name)
    if local_networks.is_local(spec):
        local_networks.check(spec)
        return
    if spec.driver not in (None, *_DRIVERS):
        raise InvalidSpec(f"plugin {spec.driver} not supported", "Driver")
    if spec.ingress and spec.attachable:
        raise InvalidSpec("ingress network cannot be attachable", "Attachable")
    if spec.ingress and spec.internal:
        raise InvalidSpec("ingress network cannot be internal", "Internal")
    if spec.config_only or (spec.config_from or {}).get("Network"):
        raise Unimplemented("config-only networks are not supported for the overlay driver")
    for key, value in (spec.options or {}).items():
        if key == ENCRYPTED_OPTION:
            encryption.asked_for(spec)
            continue
        if key != MTU_OPTION and key.startswith(driver_options.DOCKER_PREFIX) and "crypt" not in key.lower():
            continue  # at most a warning; other keys may be a misspelt `encrypted`
        if key != MTU_OPTION:
            raise Unimplemented(f"network option {key} is not supported by this version of swarm-agent")
        if not (re.fullmatch("[0-9]{1,20}", value) and int(value) in MTUS):
            raise InvalidSpec(
                f"invalid MTU value: {value[:40]!r} is not a number from {MTUS[0]} to {MTUS[-1]}",
                f"Options.{key}",
            )
    if (
        spec.enable_ipv6
        and int((spec.options or {}).get(MTU_OPTION, ipv6.SMALLEST_IPV6_MTU)) < ipv6.SMALLEST_IPV6_MTU
    ):
        raise InvalidSpec(f"IPv6 needs an MTU of {ipv6.SMALLEST_IPV6_MTU} or more", f"Options.{MTU_OPTION}")
    driver_options.parse_vni(spec)
    ipam(spec)


def ipam(spec: NetworkCreate) -> None:
    if spec.ipam is None:
        return
    if spec.ipam.driver not in (None, "", "default"):
        raise InvalidSpec(f"plugin {spec.ipam.driver} not supported", "IPAM.Driver")
    known: list[ipaddress.IPv4Network | ipaddress.IPv6Network] = []
    for number, config in enumerate(spec.ipam.config or ()):
        where = f"IPAM.Config[{number}]"
        try:
            subnet = ipaddress.ip_network(config.subnet or "")
        except ValueError as err:
            raise InvalidSpec(
                f"ipam configuration: invalid subnet {config.subnet}", f"{where}.Subnet"
            ) from err
        for other in filter(subnet.overlaps, known):
            raise InvalidSpec(
                f"ipam configuration: subnet {subnet} overlaps {other}, another subnet of this network",
                f"{where}.Subnet",
            )
        known.append(subnet)
        if isinstance(subnet, ipaddress.IPv6Network):
            _ipv6_ipam(spec, config, subnet, where)
            continue
        if subnet.prefixlen > 29:
            raise InvalidSpec(f"ipam configuration: subnet {subnet} is smaller than /29", f"{where}.Subnet")
        _ip_range(config.ip_range, subnet, f"{where}.IPRange")
        for what, address, field in _stated(config):
            _address_in(subnet, what, address, f"{where}.{field}")
    by_ipv4 = len(defaults.ipam_configs(spec)) or 1  # one is chosen
    by_ipv6 = len(defaults.ipam_configs(spec, ipv6=True))
    if by_ipv6 > by_ipv4:
        raise Unimplemented(
            f"the network has more IPv6 subnets ({by_ipv6}) than IPv4 subnets ({by_ipv4}), which is not "
            "supported, because a container's IPv6 address is derived from its IPv4 address. Add IPv4 "
            "subnets with --subnet, or remove IPv6 subnets"
        )


def _stated(config: IPAMConfig) -> Iterator[tuple[str, str, str]]:
    """The addresses in a configuration: what each is, itself, and the path of its field."""
    if config.gateway:
        yield "gateway", config.gateway, "Gateway"
    for name, address in (config.auxiliary_addresses or {}).items():
        yield "auxiliary address", address, f"AuxiliaryAddresses.{name}"


def _ipv6_ipam(spec: NetworkCreate, config: IPAMConfig, subnet: ipaddress.IPv6Network, where: str) -> None:
    """Containers have the IPv6 addresses that belong to their IPv4 addresses (``objects.ipv6``), so there is less to choose."""
    if not spec.enable_ipv6:
        raise InvalidSpec(f"ipam configuration: subnet {subnet} needs --ipv6", f"{where}.Subnet")
    if subnet.prefixlen > ipv6.LONGEST_PREFIX:
        raise InvalidSpec(
            f"ipam configuration: subnet {subnet} is smaller than /{ipv6.LONGEST_PREFIX}", f"{where}.Subnet"
        )
    if subnet.overlaps(ipaddress.IPv6Network(ipv6.NODE_SUBNET)):
        raise InvalidSpec(
            f"ipam configuration: subnet {subnet} overlaps the subnet of the node network, "
            f"{ipv6.NODE_SUBNET}",
            f"{where}.Subnet",
        )
    if config.ip_range:
        raise Unimplemented(
            "a range of IPv6 addresses (--ip-range) is not supported, because a container's IPv6 address is "
            "derived from its IPv4 address"
        )
    for what, address, field in _stated(config):
        _address_in(subnet, what, address, f"{where}.{field}")
        if not ipv6.is_free_for_use(str(subnet), address):
            raise InvalidSpec(
                f"ipam configuration: {what} {address} is in the range that containers use: choose one from "
                f"{subnet[1]} to {subnet[(1 << 24) - 1]}",
                f"{where}.{field}",
            )


def _ip_range(text: str | None, subnet: ipaddress.IPv4Network, where: str) -> None:
    if not text:
        return
    try:
        part = ipaddress.IPv4Network(text, strict=False)
    except ValueError as err:
        raise InvalidSpec(f"ipam configuration: invalid range {text}", where) from err
    if not part.subnet_of(subnet):
        raise InvalidSpec(f"ipam configuration: subnet {subnet} does not contain range {text}", where)


def _address_in(
    subnet: ipaddress.IPv4Network | ipaddress.IPv6Network, what: str, text: str, where: str
) -> None:
    try:
        inside = ipaddress.ip_address(text) in subnet
    except ValueError as err:
        raise InvalidSpec(f"ipam configuration: invalid {what} {text}", where) from err
    if not inside:
        raise InvalidSpec(f"ipam configuration: subnet {subnet} does not contain {what} {text}", where)
