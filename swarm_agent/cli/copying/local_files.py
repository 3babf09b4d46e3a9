"""This machine's side of a copy. All functions raise OSError."""
# A Path for each file would cost more than copying a small one.
# ruff: noqa: PTH101, PTH102, PTH118, PTH208, PTH211

from __future__ import annotations

import contextlib
import io
import os
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from swarm_agent.cli.client import Failed
from swarm_agent.cli.copying.archives import CHUNK, Member, check_type, get_mode
from swarm_agent.cli.copying.paths import CopyPlace, CopyTarget
from swarm_agent.cli.terminal import escape_controls


def is_folder(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir()


def inspect_destination(destination: str, name: str) -> CopyPlace:
    path = Path(os.path.realpath(destination))
    if Path(destination).exists():
        kind = "folder" if path.is_dir() else "file" if path.is_file() else "special"
    else:
        kind = "missing" if path.parent.is_dir() else "orphan"
    return CopyPlace(kind, str(path), is_folder(path / name))


def read_tree(root: Path) -> Iterator[Member]:
    """Yield a file, or a folder and all that it contains, without following links."""
    with tarfile.open(fileobj=io.BytesIO(), mode="w") as describer:
        pending = [(str(root), ".")]
        while pending:
            path, name = pending.pop()
            info: tarfile.TarInfo | None = describer.gettarinfo(path, name)
            if info is None:
                print(escape_controls(f"warning: the socket {path} is not copied"), file=sys.stderr)
                continue
            with open(path, "rb", buffering=0) if info.isreg() else contextlib.nullcontext() as data:
                yield info, data
                if data and data.read(1):
                    warning = f"warning: {path} has grown, and only its first {info.size} bytes are copied"
                    print(escape_controls(warning), file=sys.stderr)
            if info.isdir():
                children, prefix = sorted(os.listdir(path), reverse=True), "" if name == "." else f"{name}/"
                pending += [(os.path.join(path, child), prefix + child) for child in children]


@contextlib.contextmanager
def stage(target: CopyTarget) -> Iterator[Path]:
    """Yield a path for the copy. Its files replace the existing ones only if the block succeeds."""
    with tempfile.TemporaryDirectory(prefix=".swarmctl-cp-", dir=target.folder) as folder:
        staged = Path(folder, "files")
        yield staged
        for source, destination in list(_list_moves(staged, Path(target.path))):
            source.replace(destination)


def _list_moves(source: Path, destination: Path) -> Iterator[tuple[Path, Path]]:
    if is_folder(source) and is_folder(destination):
        for child in source.iterdir():
            yield from _list_moves(child, destination / child.name)
    elif os.path.lexists(destination) and is_folder(source) != is_folder(destination):
        raise Failed(
            f"nothing was copied, because {destination} is a folder on one side and a file on the other"
        )
    else:
        yield source, destination


def write_tree(members: Iterable[Member], root: Path, *, keeps_owners: bool) -> None:
    """Create each entry exclusively, so that no link is followed even where names ignore their case."""
    folders = []
    for info, data in members:
        check_type(info)
        path = str(root) if info.name == "." else f"{root}/{info.name}"
        _create(path, (info, data), root)
        if keeps_owners:
            os.chown(path, info.uid, info.gid, follow_symlinks=False)
        if not (info.issym() or info.islnk()):
            os.chmod(path, get_mode(info))
            os.utime(path, (info.mtime, info.mtime))
        if info.isdir():
            folders.append((path, info.mtime))
    for path, mtime in folders:
        os.utime(path, (mtime, mtime))


def _create(path: str, member: Member, root: Path) -> None:
    info, data = member
    if data is not None:
        with open(path, "xb") as file:
            shutil.copyfileobj(data, file, CHUNK)
    elif info.isdir():
        os.mkdir(path)
    elif info.issym():
        os.symlink(info.linkname, path)
    elif info.islnk():
        os.link(root / info.linkname, path, follow_symlinks=False)
    else:
        os.mkfifo(path)
