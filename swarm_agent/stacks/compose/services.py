"""Compose services as ServiceSpecs. They equal those of ``docker stack deploy`` where that command knows a field, so that changing from one to the other restarts nothing."""

from __future__ import annotations

import msgspec

from swarm_agent.core.objects.labels import secret_env
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.remedies import SetOption
from swarm_agent.core.objects.spec.specs import (
    IMAGE_LABEL,
    DriverSpec,
    Empty,
    EndpointSpec,
    GenericDiscrete,
    GenericResource,
    Limits,
    NetworkAttachmentConfig,
    Placement,
    Platform,
    Preference,
    Replicated,
    ReplicatedJob,
    Reservations,
    Resources,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    SpreadOver,
    TaskTemplate,
    UpdateConfig,
)
from swarm_agent.stacks.compose.builds import NEVER_PULLED, ServiceBuild
from swarm_agent.stacks.compose.containers import container
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.host_paths import note_devices
from swarm_agent.stacks.compose.names import DEFAULT_NETWORK, StackNames
from swarm_agent.stacks.compose.ports import read_ports

_CONDITIONS = {
    "service_started": "started",
    "service_healthy": "healthy",
    "service_completed_successfully": "completed",
}
_RESTART_SYNONYMS = {"always": "any", "unless-stopped": "any", "no": "none"}  # docker compose accepts these
PREDEFINED = ("host", "none", "bridge")  # networks of every engine
_HERE = "a swarm runs only containers, on its own hosts"
_BY_NAME = "each task gets its own address. Connect to the service's name, or write aliases: [NAME]"


def service(
    given: ComposeFields,
    name: str,
    names: StackNames,
    used: set[str],
    build: ServiceBuild | None,
    mode: str = "replicated",
) -> ServiceSpec:
    """``used``: receives the networks of the project that the service is on. ``mode``: unless the service states another; jobs are services, too."""
    deploy = given.fields("deploy") or given.nothing("deploy")
    _refuse(given, is_built=build is not None)
    image = given.text("image") if build is None else build.image
    template = TaskTemplate(
        container_spec=container(given, names, image),
        resources=_resources(given, deploy),
        restart_policy=_restart_policy(given, deploy),
        placement=_placement(given, deploy),
        networks=_networks(given, name, names, used) or None,
        log_driver=_logging(given.fields("logging")),
    )
    note_devices(given)
    own_labels = deploy.labels("labels") or {}
    ports, address_labels = read_ports(given, names, own_labels, names.scoped(name))
    labels = {
        **_tracks(given, names, own_labels),
        **_depends_on(given, names),
        **_pre_start(given),
        **_triggers(given.fields("triggers")),
        **own_labels,
        **address_labels,
        **_name_secrets(given, names, own_labels),
    }
    spec = ServiceSpec(
        name=names.scoped(name),
        labels={**names.labelled(labels), IMAGE_LABEL: image or ""},
        task_template=template,
        mode=_mode(given, deploy, mode),
        update_config=_update_config(deploy.fields("update_config")),
        rollback_config=_update_config(deploy.fields("rollback_config")),
        endpoint_spec=EndpointSpec(
            mode=(deploy.text("endpoint_mode") or "").lower() or None, ports=ports or None
        ),
    )
    deploy.finish()
    given.finish()
    return spec


