"""Folders are exchanged also on a file system that cannot do so atomically."""

import asyncio
import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from swarm_agent.core.agent.tasks.tmpfs_files import FilesError
from swarm_agent.core.system import syscalls
from swarm_agent.data.node.project_files.mount_folders import MountFolders


@pytest.fixture
def folders(tmp_path, monkeypatch):
    monkeypatch.setattr(syscalls, "exchange_paths", Mock(side_effect=OSError(errno.EINVAL, "as ZFS 2.1")))
    for name in ("old", "new"):
        (tmp_path / name / "_data" / name).mkdir(parents=True)
    return tmp_path / "old/_data", tmp_path / "new/_data"


def list_contents(folders):
    return [sorted(str(path.relative_to(one.parent)) for path in one.parent.rglob("*")) for one in folders]


def test_exchange_without_the_system_call(folders):
    asyncio.run(MountFolders().exchange_folders(*folders))
    assert list_contents(folders) == [["_data", "_data/new"], ["_data", "_data/old"]]


@pytest.mark.parametrize(("renames", "expected"), [(1, ("old", "new")), (2, ("new", "old"))])
def test_interrupted_exchange_is_repaired(folders, monkeypatch, renames, expected):
    rename, done = Path.rename, []

    def rename_some(source, target):
        done.append(source)
        if len(done) == renames + 1:
            raise OSError(errno.EIO, "interrupted")
        return rename(source, target)

    monkeypatch.setattr(Path, "rename", rename_some)
    with pytest.raises(FilesError, match="interrupted"):
        asyncio.run(MountFolders().exchange_folders(*folders))
    asyncio.run(MountFolders().repair_exchange(*folders))
    assert list_contents(folders) == [["_data", f"_data/{name}"] for name in expected]
