"""The uploaded images in the repository of the swarm's state.

A snapshot of images has the directory ``sha256``, with each blob under its digest. It lacks the tag of the
state's snapshots, so no release takes it for one. Its tag ``images`` is a hash of its digests, and each
snapshot of the state has the tag of the images that it refers to. Unlike an id, that link survives
``restic copy``, and also leads to a snapshot that has replaced a damaged one.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import os
import tarfile
from collections.abc import Callable, Iterable
from datetime import datetime
from typing import IO, NamedTuple

import msgspec

from swarm_agent.core.objects.backup_choice import ORIGINAL, BackupOwner
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.spec.defaults import DAY
from swarm_agent.core.system.programs import CHUNK
from swarm_agent.core.system.waiting import defer_cancellation
from swarm_agent.data.backups.repository.restic import RepositoryDamaged, ResticRepository, ResticSnapshot
from swarm_agent.images.manifests import is_digest

KIND = "swarm-agent-images"
CONTENT = "images"
FOLDER = "sha256"

BlobReader = Callable[[str, IO[bytes]], None]
"""Takes a digest and the blob's data, which ends early if restic fails. Runs in a thread."""


class UploadedImage(msgspec.Struct, frozen=True, rename="pascal"):
    """A row of ``GET /swarm-agent/images``. ``current``: the services whose present spec uses it."""

    repository: str
    digest: str
    blobs: dict[str, int]
    current: tuple[str, ...]
    holders: tuple[str, ...]

    def __str__(self) -> str:
        users = f" of service {', '.join(self.current)}" if self.current else ""
        return f"image {self.repository}@{self.digest}{users}"


class StoredBlob(NamedTuple):
    size: int
    modified_s: float


def parse_images(rows: object) -> list[UploadedImage]:
    """Return the images that no registry has."""
    return [one for one in msgspec.convert(rows, list[UploadedImage]) if is_uploaded(one.repository)]


def hash_content(digests: Iterable[str]) -> str:
    return hashlib.sha256(" ".join(sorted(digests)).encode()).hexdigest()[:32]


async def list_snapshots(repository: ResticRepository, swarm: str) -> list[ResticSnapshot]:
    """Return one swarm's snapshots of images, oldest first."""
    return [one for one in await repository.list_snapshots(KIND) if one.tags.get("swarm") == swarm]


async def find_named(repository: ResticRepository, state: ResticSnapshot) -> ResticSnapshot | None:
    """Return the snapshot of the images that a backup refers to, if it does. Raises RepositoryDamaged."""
    if CONTENT not in state.tags:
        return None
    for one in reversed(await list_snapshots(repository, state.tags.get("swarm", ""))):
        if one.tags.get(CONTENT) == state.tags[CONTENT]:
            return one
    raise RepositoryDamaged(
        f"repository {repository.location} is damaged: the images of backup {state.id[:8]} are missing"
    )


async def list_blobs(repository: ResticRepository, snapshot: str) -> dict[str, StoredBlob]:
    blobs = {}

    def read(line: str) -> None:
        with contextlib.suppress(ValueError):  # restic mixes notices into its JSON
            node = json.loads(line)
            if node.get("type") == "file" and is_digest(digest := f"sha256:{node['name']}"):
                modified = datetime.fromisoformat(node["mtime"]).timestamp()
                blobs[digest] = StoredBlob(node.get("size", 0), modified)

    await repository.read("ls", "--json", snapshot, on_line=read)
    return blobs


async def read_blob(repository: ResticRepository, snapshot: str, digest: str, reader: BlobReader) -> None:
    path = f"/{FOLDER}/{digest.removeprefix('sha256:')}"
    await _read_path(repository, snapshot, path, lambda data: reader(digest, data))


async def read_all_blobs(repository: ResticRepository, snapshot: str, reader: BlobReader) -> None:
    """Read a snapshot with one run of restic, which ends at the first damage."""

    def read_archive(data: IO[bytes]) -> None:
        with contextlib.suppress(tarfile.ReadError), tarfile.open(fileobj=data, mode="r|") as archive:
            for entry in archive:  # if it is cut off, restic has the cause
                if entry.isfile() and (blob := archive.extractfile(entry)):
                    reader(f"sha256:{entry.name.rpartition('/')[2]}", blob)

    await _read_path(repository, snapshot, f"/{FOLDER}", read_archive)


async def _read_path(
    repository: ResticRepository, snapshot: str, path: str, consume: Callable[[IO[bytes]], None]
) -> None:
    """An error of ``consume`` takes precedence, because restic then only reports a broken pipe."""
    source, sink = os.pipe()

    def drain() -> None:
        with open(source, "rb") as data:
            consume(data)
            while data.read(CHUNK):
                pass

    reading = asyncio.create_task(asyncio.to_thread(drain))
    try:
        await repository.read("dump", "--quiet", snapshot, path, stdout=sink)
    finally:
        os.close(sink)
        await defer_cancellation(reading)


async def delete_unused(repository: ResticRepository, owner: BackupOwner, now: int) -> None:
    """Delete the swarm's images that no snapshot of a state names, and those that were stored again.

    Those of another lineage stay for a day, because their swarm may be about to store its state.
    """
    own = await list_snapshots(repository, owner.swarm)
    if not own:
        return
    named = {one.tags.get(CONTENT) for one in await repository.list_snapshots()}
    if unknown := set(repository.unreadable).difference(repository.known_damaged):  # it may name any
        raise RepositoryDamaged(
            f"repository {repository.location} is damaged: backup {min(unknown)} cannot be listed"
        )
    latest = {one.tags.get(CONTENT): one.id for one in own}
    kept = {snapshot for content, snapshot in latest.items() if content in named}
    foreign = (one for one in own if one.tags.get("lineage", ORIGINAL) != (owner.lineage or ORIGINAL))
    kept |= {one.id for one in foreign if now < one.at + DAY}
    await repository.forget([one.id for one in own if one.id not in kept], prune=not repository.known_damaged)
