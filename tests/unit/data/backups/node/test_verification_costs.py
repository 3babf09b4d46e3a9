"""The requests, traffic and disk space that a verification needs, with restic 0.14 and 0.18."""

import asyncio
import contextlib
import os
import shutil

import pytest

from swarm_agent.data.backups.node import verification
from swarm_agent.data.node import files
from swarm_agent.data.node.processes import VolumeError
from tests.unit.data.backups.node import test_backup_steps

pytestmark = pytest.mark.part("restic")
node, release = test_backup_steps.node, test_backup_steps.release


def record_requests(node, action, **fields):
    requests = []
    node.s3.fault = lambda method, key: requests.append((method, key))
    node.run(action, **fields)
    return requests


def list_packs(node):
    return {key for key in node.s3.objects if key.startswith("db/data/")}


def list_remains(node):
    return list(node.folder.glob("_cache/verify-*/*"))


def test_verification_makes_at_most_three_times_the_requests_of_a_restore(node, tmp_path):
    @contextlib.asynccontextmanager
    async def stage(step, empty):
        (tmp_path / "staged").mkdir()
        yield tmp_path / "staged"

    for number in range(3000):
        folder = node.data / str(number // 10)
        folder.mkdir(exist_ok=True)
        (folder / str(number)).write_bytes(os.urandom(4096))
    node.stage = stage
    node.run("check")
    node.run("backup")
    restore = record_requests(node, "fetch")
    for check_number in (0, 1):
        requests = record_requests(node, "verify", check_number=check_number)
        assert len(requests) <= 3 * len(restore)
        assert list_packs(node) <= {key for method, key in requests if method == "GET"}
        assert {method for method, _ in requests} <= {"GET", "HEAD"}
    assert list_remains(node) == []


def test_verification_downloads_no_data_of_other_backups(node):
    node.run("check")
    node.run("backup")
    others = list_packs(node)
    (node.data / "rows").write_text("2")
    node.run("backup")
    assert others.isdisjoint(key for _, key in record_requests(node, "verify", read_only=True))


def test_downloaded_data_is_deleted_during_the_verification(node, monkeypatch):
    def list_stored():
        return list(node.folder.glob(f"_cache/verify-*/scratch/copy/data/*/{'?' * 64}"))

    def hold_last_pack(method, key):
        if key in unread:
            unread.remove(key)
            while not unread and not discarded and not node.s3.closing.wait(0.05):
                pass

    async def discard_packs(copy):
        stored = list_stored()
        await discard(copy)
        if not any(copy.glob("snapshots/*")):
            discarded.extend(pack for pack in stored if not pack.exists())

    (node.data / "rows").write_bytes(os.urandom(100 * files.MIB))
    node.run("check")
    node.run("backup")
    unread, discarded, discard = list_packs(node), [], verification._discard_packs
    node.s3.fault = hold_last_pack
    monkeypatch.setattr(verification, "_discard_packs", discard_packs)
    monkeypatch.setattr(verification, "STALL_TIMEOUT_S", 60)
    assert node.run("verify").backups
    assert discarded


def test_pack_is_not_deleted_before_restic_has_finished_it(tmp_path):
    (tmp_path / "data/aa").mkdir(parents=True)
    modes = {"a" * 64: 0o400, "b" * 64: 0o600, "c" * 64 + "-tmp-1": 0o600}
    for name, mode in modes.items():
        (tmp_path / "data/aa" / name).touch(mode)
    asyncio.run(verification._discard_packs(tmp_path))
    assert sorted(path.name for path in tmp_path.glob("data/aa/*")) == list(modes)[1:]


def test_verification_is_refused_on_a_full_disk(node, monkeypatch):
    node.run("check")
    node.run("backup")
    usage = shutil.disk_usage(node.folder)._replace(free=files.MIB)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage)
    with pytest.raises(VolumeError, match="not enough space"):
        node.run("verify")
    assert list_remains(node) == []
