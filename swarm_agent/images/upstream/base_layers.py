"""Fetches layers of a registry's image into this manager's blobs, in place of their upload.

A layer takes the way of an upload after its decompression. It is therefore verified against the digest that
the client wants, obeys the limits of the disk, and is copied to a second manager meanwhile. A deployer
gains a blob only if the registry delivers all its bytes, not because a configuration lists it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any, Protocol

from swarm_agent.core.objects.errors import NotFound, Unavailable
from swarm_agent.images import manifests
from swarm_agent.images.blobs import PIECE, BlobInventory, WrongDigest
from swarm_agent.images.builds.manifests import compute_digest
from swarm_agent.images.upstream import registry_client
from swarm_agent.images.upstream.registry_client import RegistryImage, RegistryRepository

LOOKUP_S = 8.0  # until the first layer; a manager without a way to the registry costs the user this time


class BlobReceiver(Protocol):
    """The store as the client may use it."""

    async def survey(self, blobs: Mapping[str, int]) -> BlobInventory: ...
    async def receive(self, digest: str, size: int, offset: int, pieces: AsyncIterator[bytes]) -> int: ...


def list_layers(images: Sequence[RegistryImage]) -> dict[str, manifests.OciDescriptor]:
    """Return the layers as the registry stores them, by the digest after their decompression."""
    return {
        diff_id: layer
        for manifest, config in images
        for diff_id, layer in zip(
            manifests.parse_diff_ids(compute_digest(config), config), manifest.layers or (), strict=False
        )
    }


class LayerFetch:
    """``wanted``: the sizes of uncompressed layers, by digest."""

    def __init__(self, store: BlobReceiver, wanted: Mapping[str, int]) -> None:
        self._store, self._wanted = store, wanted

    async def run(
        self, image: str, platform: tuple[str, str], login: str, info: Mapping[str, Any]
    ) -> dict[str, int]:
        """Fetch and return the missing layers that the image has. ``info``: the engine's.

        Raises SwarmError. What was fetched until then stays, so an upload continues from there.
        """
        held = (await self._store.survey(self._wanted)).held
        if held.keys() >= self._wanted.keys():
            return {}
        source, parts = await registry_client.open_image(
            image, [login], frozenset({platform}), info, LOOKUP_S
        )
        layers = {digest: layer for digest, layer in list_layers(parts).items() if digest in self._wanted}
        if not layers:
            raise NotFound("the layers of the registry's image differ from those of the build")
        missing = {digest: layer for digest, layer in layers.items() if digest not in held}
        for digest, layer in missing.items():
            if registry_client.is_readable(layer):
                await self._fetch(source, digest, layer)
        if other := next((one for one in missing.values() if not registry_client.is_readable(one)), None):
            raise NotFound(f"layers of the type {(other.media_type or '')[:80]} are not supported")
        return {digest: self._wanted[digest] for digest in missing}

    async def _fetch(self, source: RegistryRepository, digest: str, layer: manifests.OciDescriptor) -> None:
        size = self._wanted[digest]
        try:
            received = await self._store.receive(digest, size, 0, _split(source.read_layer(layer)))
        except WrongDigest as err:  # its text describes the response, which may come from any address
            raise Unavailable(f"the data from the registry does not match layer {digest}") from err
        if received < size:
            raise Unavailable(f"the registry sent only a part of layer {digest}")


async def _split(steps: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Hashing a whole step would block the event loop."""
    async for data in steps:
        for start in range(0, len(data), PIECE):
            yield data[start : start + PIECE]
