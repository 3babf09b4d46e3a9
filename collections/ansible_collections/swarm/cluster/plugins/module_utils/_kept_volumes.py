# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the volumes that the swarm names after a service and its mode. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

Json = dict[str, Any]
_PER_SLOT = "_{{.Task.Slot}}"


def _get_container(spec: Json) -> Json:
    return (spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}


def _list_mounts(spec: Json) -> list[Json]:
    return _get_container(spec).get("Mounts") or []


def _get_repository(spec: Json) -> str:
    return re.sub(r"(:[^/@]*)?(@.*)?$", "", _get_container(spec).get("Image") or "")


def get_first_volume(source: str) -> str:
    """Return the name of the volume that the first replica mounts."""
    return source.replace(_PER_SLOT, "_1")


def list_kept(spec: Json) -> dict[str, str]:
    """Return the sources of the mounts that the swarm may have named, by path."""
    pattern = re.escape(spec.get("Name") or "") + rf"_.*-[0-9a-f]{{6}}({re.escape(_PER_SLOT)})?"
    mounts = _list_mounts(spec)
    return {one["Target"]: one["Source"] for one in mounts if re.fullmatch(pattern, one.get("Source") or "")}


def _list_needed(new: Json, old: Json) -> set[str]:
    """An image that cannot be read is assumed to have the volumes of another tag of its repository."""
    paths = set(list_kept(new))
    if "swarm-agent.unread-image" in new.get("Labels", {}) and _get_repository(new) == _get_repository(old):
        paths |= list_kept(old).keys() - {one["Target"] for one in _list_mounts(new)}
    return paths


def describe_empty_start(new: Json, old: Json, declared: Iterable[Json]) -> str:
    """Return why ``new`` must not take the place of ``old``, or "". ``declared``: the remaining services."""
    mounted = {get_first_volume(one.get("Source") or "") for spec in declared for one in _list_mounts(spec)}
    needed, is_global = _list_needed(new, old), "Global" in new["Mode"]
    lost = {
        path: get_first_volume(source) if is_global else source
        for path, source in list_kept(old).items()
        if path in needed and get_first_volume(source) not in mounted
    }
    if not lost:
        return ""
    mounts = ", ".join(
        f'source: {"!unsafe " if _PER_SLOT in source else ""}"{source}" at {path}'
        for path, source in lost.items()
    )
    return (
        f"would start without the data that service {old['Name']} has in {', '.join(lost)}. "
        f"To keep the data, mount the volume with {mounts}. To start empty, mount a new named volume there, "
        f"or remove service {old['Name']} in an earlier run"
    )


def describe_remains(removed: Json) -> list[str]:
    """Return a warning for each kept volume of a removed service, because no file names it."""
    return [
        f"the data that the removed service {removed['Name']} had in {path} stays in volume "
        + source.replace(_PER_SLOT, "_SLOT")
        for path, source in list_kept(removed).items()
    ]
