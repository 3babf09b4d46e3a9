"""Classifies named volumes: which ones a task mounts, and whether their data is local to a node. Pure."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Mapping
from hashlib import blake2b
from typing import Any

from msgspec.structs import replace

from swarm_agent.core.objects.gotemplate import TemplateError, expand
from swarm_agent.core.objects.labels import backup_scope, host_paths
from swarm_agent.core.objects.labels.options import options as parse_options
from swarm_agent.core.objects.spec import defaults, templates
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount, NodeSpec, ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import Node, Service, Task, VolumeDetails

MAINTENANCE_LABEL = "swarm-agent.maintenance"
"""Node label. While it is "true", tasks whose data is on the node wait for it instead of moving."""
POOL_LABEL = "swarm-agent.pool"
STAGING_PREFIX = "swarm-agent-staging."
"""Begins the name of a volume that receives data. Nodes do not report such volumes."""
VOLUME_MOVED = "volume-moved"
"""Code of the reason of a task that runs on an empty or older copy."""
TEMPLATED = "{{"
"""Begins an action in the name of a volume, and stands for all such names in ``list_volume_keys``."""

# tmpfs is not shared, but has no data to leave behind either
_SHARED_TYPES = frozenset(
    ("nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "lustre", "beegfs", "gfs2", "ocfs2", "tmpfs")
)
_CACHE = re.compile(r"((/var)?/(tmp|run)|/var/cache|.*/\.cache)(/.*)?")
_ANY_NODE = Node(id="", spec=NodeSpec())


def is_in_pool(volume: Mapping[str, Any]) -> bool:
    """Whether a Docker volume is bound to a subvolume."""
    return POOL_LABEL in (volume.get("Labels") or {})


def classify(driver: str, options: Mapping[str, str]) -> VolumeDetails:
    """Summarise a volume's driver and options. Options may hold a password, so only a digest is kept."""
    if driver == "local" and not options:
        return VolumeDetails()
    shared = driver != "local" or options.get("type", "").removeprefix("fuse.") in _SHARED_TYPES
    text = json.dumps([driver.removesuffix(":latest"), sorted(options.items())])
    return VolumeDetails(shared=shared, digest=blake2b(text.encode(), digest_size=4).hexdigest())


def classify_mount(mount: Mount) -> VolumeDetails:
    """The volume that a mount creates on a node that has none of its name."""
    config = mount.volume_options and mount.volume_options.driver_config
    return classify((config and config.name) or "local", (config and config.options) or {})


def find_details(node: Node | None, name: str) -> VolumeDetails | None:
    """A node's volume as it exists; None if the node has none, or its agent reports no details."""
    if node is None or node.description.volume_details is None:
        return None
    plain = VolumeDetails() if has_copy(node, name) else None
    return node.description.volume_details.get(name, plain)


def has_copy(node: Node | None, name: str) -> bool:
    """A host path counts on every node: its ``HostPath`` record, not the engine, shows where it exists."""
    return node is not None and (name in node.description.volumes or backup_scope.is_path_volume(name))


def is_shared(node: Node | None, name: str, mount: Mount | None = None) -> bool:
    """Whether the data is independent of the node. The engine ignores a mount's options if the volume
    exists."""
    details = find_details(node, name) or (classify_mount(mount) if mount else None)
    return details is not None and details.shared


def list_mounts(template: TaskTemplate) -> list[Mount]:
    """The mounts of named volumes."""
    return [m for m in defaults.container(template).mounts or () if m.type == "volume" and m.source]


def list_binds(template: TaskTemplate) -> list[Mount]:
    """Return the bind mounts, with normalised sources."""
    mounts = defaults.container(template).mounts or ()
    binds = (m for m in mounts if (m.type or "bind") == "bind" and m.source)
    return [replace(m, source=posixpath.normpath("/" + (m.source or "").lstrip("/"))) for m in binds]


def is_cache(mount: Mount) -> bool:
    """Return whether a mount's target is a path whose files the FHS or XDG declares disposable."""
    return _CACHE.fullmatch(posixpath.normpath("/" + (mount.target or "").lstrip("/"))) is not None


def holds_data(mount: Mount) -> bool:
    """Return whether a task may write files to a mount that it cannot do without."""
    return not mount.read_only and not is_cache(mount)


def is_within(path: str | None, directory: str) -> bool:
    return f"{path}/".startswith(f"{directory}/")


def resolve_path_mounts(labels: Mapping[str, str], template: TaskTemplate) -> dict[str, Mount]:
    """Return a bind mount of each backed-up host path, or of a part of it, by the name of its volume.

    A reader that backs up a path counts as its writer, because backups follow a volume's writers.
    """
    found = {}
    for name, path in backup_scope.list_path_volumes(labels).items():
        if mounts := [mount for mount in list_binds(template) if is_within(mount.source, path)]:
            found[name] = min(mounts, key=lambda mount: (bool(mount.read_only), len(mount.source or "")))
            if path in backup_scope.list_read_paths(labels):
                found[name] = replace(found[name], read_only=False)
    return found


def uses_volumes(service: Service | None, template: TaskTemplate) -> bool:
    """Return whether a service's tasks mount named volumes or backed-up host paths."""
    if service is not None and (service.kept_paths or host_paths.BACKUP in service.spec.labels):
        return True
    return bool(list_mounts(template))


def needs_several_nodes(spec: ServiceSpec) -> bool:
    """Return whether a replicated service's own settings keep its replicas from sharing a node."""
    if not defaults.is_replicated(spec) or defaults.replicas(spec) <= 1:
        return False
    placement, ports = spec.task_template.placement, spec.endpoint_spec and spec.endpoint_spec.ports
    own = (spec.name, (spec.name or "").removeprefix(f"{spec.labels.get(STACK_LABEL)}_"))
    affinities = parse_options(spec.labels).affinities
    return (
        0 < ((placement and placement.max_replicas) or 0) < defaults.replicas(spec)
        or any(defaults.publish_mode(port) == "host" and port.published_port for port in ports or ())
        or any(one.hard and not one.together and one.service in own for one in affinities)
    )


def list_volume_keys(service: Service) -> set[str]:
    """Return the names of a service's volumes."""
    sources = (mount.source or "" for mount in list_mounts(service.spec.task_template))
    names = {TEMPLATED if TEMPLATED in source else source for source in sources}
    return names.union(backup_scope.list_path_volumes(service.spec.labels))


def resolve_mounts(template: TaskTemplate, task: Task) -> dict[str, Mount]:
    """The mounts of a task's slot by volume name, except volumes that are named after a node or a task."""
    found = {}
    for mount in list_mounts(template):
        name = mount.source or ""
        if task.slot and name.count("{{") == 1:  # the usual template is expanded without the slow parser
            name = name.replace("{{.Task.Slot}}", str(task.slot))
        if "{{" in name:
            varying = (".Node", ".Task.ID", ".Task.Name") if task.slot else (".Node", ".Task")
            if any(field in name for field in varying):
                continue
            try:
                name = expand(name, templates.context(task, _ANY_NODE), templates.FUNCTIONS)
            except TemplateError:
                continue  # the node rejects the task with this error
        if name and "/" not in name:
            found[name] = max(mount, found[name], key=_rank_mount) if name in found else mount
    return found


def _rank_mount(mount: Mount) -> tuple[bool, bool]:
    return not mount.read_only, holds_data(mount)
