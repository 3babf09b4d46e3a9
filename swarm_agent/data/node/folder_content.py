"""Reads what a folder stores: the names of its entries, the bytes of its files, and the targets of its links.

Owners, modes and times do not count, and neither do sockets, pipes and devices. A container may change the
folder during a call, so no link is followed, and only regular files are opened for reading.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec


class ContentSummary(msgspec.Struct, frozen=True):
    digest: str
    entries: int
    size: int


class TreeEntry(NamedTuple):
    size: int
    digest: str


Tree = dict[str, TreeEntry]  # by relative path
FOLDER = TreeEntry(0, "folder")


class _Found(NamedTuple):
    path: str
    status: os.stat_result
    parent: int  # a descriptor that is valid until the walk goes on

    @property
    def size(self) -> int:
        return self.status.st_size if stat.S_ISREG(self.status.st_mode) else 0


def summarize(tree: Tree) -> ContentSummary:
    lines = (f"{path!a} {one.digest}\n" for path, one in sorted(tree.items()))
    digest = hashlib.sha256("".join(lines).encode()).hexdigest()
    return ContentSummary(digest, len(tree), sum(one.size for one in tree.values()))


def read_tree(root: Path, mount_points: Collection[str], limit: ContentSummary | None) -> Tree | None:
    """Return None as soon as the folder has more entries or bytes than ``limit``. Raises OSError.

    The empty files and the folders that a runtime creates for ``mount_points`` are left out.
    """
    made = {str(one) for point in map(Path, mount_points) for one in (point, *point.parents)}
    tree: Tree = {}
    size = 0
    for found in _walk(root, lambda _: True):
        if found.path in made and not (found.size or stat.S_ISLNK(found.status.st_mode)):
            continue
        size += found.size
        if limit and (len(tree) >= limit.entries or size > limit.size):
            return None
        tree[found.path] = _read(found)
    return tree


def list_lacking(root: Path, tree: Tree) -> list[str]:
    """Return the files and links of ``tree`` that the folder lacks, or has with other content.

    Only those are read, so the cost does not depend on what else the folder has. Raises OSError.
    """
    lacking = {path for path, one in tree.items() if one != FOLDER}
    parents = {str(parent) for path in lacking for parent in Path(path).parents}
    for found in _walk(root, parents.__contains__):
        if found.path in lacking and found.size == tree[found.path].size and _read(found) == tree[found.path]:
            lacking.remove(found.path)
    return sorted(lacking)


def _walk(root: Path, enters: Callable[[str], bool]) -> Iterator[_Found]:
    def fail(error: OSError) -> None:
        raise error

    start = os.path.join(root, "")  # noqa: PTH118 - with its slash
    for folder, folders, others, descriptor in os.fwalk(start, onerror=fail):
        names, folders[:] = [*folders, *others], []
        for name in names:
            status = os.stat(name, dir_fd=descriptor, follow_symlinks=False)
            path = os.path.join(folder.removeprefix(start), name)  # noqa: PTH118 - it is faster
            if stat.S_ISDIR(status.st_mode) and enters(path):
                folders.append(name)
            if stat.S_IFMT(status.st_mode) in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK):
                yield _Found(path, status, descriptor)


def _read(found: _Found) -> TreeEntry:
    name = found.path.rpartition("/")[2]
    if stat.S_ISDIR(found.status.st_mode):
        return FOLDER
    if stat.S_ISLNK(found.status.st_mode):
        return TreeEntry(0, f"link {os.readlink(name, dir_fd=found.parent)!a}")
    handle = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=found.parent)
    try:
        if not os.path.samestat(os.fstat(handle), found.status):
            raise OSError(f"{found.path} was replaced while it was read")
        with Path(f"/proc/self/fd/{handle}").open("rb") as file:
            return TreeEntry(found.size, hashlib.file_digest(file, "sha256").hexdigest())
    finally:
        os.close(handle)
