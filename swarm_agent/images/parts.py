"""The image store's parts of a manager."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.config import IMAGE_FOLDER
from swarm_agent.core.manager.extensions import ManagerPart
from swarm_agent.core.manager.leadership import Leadership
from swarm_agent.core.manager.manager import Manager
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.rpc.grpc import Method
from swarm_agent.core.rpc.messages import CopyStatus, ImageNames, ImageQuery
from swarm_agent.core.store import Store, View
from swarm_agent.images import catalog, retention
from swarm_agent.images.copies import ImageContext
from swarm_agent.images.disk import BlobDisk
from swarm_agent.images.service import ImageService
from swarm_agent.images.upstream import registry_client, selection
from swarm_agent.images.upstream.copier import UpstreamCopier


class ImageUses(NamedTuple):
    """The images that other features need."""

    list_node_images: catalog.ListNodeImages
    list_kept_specs: Callable[[View], Iterable[ServiceSpec]]  # nodes do not remove their images


def create_image_service(
    manager: Manager, open_disk: Callable[[Path], BlobDisk], uses: ImageUses
) -> ImageService:
    replica = manager.replica
    context = ImageContext(
        manager.settings.node_id,
        manager.store,
        replica.now,
        replica.read_barrier,
        lambda: replica.is_leader,
        manager.leader.execute,
        lambda addr, node_id: manager.environment.rpc.client(addr, manager.identity(), node_id),
        uses.list_node_images,
    )
    with manager.supervisor.adopt("stored images"):
        return ImageService(context, open_disk(manager.settings.raft_dir.parent / IMAGE_FOLDER))


def create_copier(term: Leadership) -> UpstreamCopier:
    manager = term.manager
    images = manager.parts.get(ImageService)
    return UpstreamCopier(term.store, images, manager.execute, manager.settings.engine_socket)


class ImageQueries(ManagerPart):
    """Serves the nodes' queries about images that need the leader."""

    def __init__(self, manager: Manager, uses: ImageUses) -> None:
        self._replica, self._uses = manager.replica, uses

    def list_methods(self) -> list[Method]:
        return [
            Method("AwaitCopy", False, False, True, self._await_copy),
            Method("FilterImages", False, False, True, self._filter_images),
        ]

    async def _await_copy(self, caller: Subject, query: ImageQuery) -> CopyStatus:
        upstream = self._replica.must_lead().find_loop(UpstreamCopier)
        store, list_others = self._replica.store, self._uses.list_node_images
        if upstream is None or not catalog.may_read(store, caller.node_id, query.reference, list_others):
            return CopyStatus()
        return await upstream.wait(query.reference)

    async def _filter_images(self, caller: Subject, given: ImageNames) -> ImageNames:  # noqa: ARG002
        """Return the images that a node must not remove."""
        self._replica.must_lead()
        await self._replica.read_barrier()
        store = self._replica.store
        needed = retention.list_needed(store, self._uses.list_kept_specs(store))
        return ImageNames(tuple(name for name in given.names if catalog.normalize(name) in needed))


class RegistryReader:
    def __init__(self, store: Store, read: registry_client.ReadFacts | None) -> None:
        self._store, self._read = store, read or registry_client.read_facts

    async def read_facts(self, engine: EngineClient, image: str, logins: Sequence[str]) -> ImageFacts:
        """Read an image's configuration from its registry, trying each login. Raises SwarmError."""
        info = await engine.call("GET", "/info", timeout_s=5.0)
        return await self._read(image, logins, selection.list_platforms(self._store), info)
