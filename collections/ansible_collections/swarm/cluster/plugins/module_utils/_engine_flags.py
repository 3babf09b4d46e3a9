# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: how a running engine differs from what its daemon.json describes.

dockerd rejects a key that is also one of its flags, even with the same value. A reload only logs that, so the
engine would fail at the next boot.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

# The flags whose key in daemon.json has another name.
_KEYS = {
    "-D": "debug",
    "-G": "group",
    "-H": "hosts",
    "-b": "bridge",
    "-l": "log-level",
    "-p": "pidfile",
    "-s": "storage-driver",
    "--add-runtime": "runtimes",
    "--authorization-plugin": "authorization-plugins",
    "--dns-opt": "dns-opts",
    "--exec-opt": "exec-opts",
    "--host": "hosts",
    "--insecure-registry": "insecure-registries",
    "--label": "labels",
    "--log-opt": "log-opts",
    "--registry-mirror": "registry-mirrors",
    "--storage-opt": "storage-opts",
}


def inspect(
    command: list[str], engine: dict[str, Any], stored: dict[str, Any], stated: dict[str, Any]
) -> dict[str, Any]:
    """Return facts about an engine with this command line, the settings of its file and the inventory's."""
    names = [word.partition("=")[0] for word in command if word.startswith("-")]
    flags = {_KEYS.get(name, name.lstrip("-")) for name in names}
    # The role adds live-restore, unless a flag has turned it on.
    keys = set(stated) if engine.get("live_restore") else {*stated, "live-restore"}
    root, desired = engine.get("root"), {**stored, **stated}.get("data-root")
    return {
        "flags": sorted(flags),
        "conflicts": sorted(flags & keys),
        # With userns-remap, the engine's root is below data-root.
        "root_pending": bool(root and desired and not Path(root).is_relative_to(Path(desired).resolve())),
    }
