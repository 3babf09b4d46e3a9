"""Validates a policy, and brings its entries into the form in which the rules compare them."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable
from pathlib import PurePosixPath

import msgspec

from swarm_agent.access.policy import label_rules
from swarm_agent.access.policy.permissions import PERMISSIONS
from swarm_agent.core.objects.errors import InvalidSpec, SwarmError
from swarm_agent.core.objects.images import parse_image
from swarm_agent.core.objects.registries import HUB, repository, scope_of
from swarm_agent.core.objects.spec.constraints import parse_constraint
from swarm_agent.core.objects.stored.policy_records import PolicySpec

MAX_ENTRIES = 1000  # of each list
_STACK = re.compile(r"[a-z0-9]([a-z0-9-]{0,48}[a-z0-9])?")
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}")
_PORTS = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?(?:/(tcp|udp|sctp))?")
_HOST = re.compile(r"(\*\.)?([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
# Other colons can be part of a path, as in /sys/bus/pci/devices/0000:00:1f.0.
_MOUNT = re.compile(r"([^:]+):(?:/.*|(?:ro|rw|[zZ])(?:,.*)?)")
_MIN_MEMORY = 4 << 20  # the lowest limit that a service can have
# A read-only mount still allows connections to the sockets in it, and reading keys.
_ROOT_PATHS = ("/run", "/var/run", "/proc", "/dev", "/var/lib/docker", "/var/lib/swarm-agent")


def check_stack_name(name: str) -> None:
    """Without an underscore, no restricted stack's prefix begins with another's."""
    if not _STACK.fullmatch(name):
        raise InvalidSpec(
            f"{name!r} cannot be the name of a restricted stack: use up to 50 lower-case letters, digits and "
            "hyphens. An underscore would make the names of its objects ambiguous"
        )


def normalise(spec: PolicySpec) -> PolicySpec:
    """Raises InvalidSpec for an entry that is malformed, or could never have an effect."""
    parsers: dict[str, Callable[[str], str]] = {
        "allow": _parse_permission,
        "images": _parse_image,
        "ports": _parse_ports,
        "hosts": _parse_host,
        "bind_mounts": _parse_path,
        "constraints": _parse_constraint,
        **dict.fromkeys(("networks", "secrets", "configs", "volumes", "backup_targets"), _parse_name),
    }
    for field in (*parsers, "labels"):
        if len(getattr(spec, field)) > MAX_ENTRIES:
            raise InvalidSpec(f"{field}: a policy may list at most {MAX_ENTRIES}")
    lists = {}
    for field, parse in parsers.items():
        try:
            lists[field] = tuple(sorted({parse(entry.strip()) for entry in getattr(spec, field)}))
        except (ValueError, SwarmError) as error:
            raise InvalidSpec(f"{field}: {error}") from error
    for key, value in spec.labels.items():
        if reason := label_rules.explain_unlistable(key, value):
            raise InvalidSpec(f"labels: {key} {reason}")
    if min(spec.max_tasks, spec.max_memory_bytes, spec.max_nano_cpus) < 0:
        raise InvalidSpec("max_tasks, max_memory and max_cpus must not be negative")
    if 0 < spec.max_memory_bytes < _MIN_MEMORY:
        raise InvalidSpec(
            f"max_memory is {spec.max_memory_bytes} bytes, but one task needs at least 4M. A number without "
            "a unit counts bytes, so write a size such as 512M or 4G"
        )
    return msgspec.structs.replace(spec, **lists)


def _parse_permission(text: str) -> str:
    if text not in PERMISSIONS:
        raise ValueError(f"{text!r} is not one of {', '.join(PERMISSIONS)}")
    return text


def _parse_image(text: str) -> str:
    """``postgres`` is Docker Hub's repository, as in a Compose file."""
    first, slash, _ = text.partition("/")
    host, _, port = first.partition(":")
    is_host = host == "localhost" or "." in host or bool(slash and port.isdecimal())
    parsed = parse_image(text.rstrip("/"))
    is_registry = is_host and not slash and port.isdecimal()  # its port looks like a tag
    if parsed is not None and (parsed.tag or parsed.digest) and not is_registry:
        raise ValueError(
            f"{text!r} has a {'digest' if parsed.digest else 'tag'}, but a policy allows whole repositories: "
            f"write it without a tag or digest, as {parsed.name}"
        )
    if is_host:
        return scope_of(text)
    if parsed is None:
        raise ValueError(f"{text!r} is not a registry or a repository without a tag, such as postgres")
    return f"{HUB}/{parsed.name}" if slash else repository(text)


def _parse_ports(text: str) -> str:
    match = _PORTS.fullmatch(text.lower())
    if match is None or not 1 <= int(match[1]) <= int(match[2] or match[1]) <= 65535:
        raise ValueError(f"{text!r} is not a published port or range, such as 8080, 53/udp or 9000-9010")
    last = f"-{int(match[2])}" if match[2] else ""
    return f"{int(match[1])}{last}/{match[3] or 'tcp'}"


def _parse_host(text: str) -> str:
    host = text.lower().removesuffix(".")
    if len(host) > 253 or not _HOST.fullmatch(host):
        raise ValueError(f"{text!r} is not a host name, such as shop.example.com or *.shop.example.com")
    return host


def _parse_name(text: str) -> str:
    if not _NAME.fullmatch(text):
        raise ValueError(f"{text!r} is not a plain name: list each name in full, without patterns")
    return text


def _parse_path(text: str) -> str:
    if not text.startswith("/") or "{{" in text:
        raise ValueError(f"{text!r} is not an absolute path")
    if mount := _MOUNT.fullmatch(text):
        raise ValueError(
            f"{text!r} has a mount's target or options: write only the host path, {mount[1]}. "
            "It is always read-only"
        )
    if "*" in text:
        raise ValueError(f"{text!r} is a pattern: list each path in full")
    path = PurePosixPath(posixpath.normpath("/" + text.lstrip("/")))
    for root_path in map(PurePosixPath, _ROOT_PATHS):
        if path.is_relative_to(root_path) or root_path.is_relative_to(path):
            raise ValueError(f"{text} would give root access to the host through {root_path}")
    return str(path)


def _parse_constraint(text: str) -> str:
    key, equal, value = parse_constraint(text)
    return f"{key}{'==' if equal else '!='}{value}"
