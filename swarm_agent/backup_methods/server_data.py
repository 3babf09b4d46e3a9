"""Finds the data of a database server from a service's spec alone. Pure."""

from __future__ import annotations

from pathlib import PurePosixPath
from typing import Final, NamedTuple

from swarm_agent.backup_methods import catalogue, servers
from swarm_agent.objects.spec.specs import ContainerSpec, Mount

_DIRECTORIES: Final = catalogue.list_paths()


class ServerData(NamedTuple):
    product: str  # "": an unknown image, which mounts the usual directory of a database
    source: str  # of the mount
    path: PurePosixPath  # within the source


def is_database_path(mount: Mount) -> bool:
    return any(map(PurePosixPath(mount.target or "/").is_relative_to, _DIRECTORIES))


def may_be_server(spec: ContainerSpec) -> bool:
    return servers.recognize(spec, None) is not None or bool(list_server_data(spec))


def list_server_data(spec: ContainerSpec) -> set[ServerData]:
    """Return where the container's server writes. An unknown image counts only with its own command."""
    server = servers.recognize(spec, None)
    if server is None and (spec.command or spec.args):
        return set()
    product = catalogue.get_origin(server.product) if server else ""
    written = [mount for mount in spec.mounts or () if mount.source and not mount.read_only]
    if server and catalogue.PRODUCTS[server.product].option:
        settings = servers.combine_settings(spec, {})
        source, path = servers.locate(settings.mounts, servers.find_directory(server, settings))
        return {ServerData(product, source, path) for mount in written if mount.source == source}
    usual = filter(is_database_path, written)
    return {ServerData(product, mount.source or "", servers.get_subpath(mount)) for mount in usual}
