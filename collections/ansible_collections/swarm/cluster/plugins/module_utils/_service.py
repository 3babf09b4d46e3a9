# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: what the options of C(swarm_service) mean in Docker's ServiceSpec."""

from __future__ import annotations

import contextlib
import ipaddress
import re
import shlex

from ansible.module_utils.common.validation import check_type_dict
from ansible_collections.swarm.cluster.plugins.module_utils import _service_parts as parts
from ansible_collections.swarm.cluster.plugins.module_utils._shared.bounded_read import MAX_PROJECT_FILE_BYTES, read_file
from ansible_collections.swarm.cluster.plugins.module_utils._compare import Assignment, apply, as_set, plain
from ansible_collections.swarm.cluster.plugins.module_utils._drafts import MissingFile
from ansible_collections.swarm.cluster.plugins.module_utils._port_addresses import merge_ports
from ansible_collections.swarm.cluster.plugins.module_utils._shared.text_files import decode_text
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid, nano_cpus, nanoseconds, size, text, text_map

_TEMPLATE = ("TaskTemplate",)
_CONTAINER = ("TaskTemplate", "ContainerSpec")
_NAME = re.compile(r"[a-zA-Z0-9](?:[-_A-Za-z0-9]*[A-Za-z0-9])?")  # Docker's form backtracks exponentially
_MODES = {"replicated": "Replicated", "global": "Global", "replicated-job": "ReplicatedJob", "global-job": "GlobalJob"}


def check_name(name):
    if len(name) > 63 or not _NAME.fullmatch(name.replace(".", "-")) or ".." in name:
        raise Invalid(
            "name", "%r is not a valid service name: use at most 63 letters, digits, -, _ and single dots, beginning with a letter or digit" % name
        )


def image_name(image):
    """Name and tag without the digest; no tag means latest."""
    name = (image or "").partition("@")[0]
    return name if ":" in name.rpartition("/")[2] else name + ":latest"


def _image(wanted):
    """If the wanted image has no digest, ignore the one that the service's image was resolved to."""
    return (lambda value: value) if "@" in wanted else image_name


def _or(default):
    """A missing value means the server's default."""
    return lambda value: default if value in (None, "") else value


def assignments(params, ids):
    """The assignments for the given options. ``ids`` maps ``networks``, ``secrets`` and ``configs`` to the ids of each, by name."""
    found = []

    def put(path, value, normal=None):
        found.append(Assignment(path, value, normal))

    _container(params, put)
    _environment(params, put)
    _mode(params, put)
    _connections(params, put, ids["networks"])
    for option, kind in (("secrets", "Secret"), ("configs", "Config")):
        if params.get(option) is not None:
            wanted = [parts.reference(kind, ref, ids[option], "%s[%d]" % (option, i)) for i, ref in enumerate(params[option])]
            put(_CONTAINER + (kind + "s",), wanted, parts.references(kind))
    if params.get("mounts") is not None:
        put(_CONTAINER + ("Mounts",), _each(params["mounts"], "mounts", parts.mount), parts.mounts)
    _placement(params.get("placement") or {}, put)
    _resources(params, put)
    _policies(params, put)
    _healthcheck(params.get("healthcheck") or {}, put)
    if params.get("logging") is not None:
        driver = params["logging"]
        if not driver["driver"] and driver["options"]:
            raise Invalid("logging.driver", "is needed, because options belong to a driver")
        wanted = {"Name": driver["driver"], "Options": text_map(driver["options"] or {}, "logging.options")}
        put(_TEMPLATE + ("LogDriver",), wanted if driver["driver"] else None, parts.log_driver)
    return found


def _each(values, option, convert):
    return [convert(value, "%s[%d]" % (option, i)) for i, value in enumerate(values)]


