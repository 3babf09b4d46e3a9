"""The driver against the restic of Debian 12 and 13, with local directories and a local REST server."""

import asyncio
import contextlib
import functools
import os
import shutil
import socket
import subprocess

import pytest

from devtools.hosts.shell import wait_for
from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.data.backups.repository import restic
from swarm_agent.data.node.processes import VolumeError
from tests.cluster import backup_programs
from tests.lib.cheap_repositories import create_repository

pytestmark = pytest.mark.part("restic")
PASSWORD = "correct horse"


@pytest.fixture(autouse=True, params=["bookworm", "trixie"])
def _release(request, monkeypatch):
    monkeypatch.setenv("PATH", str(backup_programs.require(request.param, "restic")), prepend=":")


@pytest.fixture
def connect(tmp_path):
    def build(base=tmp_path, password=PASSWORD, **variables):
        return restic.ResticRepository(str(base), "db", password, variables, tmp_path / "cache")

    return build


@pytest.fixture
def repository(connect, tmp_path):
    create_repository(tmp_path / "db", PASSWORD)
    return connect()


@pytest.fixture
def source(tmp_path):
    (tmp_path / "_data").mkdir()
    return tmp_path / "_data"


def run_in_loop(test):
    return functools.wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def ignore(*_):
    pass


def describe(root):
    found = {}
    for path in (root, *root.rglob("*")):
        status = path.lstat()
        content = path.readlink() if path.is_symlink() else path.is_file() and path.read_bytes()
        xattrs = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
        fields = (status.st_uid, status.st_gid, status.st_mode, status.st_nlink, status.st_mtime_ns)
        found[path.relative_to(root)] = (*fields, content, xattrs)
    return found


@run_in_loop
async def test_restore_preserves_files_and_the_root(repository, source, tmp_path):
    (source / "_data").mkdir()
    (source / "_data/file").write_text("rows")
    (source / "hard").hardlink_to(source / "_data/file")
    (source / "soft").symlink_to("missing")
    os.mkfifo(source / "fifo")
    for path in (source, source / "hard"):
        os.chown(path, 999, 998)
        path.chmod(0o2750)
        os.setxattr(path, "user.note", b"kept")
    saved = await repository.back_up(source, {"size": "4"}, ignore)

    snapshot = await repository.find_snapshot(saved[:8])
    assert snapshot.tags["size"] == "4"
    (tmp_path / "target").mkdir()
    await repository.restore(snapshot.id, tmp_path / "target")
    assert describe(tmp_path / "target") == describe(source)


@run_in_loop
async def test_errors_name_their_cause(connect, tmp_path):
    with pytest.raises(VolumeError, match="mount or create it"):
        await connect(tmp_path / "unmounted").prepare()
    with pytest.raises(VolumeError, match=r"^repository \S+/db does not exist$"):
        await connect().list_snapshots()
    await connect().prepare()
    with pytest.raises(VolumeError, match=r"^wrong password for repository \S+/db$"):
        await connect(password="password").prepare()
    with pytest.raises(VolumeError, match="restic failed"):  # 0.18 stores an incomplete snapshot
        await connect().back_up(subprocess.DEVNULL, {}, ignore)
    with pytest.raises(VolumeError, match="has no backup 'latest'"):
        await connect().find_snapshot("latest")


@contextlib.contextmanager
def hold_lock(path):
    """Run a backup that waits for its input, and kill it at the end."""
    argv = ["restic", "--no-cache", "--repo", path, "backup", "--stdin"]
    environment = {"PATH": os.environ["PATH"], "RESTIC_PASSWORD": PASSWORD}
    with subprocess.Popen(argv, stdin=subprocess.PIPE, env=environment) as process:
        try:
            wait_for("the lock", lambda: any((path / "locks").glob("?" * 64)), timeout=60)
            yield
        finally:
            process.kill()


@run_in_loop
async def test_deletion_spares_other_backups_and_live_locks(repository, source, tmp_path):
    saved = []
    for index, swarm in enumerate(("former", "this", "this")):
        source = source.rename(tmp_path / f"snapshot-{index}")
        saved.append((await repository.back_up(source, {"swarm": swarm}, ignore))[:8])
    with hold_lock(tmp_path / "db"), pytest.raises(VolumeError, match=r"is locked by PID \d+"):
        await repository.forget(saved[1:2])
    await repository.forget(saved[1:2])
    assert [snapshot.id[:8] for snapshot in await repository.list_snapshots()] == [saved[0], saved[2]]
    assert (await repository.find_snapshot("latest", BackupOwner(swarm="former"))).id.startswith(saved[0])
    assert (await repository.find_snapshot("latest", BackupOwner(swarm="new"))).id.startswith(saved[2])


