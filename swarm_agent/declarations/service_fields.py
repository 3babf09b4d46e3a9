"""What each option of ``swarm_service`` means in Docker's service spec. Pure.

Another spelling of a field may replace a service's tasks, so these assignments must stay as they are.
"""

from __future__ import annotations

import ipaddress
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Any, TypeVar

from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations import service_parts as parts
from swarm_agent.declarations.option_labels import merge_ports
from swarm_agent.declarations.options import (
    HealthOption,
    PlacementOption,
    ResourcesOption,
    RestartOption,
    RolloutOption,
    ServiceSettings,
)
from swarm_agent.shared.assignments import FieldAssignment, FieldPath, apply, as_set, plain
from swarm_agent.shared.image_names import strip_digest
from swarm_agent.shared.option_values import Invalid, nanoseconds, size, text, text_map

T = TypeVar("T")
ObjectIds = Mapping[str, Mapping[str, str]]  # of networks, secrets and configs, by name

TEMPLATE = ("TaskTemplate",)
CONTAINER = (*TEMPLATE, "ContainerSpec")
IMAGE = (*CONTAINER, "Image")
LABELS = ("Labels",)
REPLICAS = ("Mode", "Replicated", "Replicas")
KEEP_COUNT = -1
DEFAULT_POLICY: Json = {
    "Parallelism": 1,
    "Delay": 0,
    "FailureAction": "pause",
    "Monitor": 5 * 10**9,
    "MaxFailureRatio": 0,
}
MAX_COMMAND = 128 << 10  # characters of a text that is split, which takes quadratic time

_NAME = re.compile(r"[a-zA-Z0-9](?:[-_A-Za-z0-9]*[A-Za-z0-9])?")  # Docker's form backtracks exponentially
_MODES = {
    "replicated": "Replicated",
    "global": "Global",
    "replicated-job": "ReplicatedJob",
    "global-job": "GlobalJob",
}
_HEALTH_TESTS = ("NONE", "CMD", "CMD-SHELL")
# The options that are stored as they are, with their fields and how to compare them.
_COPIED: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "args": ("Args", plain),
    "groups": ("Groups", as_set),
    "stop_signal": ("StopSignal", plain),
    "user": ("User", plain),
    "working_dir": ("Dir", plain),
    "hostname": ("Hostname", plain),
    "init": ("Init", plain),
    "read_only": ("ReadOnly", plain),
    "tty": ("TTY", plain),
    "cap_add": ("CapabilityAdd", parts.capabilities),
    "cap_drop": ("CapabilityDrop", parts.capabilities),
}


def check_name(name: str) -> None:
    if len(name) > 63 or not _NAME.fullmatch(name.replace(".", "-")) or ".." in name:
        raise Invalid(
            "name",
            f"{name!r:.80} is not a valid service name: use at most 63 letters, digits, -, _ and single "
            "dots, beginning with a letter or digit",
        )


def list_assignments(options: ServiceSettings, ids: ObjectIds | None = None) -> list[FieldAssignment]:
    """Return the assignments of the stated options. Without ``ids``, names stand for them."""
    ids = ids or {}
    return [
        *_assign_program(options),
        *_assign_maps(options),
        *_assign_resolver(options),
        *_assign_environment(options),
        *_assign_mode(options),
        *_assign_connections(options, ids.get("networks", {})),
        *_assign_files(options, ids),
        *_assign_placement(options.placement or PlacementOption()),
        *_assign_resources(options.limits or ResourcesOption(), "limits"),
        *_assign_resources(options.reservations or ResourcesOption(), "reservations"),
        *_assign_restarts(options.restart_config or RestartOption()),
        *_assign_rollout(options.update_config or RolloutOption(), "update_config", "UpdateConfig"),
        *_assign_rollout(options.rollback_config or RolloutOption(), "rollback_config", "RollbackConfig"),
        *_assign_health(options.healthcheck or HealthOption()),
        *_assign_logging(options),
    ]


def _assign(
    field: FieldPath,
    value: T | None,
    option: str = "",
    convert: Callable[[T, str], Any] | None = None,
    normal: Callable[[Any], Any] | None = None,
) -> Iterator[FieldAssignment]:
    """Yield the assignment of an option, unless it is omitted."""
    if value is not None:
        yield FieldAssignment(field, convert(value, option) if convert else value, normal)


