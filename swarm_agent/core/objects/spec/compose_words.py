"""Describes a service's changes with the keys and units of its Compose file. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from swarm_agent.core.objects.images import shorten_digest
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.specs import IMAGE_LABEL
from swarm_agent.shared import hidden_values
from swarm_agent.shared.durations import duration_text

_CONTAINER = "TaskTemplate.ContainerSpec."
# The beginnings of paths. The first that matches is replaced.
_PREFIXES = {
    f"{_CONTAINER}Args": "command",
    f"{_CONTAINER}Command": "entrypoint",
    f"{_CONTAINER}Capability": "cap_",
    f"{_CONTAINER}Dir": "working_dir",
    f"{_CONTAINER}DNSConfig.Nameservers": "dns",
    f"{_CONTAINER}DNSConfig.Options": "dns_opt",
    f"{_CONTAINER}DNSConfig.Search": "dns_search",
    f"{_CONTAINER}Env": "environment",
    f"{_CONTAINER}Groups": "group_add",
    f"{_CONTAINER}Hosts": "extra_hosts",
    f"{_CONTAINER}Mounts": "volumes",
    f"{_CONTAINER}OpenStdin": "stdin_open",
    f"{_CONTAINER}Privileges": "security_opt",
    _CONTAINER: "",
    "TaskTemplate.ForceUpdate": "forced restarts",
    "TaskTemplate.LogDriver.Name": "logging.driver",
    "TaskTemplate.LogDriver": "logging",
    "TaskTemplate.Networks": "networks",
    "TaskTemplate.Placement.MaxReplicas": "deploy.placement.max_replicas_per_node",
    "TaskTemplate.Placement.Platforms": "platform",
    "TaskTemplate.": "deploy.",
    "EndpointSpec.Mode": "deploy.endpoint_mode",
    "EndpointSpec.": "",
    "Mode.Replicated.": "deploy.",
    "Mode.ReplicatedJob.TotalCompletions": "deploy.replicas",
    "": "deploy.",
}
_PARTS = {
    "VolumeOptions.DriverConfig.Options": "driver_opts",
    "VolumeOptions.DriverConfig.Name": "driver",
    "VolumeOptions": "volume",
    "BindOptions": "bind",
    "TmpfsOptions": "tmpfs",
    "CreateMountpoint": "create_host_path",
    "NanoCPUs": "cpus",
    "NoCopy": "nocopy",
    "PublishMode": "mode",
    "File.": "",
    "Bytes": "",
}
# The labels that stand for keys of Compose.
_LABELS = (
    {f"Labels.{IMAGE_LABEL}": "image"}
    | {
        f"Labels.swarm-agent.{label}": label.replace("-", "_")
        for label in ("depends-on", "devices", "privileged", "pid")
    }
    | {"Labels.swarm-agent.data-mounts": "x-swarm-data"}
)
_PATH = re.compile(
    r"(.*?)(?:\.(\[.*\])(.*?))?((?:(?<=\bLabels)|(?<=\.Options)|(?<=Opts)|(?<=Sysctls))\..*)?", re.DOTALL
)
_DURATIONS = ("Delay", "Interval", "Monitor", "Period", "Timeout", "Window")


def describe_change(change: Json, *, show_values: bool = False) -> Iterator[str]:
    """Yield a line for each changed entry of a list, and for each field that no entry stands for."""
    entries, fields = change.get("Entries", ()), change.get("Changes") or ()
    covered = {path for entry in entries for path in entry["Fields"]}
    if any(field["Path"] == f"{_CONTAINER}Image" for field in fields):
        covered.add(f"Labels.{IMAGE_LABEL}")
    for path, before, after in ((one["Path"], one["Before"], one["After"]) for one in fields):
        if hidden_values.is_environment(path):
            yield from format_variables("environment", before or [], after or [], show_values=show_values)
        elif path not in covered:
            values = (before, after) if show_values else hidden_values.hide_change(path, before, after)
            key = translate_path(path) if change.get("Kind", "service") == "service" else path
            yield f"{key}: {' -> '.join(_format_value(path, one) for one in values)}"
    for entry in entries:
        yield f"{entry['Key']}: {_describe_entry(entry['Before'], entry['After'])}"


def format_variables(path: str, before: list[str], after: list[str], *, show_values: bool) -> list[str]:
    """Return a line for each changed variable, whose name follows ``path``."""
    lines = []
    for name, old, new in hidden_values.compare_variables(before, after):
        if show_values:
            change = f"{_format_value(path, old)} -> {_format_value(path, new)}"
        elif old is None and new is None:
            change = "changed"
        else:
            change = "added" if old is None else "removed" if new is None else "changed"
        lines.append(f"{path}.{name}: {change}")
    return lines or [f"{path}: the same variables in another order"]


def _describe_entry(before: str, after: str) -> str:
    if before == after:
        return f"{after} (contents changed)"
    return (
        f"{before} -> {after}" if before and after else f"{after} (added)" if after else f"{before} (removed)"
    )


def translate_path(path: str) -> str:
    """Return the Compose key of a field of Docker's API. Users' own names stay as they are."""
    found = _PATH.fullmatch(path)
    if found is None or path in _LABELS or path[:1].islower():
        return _LABELS.get(path, path)
    head, item, tail, name = found.groups("")
    prefix = next(one for one in _PREFIXES if head.startswith(one))
    return _PREFIXES[prefix] + _respell(head.removeprefix(prefix)) + item + _respell(tail) + name


def _respell(words: str) -> str:
    for old, new in _PARTS.items():
        words = words.replace(old, new)
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", words).lower()


def _format_value(path: str, value: Any) -> str:
    if isinstance(value, list):
        return f"[{', '.join(_format_value(path, one) for one in value)}]"
    if isinstance(value, dict) and path.endswith("Platforms"):
        return "/".join(filter(None, (value.get("OS"), value.get("Architecture"))))
    if isinstance(value, str) and path in (f"{_CONTAINER}Image", f"Labels.{IMAGE_LABEL}"):
        return shorten_digest(value)
    if type(value) is int and value > 0:
        return _format_number(path, value)
    return "-" if value is None else value if isinstance(value, str) else json.dumps(value)


def _format_number(path: str, value: int) -> str:
    if path.endswith(_DURATIONS):
        return duration_text(value)
    if path.endswith("NanoCPUs"):
        return f"{value / 1e9:g}"
    if path.endswith("Bytes"):
        units = (("G", 1 << 30), ("M", 1 << 20), ("k", 1 << 10), ("", 1))
        return next(f"{value // size}{unit}" for unit, size in units if not value % size)
    return f"0{value:o}" if path.endswith(".Mode") else str(value)
