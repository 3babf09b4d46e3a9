"""Uploads the blobs that a restored swarm lacks from the repository of its state.

The swarm's records decide what is needed, and any snapshot of images may provide it. So it does not matter
which backup of the state was restored, or how far an earlier attempt got. The manager verifies each digest.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from typing import IO

from swarm_agent.core.objects import limits
from swarm_agent.data.backups.repository import image_snapshots
from swarm_agent.data.backups.repository.image_snapshots import CONTENT, KIND, UploadedImage
from swarm_agent.data.backups.repository.restic import RepositoryDamaged, ResticRepository
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.images.builds.errors import ImageRequestFailed
from swarm_agent.images.builds.store_client import IMAGES, ImageStoreClient

HOLD_TIMEOUT_S = 120.0
POLL_S = 0.5
_WRONG_DIGEST = 400


class ImageRestore:
    """Raises VolumeError and ImageRequestFailed. ``progress`` takes the uploaded and the missing bytes."""

    def __init__(
        self, repository: ResticRepository, store: ImageStoreClient, progress: Callable[[int, int], None]
    ) -> None:
        self._repository, self._store, self._progress = repository, store, progress
        self._missing: dict[str, int] = {}
        self._errors: dict[str, str] = {}
        self._total = 0

    def run(self) -> tuple[list[UploadedImage], list[tuple[UploadedImage, str]]]:
        """Return the restored images, and those that stay incomplete, each with the cause."""
        images = self._list_images()
        for image in images:
            self._missing |= {digest: image.blobs[digest] for digest in self._store.find_missing(image.blobs)}
        lacking = [one for one in images if not one.holders or not self._missing.keys().isdisjoint(one.blobs)]
        self._total = sum(self._missing.values())
        if self._missing:
            content = image_snapshots.hash_content({digest for one in images for digest in one.blobs})
            asyncio.run(self._upload_missing(content))
        restored = [one for one in lacking if self._missing.keys().isdisjoint(one.blobs)]
        self._start_services(restored)
        return restored, [(one, self._explain(one)) for one in lacking if one not in restored]

    def _list_images(self) -> list[UploadedImage]:
        return image_snapshots.parse_images(self._store.call("GET", IMAGES))

    def _explain(self, image: UploadedImage) -> str:
        digest = next(digest for digest in image.blobs if digest in self._missing)
        return f"blob {digest}: {self._errors.get(digest, 'no backup in the repository has it')}"

    async def _upload_missing(self, content: str) -> None:
        snapshots = reversed(await self._repository.list_snapshots(KIND))
        damaged: set[str] = set()  # all snapshots share the data of a blob
        for snapshot in sorted(snapshots, key=lambda one: one.tags.get(CONTENT) != content):
            if not self._missing.keys() - damaged:
                return
            try:
                stored = await image_snapshots.list_blobs(self._repository, snapshot.id)
            except RepositoryDamaged as error:
                self._errors = dict.fromkeys(self._missing, str(error)) | self._errors
                continue
            wanted = sorted(stored.keys() & self._missing.keys() - damaged)
            # A run of restic for each blob is slow, but reads nothing else and gets past damage.
            if 2 * sum(stored[digest].size for digest in wanted) > sum(one.size for one in stored.values()):
                with contextlib.suppress(RepositoryDamaged):
                    await image_snapshots.read_all_blobs(self._repository, snapshot.id, self._upload)
            for digest in filter(self._missing.__contains__, wanted):
                try:
                    await image_snapshots.read_blob(self._repository, snapshot.id, digest, self._upload)
                except RepositoryDamaged as error:
                    self._errors[digest] = str(error)
                    damaged.add(digest)

    def _upload(self, digest: str, data: IO[bytes]) -> None:
        if (size := self._missing.get(digest)) is None:
            return
        for offset in range(0, max(size, 1), limits.IMAGE_DOCUMENT):
            length = min(limits.IMAGE_DOCUMENT, size - offset)
            if len(piece := data.read(length)) < length:
                self._errors[digest] = "its backup is truncated"
                return
            try:
                is_complete = self._store.send(digest, size, offset, self._store.encode(piece))
            except ImageRequestFailed as error:
                if error.status != _WRONG_DIGEST:
                    raise
                self._errors[digest] = str(error)
                return
            self._progress(self._total - sum(self._missing.values()) + offset + length, self._total)
            if is_complete:
                del self._missing[digest]
                return

    def _start_services(self, images: list[UploadedImage]) -> None:
        """Wait until a manager holds the images, then end the restart delays of their services."""
        deadline = time.monotonic() + HOLD_TIMEOUT_S
        names = {(one.repository, one.digest) for one in images}
        while names and (
            waiting := [i for i in self._list_images() if (i.repository, i.digest) in names and not i.holders]
        ):
            if time.monotonic() > deadline:
                raise VolumeError(f"no manager has stored {waiting[0]} yet: see swarmctl doctor")
            time.sleep(POLL_S)
        for service in sorted({service for image in images for service in image.current}):
            try:
                self._store.call("POST", f"/swarm-agent/services/{service}/retry")
            except ImageRequestFailed as error:
                if error.status != 404:  # it may have been removed meanwhile
                    raise
