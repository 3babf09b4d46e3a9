"""Finds the settings through which a service's image could take over its host. Pure.

These are the Docker socket, system paths, devices, the host's namespaces and added privileges. A kind of
mount or volume whose effect is unknown counts too.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterator
from pathlib import PurePosixPath

from swarm_agent.access.policy.field_rules import DEFAULT_CAPABILITIES, DOCKER_SOCKETS, is_default_profile
from swarm_agent.access.policy.walk import is_set
from swarm_agent.core.objects.labels.backup_scope import is_system_path
from swarm_agent.core.objects.labels.options import PID, PREFIX, PRIVILEGED, options, wants_discovery
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount, Privileges, ServiceSpec, TaskTemplate
from swarm_agent.core.objects.volumes import classify_mount, list_binds
from swarm_agent.core.store import View

_PUBLIC = re.compile(r"/etc/(localtime|timezone|hosts|resolv\.conf|machine-id)|/usr/share/zoneinfo(/.*)?")
_LOGIN_FILES = re.compile(r"(/root|/home/[^/]+)(/\..*)?")
# The host runs programs from these trees, or takes its settings from them.
_EXECUTED = re.compile(
    r"(/etc|/usr|/snap|/var/snap|/var/spool|/var/lib/(apt|cloud|dpkg|rpm)|/opt/swarm-agent)(/.*)?|/opt"
)


def list_host_access(view: View, spec: ServiceSpec, neighbours: Collection[ServiceSpec] = ()) -> list[str]:
    """Describe each such setting. ``neighbours``: other services whose images the same client chooses."""
    binds = {bind.source or "" for one in (spec, *neighbours) for bind in list_binds(one.task_template)}
    mounts = defaults.container(spec.task_template).mounts or ()
    is_replaced = wants_discovery(spec.labels)
    found = [
        _describe_mount(view, mount, binds)
        for mount in mounts
        if not (is_replaced and mount.source in DOCKER_SOCKETS)
    ]
    return [*filter(None, found), *_list_labels(spec), *_list_privileges(view, spec.task_template)]


def _describe_mount(view: View, mount: Mount, binds: Collection[str]) -> str:
    kind, source = mount.type or "bind", mount.source or ""
    if kind == "bind":
        return _describe_path(source, binds, is_read_only=bool(mount.read_only))
    if kind == "volume":
        return _describe_volume(view, mount, binds)
    return "" if kind == "tmpfs" else f"a mount of type {kind}"


def _describe_path(source: str, binds: Collection[str], *, is_read_only: bool) -> str:
    path = posixpath.normpath("/" + source.lstrip("/"))
    if path in DOCKER_SOCKETS:
        return "the Docker socket"
    if is_read_only and _PUBLIC.fullmatch(path):
        return ""
    if "{{" in source:
        return f"the host path {source}, which has a template"
    if is_system_path(path) or _LOGIN_FILES.fullmatch(path):
        return f"the system path {path}"
    if is_read_only:
        return ""
    if _EXECUTED.fullmatch(path):
        return f"the writable system path {path}"
    # A task could replace the inner one with a link to any path, which the next start would mount.
    if inner := sorted(one for one in binds if one != path and PurePosixPath(one).is_relative_to(path)):
        return f"the writable host path {path}, which contains the mounted path {inner[0]}"
    return ""


def _describe_volume(view: View, mount: Mount, binds: Collection[str]) -> str:
    """Driver options can make a volume any path or device, and the engine uses an existing one as it is."""
    name, wanted = mount.source or "", classify_mount(mount)
    pattern = re.compile(".*".join(map(re.escape, re.split(r"\{\{.*?\}\}", name))))
    for node in view.nodes.all():
        for other, details in (node.description.volume_details or {}).items():
            if details.digest not in ("", wanted.digest) and not details.shared and pattern.fullmatch(other):
                return f"the volume {other}, which has driver options on {node.description.hostname}"
    config = mount.volume_options.driver_config if mount.volume_options else None
    given = (config.options if config else None) or {}
    flags = {flag.strip() for flag in given.get("o", "").split(",")}
    is_local = config is None or config.name in (None, "", "local")
    if is_local and flags & {"bind", "rbind"}:
        return _describe_path(given.get("device", ""), binds, is_read_only=bool(mount.read_only))
    is_known = not given or (is_local and given.get("type") in ("nfs", "nfs4", "cifs", "tmpfs"))
    return "" if is_known else f"the driver options of volume {name or mount.target}"


def _list_labels(spec: ServiceSpec) -> Iterator[str]:
    wanted = options(spec.labels)
    if wanted.privileged == "true":
        yield f"the label {PRIVILEGED}"
    if wanted.pid == "host":
        yield f"the label {PID}=host"
    if wanted.devices:
        yield f"the label {PREFIX}devices"


def _list_privileges(view: View, template: TaskTemplate) -> Iterator[str]:
    container = defaults.container(template)
    for attachment in template.networks or ():
        network = view.networks.get(attachment.target or "")
        if attachment.target == "host" or (network is not None and network.spec.driver == "host"):
            yield "the host's network"
    for name in container.capability_add or ():
        if name.upper().removeprefix("CAP_") not in DEFAULT_CAPABILITIES:
            yield f"the capability {name}"
    privileges = container.privileges or Privileges()
    if not all(is_default_profile(one or {}) for one in (privileges.seccomp, privileges.app_armor)):
        yield "a seccomp or AppArmor profile other than the default"
    if is_set(privileges.selinux_context):
        yield "an SELinux context"
    reservations = template.resources and template.resources.reservations
    if reservations and reservations.generic_resources:
        yield "generic resources, which can be devices"
