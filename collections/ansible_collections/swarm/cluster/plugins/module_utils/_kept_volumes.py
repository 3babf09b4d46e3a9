# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: recognize the volumes that the swarm has named after a service. Pure."""

from __future__ import annotations

import re
from typing import Any

Json = dict[str, Any]
PER_SLOT = "_{{.Task.Slot}}"


def list_mounts(spec: Json) -> list[Json]:
    return ((spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}).get("Mounts") or []


def list_kept(spec: Json) -> dict[str, str]:
    """Return the sources of the mounts that the swarm may have named, by path."""
    pattern = re.escape(spec.get("Name") or "") + rf"_.*-[0-9a-f]{{6}}({re.escape(PER_SLOT)})?"
    mounts = list_mounts(spec)
    return {one["Target"]: one["Source"] for one in mounts if re.fullmatch(pattern, one.get("Source") or "")}
