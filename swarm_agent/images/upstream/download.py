"""Copies one image from its registry into this manager's blobs."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import os
import shutil
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from swarm_agent.core.objects import limits
from swarm_agent.core.objects.errors import SwarmError, Unavailable
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.core.system.waiting import supervise
from swarm_agent.images import manifests
from swarm_agent.images.blobs import PIECE
from swarm_agent.images.builds.manifests import compute_digest
from swarm_agent.images.service import ImageService
from swarm_agent.images.upstream import selection, skopeo

log = logging.getLogger(__name__)

SCRATCH = "upstream"  # in the folder of the blobs
CHECK_S = 1.0
SILENCE_S = 120.0  # without new bytes, after which a copy has failed


class ImageDownload:
    """``name``: ``repository@digest``. ``on_progress`` is called whenever more bytes have arrived.

    ``proven``: the digests that this repository has delivered, to which this adds. No other stored blob is
    used, because a registry could otherwise claim the layers of another stack's image by their digests.
    """

    def __init__(
        self, images: ImageService, name: str, proven: set[str], on_progress: Callable[[], None]
    ) -> None:
        self._proven = proven
        self._images, self._disk, self._on_progress = images, images.disk, on_progress
        self._repository, _, self._digest = name.partition("@")
        self._folder = self._disk.folder / SCRATCH / hashlib.sha256(name.encode()).hexdigest()
        self._advanced_at = 0.0

    async def run(
        self, logins: Sequence[str], platforms: selection.Platforms, info: Mapping[str, Any]
    ) -> StoredImage:
        """Return the record for ``CommitImage``. ``info``: the engine's. Raises SwarmError."""
        self._advance()
        try:
            async with supervise(self._watch()):
                *others, last = await skopeo.list_sources(self._repository, logins, info)
                for source in others:
                    try:
                        await self._copy(skopeo.Skopeo(source, info), platforms)
                        break
                    except SwarmError as err:
                        log.info("cannot copy %s, trying the next source: %s", source.repository, err)
                else:
                    await self._copy(skopeo.Skopeo(last, info), platforms)
        finally:
            await self._disk.run(shutil.rmtree, self._folder, ignore_errors=True)
        return await self._replicate()

    async def _replicate(self) -> StoredImage:
        """The transfer to the second manager has deadlines of its own, so it counts as progress."""

        async def report() -> None:
            while True:
                self._on_progress()
                await asyncio.sleep(CHECK_S)

        async with supervise(report()):
            return await self._images.prepare(self._repository, self._digest, self._proven.__contains__)

    def _advance(self) -> None:
        self._advanced_at = asyncio.get_running_loop().time()
        self._on_progress()

    async def _watch(self) -> None:
        """End a download that hangs, or that would fill the disk."""
        known = 0
        while True:
            await asyncio.sleep(CHECK_S)
            size = await self._disk.run(_measure, self._folder)
            if size != known:
                known = size
                self._advance()
            if size > limits.IMAGE_BYTES:
                raise Unavailable(f"the image exceeds the limit of {format_bytes(limits.IMAGE_BYTES)}")
            await self._images.check_space()
            if asyncio.get_running_loop().time() - self._advanced_at > SILENCE_S:
                raise Unavailable(f"the registry sent no data for {SILENCE_S:g} s")

    async def _copy(self, program: skopeo.Skopeo, platforms: selection.Platforms) -> None:
        root = await self._read_manifest(program, self._digest)
        for digest in selection.choose_parts(self._digest, root, platforms):
            await self._copy_part(program, digest)

    async def _read_manifest(self, program: skopeo.Skopeo, digest: str) -> bytes:
        data = await program.read_manifest(digest)
        manifests.check_document_size(digest, len(data))
        if compute_digest(data) != digest:
            raise Unavailable(f"the manifest from the registry does not match {digest}")
        await self._images.receive(digest, len(data), 0, _yield(data))
        self._proven.add(digest)
        self._advance()
        return data

    async def _copy_part(self, program: skopeo.Skopeo, digest: str) -> None:
        """Store the manifest after its blobs, so that an interrupted copy leaves no half platform."""
        if await self._is_complete(digest):
            return
        await self._disk.run(_make_empty, self._folder)
        await program.download(digest, self._folder)
        data = await self._disk.run((self._folder / "manifest.json").read_bytes)
        if compute_digest(data) != digest:
            raise Unavailable(f"skopeo changed the manifest {digest} while it copied the image")
        blobs = {one.digest: one.size for one in manifests.parse_manifest(digest, data).descriptors}
        self._images.copies.lease([digest, *blobs])
        for blob, size in blobs.items():
            path = self._folder / blob.removeprefix("sha256:")
            if await self._images.receive(blob, size, 0, self._read(path)) < size:
                raise Unavailable(f"blob {blob} is shorter than its manifest states")
            await self._disk.run(path.unlink)
        await self._images.receive(digest, len(data), 0, _yield(data))
        self._proven.update((digest, *blobs))  # skopeo has verified them

    async def _is_complete(self, digest: str) -> bool:
        """Whether this repository has already delivered all of this platform."""
        try:
            data = await self._images.read_document(digest, self._proven.__contains__)
        except SwarmError:
            return False
        blobs = {one.digest: one.size for one in manifests.parse_manifest(digest, data).descriptors}
        return self._proven >= blobs.keys() and (await self._images.survey(blobs)).held.keys() >= blobs.keys()

    async def _read(self, path: Path) -> AsyncIterator[bytes]:
        offset = 0
        while data := await self._disk.run(_read_piece, path, offset):
            offset += len(data)
            self._advance()
            yield data


async def _yield(data: bytes) -> AsyncIterator[bytes]:
    yield data


def _read_piece(path: Path, offset: int) -> bytes:
    with path.open("rb", buffering=0) as file:
        return os.pread(file.fileno(), PIECE, offset)


def _make_empty(folder: Path) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    for one in (folder.parent.parent, folder.parent, folder):
        one.mkdir(mode=0o700, exist_ok=True)


def _measure(folder: Path) -> int:
    total = 0
    for path in folder.glob("*"):
        with contextlib.suppress(FileNotFoundError):  # skopeo renames its temporary files
            total += path.stat().st_size
    return total
