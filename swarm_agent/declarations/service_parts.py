"""Builds single ports, mounts, networks, files and limits of a service, and normalises lists of them. Pure.

In a normalised list, what is missing has its default, and the order does not matter.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations.options import FileOption, MountOption, PortOption
from swarm_agent.shared.assignments import plain
from swarm_agent.shared.option_values import Invalid, size, text, text_map

Entries = list[Json] | None

_READABLE = 0o444
_OPERATOR = re.compile(r"(==|!=)")
_MOUNT_TYPES = {
    "propagation": "bind",
    **dict.fromkeys(("labels", "no_copy", "driver_config"), "volume"),
    **dict.fromkeys(("tmpfs_size", "tmpfs_mode"), "tmpfs"),
}


def build_port(option: PortOption, path: str) -> Json:
    port: Json = {"TargetPort": _check_port(option.target_port, f"{path}.target_port")}
    if option.published_port is not None:
        port["PublishedPort"] = _check_port(option.published_port, f"{path}.published_port")
    return port | {"Protocol": option.protocol, "PublishMode": option.mode}


def _check_port(value: int, path: str) -> int:
    if not 1 <= value <= 65535:
        raise Invalid(path, f"{value} is not a port; ports are 1 to 65535")
    return value


def build_network(option: Any, path: str) -> Json:
    """Return the attachment for a name or a mapping. Its target is still the name."""
    if isinstance(option, str):
        option = {"name": option}
    if not isinstance(option, dict) or not isinstance(option.get("name"), str) or not option["name"]:
        raise Invalid(path, "must be the name of a network, or a mapping with its name")
    if unknown := option.keys() - {"name", "aliases", "options"}:
        raise Invalid(f"{path}.{min(unknown)}", "is not a known key; the keys are name, aliases and options")
    aliases = option.get("aliases") or []
    if isinstance(aliases, str):  # as Ansible converts a list option
        aliases = aliases.split(",")
    if not isinstance(aliases, list):
        raise Invalid(f"{path}.aliases", "must be a list")
    attachment = {"Target": option["name"], "Aliases": [text(one, f"{path}.aliases") for one in aliases]}
    options = text_map(option.get("options") or {}, f"{path}.options")
    return attachment | ({"DriverOpts": options} if options else {})


def build_reference(kind: str, ids: Mapping[str, str], option: FileOption, path: str) -> Json:
    """``kind``: Secret or Config. A name that ``ids`` lacks stands for its id."""
    if not option.name:
        raise Invalid(f"{path}.{kind.lower()}_name", "must not be empty")
    file = {
        "Name": option.filename or option.name,
        "UID": option.uid or "0",
        "GID": option.gid or "0",
        "Mode": _READABLE if option.mode is None else _parse_permissions(option.mode, f"{path}.mode"),
    }
    return {
        f"{kind}ID": option.id or ids.get(option.name, option.name),
        f"{kind}Name": option.name,
        "File": file,
    }


def _parse_permissions(value: Any, path: str) -> int:
    """Convert ``"0400"``, or a number, which YAML has already read as octal."""
    try:
        bits = int(value, 8) if isinstance(value, str) else int(value)
    except (TypeError, ValueError):
        bits = -1
    if not 0 <= bits <= 0o7777:
        raise Invalid(path, f'{value!r:.40} is not an octal number of permissions; write it like "0400"')
    return bits


def build_mount(option: MountOption, path: str) -> Json:
    is_absolute = (option.source or "").startswith("/")
    kind = option.type or ("bind" if is_absolute else "volume")
    if kind == "bind" and not is_absolute:
        problem = "a bind mount needs the absolute path of a directory or file on the host"
        raise Invalid(f"{path}.source", problem)
    if kind == "tmpfs" and option.source:
        raise Invalid(f"{path}.source", "a tmpfs mount must not have a source")
    for name, owner in _MOUNT_TYPES.items():
        if getattr(option, name) is not None and kind != owner:
            raise Invalid(f"{path}.{name}", f"only {owner} mounts have it")
    optional = {
        "Source": option.source,
        "ReadOnly": option.readonly,
        "BindOptions": option.propagation and {"Propagation": option.propagation},
        "VolumeOptions": _build_volume_options(option, path),
        "TmpfsOptions": _build_tmpfs_options(option, path),
    }
    return {"Type": kind, "Target": option.target} | _drop_empty(optional)


def _build_volume_options(option: MountOption, path: str) -> Json:
    found: Json = {"Labels": text_map(option.labels or {}, f"{path}.labels"), "NoCopy": option.no_copy}
    if driver := option.driver_config:
        options = text_map(driver.options or {}, f"{path}.driver_config.options")
        found["DriverConfig"] = {"Name": driver.name or "local", "Options": options}
    return _drop_empty(found)


def _build_tmpfs_options(option: MountOption, path: str) -> Json:
    found = {}
    if option.tmpfs_size:
        found["SizeBytes"] = size(option.tmpfs_size, f"{path}.tmpfs_size")
    if option.tmpfs_mode is not None:
        found["Mode"] = _parse_permissions(option.tmpfs_mode, f"{path}.tmpfs_mode")
    return found


def _drop_empty(fields: Json) -> Json:
    return {key: value for key, value in fields.items() if value}


def build_preference(option: Json, path: str) -> Json:
    if option.keys() != {"spread"}:
        raise Invalid(path, "must be a mapping with the key spread, such as {spread: node.labels.zone}")
    return {"Spread": {"SpreadDescriptor": text(option["spread"], f"{path}.spread")}}


def build_ulimit(option: str, path: str) -> Json:
    """Convert ``nofile=1024:2048`` or, as the container modules write it, ``nofile:1024:2048``."""
    match = re.fullmatch(r"(\w+)[=:](-?\d{1,20})(?::(-?\d{1,20}))?", option)
    if not match:
        raise Invalid(path, f"{option!r:.80} is not a limit; write it like nofile:1024:2048")
    return {"Name": match[1], "Soft": int(match[2]), "Hard": int(match[3] or match[2])}


def ports(value: Entries) -> list[tuple[str, str, int, int]]:
    return sorted(
        (
            one.get("PublishMode") or "ingress",
            one.get("Protocol") or "tcp",
            one.get("PublishedPort") or 0,
            one.get("TargetPort") or 0,
        )
        for one in value or ()
    )


def networks(value: Entries) -> list[Any]:
    return sorted(
        (one.get("Target"), sorted(one.get("Aliases") or ()), sorted((one.get("DriverOpts") or {}).items()))
        for one in value or ()
    )


def references(kind: str) -> Callable[[Entries], list[Any]]:
    def describe(reference: Json) -> tuple[Any, ...]:
        file = reference.get("File") or {}
        owner = (file.get("UID") or "0", file.get("GID") or "0")
        return reference.get(f"{kind}ID"), file.get("Name") or "", *owner, file.get("Mode") or 0

    return lambda value: sorted(map(describe, value or ()))


def mounts(value: Entries) -> list[Any]:
    return sorted(map(_describe_mount, value or ()))


def _describe_mount(mount: Json) -> tuple[Any, ...]:
    volume, tmpfs = mount.get("VolumeOptions") or {}, mount.get("TmpfsOptions") or {}
    driver = volume.get("DriverConfig") or {}
    return (
        mount.get("Target"),
        mount.get("Type") or "bind",
        mount.get("Source") or "",
        bool(mount.get("ReadOnly")),
        (mount.get("BindOptions") or {}).get("Propagation") or "",
        sorted((volume.get("Labels") or {}).items()),
        bool(volume.get("NoCopy")),
        driver.get("Name") or "local",
        sorted((driver.get("Options") or {}).items()),
        tmpfs.get("SizeBytes") or 0,
        tmpfs.get("Mode") or 0,
    )


def preferences(value: Entries) -> list[str | None]:
    """Their order does matter."""
    return [(one.get("Spread") or {}).get("SpreadDescriptor") for one in value or ()]


def constraints(value: list[str] | None) -> list[str]:
    return sorted("".join(part.strip() for part in _OPERATOR.split(one)) for one in value or ())


def capabilities(value: list[str] | None) -> list[str]:
    names = (one.upper() for one in value or ())
    return sorted(name if name.startswith(("CAP_", "ALL")) else f"CAP_{name}" for name in names)


def ulimits(value: Entries) -> list[Any]:
    return sorted((one.get("Name"), one.get("Soft") or 0, one.get("Hard") or 0) for one in value or ())


def log_driver(value: Json | None) -> tuple[Any, Any]:
    return (value or {}).get("Name"), plain((value or {}).get("Options"))
