"""Compares the mounts of a new revision with those in which a replica has data. Pure.

A change leaves data behind in three cases:

1. Another volume or directory is at a path where the replica has data. A mount inside that path counts too.
2. An anonymous volume, or one of the image, is no longer mounted. That includes a volume which the new image
   has replaced with one at another path, although nodes still mount it.
3. A recognized database has its data directory in another volume.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath
from typing import NamedTuple

from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.databases.directories import locate_storage
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.replica_records import ImageLayout


class DataLocation(NamedTuple):
    """A folder in a mount. A mount without a source ends with its container."""

    mount: Mount
    folder: PurePosixPath  # within the source

    @property
    def source(self) -> str:
        return self.mount.source or ""


class ReplicaMounts(NamedTuple):
    """What one replica mounts with one revision. The sources are those of its slot."""

    mounts: Mapping[PurePosixPath, Mount]
    data: frozenset[PurePosixPath]  # the targets of the mounts that are data
    kept: frozenset[PurePosixPath]  # those of the volumes that the spec does not name
    configs: frozenset[PurePosixPath]  # the targets of configs, such as a project's read-only folders
    layout: ImageLayout | None

    def find_target(self, path: PurePosixPath) -> PurePosixPath | None:
        return next((one for one in (path, *path.parents) if one in self.mounts), None)

    def has_data(self, path: PurePosixPath) -> bool:
        return self.find_target(path) in self.data

    def locate(self, path: PurePosixPath) -> DataLocation | None:
        """Return where the files of a path in the container last; None if they do not."""
        target = self.find_target(path)
        if target is None or not self.mounts[target].source:
            return None
        return DataLocation(self.mounts[target], servers.locate(self.mounts, path)[1])

    def list_directories(self) -> list[PurePosixPath]:
        return list(map(servers.normalize, self.layout.directories if self.layout else ()))


class LeftFolder(NamedTuple):
    path: PurePosixPath  # in the old container
    old: DataLocation
    new: DataLocation | None  # what the program would use in its place


def list_left(before: ReplicaMounts, after: ReplicaMounts) -> list[LeftFolder]:
    """Return the data that a replica would leave behind, by the rules above."""
    found: dict[PurePosixPath, LeftFolder] = {}
    for rule in (_list_moved_databases, _list_replaced, _list_unmounted):
        for path, new in rule(before, after):
            old = before.locate(path)
            if old is not None and before.has_data(path):
                found.setdefault(path, LeftFolder(path, old, new))
    return [found[path] for path in sorted(found) if not _is_included(found[path], found)]


def _is_included(left: LeftFolder, found: Mapping[PurePosixPath, LeftFolder]) -> bool:
    """Return whether a copy of a folder above this one puts it where the new revision looks for it."""
    for above in filter(None, map(found.get, left.path.parents)):
        inner = left.path.relative_to(above.path)
        old, new = (one and one._replace(folder=one.folder / inner) for one in (above.old, above.new))
        if (old, new) == (left.old, left.new):
            return True
    return False


_Found = Iterator[tuple[PurePosixPath, DataLocation | None]]


def _list_replaced(before: ReplicaMounts, after: ReplicaMounts) -> _Found:
    for path in before.data | after.data:
        old, new = before.locate(path), after.locate(path)
        if old is not None and new is not None and not _is_same(old, new):
            yield path, new
        elif old is not None and new is None and path in after.configs:
            yield path, None


def _list_unmounted(before: ReplicaMounts, after: ReplicaMounts) -> _Found:
    sources = {mount.source for mount in after.mounts.values()}
    dropped, added = _compare_images(before.layout, after.layout)
    # Nodes still mount the volumes of earlier images, so a successor need not be new.
    successors = [after.locate(path) for path in sorted((added & after.data) - (before.data - before.kept))]
    moved = {one.source for one in successors if one}
    for path in before.kept:
        if (source := before.mounts[path].source) not in sources:
            yield path, None
        elif path in dropped and path in after.kept and successors and source not in moved:
            yield path, None if successors[1:] else successors[0]


def _compare_images(
    before: ImageLayout | None, after: ImageLayout | None
) -> tuple[set[PurePosixPath], set[PurePosixPath]]:
    """Return the volumes that only the old image declares, and those that only the new one does."""
    if before is None or after is None:
        return set(), set()
    old, new = (set(map(servers.normalize, one.volumes)) for one in (before, after))
    return old - new, new - old


def _list_moved_databases(before: ReplicaMounts, after: ReplicaMounts) -> _Found:
    if not (directories := after.list_directories()):
        return
    used = list(filter(None, map(after.locate, directories)))
    for path in before.list_directories():
        if (old := before.locate(path)) and not any(_is_same(old, new) for new in used):
            yield path, next(iter(used), None)


def _is_same(old: DataLocation, new: DataLocation) -> bool:
    """Return whether both are in the same volume or host directory, or are two names of one folder."""
    if (old.source, servers.get_subpath(old.mount)) == (new.source, servers.get_subpath(new.mount)):
        return True
    return locate_storage(old.mount, str(old.folder)) == locate_storage(new.mount, str(new.folder))
