"""Adapts requests to the negotiated version of the Engine API, which may reject or ignore a part. Pure."""

from __future__ import annotations

import re

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.driver_options import SYSCTLS_OPTION

# Before raising this, check every request and response of the agent against moby's api/docs/CHANGELOG.md.
NEWEST_KNOWN = (1, 56)

_ETH0_SYSCTL = re.compile(r"(net\.[^.]+\.[^.]+)\.eth0\.(.+)")
_MOUNT_OPTIONS = {"VolumeOptions": "volume", "TmpfsOptions": "tmpfs"}


def adapt_container(body: Json, connect: Json, version: tuple[int, ...]) -> tuple[Json, Json]:
    """Translate a container from API 1.41 to ``version``.

    ``body``: of the create call. ``connect``: endpoint settings by network, to be connected afterwards.
    """
    body = _move_tmpfs_options(body)
    body = _drop_unused_mount_options(body) if version >= (1, 42) else _move_created_binds(body)
    if version < (1, 44) and "StartInterval" in body.get("Healthcheck", ()):
        check = {key: value for key, value in body["Healthcheck"].items() if key != "StartInterval"}
        body = {**body, "Healthcheck": check}
    body = _move_mac(body) if version >= (1, 44) else body
    body, connect = _move_eth0_sysctls(body, connect) if version >= (1, 46) else (body, connect)
    if version >= (1, 44) and connect:  # before, a container is created with one network
        endpoints = body["NetworkingConfig"]["EndpointsConfig"] | connect
        return {**body, "NetworkingConfig": {"EndpointsConfig": endpoints}}, {}
    return body, connect


def add_endpoint_sysctls(connect: Json, sysctls: dict[str, str]) -> Json:
    """``sysctls``: by network id, with which the engine's name of a network ends."""
    return connect | {
        name: _add_sysctls(endpoint, text)
        for name, endpoint in connect.items()
        for network_id, text in sysctls.items()
        if name.endswith(network_id)
    }


def _add_sysctls(endpoint: Json, sysctls: str) -> Json:
    options = endpoint.get("DriverOpts", {})
    joined = ",".join(filter(None, (sysctls, options.get(SYSCTLS_OPTION))))
    return {**endpoint, "DriverOpts": {**options, SYSCTLS_OPTION: joined}}


def _drop_unused_mount_options(body: Json) -> Json:
    """Options for another type of mount have no effect in 1.41, and are an error later."""
    mounts = [
        {key: value for key, value in mount.items() if _MOUNT_OPTIONS.get(key) in (None, mount["Type"])}
        for mount in body["HostConfig"].get("Mounts") or ()
    ]
    return {**body, "HostConfig": {**body["HostConfig"], "Mounts": mounts}}


def _move_tmpfs_options(body: Json) -> Json:
    """``Mounts`` takes only exec and noexec, and only since 1.46. ``Tmpfs`` takes all in every version."""
    kept, moved = [], {}
    for mount in body["HostConfig"].get("Mounts") or ():
        given = mount.get("TmpfsOptions") or {}
        if mount["Type"] != "tmpfs" or not given.get("Options"):
            kept.append(mount)
            continue
        words = ["=".join(option) for option in given["Options"]]
        words += ["ro"] if mount.get("ReadOnly") else []
        words += [f"size={given['SizeBytes']}"] if given.get("SizeBytes") else []
        words += [f"mode={given['Mode']:o}"] if given.get("Mode") else []
        moved[mount["Target"]] = ",".join(words)
    return {**body, "HostConfig": {**body["HostConfig"], "Mounts": kept, "Tmpfs": moved}} if moved else body


def _move_created_binds(body: Json) -> Json:
    """Before 1.42, only an entry of ``Binds`` creates its source. It cannot have a colon in a path."""
    kept, moved = [], []
    for mount in body["HostConfig"].get("Mounts") or ():
        given = mount.get("BindOptions") or {}
        if mount["Type"] != "bind" or not given.get("CreateMountpoint"):
            kept.append(mount)
            continue
        modes = filter(None, ("ro" if mount.get("ReadOnly") else "rw", given.get("Propagation")))
        paths = f"{mount['Source']}:{mount['Target']}"
        if paths.count(":") > 1 or given.get("NonRecursive"):
            kept.append(mount)  # the call fails, because it asks for 1.42
        else:
            moved.append(f"{paths}:{','.join(modes)}")
    return {**body, "HostConfig": {**body["HostConfig"], "Mounts": kept, "Binds": moved}} if moved else body


def _move_mac(body: Json) -> Json:
    """The MAC becomes a setting of the container's only network. API 1.52 ignores it elsewhere."""
    if "MacAddress" not in body:
        return body
    endpoints = {body["HostConfig"]["NetworkMode"]: {"MacAddress": body["MacAddress"]}}
    kept = {key: value for key, value in body.items() if key != "MacAddress"}
    return {**kept, "NetworkingConfig": {"EndpointsConfig": endpoints}}


def _move_eth0_sysctls(body: Json, connect: Json) -> tuple[Json, Json]:
    """Sysctls of eth0 become options of the task's first network. API 1.48 rejects them elsewhere."""
    host = body["HostConfig"]
    kept, moved = {}, []
    for name, value in (host.get("Sysctls") or {}).items():
        if match := _ETH0_SYSCTL.fullmatch(name):
            moved.append(f"{match[1]}.IFNAME.{match[2]}={value}")
        else:
            kept[name] = value
    network = host.get("NetworkMode") or "default"
    if not moved or network in ("host", "none"):
        return body, connect

    def add_to(endpoints: Json, name: str) -> Json:
        return {**endpoints, name: _add_sysctls(endpoints.get(name) or {}, ",".join(moved))}

    body = {**body, "HostConfig": {**host, "Sysctls": kept}}
    if connect:  # the container is created on the node network, which is eth0 only if it is alone
        return body, add_to(connect, next(iter(connect)))
    first = (body.get("NetworkingConfig") or {}).get("EndpointsConfig") or {}
    return {**body, "NetworkingConfig": {"EndpointsConfig": add_to(first, network)}}, connect
