"""A node checks archives before it writes them, and makes data folders writable."""

import asyncio
import os
import threading
from pathlib import Path

import pytest

from swarm_agent.core.agent.tasks.tmpfs_files import FilesError
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec import project_files
from swarm_agent.core.objects.spec.project_files import ArchiveEntry, add_mount_points, pack, unpack
from swarm_agent.data.node.project_files.mount_folders import MountFolders

ROOT = ArchiveEntry("", "folder", 0o755)
LINK = ArchiveEntry("link", "link", 0o777, b"../elsewhere")
BAD_PATHS = ("", "..", "../a", "/a", "a/b", "link", "link/a", "a\0", "a" * 256)


@pytest.mark.parametrize(
    "entries",
    [
        [],
        [ArchiveEntry("", "link", 0o777, b"a")],
        [ArchiveEntry("", "file", 0o4755)],
        *([ROOT, LINK, ArchiveEntry(path, "file", 0o644)] for path in BAD_PATHS),
    ],
)
def test_invalid_archive_is_rejected(entries, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(project_files, "check_entries", lambda _: None)
        parts = pack(entries)
    with pytest.raises(InvalidSpec):
        unpack(parts)


def test_parts_of_two_versions_are_rejected():
    old, new = (pack([ArchiveEntry("", "file", 0o644, byte * 1_100_000)]) for byte in (b"a", b"b"))
    with pytest.raises(InvalidSpec, match="not belong to one archive"):
        unpack([old[0], new[1]])


def test_no_mount_point_is_created_behind_a_link():
    assert add_mount_points([ROOT, LINK], "/app", [("/app/link/a", True), ("/apple", True)]) == [ROOT, LINK]


@pytest.mark.host
def test_volume_belongs_to_its_first_numeric_user(tmp_path):
    os.chown(tmp_path, 0, 0)
    for owner in (None, (1000, 100), (2000, 0)):
        asyncio.run(MountFolders().make_writable(tmp_path, owner))
    status = tmp_path.stat()
    assert (status.st_uid, status.st_gid, status.st_mode & 0o777) == (1000, 100, 0o777)


def test_missing_volume_is_reported(tmp_path):
    with pytest.raises(FilesError, match="cannot prepare the mount"):
        asyncio.run(MountFolders().make_writable(tmp_path / "gone", None))


def test_hung_path_takes_one_thread_however_often_a_task_retries(tmp_path, monkeypatch):
    release, calls = threading.Event(), []

    def is_dir(path):
        calls.append(path)
        return release.wait()

    async def run():
        files = MountFolders()
        try:
            for _ in range(3):
                with pytest.raises(FilesError, match="timeout"):
                    await files.is_folder(tmp_path)
            assert len(calls) <= 1
        finally:
            release.set()
        patch.setattr("swarm_agent.data.node.project_files.mount_folders._DISK_TIMEOUT_S", 60)
        assert await files.is_folder(tmp_path)

    with monkeypatch.context() as patch:
        patch.setattr("swarm_agent.data.node.project_files.mount_folders._DISK_TIMEOUT_S", 0.05)
        patch.setattr(Path, "is_dir", is_dir)
        asyncio.run(run())