def _each(convert: Callable[[T, str], Any]) -> Callable[[Iterable[T], str], list[Any]]:
    return lambda values, option: [convert(one, f"{option}[{index}]") for index, one in enumerate(values)]


def _or(default: Any) -> Callable[[Any], Any]:
    """Normalise a field whose missing value means the server's default."""
    return lambda value: default if value in (None, "") else value


def _check_natural(value: int, option: str) -> int:
    if value < 0:
        raise Invalid(option, "must not be negative")
    return value


def _assign_program(options: ServiceSettings) -> Iterator[FieldAssignment]:
    if options.image is not None:  # without a digest, it matches any that the service was resolved to
        yield FieldAssignment(IMAGE, options.image, plain if "@" in options.image else strip_digest)
    yield from _assign((*CONTAINER, "Command"), options.command, "command", _split_words)
    for option, (field, normal) in _COPIED.items():
        yield from _assign((*CONTAINER, field), getattr(options, option), normal=normal)


def _split_words(value: Any, option: str) -> list[str]:
    if isinstance(value, list):
        return [text(word, option) for word in value]
    if not isinstance(value, str):
        raise Invalid(option, "must be a string or a list")
    if len(value) > MAX_COMMAND:
        raise Invalid(option, f"has more than {MAX_COMMAND} characters: write it as a list")
    try:
        return shlex.split(value)
    except ValueError as error:
        raise Invalid(option, f"cannot be split into words: {error}") from error


def _assign_maps(options: ServiceSettings) -> Iterator[FieldAssignment]:
    yield from _assign(LABELS, options.labels, "labels", text_map)
    yield from _assign((*CONTAINER, "Labels"), options.container_labels, "container_labels", text_map)
    yield from _assign((*CONTAINER, "Sysctls"), options.sysctls, "sysctls", text_map)
    build = _each(parts.build_ulimit)
    yield from _assign((*CONTAINER, "Ulimits"), options.ulimits, "ulimits", build, parts.ulimits)


def _assign_resolver(options: ServiceSettings) -> Iterator[FieldAssignment]:
    if options.hosts is not None:
        lines = [f"{address} {name}" for name, address in sorted(text_map(options.hosts, "hosts").items())]
        yield FieldAssignment((*CONTAINER, "Hosts"), lines, as_set)
    section = (*CONTAINER, "DNSConfig")
    yield from _assign((*section, "Nameservers"), options.dns, "dns", _each(_check_address))
    yield from _assign((*section, "Search"), options.dns_search)
    yield from _assign((*section, "Options"), options.dns_options)


def _check_address(value: str, option: str) -> str:
    try:
        ipaddress.ip_address(value)
    except ValueError:
        raise Invalid(option, f"{value:.80} is not an IP address") from None
    return value


def _assign_environment(options: ServiceSettings) -> Iterator[FieldAssignment]:
    """Values from ``env`` take precedence over those from ``env_files``."""
    grace, field = options.stop_grace_period, (*CONTAINER, "StopGracePeriod")
    yield from _assign(field, grace, "stop_grace_period", nanoseconds, _or(10 * 10**9))
    if options.env is None and options.env_files is None:
        return
    found = dict(
        _split_variable(line.lstrip(), f"env_files[{index}]: line {number} of {file.path}")
        for index, file in enumerate(options.env_files or ())
        for number, line in enumerate(file.text.splitlines(), 1)
        if line.strip() and not line.lstrip().startswith("#")
    )
    env = options.env or {}
    if isinstance(env, dict):
        found.update(text_map(env, "env"))
    elif isinstance(env, list):
        found.update(_each(_split_variable)(env, "env"))
    else:
        raise Invalid("env", "must be a mapping or a list of NAME=VALUE")
    yield FieldAssignment((*CONTAINER, "Env"), ["=".join(pair) for pair in sorted(found.items())], as_set)


def _split_variable(line: Any, option: str) -> tuple[str, str]:
    name, equals, value = text(line, option).partition("=")
    if not equals or not name:
        raise Invalid(option, "is not NAME=VALUE")  # without the text, which may be a password
    return name, value


