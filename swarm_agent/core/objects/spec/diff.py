"""Semantic field-by-field diff of two specs: an absent field equals its default."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from swarm_agent.core.objects.spec import defaults, implied
from swarm_agent.core.objects.spec.specs import USER_MAPS, ServiceSpec

_NAMED = (
    "Target",
    "Name",
    "SecretName",
    "ConfigName",
    "TargetPort",
)  # fields that identify the items of a list
_ZERO_IS_NO_DEFAULT = (
    *(".Replicas", ".MaxConcurrent", ".TotalCompletions", ".Parallelism", ".RestartPolicy.Delay"),
    *(".StopGracePeriod", ".Init", ".SwapBytes", ".MemorySwappiness", ".File.Mode"),
    ".TaskHistoryRetentionLimit",
)


class FieldChange(msgspec.Struct, frozen=True, rename="pascal"):
    """``path`` as in Docker's JSON; ``before`` or ``after`` is ``None`` if the field is absent."""

    path: str
    before: Any
    after: Any


def service_diff(before: ServiceSpec | None, after: ServiceSpec | None) -> tuple[FieldChange, ...]:
    """The changes between two specs that both have the ids of their networks, or both the names."""
    return tuple(_differences("", _plain(before), _plain(after)))


def changed_paths(before: Any, after: Any) -> list[str]:
    """The paths to all fields in which two specs of any kind differ."""
    if isinstance(before, ServiceSpec):
        return [change.path for change in service_diff(before, after)]
    return [
        change.path for change in _differences("", msgspec.to_builtins(before), msgspec.to_builtins(after))
    ]


def _plain(spec: ServiceSpec | None) -> Any:
    if spec is None:
        return None
    spec = msgspec.structs.replace(spec, task_template=implied.fill(spec.task_template), defaulted=None)
    plain = msgspec.to_builtins(defaults.with_defaults(spec))
    if defaults.is_replicated(spec):
        plain["Mode"] = {"Replicated": {"Replicas": defaults.replicas(spec)}}
    plain["TaskTemplate"].pop("Runtime", None)
    container = plain["TaskTemplate"].get("ContainerSpec") or {}
    if container.get("Isolation") == "default":
        del container["Isolation"]
    return plain


def _differences(path: str, before: Any, after: Any) -> Iterator[FieldChange]:
    if not path.endswith(_ZERO_IS_NO_DEFAULT):
        before, after = _empty(before), _empty(after)
    if before == after:
        return
    if isinstance(before, dict | None) and isinstance(after, dict | None):
        left, right = before or {}, after or {}
        for key in [*left, *(k for k in right if k not in left)]:
            inner = f"{path}.{key}" if path else key
            if path.rpartition(".")[2] not in USER_MAPS:
                yield from _differences(inner, left.get(key), right.get(key))
            elif left.get(key) != right.get(key):
                yield FieldChange(inner, left.get(key), right.get(key))
        return
    keyed = _keyed(before), _keyed(after)
    if keyed[0] is not None and keyed[1] is not None:
        yield from _differences(path, keyed[0], keyed[1])
        return
    yield FieldChange(path, before, after)


def _keyed(value: Any) -> dict[str, Any] | None:
    """A list of named items as a map by name, so that inserting one at the head does not look like a change of all."""
    if value is None:
        return {}
    if not isinstance(value, list | tuple) or not all(isinstance(v, dict) for v in value):
        return None
    out = {}
    for item in value:
        name = next((str(item[n]) for n in _NAMED if item.get(n)), None)
        if name is None or f"[{name}]" in out:
            return None
        out[f"[{name}]"] = item
    return out


def _empty(value: Any) -> Any:
    """Go's zero values and omitted fields are equal."""
    return None if value in ("", 0, False, [], (), {}) else value
