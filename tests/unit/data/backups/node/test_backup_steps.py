"""The steps of a backup, with restic 0.14 and 0.18 and an S3 server that refuses, stalls and fails."""

import asyncio
import json
import os
import subprocess
from argparse import Namespace

import pytest
from msgspec.structs import replace

from swarm_agent.cli import backups
from swarm_agent.cli.client import Failed
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.node import backup_steps
from swarm_agent.data.backups.repository import restic
from swarm_agent.data.node.processes import VolumeError
from tests.cluster import backup_programs
from tests.lib import fake_s3
from tests.lib.cheap_repositories import create_repository, store_repository

pytestmark = pytest.mark.part("restic")


@pytest.fixture(autouse=True, params=["bookworm", "trixie"])
def release(request, monkeypatch):
    monkeypatch.setenv("PATH", str(backup_programs.require(request.param, "restic")), prepend=":")
    return request.param


class Node:
    """The storage of one stopped volume."""

    def __init__(self, root, s3):
        self.folder, self.data, self.s3 = root / "state", root / "_data", s3
        self.data.mkdir()
        (self.data / "rows").write_text("1")
        self.policy = BackupPolicy(repository=s3.location, secret="password", consistency="stop")
        self.step = VolumeStep(
            id="1",
            action="",
            volume="db",
            operation="backup",
            operation_id="1",
            cluster_id="this",
            password=b"correct horse",
            environment="\n".join(map("=".join, fake_s3.CREDENTIALS.items())).encode(),
        )

    async def locate(self, name):
        return self.data

    async def check_stopped(self, name):
        pass

    def run(self, action, **fields):
        step = replace(self.step, action=action, backup=self.policy, **fields)
        return asyncio.run(backup_steps.run(step, self, lambda *_: None))

    def list_ids(self, **fields):
        return [backup.id for backup in self.run("list-backups", **fields).backups]


@pytest.fixture
def node(tmp_path):
    with fake_s3.serve_s3() as s3:
        node = Node(tmp_path, s3)
        store_repository(s3, "db", node.step.password.decode())
        yield node


@pytest.mark.parametrize("fault", ["AccessDenied", "SlowDown", fake_s3.STALL, "NoSuchKey"])
def test_unreadable_repository_is_not_replaced(node, fault, monkeypatch):
    node.run("check")
    before = dict(node.s3.objects)
    node.s3.fault = lambda method, key: fault if key == "db/config" and method != "PUT" else None
    false_absence = fault == "NoSuchKey"
    if not false_absence:
        monkeypatch.setattr(restic, "OPEN_TIMEOUT_S", 3)
    with pytest.raises(VolumeError, match="--new-repository" if false_absence else "cannot open repository"):
        node.run("check", repository_exists=false_absence)
    assert node.s3.objects == before


def test_unmounted_directory_gets_no_repository(node, tmp_path):
    (tmp_path / "mnt").mkdir()
    node.policy = replace(node.policy, repository=str(tmp_path / "mnt"))
    with pytest.raises(VolumeError, match="Check that the storage is mounted"):
        node.run("check", repository_exists=True)
    assert not any((tmp_path / "mnt").iterdir())


def test_retention_keeps_each_history(node):
    node.policy = replace(node.policy, keep=(("last", 1),), schedule="@daily")
    node.run("check")
    saved = [
        node.run("backup", history=history, started_at=index + 1).backups[0].id
        for index, history in enumerate(("", "old", "new", "new"))
    ]
    node.run("forget", history="new")
    listed = [(one.id, one.history, one.at) for one in node.run("list-backups").backups]
    assert listed == [(saved[0], "", 1), (saved[1], "old", 2), (saved[3], "new", 4)]


def test_missing_bucket_and_interrupted_creation_are_explained(node, release, monkeypatch):
    if release == "bookworm":
        pytest.skip("not applicable: restic 0.14 creates the bucket, and ignores earlier keys")
    node.run("check")
    del node.s3.objects["db/config"]
    with pytest.raises(VolumeError, match="has keys but no config file"):
        node.run("check")
    node.s3.fault = lambda method, key: "NoSuchBucket"
    monkeypatch.setattr(restic, "OPEN_TIMEOUT_S", 10)
    with pytest.raises(VolumeError, match=r"its bucket exists; restic's last errors: .*retrying"):
        node.run("check", environment=node.step.environment.rpartition(b"\n")[0])  # it asks for the region


def test_old_restic_is_rejected(node, tmp_path, monkeypatch):
    (tmp_path / "restic").write_text("#!/bin/sh\necho restic 0.12.1 compiled with go1.18.1\n")
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(VolumeError, match=r"restic 0\.12 is too old"):
        node.run("check")


def test_new_password_is_added_and_the_old_one_removed_on_request(node):
    node.run("check")
    saved = [node.run("backup").backups[0].id]
    new = {"password": b"new\n", "former_passwords": (b"never used", b"", node.step.password)}
    assert node.list_ids(**new) == saved
    node.run("rekey", **new)
    node.run("rekey", **new)
    assert sum(key.startswith("db/keys/") for key in node.s3.objects) == 2
    assert node.list_ids(password=b"new") == node.list_ids() == saved

    assert [node.run("rekey", remove_keys=True, **new).removed_keys for _ in range(2)] == [1, 0]
    assert node.list_ids(password=b"new") == saved
    with pytest.raises(VolumeError, match=r"wrong password .* version of secret password"):
        node.list_ids()


