"""Production and a swarm that was restored from it use one real restic repository, from one host name."""

import asyncio
import time

import pytest
from msgspec.structs import replace

from swarm_agent.objects.backup_choice import BackupOwner
from swarm_agent.objects.spec.defaults import DAY
from swarm_agent.volumes import backup_steps, image_snapshots
from swarm_agent.volumes.processes import VolumeError
from tests.lib.local_backups import PASSWORD, LocalNode, release  # noqa: F401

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