@run_in_loop
async def test_dump_on_a_server_with_a_login(connect, tmp_path, monkeypatch):
    (tmp_path / "in").write_bytes(os.urandom(100_000))
    login = {"RESTIC_REST_USERNAME": backup_programs.USER, "RESTIC_REST_PASSWORD": backup_programs.PASSWORD}
    with backup_programs.serve_repositories(tmp_path / "served", "127.0.0.1") as base:
        repository = connect(base, **login)
        await repository.prepare()
        with (tmp_path / "in").open("rb") as dump, (tmp_path / "out").open("wb") as output:
            await repository.read_dump(await repository.back_up(dump.fileno(), {}, ignore), output.fileno())
        assert (tmp_path / "out").read_bytes() == (tmp_path / "in").read_bytes()
        with pytest.raises(VolumeError, match="401") as caught:
            await connect(base, **login | {"RESTIC_REST_PASSWORD": "hunter2"}).prepare()
        assert "hunter2" not in str(caught.value)

    monkeypatch.setattr(restic, "OPEN_TIMEOUT_S", 0.5)
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(VolumeError, match="cannot open"):
        await connect(f"rest:http://127.0.0.1:{silent.getsockname()[1]}", **login).prepare()


@run_in_loop
async def test_stale_lock_is_removed_despite_a_banner(repository, source, tmp_path, monkeypatch):
    saved = await repository.back_up(source, {}, ignore)
    with hold_lock(tmp_path / "db"):
        pass
    wrapper = tmp_path / "restic"
    wrapper.write_text(f'#!/bin/sh\nseq 5 >&2\nexec {shutil.which("restic")} "$@"\n')
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    await repository.forget([saved])
    assert not any((tmp_path / "db/locks").iterdir())


@run_in_loop
async def test_sftp_repository_is_created_only_if_it_is_absent(connect, source, tmp_path, monkeypatch):
    server = backup_programs.require("bookworm", "openssh-sftp-server").parent / "lib/openssh/sftp-server"
    (tmp_path / "bin").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")

    def replace_ssh(script):
        (tmp_path / "bin/ssh").write_text(f"#!/bin/sh\necho 'motd: no such file' >&2\n{script}\n")
        (tmp_path / "bin/ssh").chmod(0o755)

    replace_ssh(f"exec {server}")
    repository = connect(f"sftp:storage.invalid:{tmp_path}/new/backups")
    with pytest.raises(restic.RepositoryMissing):
        await repository.prepare(create=False)
    await repository.prepare()
    saved = await repository.back_up(source, {}, ignore)
    config = (tmp_path / "new/backups/db/config").read_bytes()
    for script in (f"exec {server} -P lstat,stat", "exit 255"):
        replace_ssh(script)
        with pytest.raises(VolumeError) as caught:
            await repository.prepare(create=False)
        assert not isinstance(caught.value, restic.RepositoryMissing)
    replace_ssh(f"exec {server}")
    await repository.prepare()
    assert (tmp_path / "new/backups/db/config").read_bytes() == config
    assert (await repository.find_snapshot("latest")).id.startswith(saved[:8])


@run_in_loop
async def test_read_only_repository_restores_without_any_write(repository, source, tmp_path):
    (source / "file").write_text("rows")
    saved = await repository.back_up(source, {}, ignore)
    before = describe(tmp_path / "db")  # a lock would change the time of its directory
    reader = restic.ResticRepository(str(tmp_path), "db", PASSWORD, {}, tmp_path / "cache", read_only=True)
    await reader.prepare()
    (tmp_path / "out").mkdir()
    await reader.restore((await reader.find_snapshot("latest")).id, tmp_path / "out")
    for write in (reader.forget([saved]), reader.open_sibling("other").prepare()):
        with pytest.raises(VolumeError, match="read-only here"):
            await write
    assert ((tmp_path / "out/file").read_text(), describe(tmp_path / "db")) == ("rows", before)