def _assign_mode(options: ServiceSettings) -> Iterator[FieldAssignment]:
    mode = options.mode
    replicas, concurrent = (
        None if n == KEEP_COUNT else n for n in (options.replicas, options.max_concurrent)
    )
    if options.max_concurrent is not None and mode != "replicated-job":
        raise Invalid("max_concurrent", "applies only to services with the mode replicated-job")
    if mode in ("global", "global-job"):
        if replicas is not None:
            raise Invalid("replicas", f"a {mode} service has one task on each node; leave replicas out")
        yield FieldAssignment(("Mode", _MODES[mode]), {}, lambda value: value is not None)
    elif mode == "replicated-job":
        section = ("Mode", "ReplicatedJob")
        yield from _assign((*section, "TotalCompletions"), replicas, "replicas", _check_natural)
        yield from _assign((*section, "MaxConcurrent"), concurrent, "max_concurrent", _check_natural)
    else:
        yield from _assign(REPLICAS, replicas, "replicas", _check_natural)


def _assign_connections(options: ServiceSettings, ids: Mapping[str, str]) -> Iterator[FieldAssignment]:
    if options.publish is not None:
        ports = _each(parts.build_port)(merge_ports(options.publish), "publish")
        yield FieldAssignment(("EndpointSpec", "Ports"), ports, parts.ports)
    yield from _assign(("EndpointSpec", "Mode"), options.endpoint_mode, normal=_or("vip"))
    if options.networks is not None:
        wanted = [one | {"Target": ids.get(one["Target"], one["Target"])} for one in list_networks(options)]
        yield FieldAssignment((*TEMPLATE, "Networks"), wanted, parts.networks)


def list_networks(options: ServiceSettings) -> list[Json]:
    """Return the attachments, with names as their targets."""
    return _each(parts.build_network)(options.networks or (), "networks")


def _assign_files(options: ServiceSettings, ids: ObjectIds) -> Iterator[FieldAssignment]:
    for option, kind, given in (
        ("secrets", "Secret", options.secrets),
        ("configs", "Config", options.configs),
    ):
        if given is not None:
            wanted = _each(partial(parts.build_reference, kind, ids.get(option, {})))(given, option)
            yield FieldAssignment((*CONTAINER, f"{kind}s"), wanted, parts.references(kind))
    build = _each(parts.build_mount)
    yield from _assign((*CONTAINER, "Mounts"), options.mounts, "mounts", build, parts.mounts)


def _assign_placement(given: PlacementOption) -> Iterator[FieldAssignment]:
    section, path = (*TEMPLATE, "Placement"), "placement"
    check, build = _each(_check_constraint), _each(parts.build_preference)
    yield from _assign(
        (*section, "Constraints"), given.constraints, f"{path}.constraints", check, parts.constraints
    )
    yield from _assign(
        (*section, "Preferences"), given.preferences, f"{path}.preferences", build, parts.preferences
    )
    yield from _assign(
        (*section, "MaxReplicas"),
        given.replicas_max_per_node,
        f"{path}.replicas_max_per_node",
        _check_natural,
    )


def _check_constraint(constraint: str, option: str) -> str:
    if not re.search(r"\S\s*(==|!=)\s*\S", constraint):
        raise Invalid(option, f"{constraint!r:.200} needs == or != between a key and a value")
    return constraint


def _assign_resources(given: ResourcesOption, option: str) -> Iterator[FieldAssignment]:
    """Zero removes a limit or reservation."""
    section = (*TEMPLATE, "Resources", option.title())
    yield from _assign((*section, "NanoCPUs"), given.cpus, f"{option}.cpus", _convert_cpus)
    yield from _assign((*section, "MemoryBytes"), given.memory, f"{option}.memory", _convert_memory)
    if given.pids is not None:
        yield FieldAssignment((*section, "Pids"), _check_natural(given.pids, f"{option}.pids") or None)


def _convert_cpus(cpus: float, option: str) -> int | None:
    if cpus * 10**9 >= 1 << 63:
        raise Invalid(option, f"{cpus} is not a number of CPUs; write it like 0.5")
    if cpus and round(max(cpus, 0) * 10**9) < 10**6:
        raise Invalid(option, f"{cpus} CPUs is less than the minimum, 0.001")
    return round(cpus * 10**9) or None


def _convert_memory(given: str, option: str) -> int | None:
    memory = size(given, option)
    if 0 < memory < 4 << 20:
        raise Invalid(option, f"{given} is less than 4M, the minimum for a container")
    return memory or None


