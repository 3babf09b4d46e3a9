"""Rejects values that do not fit the types of Docker's Go clients.

A client decodes a response as a whole, so one such value breaks ``docker service ls`` or ``docker info``.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import msgspec

from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.errors import InvalidSpec

_INT64 = range(-(1 << 63), 1 << 63)
_UINT64 = range(1 << 64)
_UNSIGNED = {
    "ForceRotate": _UINT64,
    "ForceUpdate": _UINT64,
    "KeepOldSnapshots": _UINT64,
    "LogEntriesForSlowFollowers": _UINT64,
    "MaxAttempts": _UINT64,
    "MaxConcurrent": _UINT64,
    "MaxReplicas": _UINT64,
    "Mode": range(1 << 32),  # of a file
    "Parallelism": _UINT64,
    "Replicas": _UINT64,
    "SnapshotInterval": _UINT64,
    "TotalCompletions": _UINT64,
}
# These are in maps that are stored as sent. Go matches their keys in any case.
_UNTYPED = re.compile(
    r"TaskTemplate\.ContainerSpec\.Privileges\.(?:(?:Seccomp|AppArmor)\.Mode|Seccomp\.(Profile))",
    re.IGNORECASE,
)
_BASE64 = re.compile(r"[A-Za-z0-9+/]*={0,2}")


def check(spec: Spec, before: Spec | None = None) -> None:
    """Raise InvalidSpec for an undecodable value that the stored spec ``before`` does not have."""
    for path, reason in _find_invalid(msgspec.to_builtins(spec), ""):
        if (path, reason) not in _find_invalid(msgspec.to_builtins(before), ""):
            raise InvalidSpec(f"{path}: {reason}", path)


def hide_invalid(value: Any) -> Any:
    """Remove from a spec's builtins, in place, the undecodable values that earlier releases have stored."""
    if type(value) is tuple:
        for item in value:
            hide_invalid(item)
    elif type(value) is dict:
        for key, item in tuple(value.items()):
            if type(item) is int:
                if item not in _UNSIGNED.get(key, _INT64):
                    del value[key]
            elif key == "Privileges" and type(item) is dict:
                for name in tuple(item):
                    if any(_find_invalid(item[name], f"TaskTemplate.ContainerSpec.Privileges.{name}")):
                        del item[name]
            elif type(item) is not str:
                hide_invalid(item)
    return value


def _find_invalid(value: Any, path: str) -> Iterator[tuple[str, str]]:
    if value is not None and (match := _UNTYPED.fullmatch(path)):
        if not isinstance(value, str):
            yield path, "must be a string"
        elif match[1] and not _is_base64(value):
            yield path, "must be base64"
    elif isinstance(value, dict):
        for key, item in value.items():
            if type(item) is not str or ".Privileges" in path:  # any other string is valid
                yield from _find_invalid(item, f"{path}.{key}" if path else key)
    elif isinstance(value, tuple):
        for index, item in enumerate(value):
            yield from _find_invalid(item, f"{path}[{index}]")
    elif isinstance(value, int):
        allowed = _UNSIGNED.get(path.rpartition(".")[2], _INT64)
        if value not in allowed:
            yield path, f"{value} is not in the range {allowed[0]} to {allowed[-1]}"


def _is_base64(text: str) -> bool:
    text = re.sub("[\r\n]", "", text)
    return len(text) % 4 == 0 and _BASE64.fullmatch(text) is not None
