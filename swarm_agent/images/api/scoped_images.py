"""The image store as a deployer gets it.

Blobs have no owner, and a digest is no secret. So a deployer may use a blob only if it is part of an image
that the deployer can see, or if the deployer has sent all its bytes to this manager. Any other blob is
missing, whether or not the store has it.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Mapping
from typing import Final
from weakref import WeakKeyDictionary

from swarm_agent.access.api.scoped_backend import ScopedBackend
from swarm_agent.access.identities.authentication import AccessRefused
from swarm_agent.access.policy.admission import check_ownership
from swarm_agent.access.policy.references import find_uploading_stack
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.objects.errors import NotFound
from swarm_agent.core.objects.images import UPLOAD_DOMAIN
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.store import Store
from swarm_agent.images import manifests
from swarm_agent.images.blobs import BlobInventory, WrongDigest, WrongOffset
from swarm_agent.images.service import ImageService

MAX_PROOFS: Final = 10_000  # on a manager; a blob whose proof was dropped has to be sent again


class _Proof:
    """The bytes that one identity has sent for one digest."""

    def __init__(self) -> None:
        self.hasher = hashlib.sha256()
        self.size = 0
        self.is_complete = False

    async def follow(self, offset: int, size: int, pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Pass the pieces on. A repeated request may overlap with what was sent before."""
        async for piece in pieces:
            if offset + len(piece) > size:
                raise WrongDigest(f"wrong size: the blob has more than the declared {size} bytes")
            new = piece[self.size - offset :]
            self.hasher.update(new)
            self.size += len(new)
            offset += len(piece)
            yield piece


_proofs: WeakKeyDictionary[ImageService, dict[tuple[str, int, str], _Proof]] = WeakKeyDictionary()


class ScopedImages:
    """Has the methods of ``ImageService`` that the API uses. ``store``: the identity's scoped one."""

    def __init__(self, images: ImageService, store: Store, identity: Identity) -> None:
        self._images = images
        self._store = store
        self._identity = identity
        self._proofs = _proofs.setdefault(images, {})
        self._visible = {digest for image in store.images.all() for digest in image.blobs}

    async def survey(self, blobs: Mapping[str, int]) -> BlobInventory:
        found = await self._images.survey(blobs)
        partial = {
            digest: proof.size if digest in found.held else min(proof.size, found.partial.get(digest, 0))
            for digest in blobs
            if (proof := self._proofs.get(self._key(digest))) is not None
        }
        return BlobInventory({d: size for d, size in found.held.items() if self._may_use(d)}, partial)

    async def receive(self, digest: str, size: int, offset: int, pieces: AsyncIterator[bytes]) -> int:
        self._require_policy()
        if self._may_use(digest):
            return await self._images.receive(digest, size, offset, pieces)
        manifests.check_blobs({digest: size})
        proof = self._proofs.setdefault(self._key(digest), _Proof())
        if len(self._proofs) > MAX_PROOFS:
            del self._proofs[next(iter(self._proofs))]
        if offset > proof.size:
            raise WrongOffset(f"the upload of {digest} continues at byte {proof.size}, not at {offset}")
        followed = proof.follow(offset, size, pieces)
        try:
            if digest not in (await self._images.survey({digest: 0})).held:
                await self._images.receive(digest, size, offset, followed)
            async for _ in followed:  # the store reads nothing of a blob that it has
                pass
            if proof.size >= size and (proof.size, f"sha256:{proof.hasher.hexdigest()}") != (size, digest):
                raise WrongDigest(f"wrong digest: the uploaded bytes are not {digest}")
        except WrongDigest:
            self._proofs.pop(self._key(digest), None)
            raise
        proof.is_complete = proof.size == size
        return proof.size

    async def read_document(self, digest: str) -> bytes:
        return await self._images.read_document(digest, self._may_use)

    async def read_range(self, digest: str, offset: int, length: int) -> bytes:
        if digest not in self._visible:
            raise NotFound(f"no stored image has blob {digest[:80]}")
        return await self._images.read_range(digest, offset, length)

    async def prepare(self, repository: str, digest: str) -> StoredImage:
        self._check_name(repository)
        return await self._images.prepare(repository, digest, self._may_use)

    def _check_name(self, repository: str) -> None:
        stack, own = find_uploading_stack(repository), self._identity.stacks
        if stack not in own:
            names = " or ".join(f"{UPLOAD_DOMAIN}/{name}/" for name in own)
            raise AccessRefused(
                f"identity {self._identity.id} can upload only images whose names begin with {names}"
            )
        check_ownership(self._store, stack, own)

    def _require_policy(self) -> None:
        """A deployer that can change no stack may not fill the managers' disks either."""
        if not len(self._store.tables[StackPolicy]):
            check_ownership(self._store, self._identity.stacks[0], self._identity.stacks)

    def _may_use(self, digest: str) -> bool:
        proof = self._proofs.get(self._key(digest))
        return digest in self._visible or (proof is not None and proof.is_complete)

    def _key(self, digest: str) -> tuple[str, int, str]:
        return self._identity.id, self._identity.created_at, digest


def open_images(backend: Reader) -> ImageService | ScopedImages:
    images = get_unscoped(backend).manager.parts.get(ImageService)
    if isinstance(backend, ScopedBackend):
        return ScopedImages(images, backend.store, backend.identity)
    return images
