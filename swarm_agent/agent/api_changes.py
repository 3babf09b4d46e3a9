"""Adapts requests to the negotiated version of the Engine API, where newer versions reject them. Pure."""

from __future__ import annotations

import re
from typing import Any

# Before raising this, check every request and response of the agent against moby's api/docs/CHANGELOG.md.
NEWEST_KNOWN = (1, 56)

_ETH0_SYSCTL = re.compile(r"(net\.[^.]+\.[^.]+)\.eth0\.(.+)")
_ENDPOINT_SYSCTLS = "com.docker.network.endpoint.sysctls"
_MOUNT_OPTIONS = {"VolumeOptions": "volume", "TmpfsOptions": "tmpfs"}


def adapt_body(path: str, body: Any, version: tuple[int, ...]) -> Any:
    """Return a body that means in ``version`` what ``body`` means in 1.41."""
    if path != "/containers/create" or not isinstance(body, dict) or "HostConfig" not in body:
        return body
    if version >= (1, 42):
        body = _drop_unused_mount_options(body)
    if version >= (1, 48):
        body = _move_eth0_sysctls(body)
    return body


def _drop_unused_mount_options(body: dict[str, Any]) -> dict[str, Any]:
    """Options for another type of mount have no effect in 1.41, and are an error later."""
    mounts = [
        {key: value for key, value in mount.items() if _MOUNT_OPTIONS.get(key) in (None, mount["Type"])}
        for mount in body["HostConfig"].get("Mounts") or ()
    ]
    return {**body, "HostConfig": {**body["HostConfig"], "Mounts": mounts}}


def _move_eth0_sysctls(body: dict[str, Any]) -> dict[str, Any]:
    """Sysctls of eth0 belong to the first endpoint. Up to 1.47 the engine moves them there itself."""
    host = body["HostConfig"]
    kept, moved = {}, []
    for name, value in (host.get("Sysctls") or {}).items():
        if match := _ETH0_SYSCTL.fullmatch(name):
            moved.append(f"{match[1]}.IFNAME.{match[2]}={value}")
        else:
            kept[name] = value
    network = host.get("NetworkMode") or "default"
    if not moved or network in ("host", "none"):
        return body
    endpoints = (body.get("NetworkingConfig") or {}).get("EndpointsConfig") or {}
    endpoint = endpoints.get(network) or {}
    options = {**endpoint.get("DriverOpts", {}), _ENDPOINT_SYSCTLS: ",".join(moved)}
    return {
        **body,
        "HostConfig": {**host, "Sysctls": kept},
        "NetworkingConfig": {"EndpointsConfig": {**endpoints, network: {**endpoint, "DriverOpts": options}}},
    }
