"""Stores the uploaded images with a backup of the swarm's state.

1. Nothing is read if the repository has a snapshot with the same blobs, unless it is damaged.
2. restic reads a directory of hard links, so garbage collection cannot take a blob away from it.
3. It skips the files that its latest snapshot has with the same size and time. The others are hashed first.
4. A blob that this manager lacks, or that is damaged here, is read from the other managers.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import shutil
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import IO, NamedTuple

from swarm_agent.core.agent.engine.engine_client import Answer, EngineClient
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.system.waiting import defer_cancellation
from swarm_agent.data.backups.repository import image_snapshots
from swarm_agent.data.backups.repository.image_snapshots import (
    CONTENT,
    FOLDER,
    KIND,
    StoredBlob,
    UploadedImage,
)
from swarm_agent.data.backups.repository.restic import ResticRepository
from swarm_agent.data.node import files
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.images.blobs import HASH_STEP, PIECE, SYNC_BYTES
from swarm_agent.images.builds.store_client import IMAGES
from swarm_agent.images.disk import STAGING

_SAME_TIME_S = 1e-5  # the listing's times are parsed to microseconds


class SavedImages(NamedTuple):
    """``content``: the tag of their snapshot, if there is one. ``errors``: why a blob is not in it."""

    content: str = ""
    errors: Mapping[str, str] = {}


@contextlib.asynccontextmanager
async def open_staging(store: Path, api: EngineClient) -> AsyncIterator[ImageStaging]:
    """``store``: the folder of this manager's blobs."""
    await files.remove(store / STAGING)
    try:
        yield ImageStaging(store, api)
    finally:
        await defer_cancellation(files.remove(store / STAGING))


async def _get(api: EngineClient, target: str) -> Answer:
    response = await api.forward("GET", target)
    if response.status != 200:
        raise VolumeError(response.json()["message"])
    return response


class ImageStaging:
    """The blobs of one backup."""

    def __init__(self, store: Path, api: EngineClient) -> None:
        self._store, self._api = store, api
        self._folder = store / STAGING / FOLDER
        self._images: dict[tuple[str, str], UploadedImage] = {}

    @property
    def images(self) -> list[UploadedImage]:
        return list(self._images.values())

    @property
    def blobs(self) -> dict[str, int]:
        return {digest: size for image in self.images for digest, size in image.blobs.items()}

    async def add_current(self) -> None:
        """Add the images that the swarm has now, and keep the local blobs from being deleted."""
        for image in image_snapshots.parse_images((await _get(self._api, IMAGES)).json()):
            key = image.repository, image.digest
            if image.current or key not in self._images:
                self._images[key] = image
        await defer_cancellation(asyncio.to_thread(self._link, list(self.blobs)))

    def _locate(self, digest: str) -> Path:
        return self._folder / digest.removeprefix("sha256:")

    def _link(self, digests: Sequence[str]) -> None:
        for path in map(self._locate, digests):
            with contextlib.suppress(OSError):  # it is linked already, or ``_download`` takes over
                self._create_folder()
                os.link(self._store / FOLDER / path.name, path)

    def _create_folder(self) -> None:
        for folder in (self._store, self._folder.parent, self._folder):
            folder.mkdir(mode=0o700, exist_ok=True)

    async def save(
        self, repository: ResticRepository, owner: BackupOwner, *, again: bool = False
    ) -> SavedImages:
        """Store the blobs that are available. ``again``: read all, because the repository was damaged."""
        blobs = self.blobs
        if not blobs:
            return SavedImages()
        earlier = [] if again else await image_snapshots.list_snapshots(repository, owner.swarm)
        earlier = [one for one in earlier if one.id[:8] not in repository.known_damaged]
        existing = {one.tags.get(CONTENT) for one in earlier}
        if (content := image_snapshots.hash_content(blobs)) in existing:
            return SavedImages(content)
        parent = earlier[-1].id if earlier else ""
        stored = await image_snapshots.list_blobs(repository, parent) if parent else {}
        errors = {}
        for digest, size in blobs.items():
            try:
                await self._prepare(digest, size, stored.get(digest))
            except (SwarmError, OSError) as error:
                errors[digest] = str(error)
                await asyncio.to_thread(self._locate(digest).unlink, missing_ok=True)
        available = {digest: size for digest, size in blobs.items() if digest not in errors}
        content = image_snapshots.hash_content(available) if available else ""
        if content and content not in existing:
            tags = {"swarm": owner.swarm, CONTENT: content, "size": str(sum(available.values()))}
            tags |= {"lineage": owner.lineage} if owner.lineage else {}
            await repository.back_up(self._folder, tags, lambda *_: None, kind=KIND, parent=parent)
        return SavedImages(content, errors)

    async def _prepare(self, digest: str, size: int, stored: StoredBlob | None) -> None:
        path = self._locate(digest)
        with contextlib.suppress(OSError):
            status = await asyncio.to_thread(path.stat)
            is_same = stored and abs(stored.modified_s - status.st_mtime) < _SAME_TIME_S
            if status.st_size == size and (is_same or await _hash_file(path) == digest):
                return
        await self._download(digest, size)
        if await _hash_file(path) != digest:
            raise VolumeError("its data does not match its digest")

    async def _download(self, digest: str, size: int) -> None:
        with await asyncio.to_thread(self._create_file, digest, size) as file:
            for offset in range(0, size, limits.IMAGE_DOCUMENT):
                target = f"{IMAGES}/blobs/{digest}?offset={offset}&length={limits.IMAGE_DOCUMENT}"
                response = await _get(self._api, target)
                await defer_cancellation(asyncio.to_thread(_append, file, response.body))

    def _create_file(self, digest: str, size: int) -> IO[bytes]:
        self._create_folder()
        self._locate(digest).unlink(missing_ok=True)  # a link shares its data with the manager's file
        if shutil.disk_usage(self._folder).free - size < limits.IMAGE_RESERVE:
            raise VolumeError(f"the leader has no copy of it, and no space for one in {self._store}")
        return open(os.open(self._locate(digest), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")


def _append(file: IO[bytes], data: bytes) -> None:
    file.write(data)
    file.flush()
    if file.tell() % SYNC_BYTES == 0:
        os.fdatasync(file.fileno())


async def _hash_file(path: Path) -> str:
    """Hash in steps, so that no step occupies a thread for long."""
    hashed = hashlib.sha256()

    def advance(file: IO[bytes]) -> bool:
        for _ in range(HASH_STEP // PIECE):
            hashed.update(data := file.read(PIECE))
        return bool(data)

    with await asyncio.to_thread(path.open, "rb") as file:
        while await defer_cancellation(asyncio.to_thread(advance, file)):
            pass
    return f"sha256:{hashed.hexdigest()}"