def _container(params, put):
    def get(option):
        return params.get(option)

    if get("image") is not None:
        put(_CONTAINER + ("Image",), params["image"], _image(params["image"]))
    if get("command") is not None:
        put(_CONTAINER + ("Command",), _words(params["command"], "command"))
    for option, key, normal in (
        ("args", "Args", plain),
        ("groups", "Groups", as_set),
        ("stop_signal", "StopSignal", plain),
        ("user", "User", plain),
        ("working_dir", "Dir", plain),
        ("hostname", "Hostname", plain),
        ("init", "Init", None),
        ("read_only", "ReadOnly", plain),
        ("tty", "TTY", plain),
        ("cap_add", "CapabilityAdd", parts.capabilities),
        ("cap_drop", "CapabilityDrop", parts.capabilities),
    ):
        if get(option) is not None:
            put(_CONTAINER + (key,), params[option], normal)
    if get("labels") is not None:
        put(("Labels",), text_map(params["labels"], "labels"))
    if get("container_labels") is not None:
        put(_CONTAINER + ("Labels",), text_map(params["container_labels"], "container_labels"))
    if get("sysctls") is not None:
        put(_CONTAINER + ("Sysctls",), text_map(params["sysctls"], "sysctls"))
    if get("ulimits") is not None:
        put(_CONTAINER + ("Ulimits",), _each(params["ulimits"], "ulimits", parts.ulimit), parts.ulimits)
    if get("hosts") is not None:
        lines = ["%s %s" % (address, name) for name, address in sorted(text_map(params["hosts"], "hosts").items())]
        put(_CONTAINER + ("Hosts",), lines, as_set)
    for option, key in (("dns", "Nameservers"), ("dns_search", "Search"), ("dns_options", "Options")):
        if get(option) is not None:
            if option == "dns":
                _each(params["dns"], "dns", _address)
            put(_CONTAINER + ("DNSConfig", key), params[option])
    if get("stop_grace_period") is not None:
        put(_CONTAINER + ("StopGracePeriod",), nanoseconds(params["stop_grace_period"], "stop_grace_period"), _or(10 * 10**9))


def _words(value, path):
    """A list, or a string that is split as a shell would."""
    if isinstance(value, str):
        try:
            return shlex.split(value)
        except ValueError as error:
            raise Invalid(path, "cannot be split into words: %s" % error) from error
    if not isinstance(value, list):
        raise Invalid(path, "must be a string or a list")
    return [text(word, path) for word in value]


def _address(value, path):
    try:
        ipaddress.ip_address(value)
    except ValueError:
        raise Invalid(path, "%s is not an IP address" % value) from None


def _environment(params, put):
    """Values from ``env`` take precedence over those from ``env_files``."""
    if params.get("env") is None and params.get("env_files") is None:
        return
    found = {}
    for i, path in enumerate(params.get("env_files") or ()):
        found.update(_env_file(path, "env_files[%d]" % i))
    env = params.get("env") or {}
    if isinstance(env, str):  # JSON or "A=1 B=2", as Ansible converts a dict option
        with contextlib.suppress(TypeError):
            env = check_type_dict(env)
    if isinstance(env, dict):
        found.update(text_map(env, "env"))
    elif isinstance(env, list):
        found.update(_pair(line, "env[%d]" % i) for i, line in enumerate(env))
    else:
        raise Invalid("env", "must be a mapping or a list of NAME=VALUE")
    put(_CONTAINER + ("Env",), ["%s=%s" % pair for pair in sorted(found.items())], as_set)


def _env_file(path, option):
    try:
        lines = decode_text(read_file(path, MAX_PROJECT_FILE_BYTES)).splitlines()
    except (OSError, UnicodeError) as error:
        raise (MissingFile if isinstance(error, FileNotFoundError) else Invalid)(option, "cannot read %s on this host: %s" % (path, error)) from error
    return [
        _pair(line.lstrip(), "%s: line %d of %s" % (option, number, path))
        for number, line in enumerate(lines, 1)
        if line.strip() and not line.lstrip().startswith("#")
    ]


def _pair(line, path):
    name, equals, value = text(line, path).partition("=")
    if not equals or not name:
        raise Invalid(path, "is not NAME=VALUE")  # without the text, which may be a password
    return name, value


