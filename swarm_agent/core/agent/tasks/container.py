"""Builds the body of the engine's ``POST /containers/create`` for a task. Pure."""

from __future__ import annotations

import posixpath
import sys
from typing import Any

from swarm_agent.core.agent.tasks.content_store import FileMount
from swarm_agent.core.agent.tasks.resources import devices, environment
from swarm_agent.core.network.dns import hosts_file, resolvconf
from swarm_agent.core.network.model.contract import ContainerNetwork
from swarm_agent.core.objects.databases.persistence import stores_nothing
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.container_checks import SMALLEST_MEMORY, wrong_mount
from swarm_agent.core.objects.spec.contents import decoded
from swarm_agent.core.objects.spec.specs import ContainerSpec, Healthcheck, Mount, Resources
from swarm_agent.core.objects.stored.records import Revision, Task

LABEL_NODE = "com.docker.swarm.node.id"
LABEL_TASK = "com.docker.swarm.task.id"
LABEL_CLUSTER = "swarm-agent.cluster.id"
"""Not one of Docker's labels. Identifies a container as this swarm's, even if this host had another node id when it was created."""
LABEL_EPHEMERAL = "swarm-agent.ephemeral"
"""Marks a container whose service has declared that its remaining anonymous volumes end with it."""


class BadMount(SwarmError):
    """An invalid mount that is only detected on the node. The message is Docker's."""


def container_name(task: Task) -> str:
    return task.name


def create_body(
    task: Task,
    revision: Revision,
    network: ContainerNetwork,
    files: tuple[FileMount, ...] = (),
    cluster_id: str = "",
    nano_cpus: int = 0,
) -> dict[str, Any]:
    """The create call of a task's container, with Docker's names and labels and without engine restarts. ``files``: its secrets and configs;
    ``nano_cpus``: what the host has, if known.

    Raises:
        BadMount: a mount is invalid.
    """
    spec = defaults.container(revision.template)
    body: dict[str, Any] = {
        "Image": spec.image,
        "Labels": {**(spec.labels or {}), **_swarm_labels(task, cluster_id)},
        "HostConfig": _host_config(task, spec, revision, network, nano_cpus),
        "Tty": bool(spec.tty),
        "OpenStdin": bool(spec.open_stdin),
        "StopTimeout": defaults.stop_grace(spec) // defaults.SECOND,
    }
    if options(task.service_labels).ephemeral_volumes or stores_nothing(spec):
        body["Labels"][LABEL_EPHEMERAL] = "true"
    optional = {
        "StdinOnce": revision.one_off,  # passes the client's EOF on
        "Cmd": spec.args,
        "Entrypoint": spec.command,
        "Env": spec.env,
        "Hostname": spec.hostname,
        "WorkingDir": spec.dir,
        "MacAddress": network.mac,
        "User": spec.user,
        "StopSignal": spec.stop_signal,
        "Healthcheck": _healthcheck(spec.healthcheck),
    }
    body.update({key: value for key, value in optional.items() if value})
    # A recursive read-only mount, the default since Engine 25, would keep the noexec flag of /run.
    of_files = {"ReadOnly": True, "BindOptions": {"ReadOnlyNonRecursive": True}}
    body["HostConfig"]["Mounts"] += [
        {"Type": "bind", "Source": f.source, "Target": f.target, **of_files} for f in files
    ]
    for target, source in ((resolvconf.TARGET, network.resolv_conf), (hosts_file.TARGET, network.hosts_file)):
        if source and target not in {posixpath.normpath(m["Target"]) for m in body["HostConfig"]["Mounts"]}:
            mount = {"Type": "bind", "Source": source, "Target": target}
            body["HostConfig"]["Mounts"].append({**mount, "ReadOnly": bool(spec.read_only)})
    _give(body, task)
    for device in revision.devices:
        body["HostConfig"].setdefault("Devices", []).append(
            {
                "PathOnHost": device.source,
                "PathInContainer": device.target,
                "CgroupPermissions": device.permissions,
            }
        )
    if network.first is not None:
        body["NetworkingConfig"] = {"EndpointsConfig": network.first}
    return body


def _give(body: dict[str, Any], task: Task) -> None:
    """Add the generic resources assigned to the task."""
    if task.generic:
        body["Env"] = [*body.get("Env", ()), *environment(task.generic)]
        if paths := devices(task.generic):
            body["HostConfig"]["Devices"] = paths


def _swarm_labels(task: Task, cluster_id: str) -> dict[str, str]:
    return {
        "com.docker.swarm.task": "",
        LABEL_TASK: task.id,
        "com.docker.swarm.task.name": task.name,
        LABEL_NODE: task.node_id,
        "com.docker.swarm.service.id": task.service_id,
        "com.docker.swarm.service.name": task.service_name,
        LABEL_CLUSTER: cluster_id,
    }


