"""The images that managers store. Their blobs are files outside the Raft log."""

from __future__ import annotations

import msgspec

from swarm_agent.core.objects.base import Record


class ImagePlatform(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    os: str
    architecture: str
    variant: str = ""

    def __str__(self) -> str:
        return "/".join(filter(None, (self.os, self.architecture, self.variant)))


class StoredImage(Record, frozen=True, kw_only=True, tag="storedimage"):
    """A manifest or index in one repository. ``id`` is ``<repository>@<digest>``.

    The API writes the content and the tags. Each manager reports its own part of ``holders`` and ``errors``.
    """

    media_type: str
    blobs: dict[str, int]  # sizes by digest, with the manifests; of an index, only the stored platforms
    platforms: tuple[ImagePlatform, ...] = ()
    tags: tuple[str, ...] = ()  # each is unique in the repository
    pushed_at: int = 0  # of the last commit
    holders: tuple[str, ...] = ()  # ids of the managers that have all blobs
    errors: dict[str, str] = {}  # by node id: why a manager cannot get a copy
    built: bool = False  # only deployments from source have named it
    inputs: str = ""  # identifies what its client built it from

    @property
    def repository(self) -> str:
        return self.id.partition("@")[0]

    @property
    def digest(self) -> str:
        return self.id.partition("@")[2]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(f"{self.repository}:{tag}" for tag in self.tags)

    @property
    def size(self) -> int:
        return sum(self.blobs.values())
