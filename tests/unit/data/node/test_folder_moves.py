"""The move of an anonymous volume's files into a named volume."""

import asyncio

import pytest

from swarm_agent.core.agent.tasks.tmpfs_files import FilesError
from swarm_agent.data.node.project_files.mount_folders import MountFolders


def test_folder_is_moved_once_and_never_over_data(tmp_path):
    def move(source, target):
        return asyncio.run(MountFolders().move_folder(tmp_path / source, tmp_path / target))

    for name in ("old/data", "other/data", "new", "empty"):
        (tmp_path / name).mkdir(parents=True)
    assert [move("old", "new"), move("old", "new"), move("empty", "new")] == [True] * 3
    assert not move("other", "new")
    assert [one.parent.name for one in sorted(tmp_path.glob("*/data"))] == ["new", "other"]
    with pytest.raises(FilesError):
        move("unmounted/_data", "empty")