# -- mode


def _mode(params, put):
    mode, replicas = params.get("mode"), params.get("replicas")
    if replicas == -1:  # as if it were not stated
        replicas = None
    if params.get("max_concurrent") is not None and mode != "replicated-job":
        raise Invalid("max_concurrent", "applies only to services with the mode replicated-job")
    if mode in ("global", "global-job"):
        if replicas is not None:
            raise Invalid("replicas", "a %s service has one task on each node; leave replicas out" % mode)
        put(("Mode", _MODES[mode]), {}, lambda value: value is not None)
    elif mode == "replicated-job":
        for option, key in (("replicas", "TotalCompletions"), ("max_concurrent", "MaxConcurrent")):
            if params.get(option) not in (None, -1):
                put(("Mode", "ReplicatedJob", key), natural(params, option), None)
    elif replicas is not None:
        put(("Mode", "Replicated", "Replicas"), natural(params, "replicas"), None)


def mode_of(spec):
    mode = spec.get("Mode") or {}
    return next((name for name, key in _MODES.items() if mode.get(key) is not None), "replicated")


def new_spec(name, params):
    """The specification of a new service, before its options are applied."""
    key = _MODES[params.get("mode") or "replicated"]
    mode = {key: {"Replicated": {"Replicas": 1}, "ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}.get(key, {})}
    return {"Name": name, "Labels": {}, "TaskTemplate": {"ContainerSpec": {}}, "Mode": mode, "EndpointSpec": {}}


def natural(params, option, path=None):
    value = params[option]
    if value < 0:
        raise Invalid(path or option, "must not be negative")
    return value


# -- where tasks run, and what with


def _connections(params, put, ids):
    if params.get("publish") is not None:
        put(("EndpointSpec", "Ports"), _each(merge_ports(params["publish"]), "publish", parts.port), parts.ports)
    if params.get("endpoint_mode") is not None:
        put(("EndpointSpec", "Mode"), params["endpoint_mode"], _or("vip"))
    if params.get("networks") is not None:
        wanted = []
        for name, aliases, options in _each(params["networks"], "networks", parts.network):
            wanted.append(dict({"Target": ids[name], "Aliases": aliases}, **({"DriverOpts": options} if options else {})))
        put(_TEMPLATE + ("Networks",), wanted, parts.networks)


def _placement(placement, put):
    base = _TEMPLATE + ("Placement",)
    if placement.get("constraints") is not None:
        for i, constraint in enumerate(placement["constraints"]):
            if not re.search(r"\S\s*(==|!=)\s*\S", constraint):
                raise Invalid("placement.constraints[%d]" % i, "%r needs == or != between a key and a value" % constraint)
        put(base + ("Constraints",), placement["constraints"], parts.constraints)
    if placement.get("preferences") is not None:
        wanted = _each(placement["preferences"], "placement.preferences", parts.preference)
        put(base + ("Preferences",), wanted, parts.preferences)
    if placement.get("replicas_max_per_node") is not None:
        put(base + ("MaxReplicas",), natural(placement, "replicas_max_per_node", "placement.replicas_max_per_node"))


def _resources(params, put):
    """Zero removes a limit or reservation."""
    for option, kind in (("limits", "Limits"), ("reservations", "Reservations")):
        wanted = params.get(option) or {}
        base = _TEMPLATE + ("Resources", kind)
        if wanted.get("cpus") is not None:
            put(base + ("NanoCPUs",), nano_cpus(wanted["cpus"], option + ".cpus") if wanted["cpus"] else None)
        if wanted.get("memory") is not None:
            memory = size(wanted["memory"], option + ".memory")
            if 0 < memory < 4 * 2**20:
                raise Invalid(option + ".memory", "%s is less than 4M, the minimum for a container" % wanted["memory"])
            put(base + ("MemoryBytes",), memory or None)
        if wanted.get("pids") is not None:
            put(base + ("Pids",), natural(wanted, "pids", option + ".pids") or None)


# -- restarts, updates, health

DEFAULT_POLICY = {
    "Parallelism": 1,
    "Delay": 0,
    "FailureAction": "pause",
    "Monitor": 5 * 10**9,
    "MaxFailureRatio": 0,
}


def _policies(params, put):
    policy = params.get("restart_config") or {}
    base = _TEMPLATE + ("RestartPolicy",)
    if policy.get("condition") is not None:
        put(base + ("Condition",), policy["condition"], _or("any"))
    if policy.get("delay") is not None:
        put(base + ("Delay",), nanoseconds(policy["delay"], "restart_config.delay"), _or(5 * 10**9))
    if policy.get("max_attempts") is not None:
        put(base + ("MaxAttempts",), natural(policy, "max_attempts", "restart_config.max_attempts"))
    if policy.get("window") is not None:
        put(base + ("Window",), nanoseconds(policy["window"], "restart_config.window"))
    for option, key in (("update_config", "UpdateConfig"), ("rollback_config", "RollbackConfig")):
        wanted = params.get(option) or {}
        values = {}
        if wanted.get("parallelism") is not None:
            values["Parallelism"] = natural(wanted, "parallelism", option + ".parallelism")
        for name, field in (("delay", "Delay"), ("monitor", "Monitor")):
            if wanted.get(name) is not None:
                values[field] = nanoseconds(wanted[name], "%s.%s" % (option, name))
        if wanted.get("max_failure_ratio") is not None:
            if not 0 <= wanted["max_failure_ratio"] <= 1:
                raise Invalid(option + ".max_failure_ratio", "must lie between 0 and 1")
            values["MaxFailureRatio"] = wanted["max_failure_ratio"]
        for name, field in (("failure_action", "FailureAction"), ("order", "Order")):
            if wanted.get(name) is not None:
                values[field] = wanted[name]
        for field, value in values.items():
            # A missing order is not stop-first, because the leader chooses that of a routed service.
            put((key, field), value, _or(DEFAULT_POLICY.get(field)))


def complete(before, after):
    """Fill in the defaults for a new policy that has only some of the keys, because the API reads a missing number as zero."""
    for key in ("UpdateConfig", "RollbackConfig"):
        if not before.get(key) and after.get(key):
            after[key] = dict(DEFAULT_POLICY, **after[key])
    return after


def _healthcheck(health, put):
    base = _CONTAINER + ("Healthcheck",)
    if health.get("test") is not None:
        put(base + ("Test",), _health_test(health["test"]))
    for name, field in (("interval", "Interval"), ("timeout", "Timeout"), ("start_period", "StartPeriod")):
        if health.get(name) is not None:
            put(base + (field,), nanoseconds(health[name], "healthcheck." + name))
    if health.get("retries") is not None:
        put(base + ("Retries",), natural(health, "retries", "healthcheck.retries"))


def _health_test(test):
    if isinstance(test, str):
        words = test.split(",")  # as Ansible converts a list option
        return words if words[0] in ("NONE", "CMD", "CMD-SHELL") else ["CMD-SHELL", test]
    if not isinstance(test, list) or (test and test[0] not in ("NONE", "CMD", "CMD-SHELL")):
        raise Invalid("healthcheck.test", "must be a string, or a list that begins with CMD, CMD-SHELL or NONE")
    return [text(word, "healthcheck.test") for word in test]


def without_live_count(before, changed):
    """Leave out a new count while the autoscaler owns it. A count of 0 suspends that, and the next one resumes it."""
    for spec in (before, apply(before, changed)):
        labels = spec.get("Labels") or {}
        is_autoscaled = "swarm-agent.autoscale.max" in labels and labels.get("swarm-agent.autoscale.mode") != "advise"
        if not is_autoscaled or not (spec["Mode"].get("Replicated") or {}).get("Replicas"):
            return changed
    return [one for one in changed if one.path != ("Mode", "Replicated", "Replicas")]
