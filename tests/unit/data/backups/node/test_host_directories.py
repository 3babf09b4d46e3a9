"""A restore into a host directory, with an error or a crash before and after each outside call."""

import asyncio
import itertools
import shutil

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.labels.backup_scope import name_path_volume
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.data.backups.node import host_directories
from swarm_agent.data.node import files, rsync
from swarm_agent.data.node.processes import VolumeError
from tests.unit.data.node.test_storage import KEPT, RESTORE, Crash, Node


class Host(Node):
    def __init__(self, root, patch):
        super().__init__(root / "state", patch)
        self.directory = root / "srv/exports"
        self.step = replace(
            RESTORE, volume=name_path_volume(str(self.directory)), host_path=str(self.directory)
        )

        async def copy(source, target, **_):
            self.fault()
            shutil.rmtree(target)
            target.mkdir()
            self.fault()
            shutil.copytree(source, target, dirs_exist_ok=True)
            self.fault()

        patch.setattr(rsync, "copy", copy)
        patch.setattr(host_directories, "require", bool)

    async def _call(self, method, path, **more):
        return (
            {"DockerRootDir": str(self.root / "engine")}
            if path == "/info"
            else await super()._call(method, path, **more)
        )

    async def fetch(self, step=None):
        step = step or self.step
        storage = self.executor._open(step)
        async with storage.lock(step.volume), storage.stage(step, empty=True) as staged:
            (staged / "rows").write_text("restored")

    def fill(self):
        self.directory.mkdir(parents=True)
        (self.directory / "rows").write_text("present")


@pytest.mark.parametrize("error", [OSError, Crash])
def test_restore_keeps_the_replaced_files_after_any_fault(tmp_path, monkeypatch, error):
    async def restore(number):
        host, calls = Host(tmp_path / str(number), monkeypatch), itertools.count()
        host.fill()
        await host.fetch()

        def fail_once():
            if next(calls) == number:
                raise error("fault")

        host.fault = fail_once
        try:
            await host.execute(host.step)
        except OSError:
            assert (host.directory / "rows").read_text() == "present"
            return True
        except Crash:
            host.restart()
            await host.execute(host.step)
        await host.executor.close()
        assert ((host.directory / "rows").read_text(), host.read(KEPT)) == ("restored", "present")
        return next(calls) > number

    number = 0
    while asyncio.run(restore(number)):
        number += 1
    assert number > 10


def test_lack_of_room_for_the_activation_fails_the_download(tmp_path, monkeypatch):
    def check_space(path, needed):
        if path == host.directory:
            raise VolumeError("not enough space")

    host = Host(tmp_path, monkeypatch)
    host.fill()
    monkeypatch.setattr(files, "check_space", check_space)
    with pytest.raises(VolumeError, match="not enough space"):
        asyncio.run(host.fetch())
    assert not host.volumes


def test_restore_creates_a_missing_directory_and_prune_spares_it(tmp_path, monkeypatch):
    async def restore():
        host = Host(tmp_path, monkeypatch)
        await host.fetch()
        await host.execute(host.step)
        await host.executor.close()
        await host.execute(replace(host.step, action="prune", names=(host.step.volume, KEPT)))
        await host.executor.close()
        assert ((host.directory / "rows").read_text(), host.volumes) == ("restored", {})

    asyncio.run(restore())


@pytest.mark.parametrize(
    ("prepare", "error"),
    [
        (lambda host: host.directory.symlink_to(host.root), "overlaps"),
        (lambda host: host.directory.symlink_to(host.root.parent / "docker.sock"), "system path"),
        (lambda host: host.directory.touch(), "not a directory"),
        (lambda host: host.directory.symlink_to(host.root.parent / "backups"), "overlaps .*repository"),
    ],
)
def test_unsuitable_path_is_rejected_before_the_download(tmp_path, monkeypatch, prepare, error):
    host = Host(tmp_path, monkeypatch)
    host.directory.parent.mkdir()
    prepare(host)
    backup = BackupPolicy(repository=str(tmp_path / "backups/repository"), secret="password")
    with pytest.raises(VolumeError, match=error):
        asyncio.run(host.fetch(replace(host.step, backup=backup)))
    assert not host.volumes


@pytest.mark.parametrize("action", ["check", "fetch", "activate"])
def test_link_in_place_of_the_directory_is_refused(tmp_path, monkeypatch, action):
    async def scenario():
        host = Host(tmp_path, monkeypatch)
        host.fill()
        await host.fetch()
        neighbour = host.directory.rename(host.directory.with_name("neighbour"))
        host.directory.symlink_to("neighbour")
        step = replace(host.step, action=action, operation="backup" if action == "check" else "restore")
        host.restart()
        with pytest.raises(VolumeError, match=r"now leads to '.*/neighbour' instead of") as refusal:
            await (host.fetch() if action == "fetch" else host.execute(step))
        assert (neighbour / "rows").read_text() == "present"

        (tmp_path / str(refusal.value).partition("sudo rm ")[2]).unlink()  # an admin has moved it
        await host.fetch()
        await host.execute(host.step)
        await host.executor.close()
        assert ((neighbour / "rows").read_text(), host.read(KEPT)) == ("restored", "present")

    asyncio.run(scenario())
