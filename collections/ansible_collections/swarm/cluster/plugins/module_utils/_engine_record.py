# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: undo the changes that ``swarm_engine_settings`` has recorded."""

from __future__ import annotations

import json
from collections.abc import Collection
from pathlib import Path
from typing import Any

Json = dict[str, Any]
PATH = "/etc/swarm-agent/engine-before.json"
# Reverting one of these would hide the host's images, containers and volumes.
STORAGE_KEYS = ("data-root", "graph", "storage-driver", "storage-opts", "userns-remap")


def take_back(settings: Json, record: Json, keep: Collection[str] = ()) -> tuple[Json, Json]:
    """Return the settings without the recorded changes, and the record of those that are kept."""
    result, left = dict(settings), {}
    for key, note in record["settings"].items():
        if key in keep:
            left[key] = note
        elif key in result and result[key] == note["set"]:
            if "was" in note:
                result[key] = note["was"]
            else:
                del result[key]
    return result, dict(record, settings=left)


def list_storage_keys(settings: Json, record: Json) -> list[str]:
    """Return the recorded keys that still select the engine's storage."""
    return [
        key
        for key, note in record["settings"].items()
        if settings.get(key) == note["set"]
        and (key in STORAGE_KEYS or (key == "features" and "containerd-snapshotter" in note["set"]))
    ]


def revert(settings: Json, path: str = PATH) -> Json:
    """Return what remains of the settings if the inventory states none."""
    try:
        record = json.loads(Path(path).read_bytes())
        return take_back(settings, record, list_storage_keys(settings, record))[0]
    except (OSError, ValueError, LookupError, TypeError):  # the module reports a damaged record
        return settings
