"""The labels that tie a service's tasks to paths and devices of hosts.

Their values are lists with commas, in which paths are percent-encoded where necessary.
"""

from __future__ import annotations

import contextlib
import posixpath
import re
from collections.abc import Iterable, Mapping
from urllib.parse import quote, unquote

from swarm_agent.core.objects.base import Part

CREATE = "swarm-agent.host-paths.create"
REQUIRE = "swarm-agent.host-paths.require"
BACKUP = "swarm-agent.host-paths.backup"
DEVICES = "swarm-agent.devices"
MAX_PATHS = 1000  # in a label or a survey
MAX_LENGTH = 4096


class DeviceMapping(Part, frozen=True, kw_only=True):
    source: str
    target: str
    permissions: str = "rwm"


def normalise_source(path: str) -> str:
    """Return the one spelling of an absolute path. Raises ValueError."""
    if not path.startswith("/") or not path.isprintable() or len(path) > MAX_LENGTH:
        raise ValueError(f"{path[:100]!r} is not an absolute path of up to {MAX_LENGTH} printable characters")
    return posixpath.normpath("/" + path.lstrip("/"))


def build_device(source: str, target: str = "", permissions: str = "") -> DeviceMapping:
    """Fill in Docker's defaults. Raises ValueError."""
    if not re.fullmatch("[rwm]{0,3}", permissions):
        raise ValueError(f"the permissions {permissions[:100]!r} must consist of r, w and m")
    return DeviceMapping(
        source=normalise_source(source),
        target=normalise_source(target or source),
        permissions=permissions or "rwm",
    )


def split_device(text: str) -> list[str]:
    """Split ``SOURCE[:TARGET][:PERMISSIONS]`` into the arguments of ``build_device``."""
    parts = text.split(":", 2)
    return [parts[0], "", parts[1]] if len(parts) == 2 and not parts[1].startswith("/") else parts


def parse_paths(value: str) -> tuple[str, ...]:
    return tuple(normalise_source(unquote(entry)) for entry in _split(value))


def parse_names(value: str) -> tuple[str, ...]:
    """Return the volumes and host paths in a list. Raises ValueError."""
    names = list(map(unquote, _split(value)))
    if not all(names):
        raise ValueError("it must list volumes or host paths, separated by commas")
    return tuple(normalise_source(name) if name.startswith("/") else name for name in names)


def format_names(names: Iterable[str]) -> str:
    return ",".join(sorted(set(map(_escape, names))))


def parse_devices(value: str) -> tuple[DeviceMapping, ...]:
    return tuple(build_device(*map(unquote, split_device(entry))) for entry in _split(value))


def format_devices(devices: Iterable[DeviceMapping]) -> str:
    return ", ".join(f"{_escape(one.source)}:{_escape(one.target)}:{one.permissions}" for one in devices)


def add_paths(labels: Mapping[str, str], label: str, paths: Iterable[str]) -> dict[str, str]:
    """Return the labels with more entries in one that lists paths."""
    entries = {*map(_escape, paths), *(_split(labels[label]) if label in labels else ())}
    return {**labels, label: ", ".join(sorted(entries))} if entries else dict(labels)


def list_paths(labels: Mapping[str, str]) -> set[str]:
    """Return the host paths in all these labels. The store's index calls this, so it never raises."""
    found: set[str] = set()
    with contextlib.suppress(ValueError):
        for label in (CREATE, REQUIRE, BACKUP):
            if label in labels:
                found.update(parse_paths(labels[label]))
        if DEVICES in labels:
            found.update(device.source for device in parse_devices(labels[DEVICES]))
    return found


def list_parents(path: str) -> list[str]:
    """Return the directories above a normalised path, without the root."""
    return [path[:index] for index, character in enumerate(path) if character == "/" and index]


def _split(value: str) -> list[str]:
    if value.count(",") >= MAX_PATHS:
        raise ValueError(f"it has more than {MAX_PATHS} entries")
    return [entry.strip() for entry in value.split(",")]


def _escape(path: str) -> str:
    return re.sub("[%,: ]", lambda match: quote(match[0]), path)