def _refuse(given: ComposeFields, *, is_built: bool) -> None:
    """Note the fields that a swarm cannot honour. Those that matter only to ``docker compose`` itself pass in silence."""
    for key in ("attach", "develop", "expose", "profiles"):
        _ = key in given
    for key in ("container_name", "links"):  # relations.py reads them
        _ = key in given
    for key in ("pid", "privileged"):  # conventions.py reads them
        _ = key in given
    policy, is_recommended = given.text("pull_policy"), given.reading.is_recommended
    if policy != "always" and not (is_recommended and is_built and policy in NEVER_PULLED):
        given.ignore(
            pull_policy="images are pulled as with `always`, except those of databases; to build one, "
            f"{SetOption('build')}"
        )
    if given.texts("volumes_from"):
        given.error(
            "volumes_from",
            "a task cannot use the volumes of another container: mount the same named volume in both "
            "services, and declare it in the top-level section volumes",
        )
    given.ignore(
        annotations="write labels:",
        blkio_config="Docker supports it only for standalone containers",
        cgroup="Docker supports it only for standalone containers",
        cgroup_parent="Docker supports it only for standalone containers",
        cpu_count="write deploy.resources.limits.cpus",
        cpu_percent="write deploy.resources.limits.cpus",
        cpu_shares="write deploy.resources.reservations.cpus",
        cpu_quota="write deploy.resources.limits.cpus",
        cpu_period="write deploy.resources.limits.cpus",
        cpu_rt_period="Docker supports it only for standalone containers",
        cpu_rt_runtime="Docker supports it only for standalone containers",
        cpuset="Docker supports it only for standalone containers",
        credential_spec="it is for Windows",
        device_cgroup_rules="Docker supports it only for standalone containers",
        domainname="put the fully qualified name into the field hostname",
        external_links="put both services on a network with external: true, and write aliases: [NAME] there",
        gpus="reserve generic resources in deploy.resources.reservations.generic_resources",
        ipc="for more shared memory, write shm_size: 1g. Programs that share memory must run in one service",
        mac_address="each task gets its own MAC address",
        models="run the model as a service",
        oom_kill_disable="write oom_score_adj:",
        post_start='run the command in entrypoint:, or in a service with restart: "no" and depends_on:',
        pre_stop="run the command in the container's handler for its stop signal",
        provider=_HERE,
        pull_refresh_after="an image changes only when you deploy, not on a schedule",
        runtime="set the default runtime in each host's Docker Engine instead",
        storage_opt="Docker supports it only for standalone containers",
        use_api_socket="mount /run/swarm-agent/docker.sock",
        umask="Docker has no such setting for services",
        userns_mode="Docker supports it only for standalone containers",
        uts="Docker supports it only for standalone containers",
    )


# --- how many, and where -----------------------------------------------------------------------------------------------
def _mode(given: ComposeFields, deploy: ComposeFields, mode: str) -> ServiceMode:
    mode = deploy.text("mode") or mode
    replicas = deploy.whole("replicas")
    scale = given.whole("scale")
    if replicas is not None and scale not in (None, replicas):
        given.error("scale", f"differs from deploy.replicas, which is {replicas}")
    replicas = scale if replicas is None else replicas
    if mode in ("global", "global-job") and replicas is not None:
        deploy.error("replicas", f"a {mode} service has one task on every node")
    match mode:
        case "replicated":
            return ServiceMode(replicated=Replicated(replicas=replicas))
        case "global":
            return ServiceMode(global_=Empty())
        case "replicated-job":
            return ServiceMode(
                replicated_job=ReplicatedJob(max_concurrent=replicas, total_completions=replicas)
            )
        case "global-job":
            return ServiceMode(global_job=Empty())
    deploy.error("mode", f"{mode!r} is not one of replicated, global, replicated-job, global-job")
    return ServiceMode()


def _placement(given: ComposeFields, deploy: ComposeFields) -> Placement | None:
    wanted = deploy.fields("placement") or deploy.nothing("placement")
    preferences = []
    for item in wanted.items("preferences"):
        preferences.append(Preference(spread=SpreadOver(spread_descriptor=item.text("spread"))))
        item.finish()
    system, _, architecture = (given.text("platform") or "").partition("/")
    out = Placement(
        constraints=wanted.texts("constraints") or None,
        preferences=tuple(preferences) or None,
        max_replicas=wanted.whole("max_replicas_per_node"),
        platforms=(Platform(os=system, architecture=architecture.partition("/")[0] or None),)
        if system
        else None,
    )
    wanted.finish()
    return out if out != Placement() else None


def _restart_policy(given: ComposeFields, deploy: ComposeFields) -> RestartPolicy | None:
    """``deploy.restart_policy``, or else ``restart``, the field of single containers."""
    restart = given.text("restart")
    policy = deploy.fields("restart_policy")
    if policy is not None:
        condition = policy.text("condition")
        out = RestartPolicy(
            condition=_RESTART_SYNONYMS.get(condition or "", condition),
            delay=policy.duration("delay"),
            max_attempts=policy.whole("max_attempts"),
            window=policy.duration("window"),
        )
        policy.finish()
        return out
    word, _, attempts = (restart or "").partition(":")
    if word in ("always", "unless-stopped") and not attempts:
        return RestartPolicy(condition="any")
    if word == "on-failure" and (not attempts or (attempts.isdecimal() and len(attempts) <= 20)):
        return RestartPolicy(condition="on-failure", max_attempts=int(attempts) if attempts else None)
    if word == "no":
        return RestartPolicy(condition="none")
    if word:
        given.error(
            "restart", f"{restart!r} is not one of no, always, unless-stopped, on-failure, on-failure:3"
        )
    return None


