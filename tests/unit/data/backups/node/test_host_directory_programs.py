"""A host directory through a backup and a restore, with the real restic and rsync."""

import asyncio
import os
import shutil
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from tests.unit.data.backups.node.test_host_directories import Host
from tests.unit.data.node.test_storage import KEPT

pytestmark = [pytest.mark.host, pytest.mark.part("programs")]


def describe(root):
    found = {}
    for path in (root, *root.rglob("*")):
        status = path.lstat()
        content = path.readlink() if path.is_symlink() else path.is_file() and path.read_text()
        found[path.relative_to(root)] = (content, status.st_uid, status.st_mode, status.st_nlink)
    return found


@pytest.mark.parametrize("is_blank", [False, True])
def test_directory_returns_exactly_and_its_replaced_files_are_kept(tmp_path, is_blank):
    async def scenario():
        host = Host(tmp_path, SimpleNamespace(setattr=lambda *_: None))  # only the engine is replaced
        directory, outside = host.directory, tmp_path / "outside"
        host.fill()
        for folder in (outside, tmp_path / "backups", directory / "month"):
            folder.mkdir()
        (directory / "month/report").write_text("first")
        (directory / "alias").hardlink_to(directory / "rows")
        (directory / "link").symlink_to("rows")
        os.chown(directory, 33, 44)
        policy = BackupPolicy(repository=str(tmp_path / "backups"), secret="password", consistency="auto")
        step = replace(host.step, backup=policy, password=b"password", cluster_id="this", history="h")
        for action in ("check", "backup"):
            await host.execute(replace(step, operation="backup", action=action))
        stored = describe(directory)

        shutil.rmtree(directory / "month")
        (directory / "month").symlink_to(outside)  # a restore must not write through it
        (directory / "rows").write_text("changed")
        (directory / "new").write_text("later")
        replaced = describe(directory)
        if is_blank:
            shutil.rmtree(directory.parent)
        for action in ("fetch", "seal", "activate"):
            await host.execute(replace(step, action=action, backup=policy if action == "fetch" else None))
        await host.executor.close()
        assert (describe(directory), list(outside.iterdir())) == (stored, [])
        assert KEPT not in host.volumes if is_blank else describe(host.locate(KEPT)) == replaced

    asyncio.run(scenario())
