"""``swarmctl`` and the module swarm_backup store the state in its target. The tests act as the leader."""

import asyncio
import contextlib

import pytest

from swarm_agent import cli
from swarm_agent.core.objects.errors import NotFound
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.data.backups.api import backup
from swarm_agent.data.backups.control import state_backups
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play, replace
from tests.unit.core.api.test_swarmctl_calls import swarmctl
from tests.unit.data.backups.api.test_backup_targets import OFFSITE, build_user
from tests.unit.data.backups.api.test_volume_backups import add_node, deploy
from tests.unit.diagnostics.dashboard.test_dashboard_content import read

STORED = VolumeReport(id="", backups=(VolumeBackup(id="5cbcea09", size=7),))


async def declare(home, capsys):
    modules = Modules(home, capsys)
    await modules.run("swarm_secret", name="restic", data="one")
    await modules.run("swarm_secret", name="state", data="two")
    await modules.run("swarm_settings", backup_targets={"offsite": OFFSITE | {"state_secret": "state"}})
    return modules


def record(home, report):
    store, policy = home.backend.store, state_backups.resolve_policy(home.backend.store)
    status = state_backups.load_status(store, policy)
    step = state_backups.build_step(policy, status, "1", home.backend.now())
    status = state_backups.record_attempt(status, step, report, store.index, "")
    home.backend.put(replace(store.cluster, state_backup=status))


@contextlib.asynccontextmanager
async def answer_request(home, report):
    async def answer():
        while not (
            (status := home.backend.store.cluster.state_backup) and state_backups.is_requested(status)
        ):
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.05)
        record(home, report)

    task = asyncio.create_task(answer())
    yield
    assert task.done()


async def fail(home, capsys, *words, code=2):
    def run():
        with pytest.raises(SystemExit, match=str(code)):
            cli.main(["--socket", home.path, *words])

    await asyncio.to_thread(run)
    return capsys.readouterr().err


def test_backup_succeeds_only_with_a_complete_new_backup(tmp_path, capsys):
    async def scenario(home):
        assert "no backup target has the setting state_secret" in await fail(home, capsys, "backup")
        assert "both FILE and --key-file" in await fail(home, capsys, "backup", str(tmp_path / "file"))
        await declare(home, capsys)
        assert "swarm state: not backed up yet" in await swarmctl(home, capsys, "volume", "ls")
        record(home, STORED)
        async with answer_request(home, replace(STORED, error="an image is missing")):
            error = await fail(home, capsys, "backup")
            assert "is stored as 5cbcea09, but with an error: an image is missing" in error
        async with answer_request(home, STORED):
            assert "as 5cbcea09 in s3:s3.example.com/b/_swarm" in await swarmctl(home, capsys, "backup")
        assert " ago, not verified" in await swarmctl(home, capsys, "volume", "ls")
        assert "The swarm's state: backed up " in await read(home, "volumes")

    play(tmp_path, scenario)


def test_module_needs_a_target_for_the_state(tmp_path, capsys):
    async def scenario(home):
        assert (await Modules(home, capsys).run("swarm_backup"))["changed"] is False
        modules = await declare(home, capsys)
        assert (await modules.run("swarm_backup", check=True))["changed"]
        assert home.backend.store.cluster.state_backup is None

    play(tmp_path, scenario)


def test_module_only_warns_if_the_release_has_no_route_for_it(tmp_path, capsys, monkeypatch):
    def lack_route(*_):
        raise NotFound("page not found")

    async def scenario(home):
        modules = await declare(home, capsys)
        monkeypatch.setattr(backup, "show_state_backup", lack_route)
        result = await modules.run("swarm_backup")
        assert not result["changed"]
        assert "only on schedule" in str(result["warnings"])

    play(tmp_path, scenario)


def test_removal_of_old_keys_first_backs_up_the_state(tmp_path, capsys):
    async def scenario(home):
        await declare(home, capsys)
        owner = add_node(home, "host2", "shop_data")
        home.backend.put(ManagedVolume(id="shop_data", owner=owner))
        assert await deploy(home, build_user()) == ""
        words = ("volume", "rekey", "shop_data", "--remove-old", "--detach")
        async with answer_request(home, VolumeReport(id="", error="no space left")):
            assert "old keys are still needed" in await fail(home, capsys, *words)
        assert home.backend.store.volumes.get("shop_data").operation is None
        async with answer_request(home, STORED):
            await swarmctl(home, capsys, *words)
        assert home.backend.store.volumes.get("shop_data").operation.forced

    play(tmp_path, scenario)