def _update_config(given: ComposeFields | None) -> UpdateConfig | None:
    if given is None:
        return None
    parallelism = given.whole("parallelism")
    out = UpdateConfig(
        parallelism=1 if parallelism is None else parallelism,
        delay=given.duration("delay"),
        failure_action=given.text("failure_action"),
        monitor=given.duration("monitor"),
        max_failure_ratio=given.number("max_failure_ratio") or 0.0,
        order=given.text("order"),
    )
    given.finish()
    return out


def _depends_on(given: ComposeFields, names: StackNames) -> dict[str, str]:
    """Docker Swarm ignores dependencies; a label has this one wait for them."""
    out = []
    for name, entry in given.entries("depends_on").items():
        condition = entry.text("condition") or ""
        required = entry.truth("required")
        entry.ignore(restart="updating a service does not restart the services that depend on it")
        entry.finish()
        if name not in names.services:
            if required is not False:
                entry.error("", f"there is no service {name}, or its profile is not active")
        elif condition not in _CONDITIONS:
            entry.error("condition", f"{condition!r} is not one of {', '.join(_CONDITIONS)}")
        else:
            out.append(f"{name}:{_CONDITIONS[condition]}")
    return {f"{PREFIX}depends-on": ", ".join(out)} if out else {}


def _triggers(given: ComposeFields | None) -> dict[str, str]:
    """When a job runs. Without a schedule, it waits for ``swarmctl run``."""
    if given is None:
        return {}
    if given.truth("manual") is False:
        given.warn("manual", "has no effect on a swarm: any job can be run with swarmctl run")
    schedules = given.items("schedule")
    given.finish()
    if not schedules:
        return {f"{PREFIX}schedule": "@manual"}
    if len(schedules) > 1:
        given.error("schedule", "a job can have only one schedule: define a separate job for each schedule")
    schedule = schedules[0]
    labels = {f"{PREFIX}schedule": schedule.text("cron") or ""}
    timezone = schedule.text("timezone")
    if timezone:
        labels[f"{PREFIX}schedule.timezone"] = timezone
    if schedule.text("concurrency") not in (None, "forbid"):
        schedule.warn(
            "concurrency",
            "has no effect on a swarm, which skips a run while the previous run is still active",
        )
    if schedule.text("missed_fires") not in (None, "one"):
        schedule.warn("missed_fires", "has no effect on a swarm, which repeats one missed run")
    schedule.finish()
    return labels


def _tracks(given: ComposeFields, names: StackNames, labels: dict[str, str]) -> dict[str, str]:
    """The service gets new contents of the stack's own secrets and configs, unless its labels say which it gets."""
    out = {}
    for section in ("secrets", "configs"):
        for item in given.entries(section).values():
            declared = names.declared[section].get(item.text("source") or "")
            if declared is not None and not declared.external and f"{PREFIX}{section}" not in labels:
                out[f"{PREFIX}{section[:-1]}.{declared.name}"] = "track"
    return out


def _name_secrets(given: ComposeFields, names: StackNames, labels: dict[str, str]) -> dict[str, str]:
    """Rewrite the label ``secret-env`` so that the leader, which lacks the file's keys, finds its secrets."""
    try:
        entries = secret_env.parse_entries(labels.get(secret_env.LABEL, ""))
    except ValueError:  # there is no label, or the leader refuses it
        return {}
    renamed = {}
    for item in given.entries("secrets").values():
        key = item.text("source") or ""
        declared = names.declared["secrets"].get(key)
        if declared and declared.name not in (key, names.scoped(key)) and (item.text("target") or key) != key:
            renamed[key] = declared.name
    named = tuple((variable, renamed.get(key, key)) for variable, key in entries)
    return {secret_env.LABEL: secret_env.format_entries(named)} if named != entries else {}


def _pre_start(given: ComposeFields) -> dict[str, str]:
    """A command that runs in a container of its own before each task."""
    hooks = given.items("pre_start")
    if not hooks:
        return {}
    hook = hooks[0]
    command, image, each = hook.words("command"), hook.text("image"), hook.truth("per_replica")
    if len(hooks) > 1 or not each or not command or hook.others():
        given.warn(
            "pre_start",
            "has no effect in this form. Use a job and wait for it in depends_on, or meet these conditions. "
            "With per_replica: true, there must be one step, with a command and at most an image. "
            "Otherwise, each step needs a command, and SERVICE-pre-start must be a valid, unused name. The "
            "stack must not be restricted, and the service must have neither a template in a volume's name "
            f"nor the label {PREFIX}depends-on",
        )
        return {}
    labels = {f"{PREFIX}pre-start": msgspec.json.encode(command).decode()}
    return {**labels, f"{PREFIX}pre-start.image": image} if image else labels