def test_old_key_stays_if_the_new_one_cannot_be_stored(node):
    node.run("check")
    node.s3.fault = lambda method, key: "AccessDenied" if method == "PUT" and "/keys/" in key else None
    node.policy = replace(node.policy, timeout=10 * SECOND)
    with pytest.raises(VolumeError):
        node.run("rekey", password=b"new", former_passwords=(node.step.password,), remove_keys=True)
    assert node.list_ids() == []


def test_damaged_repository_is_reported_and_not_pruned(node):
    node.policy = replace(node.policy, keep=(("last", 1),))
    node.run("check")
    node.run("backup")
    assert node.run("forget", check_number=53).check_number == 53
    node.run("backup")
    packs = [key for key in node.s3.objects if key.startswith("db/data/")]
    del node.s3.objects[min(packs, key=lambda key: len(node.s3.objects[key]))]
    with pytest.raises(VolumeError, match=r"the backup was stored, .* is damaged: "):
        node.run("forget", check_number=54)
    assert len(node.list_ids()) == 2


@pytest.mark.parametrize("fault", [fake_s3.STALL, "SlowDown"])
def test_unresponsive_target_ends_a_stop_backup(node, fault, monkeypatch):
    node.run("check")
    (node.data / "rows").write_bytes(os.urandom(1_000_000))
    node.s3.fault = lambda method, key: fault if key.startswith("db/data/") else None
    monkeypatch.setattr(restic, "STALL_TIMEOUT_S", 4)
    with pytest.raises(VolumeError, match="has accepted no data for 4 s"):
        node.run("backup")
    assert node.list_ids() == []


@pytest.fixture
def small_disk(tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", disk], check=True)
    yield disk
    subprocess.run(["umount", "--lazy", disk], check=True)


def test_full_storage_is_named_and_keeps_the_earlier_backup(node, small_disk):
    node.policy = replace(node.policy, repository=str(small_disk), keep=(("last", 1),))
    create_repository(small_disk / "db", node.step.password.decode())
    node.run("check")
    earlier = node.run("backup").backups[0].id
    (node.data / "rows").write_bytes(os.urandom(3_000_000))
    with pytest.raises(VolumeError, match="no space left on device"):
        node.run("backup")
    with pytest.raises(OSError, match="No space"):
        (small_disk / "filler").write_bytes(bytes(2_000_000))
    with pytest.raises(VolumeError, match="no space left on device"):  # not even for a lock
        node.run("backup")
    assert node.list_ids() == [earlier]
    repository = restic.ResticRepository(str(small_disk), "db", "correct horse", {}, node.folder / "cache")
    (restored := node.folder / "restored").mkdir()
    asyncio.run(repository.restore(earlier, restored))
    assert (restored / "rows").read_text() == "1"

    subprocess.run(["mount", "-o", "remount,size=10m", small_disk], check=True)
    assert [earlier, node.run("backup").backups[0].id] == node.list_ids()


def test_slow_upload_is_no_stall(node, monkeypatch):
    node.run("check")
    (node.data / "rows").write_bytes(os.urandom(15_000_000))
    node.s3.rate = 1_000_000
    monkeypatch.setattr(restic, "STALL_TIMEOUT_S", 8)
    assert node.run("backup").backups


def test_state_is_fetched_with_its_password_alone(node, tmp_path):
    keys = []

    async def respond(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        if head.startswith(b"GET /swarm-agent/images "):
            body = b"[]"
        else:
            assert head.startswith(b"POST /swarm-agent/backup ")
            keys.append(json.loads(await reader.readuntil(b"}"))["Key"])
            body = b"archive %d" % len(keys)
        writer.write(
            b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
        )
        writer.close()

    async def back_up(swarm):
        policy = replace(node.policy, keep=(("last", 1),))
        step = replace(node.step, action="back-up-state", backup_of="_swarm", backup=policy, cluster_id=swarm)
        async with await asyncio.start_unix_server(respond, tmp_path / "api"):
            report = await backup_steps.run(step, node, lambda *_: None, str(tmp_path / "api"))
        assert not report.error
        return report.backups[0].id

    def fetch(backup):
        (tmp_path / "password").write_bytes(node.step.password)
        (tmp_path / "env").write_bytes(node.step.environment)
        files = {"password_file": tmp_path / "password", "env_file": tmp_path / "env", "directory": tmp_path}
        backups.fetch("", Namespace(repository=node.s3.location, backup=backup, **files))
        return (tmp_path / "swarm.backup").read_text(), (tmp_path / "swarm.key").read_text().strip()

    first = asyncio.run(back_up("lost"))  # it creates the repository
    assert fetch("latest") == ("archive 1", keys[0])
    asyncio.run(back_up("created-by-mistake"))
    with pytest.raises(Failed, match=f"several swarms: choose {first} of swarm lost"):
        fetch("latest")
    assert fetch(first) == ("archive 1", keys[0])
