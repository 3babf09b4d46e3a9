"""Verification and repair with restic 0.14 and 0.18, on damaged directories and a failing S3 server."""

import asyncio
import contextlib
import json
import os
import shutil
import subprocess

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.data.backups.node import verification
from swarm_agent.data.backups.repository.restic import RepositoryDamaged
from swarm_agent.data.node.processes import VolumeError
from tests.lib import fake_s3
from tests.lib.cheap_repositories import create_repository
from tests.unit.data.backups.node import test_backup_steps

pytestmark = pytest.mark.part("restic")
node, release = test_backup_steps.node, test_backup_steps.release


class DirectoryNode(test_backup_steps.Node):
    """Its repository is a directory. The first backup has the files a and b, in that order in one pack."""

    def __init__(self, root, s3):
        super().__init__(root, s3)
        self.root, self.repository = root, root / "target/db"
        create_repository(self.repository, self.step.password.decode())
        self.policy = replace(self.policy, repository=str(self.repository.parent))
        self.run("check")
        (self.data / "rows").unlink()
        contents = [os.urandom(100_000), os.urandom(100_000)]
        for index, content in enumerate(contents):
            (self.data / str(index)).write_bytes(content)
        self.first = self.back_up()
        index = json.loads(self.restic("cat", "index", self.find("index").name))
        packs = {pack["blobs"][0]["type"]: pack for pack in index["packs"]}
        self.packs = {kind: self.find(f"data/{pack['id'][:2]}", pack["id"]) for kind, pack in packs.items()}
        leading = self.restic("cat", "blob", min(packs["data"]["blobs"], key=lambda b: b["offset"])["id"])
        self.a, self.b = (self.data / name for name in ("01" if leading == contents[0] else "10"))

    def find(self, folder, prefix=""):
        return next((self.repository / folder).glob(f"{prefix}*"))

    def restic(self, *argv):
        environment = {"PATH": os.environ["PATH"], "RESTIC_PASSWORD": self.step.password.decode()}
        argv = ["restic", "--no-cache", "--quiet", "--repo", self.repository, *argv]
        return subprocess.run(argv, env=environment, check=True, stdout=subprocess.PIPE).stdout

    def back_up(self):
        return self.run("backup").backups[0].id

    @contextlib.asynccontextmanager
    async def stage(self, step, empty):
        shutil.rmtree(self.root / "staged", ignore_errors=True)
        (self.root / "staged").mkdir()
        yield self.root / "staged"

    def restore(self, backup):
        shutil.rmtree(self.folder)  # as on a new host
        self.run("fetch", backup_id=backup)
        return read_files(self.root / "staged")

    def recover(self):
        """The steps of the backup after damage. Returns the report of its verification."""
        self.run("repair")
        return self.run("verify", backup_id=self.back_up(), after_damage=True)


@pytest.fixture
def local(tmp_path):
    with fake_s3.serve_s3() as s3:
        return DirectoryNode(tmp_path, s3)