# --- resources ---------------------------------------------------------------------------------------------------------
def _resources(given: ComposeFields, deploy: ComposeFields) -> Resources | None:
    """``deploy.resources``, or else ``cpus``, ``mem_limit`` and their like, the fields of single containers."""
    wanted = deploy.fields("resources") or deploy.nothing("resources")
    limits = wanted.fields("limits") or wanted.nothing("limits")
    reserved = wanted.fields("reservations") or wanted.nothing("reservations")
    wanted.finish()
    limit = Limits(
        nano_cpus=_first(limits.nano_cpus("cpus"), given.nano_cpus("cpus")),
        memory_bytes=_first(limits.size("memory"), given.size("mem_limit")),
        pids=_first(limits.whole("pids"), given.whole("pids_limit")),
    )
    limits.finish()
    reserved.ignore(devices="reserve generic_resources instead, and declare them on the hosts")
    reservation = Reservations(
        nano_cpus=reserved.nano_cpus("cpus"),
        memory_bytes=_first(reserved.size("memory"), given.size("mem_reservation")),
        generic_resources=tuple(_generic(item) for item in reserved.items("generic_resources")) or None,
    )
    reserved.finish()
    out = Resources(
        limits=limit if limit != Limits() else None,
        reservations=reservation if reservation != Reservations() else None,
        swap_bytes=_swap(given, limit.memory_bytes),
        memory_swappiness=given.whole("mem_swappiness"),
    )
    return out if out != Resources() else None


def _first(*values: int | None) -> int | None:
    return next((value for value in values if value is not None), None)


def _swap(given: ComposeFields, memory: int | None) -> int | None:
    """Compose states memory and swap together, the swarm's API only swap."""
    both = -1 if given.text("memswap_limit") == "-1" else given.size("memswap_limit")
    if both is None or both == -1:
        return both
    if memory is None or both < memory:
        given.error(
            "memswap_limit", "must be at least the memory limit, because it counts memory and swap together"
        )
        return None
    return both - memory


def _generic(item: ComposeFields) -> GenericResource:
    wanted = item.fields("discrete_resource_spec") or item.nothing("discrete_resource_spec")
    out = GenericDiscrete(kind=wanted.text("kind"), value=wanted.whole("value"))
    wanted.finish()
    item.finish()
    return GenericResource(discrete_resource_spec=out)


def _logging(given: ComposeFields | None) -> DriverSpec | None:
    if given is None:
        return None
    out = DriverSpec(name=given.text("driver"), options=given.labels("options"))
    given.finish()
    return out


# --- networks ----------------------------------------------------------------------------------------------------------
def _networks(
    given: ComposeFields, name: str, names: StackNames, used: set[str]
) -> tuple[NetworkAttachmentConfig, ...]:
    mode = given.text("network_mode")
    entries = given.entries("networks")
    if mode in PREDEFINED:
        if entries:
            given.error("network_mode", "networks and network_mode cannot both be set")
        return (NetworkAttachmentConfig(target=mode),)
    if mode and ":" in mode:
        other = mode.partition(":")[2]
        given.error(
            "network_mode",
            "tasks cannot share a network namespace. Run both programs in one service. If the traffic need "
            f"not pass through {other}, you can instead remove this field, and connect to {other} in place "
            "of localhost",
        )
    elif mode:
        given.warn("network_mode", f"{mode} has no effect on a swarm: write networks: [{mode}]")
    out = []
    for network, entry in entries.items() or {DEFAULT_NETWORK: given.nothing("networks")}.items():
        declared = names.declared["networks"].get(network)
        if declared is None and network != DEFAULT_NETWORK:
            given.error("networks", f"network {network} is not declared in the top-level section networks")
        used.add(network)
        target = declared.name if declared is not None else names.scoped(network)
        entry.ignore(
            gw_priority="the swarm chooses each task's default gateway",
            interface_name="Docker supports it only for standalone containers",
            ipv4_address=_BY_NAME,
            ipv6_address=_BY_NAME,
            link_local_ips="the swarm assigns each task's addresses",
            mac_address="each task gets its own MAC address",
            priority="the swarm chooses the order of the networks",
        )
        aliases = list(entry.texts("aliases") or ())
        if entry.truth("use_service_name_alias") is not False and target not in PREDEFINED:
            aliases.append(name)
        out.append(
            NetworkAttachmentConfig(
                target=target, aliases=tuple(aliases) or None, driver_opts=entry.labels("driver_opts")
            )
        )
        entry.finish()
    return tuple(sorted(out, key=lambda network: network.target or ""))
