"""What ``swarmctl volume`` reports of its own operation. The tests act as the leader and the node."""

import asyncio
import contextlib
from pathlib import Path

import pytest

from swarm_agent.core.objects.stored.volume_records import (
    KeptCopy,
    ManagedVolume,
    VolumeBackup,
    VolumeOperation,
)
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.data.engine import operations
from swarm_agent.data.kinds import table
from swarm_agent.shared.client.volumes import PATH, VolumeOperations
from tests.unit.core.api.backend_double import play, replace
from tests.unit.core.api.test_swarmctl_calls import swarmctl
from tests.unit.data.backups.api.test_state_backup_commands import fail
from tests.unit.data.backups.api.test_volume_backups import add_node, build_service, deploy


async def prepare(home, *names, **fields):
    owner = add_node(home, "host2", *(f"shop_{name}" for name in names))
    home.backend.put(
        replace(home.backend.store.nodes.get(owner), feature_level=home.backend.store.feature_level)
    )
    home.backend.put(*(ManagedVolume(id=f"shop_{name}", owner=owner, **fields) for name in names))
    assert await deploy(home, build_service(names)) == ""
    return owner


@contextlib.asynccontextmanager
async def end_operation(home, change):
    """Finish the next operation on each of its volumes, with the record that ``change`` returns."""

    async def end():
        while not (busy := [v for v in home.backend.store.volumes.all() if v.operation]):
            await asyncio.sleep(0.01)
        changed = map(change, busy)
        home.backend.put(*(operations.store_result(v, v.operation, home.backend.now()) for v in changed))

    task = asyncio.create_task(end())
    yield
    assert task.done()
    await task


def store_backup(volume, **fields):
    backup = VolumeBackup(id="5cbcea09", at=volume.operation.started_at, size=7)
    return operations.update(replace(volume, last_backup=backup), replace(volume.operation, **fields))


@pytest.mark.parametrize(("count", "line"), [(2, "removed 2 keys of"), (0, "removed no key")])
def test_rekey_prints_how_many_keys_it_removed(tmp_path, capsys, count, line):
    async def scenario(home):
        def report(volume):
            id_ = operations.make_step_id(volume, volume.operation)
            done = VolumeReport(id=id_, done=True, removed_keys=count)
            return table.apply_report(home.backend.store, volume, volume.owner, done)

        await prepare(home, "data")
        async with end_operation(home, report):
            output = await swarmctl(home, capsys, "volume", "rekey", "shop_data", "--remove-old")
        assert line in output.splitlines()[-1]

    play(tmp_path, scenario)


def test_backup_names_omitted_data_and_needs_no_request_after_its_end(tmp_path, capsys, monkeypatch):
    follow = VolumeOperations.follow

    async def scenario(home):
        def follow_and_lose_the_agent(*arguments):
            finished = follow(*arguments)
            Path(home.path).unlink()
            return finished

        monkeypatch.setattr(VolumeOperations, "follow", follow_and_lose_the_agent)
        await prepare(home, "data")
        async with end_operation(home, lambda volume: store_backup(volume, omitted=("/data/db",))):
            output = await swarmctl(home, capsys, "volume", "backup", "shop_data")
        assert "left out the data in /data/db" in output
        assert ("complete" in output, output.splitlines()[-1]) == (False, "stored as 5cbcea09 (7 B)")

    play(tmp_path, scenario)


def test_backup_fails_with_any_of_its_volumes_and_names_what_it_stored(tmp_path, capsys):
    async def scenario(home):
        await prepare(home, "data", "logs")
        errors = {"shop_data": "", "shop_logs": "forget on host2: locked"}
        async with end_operation(home, lambda volume: store_backup(volume, error=errors[volume.id])):
            error = await fail(home, capsys, "volume", "backup", "shop_data")
        assert "backup failed: forget on host2: locked" in error
        assert "shop_logs was stored before that, as 5cbcea09" in error

    play(tmp_path, scenario)


def test_prune_names_the_copies_that_it_keeps(tmp_path, capsys):
    async def scenario(home):
        other = add_node(home, "host3", "shop_data", "shop_data.kept-1")
        moved = KeptCopy(node_id=other, name="shop_data", reason="moved")
        diverged = KeptCopy(node_id=other, name="shop_data.kept-1", reason="diverged")
        await prepare(home, "data", copies=(moved, diverged))
        async with end_operation(home, lambda volume: replace(volume, copies=(diverged,))):
            output = await swarmctl(home, capsys, "volume", "prune", "shop_data")
        lines = output.splitlines()
        assert lines[0] == "to delete: shop_data on host3 (moved)"
        assert lines[-1] == "still kept: shop_data.kept-1 on host3 (diverged)"

    play(tmp_path, scenario)