def read_files(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def overwrite(path, offset):
    with path.open("r+b") as file:
        file.seek(offset, os.SEEK_SET if offset >= 0 else os.SEEK_END)
        file.write(b"XXXX")


DAMAGE = {
    "changed": lambda node: overwrite(node.packs["data"], 150_000),
    "truncated": lambda node: os.truncate(node.packs["data"], 150_000),
    "missing": lambda node: node.packs["data"].unlink(),
    "directory": lambda node: overwrite(node.packs["tree"], 20),
    "index": lambda node: overwrite(node.find("index"), 100),
    "no-index": lambda node: node.find("index").unlink(),
}


@pytest.mark.parametrize("kind", DAMAGE)
def test_backup_after_damage_stores_the_data_again(local, kind):
    DAMAGE[kind](local)
    with pytest.raises(RepositoryDamaged):
        local.run("verify")
    report = local.recover()
    assert local.restore(report.backups[0].id) == read_files(local.data)
    assert report.damaged_backups == (), "the same data completes the earlier backup"
    local.run("forget", after_damage=True)
    local.restic("check", "--read-data")


@pytest.mark.parametrize("kind", ["changed", "truncated"])
def test_repair_keeps_the_intact_blobs_of_a_damaged_pack(local, kind):
    local.b.unlink()
    intact, files = local.back_up(), read_files(local.data)
    local.a.write_text("neither file is stored again")
    DAMAGE[kind](local)
    assert local.recover().damaged_backups == (local.first,)
    assert local.restore(intact) == files

    # a second repair, and retention beside the damaged backup
    known = {"damaged_backups": (local.first,)}
    assert local.recover().damaged_backups == (local.first,)
    assert local.run("verify", check_number=1, **known).check_number == 0
    assert local.run("forget", **known).damaged_backups == (local.first,)
    local.restic("forget", local.first)
    assert local.run("forget", **known).damaged_backups == ()
    local.restic("check", "--read-data")
    assert local.restore(intact) == files


def test_repair_keeps_a_pack_whose_header_alone_is_damaged(local):
    overwrite(local.packs["data"], -30)
    local.run("repair")
    assert local.restore(local.first) == read_files(local.data)


def test_restore_names_the_damage_and_the_earlier_backups(local):
    before = set(local.repository.glob("data/*/*"))
    local.a.write_bytes(os.urandom(100_000))
    local.back_up()
    overwrite(max(set(local.repository.glob("data/*/*")) - before, key=lambda p: p.stat().st_size), 100)
    with pytest.raises(RepositoryDamaged, match=f"is damaged: .*--backup: {local.first} of 2"):
        local.restore("latest")
    assert local.run("verify", backup_id=local.first).backups[0].id == local.first


def test_corrupt_snapshot_file_is_not_skipped_in_silence(local):
    latest = local.back_up()
    overwrite(local.find("snapshots", latest), 100)
    with pytest.raises(RepositoryDamaged, match=f"backup {latest} is corrupt.*--backup: {local.first}"):
        local.restore("latest")
    assert latest in local.run("list-backups").damage
    report = local.recover()
    assert report.damaged_backups == (latest,)
    local.policy = replace(local.policy, keep=(("last", 1),), schedule="@daily")
    assert [one.id for one in local.run("forget", damaged_backups=(latest,)).deleted] == [local.first]
    assert local.run("verify", damaged_backups=(latest,)).backups == report.backups


def test_check_finds_damage_outside_the_newest_backup(local):
    local.a.unlink()
    local.b.unlink()
    latest = local.back_up()
    overwrite(local.packs["data"], 100)
    part = int(local.packs["data"].name[:2], 16) % 52 + 1
    assert local.run("verify", check_number=part + 1).check_number == part + 1
    with pytest.raises(RepositoryDamaged, match=f"backup {latest} is intact, but"):
        local.run("verify", check_number=part)


@pytest.mark.parametrize("fault", [fake_s3.STALL, "AccessDenied"])
def test_failing_storage_is_no_damage(node, fault, monkeypatch):
    node.run("check")
    node.run("backup")
    before = dict(node.s3.objects)
    node.s3.fault = lambda method, key: fault if method == "GET" and key.startswith("db/data/") else None
    monkeypatch.setattr(verification, "STALL_TIMEOUT_S", 3)
    for action in ("verify", "repair"):
        with pytest.raises(VolumeError) as caught:
            node.run(action)
        assert not isinstance(caught.value, RepositoryDamaged)
    node.s3.fault = lambda method, key: None
    monkeypatch.setattr(verification, "STALL_TIMEOUT_S", 600)
    node.policy = replace(node.policy, timeout=SECOND // 1000)  # it does not apply
    assert node.run("verify").backups
    assert {k: v for k, v in node.s3.objects.items() if "/data/" in k}.items() <= before.items()


def test_copy_that_succeeds_without_a_result_proves_nothing(tmp_path, monkeypatch):
    (tmp_path / "restic").write_text("#!/bin/sh\nexit 0\n")
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    repository = verification.ResticRepository(str(tmp_path), "db", "secret", {}, tmp_path)
    with pytest.raises(VolumeError, match="was not read to its end"):
        asyncio.run(verification.read_backup(repository, "0123abcd"))


def test_verification_finds_data_that_the_index_lacks(local):
    local.packs["data"].unlink()
    local.restic("rebuild-index")
    with pytest.raises(RepositoryDamaged):
        local.run("verify")


def test_cache_hides_no_damage(local):
    local.run("verify")
    overwrite(local.find("snapshots"), 100)
    with pytest.raises(RepositoryDamaged, match=f"backup {local.first} is corrupt"):
        local.run("verify")


def test_retention_that_meets_damage_reports_it(local):
    local.policy = replace(local.policy, keep=(("last", 1),), schedule="@daily")
    local.back_up()
    local.packs["data"].unlink()
    with pytest.raises(RepositoryDamaged, match="old ones were not deleted"):
        local.run("forget")
