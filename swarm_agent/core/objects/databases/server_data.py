"""Finds the data of a database server from a service's spec, and from its image if that is known. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from swarm_agent.core.objects.databases import catalogue, servers
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount
from swarm_agent.core.objects.stored.records import Service

_DIRECTORIES: Final = catalogue.list_paths()


class ServerData(NamedTuple):
    product: str  # "": an unknown image, which mounts the usual directory of a database
    source: str  # of the mount
    path: PurePosixPath  # within the source

    @property
    def has_variable_path(self) -> bool:
        """Whether the directory can differ for each task."""
        return bool(re.search(r"\{\{|[$`]", str(self.path)))


def is_database_path(mount: Mount) -> bool:
    return any(map(PurePosixPath(mount.target or "/").is_relative_to, _DIRECTORIES))


def may_be_server(spec: ContainerSpec) -> bool:
    return servers.recognize(spec, None) is not None or bool(list_server_data(spec))


def needs_image(spec: ContainerSpec) -> bool:
    """Whether it is a server with mounts, none of which has the data directory of the official image."""
    server = servers.recognize(spec, None) if _list_written(spec) else None
    return bool(server and catalogue.PRODUCTS[server.product].option) and not list_server_data(spec)


def states_directory(spec: ContainerSpec, facts: ImageFacts) -> bool:
    """Whether the settings of the service or its image name the data directory. Otherwise it is inferred."""
    return _has_directory_option(servers.recognize(spec, facts.build_config()))


def _has_directory_option(server: servers.DatabaseServer | None) -> bool:
    return bool(server and server.is_standard and catalogue.PRODUCTS[server.product].option)


def list_server_data(spec: ContainerSpec, images: Mapping[str, ImageFacts] | None = None) -> set[ServerData]:
    """Return where the container's server writes. An unknown image counts only with its own command.

    An image with a start script of its own has the data at a usual path, or in its only ``VOLUME``.
    """
    facts = (images or {}).get(spec.image or "")
    image = facts.build_config() if facts and needs_image(spec) else {}
    server = servers.recognize(spec, image or None)
    if server is None and (spec.command or spec.args):
        return set()
    product, written = catalogue.get_origin(server.product) if server else "", _list_written(spec)
    if server and _has_directory_option(server):
        settings = servers.combine_settings(spec, image)
        source, path = servers.locate(settings.mounts, servers.find_directory(server, settings))
        return {ServerData(product, source, path) for mount in written if mount.source == source}
    declared = [servers.normalize(path) for path in image.get("Volumes", ())]
    usual = (
        one for one in written if is_database_path(one) or declared == [servers.normalize(one.target or "")]
    )
    return {ServerData(product, mount.source or "", servers.get_subpath(mount)) for mount in usual}


def list_service_data(service: Service, images: Mapping[str, ImageFacts]) -> set[ServerData]:
    """Like ``list_server_data``, for stated and kept volumes. A job has none: it may prepare a server's."""
    if defaults.is_job(service.spec):
        return set()
    specs = (service.spec, complete_spec(service)) if service.kept_paths else (service.spec,)
    containers = (defaults.container(one.task_template) for one in specs)
    return {data for one in containers if one.mounts for data in list_server_data(one, images)}


def _list_written(spec: ContainerSpec) -> list[Mount]:
    return [mount for mount in spec.mounts or () if mount.source and not mount.read_only]