def test_forced_prune_lists_every_copy_and_asks_on_a_terminal(tmp_path, capsys, monkeypatch):
    async def scenario(home):
        other = add_node(home, "host3", "shop_data", "shop_data.kept-1")
        copies = tuple(
            KeptCopy(node_id=other, name=name, reason="diverged", at=10**18)
            for name in ("shop_data", "shop_data.kept-1")
        )
        await prepare(home, "data", copies=copies)
        command = ("volume", "prune", "shop_data", "--node", "host3", "--force")
        assert (await swarmctl(home, capsys, *command, "--dry-run")).splitlines()[:2] == [
            f"to delete: {copy.name} on host3 (diverged, kept since 2001-09-09T01:46:40Z)" for copy in copies
        ]
        monkeypatch.setattr("sys.stdin.isatty", lambda: True)
        monkeypatch.setattr("sys.stderr.isatty", lambda: True)
        monkeypatch.setattr("builtins.input", lambda _: "n")
        assert "nothing was deleted" in await fail(home, capsys, *command)
        assert home.backend.store.volumes.get("shop_data").operation is None

    play(tmp_path, scenario)


@pytest.mark.parametrize("verb", ["backup", "backups", "files", "verify"])
def test_mistyped_volume_gets_a_suggestion(tmp_path, capsys, verb):
    async def scenario(home):
        await prepare(home, "data")
        for name in ("shop_dta", "data"):
            assert "did you mean shop_data?" in await fail(home, capsys, "volume", verb, name)
        assert "see swarmctl volume ls" in await fail(home, capsys, "volume", verb, "unrelated")

    play(tmp_path, scenario)


@pytest.mark.parametrize(
    "command", ["restore", "restore --copy=old", "rm", "prune", "failover", "accept", "use host2"]
)
def test_mistyped_volume_gets_no_suggestion_that_could_cost_its_data(tmp_path, capsys, command):
    async def scenario(home):
        await prepare(home, "data")
        verb, *rest = command.split()
        error = await fail(home, capsys, "volume", verb, "shop_data2", *rest)
        assert "see swarmctl volume ls" in error

    play(tmp_path, scenario)


def test_drained_node_is_not_empty_while_its_volume_moves(tmp_path, capsys):
    async def scenario(home):
        source, target = add_node(home, "host2", "data"), add_node(home, "host3")
        node = home.backend.store.nodes.get(source)
        home.backend.put(replace(node, spec=replace(node.spec, availability="drain")))
        move = VolumeOperation(id="1", kind="move", target=target, steps=("sync",))
        home.backend.put(ManagedVolume(id="data", owner=source, operations=(move,)))
        with pytest.raises(SystemExit, match="4"):
            await swarmctl(home, capsys, "drain", "host2", "--wait", "--timeout=0")
        assert "volume data  is moving" in capsys.readouterr().out
        home.backend.put(replace(home.backend.store.volumes.get("data"), owner=target, operations=()))
        assert (await swarmctl(home, capsys, "drain", "host2", "--wait")).endswith("host2 is empty\n")

    play(tmp_path, scenario)


def test_backup_on_request_follows_an_automatic_backup(tmp_path, capsys, monkeypatch):
    follow, followed = VolumeOperations.follow, []

    async def scenario(home):
        def finish():
            volume = store_backup(home.backend.store.volumes.get("shop_data"))
            home.backend.put(operations.store_result(volume, volume.operation, home.backend.now()))

        def finish_and_follow(own, id_):
            followed.append(id_)
            loop.call_soon_threadsafe(finish)
            return follow(own, id_)

        loop = asyncio.get_running_loop()
        monkeypatch.setattr(VolumeOperations, "follow", finish_and_follow)
        await prepare(home, "data")
        await swarmctl(home, capsys, "volume", "backup", "--detach", "shop_data")
        volume = home.backend.store.volumes.get("shop_data")
        home.backend.put(operations.update(volume, replace(volume.operation, automatic=True)))

        _, refusal = await home.ask("POST", f"{PATH}/shop_data/backup", {})
        assert refusal["cause"] == "backup_running"
        assert "backup complete" in await swarmctl(home, capsys, "volume", "backup", "shop_data")
        assert len(set(followed)) == 2

    play(tmp_path, scenario)
