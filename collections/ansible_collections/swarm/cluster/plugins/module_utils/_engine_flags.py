# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: how a running engine differs from what its daemon.json describes.

dockerd rejects a key that is also one of its flags, even with the same value. A reload only logs that, so the
engine would fail at the next boot.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

# The flags whose key in daemon.json has another name. Only --add-runtime is merged with its key.
_KEYS = {
    "-D": "debug",
    "-G": "group",
    "-H": "hosts",
    "-b": "bridge",
    "-l": "log-level",
    "-p": "pidfile",
    "-s": "storage-driver",
    "--authorization-plugin": "authorization-plugins",
    "--cdi-spec-dir": "cdi-spec-dirs",
    "--default-address-pool": "default-address-pools",
    "--default-network-opt": "default-network-opts",
    "--default-ulimit": "default-ulimits",
    "--dns-opt": "dns-opts",
    "--exec-opt": "exec-opts",
    "--feature": "features",
    "--host": "hosts",
    "--host-gateway-ip": "host-gateway-ips",
    "--insecure-registry": "insecure-registries",
    "--label": "labels",
    "--log-opt": "log-opts",
    "--node-generic-resource": "node-generic-resources",
    "--registry-mirror": "registry-mirrors",
    "--storage-opt": "storage-opts",
}


def _list_keys(settings: dict[str, Any]) -> set[str]:
    """Return the keys that can have a flag, which include those below ``proxies``."""
    proxies = settings.get("proxies")
    return {*settings, *(proxies if isinstance(proxies, dict) else ())}


def inspect(
    command: list[str], engine: dict[str, Any], stored: dict[str, Any], stated: dict[str, Any]
) -> dict[str, Any]:
    """Return facts about an engine with this command line, the settings of its file and the inventory's."""
    names = [word.partition("=")[0] if word.startswith("--") else word[:2] for word in command]
    flags = {name[2:] for name in names if name.startswith("--")}
    flags |= {_KEYS[name] for name in names if name in _KEYS}
    keys = _list_keys(stated)
    if "config-file" not in flags:  # the role's restart would also apply the user's own edits
        keys |= _list_keys(stored) - {"live-restore"}
    if not engine.get("live_restore"):  # the role adds it, unless a flag has turned it on
        keys.add("live-restore")
    root, desired = engine.get("root"), {**stored, **stated}.get("data-root")
    return {
        "flags": sorted(flags),
        "conflicts": sorted(flags & keys),
        # With userns-remap, the engine's root is below data-root.
        "root_pending": bool(root and desired and not Path(root).is_relative_to(Path(desired).resolve())),
    }
