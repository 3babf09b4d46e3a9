"""Whether a backup directory without repositories is new, or not mounted."""

import asyncio
import shutil
import threading
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.system import mounts
from swarm_agent.data.backups.node import backup_steps, lookup
from swarm_agent.data.backups.repository.restic import RepositoryMissing, ResticRepository, WrongPassword
from swarm_agent.data.node.processes import VolumeError


class Node:
    def __init__(self, root):
        self.folder, self.point = root / "state", root / "my nas"
        self.base = self.point / "backups"
        self.base.mkdir(parents=True)
        self.volumes = SimpleNamespace(find=AsyncMock(return_value=None))

    def run(self, action, operation, volume="db", names=()):
        policy = BackupPolicy(repository=str(self.base), secret="password")
        step = VolumeStep(
            id="1",
            action=action,
            operation=operation,
            volume=volume,
            names=names,
            backup=policy,
            password=b"a",
        )
        return asyncio.run(backup_steps.run(step, self, lambda *_: None))

    def is_unmounted(self):
        return self.run("lookup", "lookup").unmounted

    def describe_mount(self, kind):
        return "nas:/export {} {} defaults 0 0\n".format(str(self.point).replace(" ", "\\040"), kind)

    def add_repository(self):
        (self.base / "other").mkdir()
        (self.base / "other/config").touch()


@pytest.fixture
def node(tmp_path, monkeypatch):
    for name in ("FSTAB", "MOUNTED", "UNITS"):
        monkeypatch.setattr(mounts, name, tmp_path / name)
    monkeypatch.setattr(ResticRepository, "list_snapshots", AsyncMock(side_effect=RepositoryMissing("")))
    monkeypatch.setattr(ResticRepository, "prepare", AsyncMock())
    return Node(tmp_path)


def test_new_directory_can_be_used(node):
    mounts.FSTAB.write_text(f"#{node.describe_mount('nfs')}/dev/sda2 /elsewhere ext4\n")
    assert [node.is_unmounted(), node.is_unmounted()] == [False, False]
    mounts.FSTAB.write_text(node.describe_mount("nfs"))
    mounts.MOUNTED.write_text(node.describe_mount("autofs") + node.describe_mount("nfs4"))
    assert not node.is_unmounted()
    node.run("check", "backup")


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("source", ["fstab", "unit"])
def test_missing_mount_is_reported_and_gets_no_repository(node, source, exists):
    if source == "fstab":
        mounts.FSTAB.write_text(node.describe_mount("nfs"))
    else:
        mounts.UNITS.mkdir()
        (mounts.UNITS / "nas.mount").write_text(f"[Mount]\nWhere={node.point}\n")
    mounts.MOUNTED.write_text(node.describe_mount("autofs"))
    if not exists:
        node.base.rmdir()
    assert node.is_unmounted()
    for action in ("lookup", "check", "back-up-state"):
        with pytest.raises(VolumeError, match=r"is not mounted: mount .*/my nas,"):
            node.run(action, "backup")


def test_directory_with_repositories_is_used_despite_an_outdated_declaration(node):
    mounts.FSTAB.write_text(node.describe_mount("nfs"))
    node.add_repository()
    assert not node.is_unmounted()
    node.run("check", "backup")


def test_directory_that_has_lost_its_repositories_is_reported(node):
    node.add_repository()
    node.run("check", "backup")
    shutil.rmtree(node.base / "other")
    assert node.is_unmounted()
    node.run("check", "backup")  # the user has chosen to start empty


def test_hanging_directory_does_not_block_a_finished_step(node, monkeypatch):
    async def run_while_hanging():
        try:
            await lookup.remember_directory(str(node.base), node.folder)
            assert not returned.is_set()
        finally:
            returned.set()

    returned = threading.Event()
    monkeypatch.setattr(lookup, "TIMEOUT_S", 0.01)
    monkeypatch.setattr(lookup, "_has_repositories", lambda _base: returned.wait())
    asyncio.run(run_while_hanging())


FOLDER, SEEDED = "shop_dir.uploads", "shop_dir.uploads.Files"
MISSING, DENIED = RepositoryMissing(""), VolumeError("denied")


@pytest.mark.parametrize(
    ("own", "other", "operation", "expected"),
    [
        (MISSING, MISSING, "lookup", ""),
        (MISSING, 1, "lookup", SEEDED),
        (1, 2, "backup", SEEDED),
        (2, 1, "lookup", ""),
        (MISSING, WrongPassword(""), "lookup", SEEDED),
        (1, WrongPassword(""), "lookup", ""),
        (1, DENIED, "lookup", ""),
        (WrongPassword(""), DENIED, "lookup", ""),
        (MISSING, DENIED, "lookup", None),
        (MISSING, DENIED, "backup", ""),
        (DENIED, 1, "lookup", None),
    ],
)
def test_newest_backup_under_any_name_of_a_folder_counts(node, monkeypatch, own, other, operation, expected):
    """``own``, ``other``: the time of a repository's backup, or its error."""

    async def list_snapshots(repository):
        if isinstance(found := other if repository.location.endswith(SEEDED) else own, Exception):
            raise found
        return [SimpleNamespace(id="0000000a", at=found)]

    monkeypatch.setattr(ResticRepository, "list_snapshots", list_snapshots)
    if expected is None:
        with pytest.raises(VolumeError, match="denied"):
            node.run("lookup", operation, FOLDER, (SEEDED,))
    else:
        assert node.run("lookup", operation, FOLDER, (SEEDED,)).backup_of == expected
