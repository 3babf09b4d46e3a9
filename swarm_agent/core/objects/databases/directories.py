"""Names the data directories that a database server opens, so that two tasks can be compared. Pure.

The spec alone decides, because the leader has no images. A container counts as a server in two cases:

1. Its command or the name of its image is in the catalogue.
2. It runs its image's own command, and mounts a database's usual directory. It is then compared only with
   images of the same repository, because another one may be a helper, such as a backup tool.
"""

from __future__ import annotations

import posixpath
import re
from pathlib import PurePosixPath
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.objects import data_mounts, kept_volumes
from swarm_agent.core.objects.databases import catalogue, servers
from swarm_agent.core.objects.gotemplate import TemplateError
from swarm_agent.core.objects.spec import defaults, templates
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount, NodeSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import Node, Revision, Service, Task
from swarm_agent.core.objects.volumes import TEMPLATED

OWN_VOLUME = "give the service a volume of its own, or remove the other one"
# Other folders below these paths, such as an archive of logs, may be shared on purpose.
_USUAL = re.compile(rf"({'|'.join(catalogue.list_paths())})(/\d+)?(/data|/docker|/main|/pgdata)*")
_ANY_NODE = Node(id="", spec=NodeSpec())


class ServerDirectory(NamedTuple):
    program: str  # a product of the catalogue, or the repository of an unknown image
    place: str  # the same for all mounts that lead to this directory on one node

    def describe(self, mount: Mount) -> str:
        return f'volume "{mount.source}"' if mount.type == "volume" else f'host path "{self.place}"'


def list_opened(container: ContainerSpec) -> dict[ServerDirectory, Mount]:
    """Return the server's directories in named volumes and host paths, each with its mount."""
    written = {
        servers.normalize(one.target or ""): one
        for one in container.mounts or ()
        if one.source and not one.read_only and not _is_in_memory(one)
    }
    server = servers.recognize(container, None) if written else None
    if not written or (server is None and (container.command or container.args)):
        return {}
    program = catalogue.get_origin(server.product) if server else _get_repository(container)
    if server is not None and (directory := _find_directory(server, container)):
        source, path = servers.locate(servers.combine_settings(container, {}).mounts, directory)
        if mount := next((one for one in written.values() if one.source == source), None):
            is_known = not re.search("[$`]", str(path))  # a shell may give each task its own
            return {ServerDirectory(program, locate_storage(mount, str(path))): mount} if is_known else {}
    usual = (mount for target, mount in written.items() if _USUAL.fullmatch(str(target)))
    return {ServerDirectory(program, locate_storage(one, _find_folder(container, one))): one for one in usual}


def list_possible(container: ContainerSpec) -> dict[ServerDirectory, Mount]:
    """Like ``list_opened``, for a container with its kept volumes.

    A stated volume counts even if the default directory is in a kept one, because the image may have another.
    """
    stated = tuple(one for one in container.mounts or () if not kept_volumes.is_added(one))
    found = list_opened(container)
    return (
        found
        if len(stated) == len(container.mounts or ())
        else found | list_opened(replace(container, mounts=stated))
    )


def _find_directory(server: servers.DatabaseServer, container: ContainerSpec) -> PurePosixPath | None:
    """Return the directory in the container. RabbitMQ's has its node's name, which differs unless stated."""
    product, settings = catalogue.PRODUCTS[server.product], servers.combine_settings(container, {})
    if product.option:
        return servers.find_directory(server, settings)
    if server.product == "rabbitmq":
        user, _, host = settings.env.get("RABBITMQ_NODENAME", "").partition("@")
        host = host or container.hostname or ""
        return servers.normalize(product.directory, f"{user or 'rabbit'}@{host}") if host else None
    if server.product == "meilisearch":
        stated = servers.find_option(server.arguments, "--db-path") or settings.env.get("MEILI_DB_PATH")
        return servers.normalize(product.directory, stated or "data.ms")
    return None


def _find_folder(container: ContainerSpec, mount: Mount) -> str:
    """Return the data's path within a mount's source. Bitnami's PostgreSQL has its own variable for it."""
    subpath, target = servers.get_subpath(mount), servers.normalize(mount.target or "")
    variables = dict(one.partition("=")[::2] for one in container.env or ())
    stated = servers.normalize(variables.get("POSTGRESQL_DATA_DIR", ""))
    is_own = stated.is_relative_to(target) and not _USUAL.fullmatch(str(stated))
    return str(subpath / stated.relative_to(target) if is_own else subpath)


def resolve_opened(template: TaskTemplate, task: Task, node: Node | None) -> dict[ServerDirectory, Mount]:
    """Like ``list_possible``, with the templates expanded for a task on a node."""
    container = defaults.container(template)
    found = list_possible(container)
    if not any(TEMPLATED in one.place for one in found):
        return found
    try:
        return list_possible(templates.expanded(container, templates.context(task, node or _ANY_NODE)))
    except TemplateError:  # the node rejects the task with this error
        return {}


def is_server(service: Service) -> bool:
    """Return whether the service is a database server whose data outlives a task."""
    container = defaults.container(service.spec.task_template)
    if defaults.is_job(service.spec) or not (container.mounts or service.kept_paths):
        return False
    if service.kept_paths and any(map(_USUAL.fullmatch, service.kept_paths)):
        return True
    has_data = service.kept_paths or any(one.source and not one.read_only for one in container.mounts or ())
    return bool(has_data and (servers.recognize(container, None) or list_opened(container)))


def list_index_keys(revision: Revision) -> set[str]:
    """Return the keys under which the store finds a revision."""
    found = list_possible(defaults.container(data_mounts.complete_revision(None, revision)))
    return {get_index_key(one.place) for one in found}


def get_index_key(place: str) -> str:
    """Return a directory's key. A service's kept volumes share one, and so do all other templates."""
    if service := kept_volumes.find_service_name(place.partition("/")[0]):
        return get_kept_key(service)
    return TEMPLATED if TEMPLATED in place else place


def get_kept_key(service: str) -> str:
    return f"{service}_*"


def _get_repository(container: ContainerSpec) -> str:
    folder = (container.image or "").partition("@")[0].rpartition("/")[0]
    return f"{folder}/{servers.get_image_name(container)}"


def _get_local_options(mount: Mount) -> dict[str, str]:
    config = mount.volume_options and mount.volume_options.driver_config
    return dict(config.options or {}) if config and (config.name or "local") == "local" else {}


def _is_in_memory(mount: Mount) -> bool:
    return _get_local_options(mount).get("type") == "tmpfs"


def locate_storage(mount: Mount, path: str) -> str:
    """Return one name for a path in a mount, because a volume with a device only stands for that device."""
    options = _get_local_options(mount)
    address = re.search(r"\baddr=([^,]*)", options.get("o", ""))
    storage = (address[1] if address else "") + options.get("device", "") or mount.source or ""
    return posixpath.normpath(f"{storage}/{path}")
