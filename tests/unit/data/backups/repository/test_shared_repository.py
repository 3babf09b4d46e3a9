"""Production and a swarm that was restored from it use one real restic repository, from one host name."""

import asyncio
import time

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.backup_key import KEY_BYTES, shown
from swarm_agent.core.objects.spec.defaults import DAY
from swarm_agent.data.backups.node import backup_steps
from swarm_agent.data.backups.repository import image_snapshots, state_archive
from swarm_agent.data.backups.repository.restic import ResticRepository
from swarm_agent.data.node.processes import VolumeError
from tests.lib.cheap_repositories import create_repository
from tests.lib.local_backups import PASSWORD, LocalNode, release  # noqa: F401
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import swarmctl

pytestmark = [pytest.mark.part("restic"), pytest.mark.usefixtures("release")]

PRODUCTION = {"history": "p", "owner": BackupOwner(swarm="this", lineage="0", history="p")}
REHEARSAL = {"history": "r", "owner": BackupOwner(swarm="this", lineage="0.50-r", history="r")}


@pytest.fixture
def node(tmp_path):
    return LocalNode(tmp_path)


def test_swarms_stay_distinct_after_retention(node):
    node.policy = replace(node.policy, keep=(("last", 1),), schedule="@daily")
    saved = [node.back_up(**swarm) for swarm in (PRODUCTION, REHEARSAL) * 2]
    assert [one.id for one in node.run("forget", **REHEARSAL).deleted] == [saved[1]]
    assert [one.id for one in node.run("forget", **PRODUCTION).deleted] == [saved[0]]
    assert node.run("verify", **PRODUCTION).backups[0].id == saved[2]
    with pytest.raises(VolumeError, match=f"same time: choose {saved[2]} .* or {saved[3]} .* --backup ID"):
        node.run("fetch", owner=BackupOwner(swarm="new", lineage="0"))


def test_rehearsal_cannot_remove_the_key_of_production(node):
    node.back_up(**REHEARSAL)
    saved = node.back_up(**PRODUCTION)
    change = {"password": b"new", "former_passwords": (PASSWORD.encode(),), "remove_keys": True}
    with pytest.raises(VolumeError, match=f"no key was removed.*{saved}"):
        node.run("rekey", **change, **REHEARSAL)
    node.back_up(**REHEARSAL)
    assert node.run("rekey", **change, **PRODUCTION).removed_keys == 1


def test_images_of_another_swarms_unfinished_backup_are_kept(node):
    repository = backup_steps.open_repository(node.step, node.policy, node.folder)
    tags = {"swarm": "this", "lineage": "0", "images": "abc"}
    asyncio.run(repository.back_up(node.data, tags, lambda *_: None, kind=image_snapshots.KIND))
    for age, count in ((0, 1), (2 * DAY, 0)):
        asyncio.run(image_snapshots.delete_unused(repository, REHEARSAL["owner"], time.time_ns() + age))
        assert len(asyncio.run(image_snapshots.list_snapshots(repository, "this"))) == count


def test_state_of_a_restored_swarm_is_marked_unless_it_was_chosen(tmp_path, capsys):
    repository = ResticRepository(str(tmp_path), "_swarm", PASSWORD, {}, tmp_path / "cache")
    (tmp_path / "password").write_text(PASSWORD)
    fetch = "fetch-backup", f"--repository={tmp_path}", f"--password-file={tmp_path}/password", str(tmp_path)

    async def store(lineage):
        with state_archive.open_buffer() as buffer:
            state_archive._pack(buffer, lineage.encode(), shown(bytes(KEY_BYTES)).encode())
            tags = {"swarm": "this", "history": lineage, "lineage": lineage}
            return (await repository.back_up(buffer.fileno(), tags, lambda *_: None))[:8]

    async def is_restored_by_default(home):
        await swarmctl(
            home, capsys, "restore", f"--key-file={tmp_path}/swarm.key", f"{tmp_path}/swarm.backup"
        )
        return home.backend.host.called[-1][0].by_default

    async def scenario(home):
        home.backend.state = "inactive"
        create_repository(tmp_path / "_swarm", PASSWORD)
        production = await store("0")
        assert "note:" not in await swarmctl(home, capsys, *fetch)
        assert not await is_restored_by_default(home)
        rehearsal = await store("0.50-r")
        note = (await swarmctl(home, capsys, *fetch)).partition("\nnote: ")[2]
        assert "comes from a swarm that was itself restored" in note
        assert production in note
        assert await is_restored_by_default(home)
        (tmp_path / "swarm.backup").write_text("another backup")
        assert not await is_restored_by_default(home)
        await swarmctl(home, capsys, *fetch, f"--backup={rehearsal}")
        assert not await is_restored_by_default(home)

    play(tmp_path, scenario)