def _assign_restarts(given: RestartOption) -> Iterator[FieldAssignment]:
    section, path = (*TEMPLATE, "RestartPolicy"), "restart_config"
    yield from _assign((*section, "Condition"), given.condition, normal=_or("any"))
    yield from _assign((*section, "Delay"), given.delay, f"{path}.delay", nanoseconds, _or(5 * 10**9))
    yield from _assign((*section, "MaxAttempts"), given.max_attempts, f"{path}.max_attempts", _check_natural)
    yield from _assign((*section, "Window"), given.window, f"{path}.window", nanoseconds)


def _assign_rollout(given: RolloutOption, option: str, section: str) -> Iterator[FieldAssignment]:
    """A missing order is not stop-first, because the leader chooses that of a routed service."""
    fields: tuple[tuple[str, str, Callable[[Any, str], Any] | None], ...] = (
        ("parallelism", "Parallelism", _check_natural),
        ("delay", "Delay", nanoseconds),
        ("monitor", "Monitor", nanoseconds),
        ("max_failure_ratio", "MaxFailureRatio", _check_ratio),
        ("failure_action", "FailureAction", None),
        ("order", "Order", None),
    )
    for name, field, convert in fields:
        normal = _or(DEFAULT_POLICY.get(field))
        yield from _assign((section, field), getattr(given, name), f"{option}.{name}", convert, normal)


def _check_ratio(value: float, option: str) -> float:
    if not 0 <= value <= 1:
        raise Invalid(option, "must lie between 0 and 1")
    return value


def _assign_health(given: HealthOption) -> Iterator[FieldAssignment]:
    section = (*CONTAINER, "Healthcheck")
    yield from _assign((*section, "Test"), given.test, "healthcheck.test", _convert_test)
    for name, field in (("interval", "Interval"), ("timeout", "Timeout"), ("start_period", "StartPeriod")):
        yield from _assign((*section, field), getattr(given, name), f"healthcheck.{name}", nanoseconds)
    yield from _assign((*section, "Retries"), given.retries, "healthcheck.retries", _check_natural)


def _convert_test(test: Any, option: str) -> list[str]:
    if isinstance(test, str):
        words = test.split(",")  # as Ansible converts a list option
        return words if words[0] in _HEALTH_TESTS else ["CMD-SHELL", test]
    if not isinstance(test, list) or (test and test[0] not in _HEALTH_TESTS):
        raise Invalid(option, "must be a string, or a list that begins with CMD, CMD-SHELL or NONE")
    return [text(word, option) for word in test]


def _assign_logging(options: ServiceSettings) -> Iterator[FieldAssignment]:
    if (given := options.logging) is None:
        return
    if not given.driver and given.options:
        raise Invalid("logging.driver", "is needed, because options belong to a driver")
    wanted = {"Name": given.driver, "Options": text_map(given.options or {}, "logging.options")}
    yield FieldAssignment((*TEMPLATE, "LogDriver"), wanted if given.driver else None, parts.log_driver)


def get_mode(spec: Json) -> Any:
    """Return a spec's mode as the option's value."""
    mode = spec.get("Mode") or {}
    return next((name for name, key in _MODES.items() if mode.get(key) is not None), "replicated")


def make_base(name: str, mode: str | None) -> Json:
    """Return the spec of a new service, before its options are applied."""
    key = _MODES[mode or "replicated"]
    counts = {"Replicated": {"Replicas": 1}, "ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    return {
        "Name": name,
        "Labels": {},
        "TaskTemplate": {"ContainerSpec": {}},
        "Mode": {key: counts.get(key, {})},
        "EndpointSpec": {},
    }


def build_spec(before: Json, assignments: Iterable[FieldAssignment]) -> Json:
    """Apply the assignments. A new policy gets all its defaults, because the API reads a missing 1 as 0."""
    after = apply(before, assignments)
    for key in ("UpdateConfig", "RollbackConfig"):
        if not before.get(key) and after.get(key):
            after[key] = DEFAULT_POLICY | after[key]
    return after


def without_live_count(before: Json, changed: list[FieldAssignment]) -> list[FieldAssignment]:
    """Leave out a new count while the autoscaler owns it, which a count of 0 suspends until the next one."""
    for spec in (before, apply(before, changed)):
        labels = spec.get("Labels") or {}
        only_advises = labels.get("swarm-agent.autoscale.mode") == "advise"
        has_count = (spec["Mode"].get("Replicated") or {}).get("Replicas")
        if "swarm-agent.autoscale.max" not in labels or only_advises or not has_count:
            return changed
    return [one for one in changed if one.path != REPLICAS]
