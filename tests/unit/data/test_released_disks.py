"""Pools, journals, project folders and backup repositories that the releases have left on a node's disks."""

import asyncio
import functools
from unittest import mock

import pytest

from devtools.released import DISK_FIXTURES, RECORDED
from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.spec.project_files import REPLACED, ArchiveEntry
from swarm_agent.data.backups.repository import retention
from swarm_agent.data.backups.repository.restic import ResticRepository
from swarm_agent.data.backups.restore.restores import match_backups
from swarm_agent.data.node.project_files.seeded_folders import VolumeSeed, seed_folder
from swarm_agent.data.node.volume_support import find_newest_snapshot, list_snapshot_numbers
from tests.fixtures.disks.node import PASSWORD, open_node, write_tree
from tests.lib.local_backups import release as restic_release  # noqa: F401 - a fixture
from tests.lib.released_state import load_fixture

OWNER = BackupOwner(swarm="this", lineage="0", history="history")
NEW_DATA = {"operation": "restore", "existing": "keep"}
with_volumes = pytest.mark.parametrize("commit", [one for one, level in RECORDED.items() if level >= 5])


@pytest.fixture
def node(tmp_path, commit):
    write_tree(tmp_path, load_fixture(commit, DISK_FIXTURES)["tree"])
    with open_node(tmp_path) as opened:
        yield opened


def in_event_loop(test):
    return functools.wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def read_rows(node, name):
    return (node.locate(name) / "rows").read_text()


@with_volumes
@in_event_loop
async def test_owner_and_standby_have_their_complete_snapshots(node):
    await node.executor.prepare_start("owned")
    assert read_rows(node, "owned") == "new"
    assert node.inspect_volume("owned")["Labels"]["owner"] == "shop"
    assert find_newest_snapshot(node.root / "pool/volumes/owned") == 2
    assert (await node.execute("survey", "owned")).snapshots == ()

    assert list_snapshot_numbers(node.root / "pool/volumes/standby") == (2,)
    assert (await node.execute("survey", "standby")).snapshots == (2,)
    await node.execute("activate", "standby", operation="failover", replicated=True, snapshot=2)
    assert read_rows(node, "standby") == "old"


@with_volumes
@in_event_loop
async def test_unfinished_restores_end_with_the_new_data_and_keep_the_old(node):
    for kind, replicated in (("plain", False), ("pooled", True)):
        name = f"staged-{kind}"
        await node.execute("activate", name, **NEW_DATA, replicated=replicated, keep_as=f"{name}.kept")
        await node.executor.prepare_start(f"interrupted-{kind}")
        for name in (f"staged-{kind}", f"interrupted-{kind}"):
            assert (read_rows(node, name), read_rows(node, f"{name}.kept")) == ("new", "old")


@pytest.mark.parametrize("commit", [one for one, level in RECORDED.items() if level >= 11])
def test_project_folder_keeps_what_the_service_has_written(tmp_path, commit):
    write_tree(tmp_path, load_fixture(commit, DISK_FIXTURES)["tree"])
    folder, texts = tmp_path / "folder", {"changed": "3", "replaced": "2", "edited": "1"}
    files = (ArchiveEntry(name, "file", 0o644, text.encode()) for name, text in texts.items())
    seed_folder(folder, VolumeSeed("folder", [ArchiveEntry("", "folder", 0o755), *files], (), "3"))
    texts |= {name: f"{name} by the service" for name in ("edited", "added")}
    assert {name: (folder / name).read_text() for name in texts} == texts
    assert b"replaced by the service" in {path.read_bytes() for path in (folder / REPLACED).iterdir()}


async def open_listing(tmp_path, commit, name):
    repository = ResticRepository(str(tmp_path), name, PASSWORD, {}, tmp_path)
    repository._query = mock.AsyncMock(return_value=load_fixture(commit, DISK_FIXTURES)["listings"][name])
    return repository, await repository.list_snapshots()


@with_volumes
@in_event_loop
async def test_restores_choose_the_latest_backup_and_its_partner(tmp_path, commit):
    repository, (files, dump) = await open_listing(tmp_path, commit, "db")
    _, (partner,) = await open_listing(tmp_path, commit, "wal")
    assert [one.tags["consistency"] for one in (files, dump)] == ["stop", "dump"]
    assert await repository.find_snapshot("latest", OWNER) == dump
    listings = {"db": [files.describe(), dump.describe()], "wal": [partner.describe()]}
    assert match_backups("db", "latest", listings, OWNER) == {"db": files.id[:8], "wal": partner.id[:8]}


@with_volumes
@in_event_loop
async def test_retention_deletes_only_scheduled_backups_of_the_present_history(node, commit):
    repository, (files, _) = await open_listing(node.root, commit, "db")
    repository.forget = mock.AsyncMock()

    async def list_deleted(history, schedule):
        policy = node.describe_backups(keep=(("last", 1),), schedule=schedule)
        step = node.describe_step("forget", "db", backup=policy, history=history)
        return [one.id for one in await retention.delete_expired(repository, step)]

    assert await list_deleted("history", "@daily") == ([files.id[:8]] if RECORDED[commit] >= 6 else [])
    assert await list_deleted("history", "") == []
    assert await list_deleted("another", "@daily") == []


@pytest.mark.part("restic")
@pytest.mark.usefixtures("restic_release")
@with_volumes
@in_event_loop
async def test_files_and_dumps_are_restored(node):
    async def restore(backup_id):
        fields = {"operation": "restore", "operation_id": backup_id, "existing": "replace"}
        source = {"backup": node.describe_backups(), "backup_id": backup_id, "owner": OWNER, "image": "image"}
        await node.execute("fetch", "db", **fields, **source)
        await node.execute("activate", "db", **fields)
        return read_rows(node, "db")

    node.storage.images = mock.Mock(ensure=mock.AsyncMock(return_value="image"))
    listed = await node.execute("list-backups", "db", backup=node.describe_backups())
    assert [await restore(listed.backups[0].id), await restore("latest")] == ["files", "dump"]
