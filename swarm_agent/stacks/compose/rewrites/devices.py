"""Turns a volume that binds a relative ``device:`` into a relative mount.

An engine resolves such a path from its host's root, so ``./media`` would be the server's ``/media``.
"""

from __future__ import annotations

import posixpath
from functools import partial

from swarm_agent.core.objects.volumes import TEMPLATED, list_mounts
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.names import Declared, StackNames
from swarm_agent.stacks.compose.nodes import YamlNode
from swarm_agent.stacks.compose.project import WORKLOADS
from swarm_agent.stacks.compose.short_forms import DEVICE_FOLDER, RELATIVE


def mount_devices(tree: YamlNode, project: ComposeFields, names: StackNames) -> YamlNode:
    """Return the tree with bind mounts in place of those volumes, unless they may have data already."""
    relative = {key: one for key, one in names.declared["volumes"].items() if _is_relative(one)}
    if not relative:
        return tree
    sources = project.reading.sources
    uses = [
        (section, key, target, mount)
        for section in WORKLOADS
        for key, service in tree.get(section).mapping.items()
        for target, mount in service.get("volumes").mapping.items()
        if mount.get("type").value in (None, "volume") and _get_source(mount) in relative
    ]
    mounted = {one.source for spec in sources.deployed.values() for one in list_mounts(spec.task_template)}
    deployed = {_get_source(mount) for _, key, _, mount in uses if names.scoped(key) in sources.deployed}
    for section, key, target, mount in uses:
        volume = relative[_get_source(mount)]
        is_left = volume.name in (sources.volumes or ()) and _get_source(mount) not in deployed
        if volume.name in mounted or is_left:
            volume.fields.note(
                "driver_opts",
                f"volume {volume.name} already exists, so it keeps using its directory on the server. To "
                f"use the project's folder without that data, mount {_get_option(volume, 'device')} directly",
                (volume.name, _get_source(mount)),
            )
        else:
            project.reading.input.charge_copy(mount.place, len(uses) + len(names.services))
            tree = tree.put((section, key, "volumes", target), _build_bind(mount, volume))
    return tree


def _get_source(mount: YamlNode) -> str:
    source = mount.get("source").value
    return source if isinstance(source, str) else ""


def _get_option(volume: Declared, key: str) -> str:
    options = volume.fields.fields("driver_opts")
    return (options.text(key) if options else "") or ""


def _is_relative(volume: Declared) -> bool:
    if volume.external or DEVICE_FOLDER not in volume.fields:
        return False
    device, flags = _get_option(volume, "device"), _get_option(volume, "o").split(",")
    is_bind = volume.fields.text("driver") in (None, "local") and ("bind" in flags or "rbind" in flags)
    return is_bind and device[:1] not in ("", "/", "~") and TEMPLATED not in device


def _build_bind(mount: YamlNode, volume: Declared) -> YamlNode:
    at, subpath = partial(YamlNode, place=mount.place), mount.get("volume").get("subpath").value
    path = posixpath.join(volume.fields.text(DEVICE_FOLDER) or "", _get_option(volume, "device"))
    source = posixpath.normpath(f"{path}/{subpath or ''}")
    fields = {key: node for key, node in mount.mapping.items() if key != "volume"}
    if "ro" in _get_option(volume, "o").split(","):
        fields["read_only"] = at(value=True)
    return at({**fields, "type": at("bind"), "source": at(source), RELATIVE: at(value=True)})