def _host_config(
    task: Task, spec: ContainerSpec, revision: Revision, network: ContainerNetwork, nano_cpus: int
) -> dict[str, Any]:
    dns = spec.dns_config
    log = revision.template.log_driver
    privileges = spec.privileges
    config: dict[str, Any] = {
        "NetworkMode": network.network_mode,
        "RestartPolicy": {"Name": "no"},
        "ReadonlyRootfs": bool(spec.read_only),
        "Mounts": [build_mount(m) for m in spec.mounts or ()],
        "ExtraHosts": _extra_hosts(spec.hosts or ()) or None,
        "Isolation": "default",
        "PortBindings": {},
        "Ulimits": [],
        **_resources(revision.template.resources, nano_cpus),
    }
    optional = {
        # On an overlay the container must ask our DNS server, which knows the services; it forwards to the servers of the spec.
        "Dns": (network.dns if task.networks else ())
        or defaults.name_servers(revision.template)
        or network.dns,
        "DnsSearch": dns and dns.search,
        "DnsOptions": network.dns_options or (dns and dns.options),
        "Sysctls": spec.sysctls,
        "CapAdd": spec.capability_add,
        "CapDrop": spec.capability_drop,
        "GroupAdd": spec.groups,
        "Ulimits": [{"Name": u.name, "Soft": u.soft or 0, "Hard": u.hard or 0} for u in spec.ulimits or ()],
        "OomScoreAdj": spec.oom_score_adj,
        "Privileged": revision.privileged,
        "PidMode": revision.host_pid and "host",
        "LogConfig": {"Type": log.name or "", "Config": log.options or {}} if log is not None else None,
        "SecurityOpt": _security(spec) if privileges is not None else None,
    }
    config.update({key: value for key, value in optional.items() if value})
    if spec.init is not None:  # False differs from unset: the engine's default may be True
        config["Init"] = spec.init
    return config


def _resources(wanted: Resources | None, nano_cpus: int) -> dict[str, Any]:
    if wanted is None:
        return {}
    out: dict[str, Any] = {}
    if wanted.limits is not None:
        # engines refuse a limit above what the host has, which limits nothing there
        out["NanoCpus"] = min(wanted.limits.nano_cpus or 0, nano_cpus or sys.maxsize)
        out["Memory"] = wanted.limits.memory_bytes or 0
        if wanted.limits.pids:
            out["PidsLimit"] = wanted.limits.pids
        if wanted.swap_bytes is not None and out["Memory"]:
            out["MemorySwap"] = -1 if wanted.swap_bytes < 0 else out["Memory"] + wanted.swap_bytes
    if wanted.memory_swappiness is not None and wanted.memory_swappiness >= 0:
        out["MemorySwappiness"] = wanted.memory_swappiness
    reserved = (wanted.reservations and wanted.reservations.memory_bytes) or 0
    if SMALLEST_MEMORY <= reserved <= (out.get("Memory") or reserved):  # engines refuse others
        out["MemoryReservation"] = reserved
    return out


def _healthcheck(check: Healthcheck | None) -> dict[str, Any] | None:
    if check is None:
        return None
    out = {
        "Test": check.test,
        "Interval": check.interval,
        "Timeout": check.timeout,
        "StartPeriod": check.start_period,
        "StartInterval": check.start_interval,
        "Retries": check.retries,
    }
    return {key: value for key, value in out.items() if value is not None}


def _extra_hosts(hosts: tuple[str, ...]) -> list[str]:
    """Converts ``IP name alias...`` to the engine's ``name:IP``, one entry per name."""
    out = []
    for line in hosts:
        address, *names = line.split() or [""]
        out += [f"{name}:{address}" for name in names]
    return out


def _security(spec: ContainerSpec) -> list[str]:
    out: list[str] = []
    privileges = spec.privileges
    if privileges is None:
        return out
    selinux = privileges.selinux_context
    if selinux is not None:
        if selinux.disable:
            out.append("label=disable")
        for word in ("user", "role", "type", "level"):
            value = getattr(selinux, word)
            if value:
                out.append(f"label={word}:{value}")
    if privileges.no_new_privileges:
        out.append("no-new-privileges=true")
    if (privileges.app_armor or {}).get("Mode") == "disabled":
        out.append("apparmor=unconfined")
    seccomp = privileges.seccomp or {}
    if seccomp.get("Mode") == "unconfined":
        out.append("seccomp=unconfined")
    elif seccomp.get("Mode") == "custom":
        profile = decoded(str(seccomp.get("Profile") or "")).decode(errors="replace")
        out.append(f"seccomp={profile}")
    return out


def build_mount(mount: Mount) -> dict[str, Any]:
    if why := wrong_mount(mount):
        raise BadMount(why)
    out: dict[str, Any] = {
        "Type": mount.type or "bind",
        "Source": mount.source or "",
        "Target": mount.target or "",
        "ReadOnly": bool(mount.read_only),
    }
    if mount.consistency:
        out["Consistency"] = mount.consistency
    # Engines refuse the options of another type, even empty ones.
    if mount.bind_options is not None and out["Type"] == "bind":
        bind = mount.bind_options
        out["BindOptions"] = {
            "Propagation": bind.propagation or "",
            "NonRecursive": bool(bind.non_recursive),
        }
        later = {
            "CreateMountpoint": bind.create_mountpoint,
            "ReadOnlyNonRecursive": bind.read_only_non_recursive,
            "ReadOnlyForceRecursive": bind.read_only_force_recursive,
        }
        out["BindOptions"].update({key: value for key, value in later.items() if value})
    if mount.volume_options is not None and out["Type"] == "volume":
        driver = mount.volume_options.driver_config
        out["VolumeOptions"] = {
            "NoCopy": bool(mount.volume_options.no_copy),
            "Labels": mount.volume_options.labels or {},
        }
        if driver is not None:
            out["VolumeOptions"]["DriverConfig"] = {
                "Name": driver.name or "",
                "Options": driver.options or {},
            }
        if mount.volume_options.subpath:
            out["VolumeOptions"]["Subpath"] = mount.volume_options.subpath
    if mount.tmpfs_options is not None and out["Type"] == "tmpfs":
        out["TmpfsOptions"] = {
            "SizeBytes": mount.tmpfs_options.size_bytes or 0,
            "Mode": mount.tmpfs_options.mode or 0,
        }
        if mount.tmpfs_options.options:
            out["TmpfsOptions"]["Options"] = mount.tmpfs_options.options
    return out
