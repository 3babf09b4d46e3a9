"""Compares the volumes, ports, networks, secrets and configs of two specs in Compose's short syntax. Pure.

One entry of a Compose file can be many fields of a spec: ``./config:/etc/app`` is a volume, some configs and
their labels.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels import host_paths, port_addresses
from swarm_agent.core.objects.labels.options import PREFIX, PROJECT_FILES
from swarm_agent.core.objects.spec import contents, defaults, project_files
from swarm_agent.core.objects.spec.specs import STACK_LABEL, PortConfig, ServiceSpec
from swarm_agent.shared.hidden_values import hide_credentials
from swarm_agent.stacks.compose.relative.paths import recover_path

_CONTAINER = "TaskTemplate.ContainerSpec"
_VERSION = "version of "
# These come and go with a project's mounts. A change of their value is the user's.
_IMPLIED = (f"Labels.{PROJECT_FILES}", f"Labels.{PREFIX}volume-affinity")


class EntryChange(msgspec.Struct, frozen=True, rename="pascal"):
    """An entry of the list ``key``. An empty side is absent, and with equal sides only its files differ.

    ``fields``: the paths of the changed fields that it stands for. ``configs``: those with a mount's files.
    """

    key: str
    before: str
    after: str
    fields: list[str]
    configs: list[str]


class _Entry(NamedTuple):
    text: str = ""
    paths: tuple[str, ...] = ()
    configs: tuple[str, ...] = ()


_Entries = dict[tuple[str, str], _Entry]  # by the Compose key, and by what identifies an entry there


def format_version_path(kind: str, name: str) -> str:
    """Return the path under which a new version of a secret or config appears among the changed fields."""
    return f"{_VERSION}{kind} {name}"


def compare_entries(before: ServiceSpec, after: ServiceSpec, fields: Sequence[Json]) -> list[Json]:
    """Return each ``EntryChange`` as JSON. The specs have the names of their networks."""
    old = _list_entries(before) | _list_ports(before, after)
    new = _list_entries(after) | _list_ports(after, before)
    changed: dict[str, list[str]] = {}  # by the path of a list's item
    for field in fields:
        item, bracket, _ = field["Path"].partition("]")
        if item not in _IMPLIED or None in (field["Before"], field["After"]):
            changed.setdefault(item + bracket, []).append(field["Path"])
    found = []
    for key in sorted({*old, *new}):
        left, right = old.get(key, _Entry()), new.get(key, _Entry())
        paths = dict.fromkeys((*left.paths, *right.paths))
        is_same = (left.text, left.configs) == (right.text, right.configs)
        own = [
            one for path in paths for one in changed.get(path, ()) if not is_same or one.startswith(_VERSION)
        ]
        if key[0] == "networks" and not is_same:
            moved = (one for item, one in changed.items() if ".Networks." in item and f"{item}.Target" in one)
            own = [path for one in moved for path in one]
        elif not any(path.endswith(("].Source", "].Target")) for path in own):  # it is the same mount
            own = [path for path in own if "Options." not in path.partition("]")[2]]
        # Clients hide credentials only in fields, unless the user asks for them.
        if own and all(hide_credentials(one.text) == one.text for one in (left, right)):
            found.append(
                EntryChange(key[0], left.text, right.text, own, sorted({*left.configs, *right.configs}))
            )
    return list(map(msgspec.to_builtins, found))


def _list_entries(spec: ServiceSpec) -> _Entries:
    stack = spec.labels.get(STACK_LABEL, "")
    entries = dict(_list_mounts(spec, stack))
    for file in contents.targets(defaults.container(spec.task_template)):
        field, name = f"{_CONTAINER}.{file.kind.title()}s", file.name
        version = format_version_path(file.kind, name)
        paths = (field, f"{field}.[{name}]", f"Labels.{PREFIX}{file.kind}.{name}", version)
        part = project_files.parse_part(file.path)
        source = recover_path(stack, name.rpartition(".")[0] if part else name)
        if part or source:
            target = part[1] if part else file.path
            known = entries.get(("volumes", target), _Entry(f"{source or name}:{target}:ro", _IMPLIED))
            entries["volumes", target] = _Entry(known.text, known.paths + paths, (*known.configs, name))
        else:
            entries[f"{file.kind}s", file.path] = _Entry(
                f"{name.removeprefix(f'{stack}_')}:{file.path}", paths
            )
    for network in spec.task_template.networks or ():
        entries["networks", network.target or ""] = _Entry((network.target or "").removeprefix(f"{stack}_"))
    return entries


def _list_ports(spec: ServiceSpec, other: ServiceSpec) -> _Entries:
    """Leave out the ports that ``other`` has too, because several ports can have the same target."""
    entries: _Entries = {}
    unchanged = _map_ports(other)
    for text, port in _map_ports(spec).items():
        if text not in unchanged:
            item = f"EndpointSpec.Ports.[{port.name or port.target_port}]"
            key = ("ports", text if ("ports", item) in entries else item)
            entries[key] = _Entry(text, ("EndpointSpec.Ports", item, f"Labels.{port_addresses.LABEL}"))
    return entries


def _map_ports(spec: ServiceSpec) -> dict[str, PortConfig]:
    ports = (spec.endpoint_spec and spec.endpoint_spec.ports) or ()
    return dict(zip(port_addresses.format_ports(ports, spec.labels), ports, strict=True))


def _list_mounts(spec: ServiceSpec, stack: str) -> Iterator[tuple[tuple[str, str], _Entry]]:
    for mount in defaults.container(spec.task_template).mounts or ():
        source, target = mount.source or "", posixpath.normpath(mount.target or "")
        paths = [f"{_CONTAINER}.Mounts.[{mount.target}]"]
        if relative := recover_path(stack, source):
            paths += _IMPLIED
        elif source.startswith("/"):
            paths += [f"Labels.{host_paths.CREATE}", f"Labels.{host_paths.REQUIRE}"]
        parts = (relative or source.removeprefix(f"{stack}_"), target, "ro" if mount.read_only else "")
        key = "tmpfs" if mount.type == "tmpfs" else "volumes"
        yield (key, target), _Entry(":".join(filter(None, parts)), tuple(paths))
