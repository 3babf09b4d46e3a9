"""Backups of stores that are in use, with real processes, the kernel's freezer and restic."""

import asyncio
import contextlib
import json
import os
import shutil
import subprocess
import sys
import time
import uuid
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarm_agent.data.backups.node.live import instant, scan, source, view_program
from swarm_agent.data.backups.repository.restic import ResticRepository
from swarm_agent.data.node import files, freezer
from swarm_agent.data.node.engine_volumes import MountingContainer
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.volume_support import FREEZER_STATES, FROZEN_FOLDER, delete_abandoned, thaw
from tests.cluster.network.lab import until
from tests.lib.live_backups import LiveNode
from tests.lib.local_backups import PASSWORD
from tests.unit.data.node.test_freezer import wait_until

pytestmark = pytest.mark.host

# No signature reveals it. At any instant, the three counters are in this order and differ by at most one.
MAPPED = """
import mmap, os, time
os.mkdir("store"); os.mkdir("elsewhere")
file, commit = open("store/pages", "w+b"), os.open("elsewhere/commit", os.O_WRONLY | os.O_CREAT)
file.write(os.urandom(6 << 20)); file.flush()
counters = memoryview(mmap.mmap(file.fileno(), 0)).cast("Q")
file.close()
for number in range(1 << 60):
    counters[0] = counters[-1] = number
    os.pwrite(commit, number.to_bytes(8, "little"), 0)
    if not number: print(flush=True)
    time.sleep(0.0005)
"""
UPLOADS = """
import fcntl, sqlite3, time
database = sqlite3.connect("app.db")
database.executescript("PRAGMA journal_mode = wal; CREATE TABLE t AS SELECT 1")
log, upload = open("app.log", "ab", 0), open("upload.part", "w+b", 0)
lock, pid = open("app.log.lck", "w"), open("app.pid", "wb", 0)
pid.write(b"7"); fcntl.flock(lock, fcntl.LOCK_EX); fcntl.flock(pid, fcntl.LOCK_EX)
print(flush=True)
while True:
    log.write(b"x"); upload.write(b"x"); time.sleep(0.01)
"""
IDLE = """
import fcntl, time
fcntl.flock(file := open("pages", "r+b"), fcntl.LOCK_EX)
print(flush=True); time.sleep(600)
"""
LEVELDB = ("CURRENT", "MANIFEST-000001", "000003.log")


class FreezingNode(LiveNode):
    """Its containers are processes in cgroups of their own."""

    def __init__(self, root, monkeypatch, stack):
        super().__init__(root, monkeypatch)
        self.users, self.controls, self.freezes, self.in_pool = [], [], 0, False
        self._pids, self._stack, hold = {}, stack, freezer.hold_frozen
        self.engine.call = self._inspect

        def count(paths, *arguments):
            self.freezes += bool(paths)
            return hold(paths, *arguments)

        monkeypatch.setattr(freezer, "hold_frozen", count)

    def start(self, script):
        name, is_v1 = uuid.uuid4().hex, Path("/sys/fs/cgroup/freezer").exists()
        group = Path("/sys/fs/cgroup", "freezer" * is_v1, name)
        control = group / ("freezer.state" if is_v1 else "cgroup.freeze")
        group.mkdir()
        self._stack.callback(group.rmdir)
        process = subprocess.Popen([sys.executable, "-c", script], cwd=self.data, stdout=subprocess.PIPE)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        self._stack.callback(control.write_text, FREEZER_STATES[control.name][1])
        (group / "cgroup.procs").write_text(str(process.pid))
        assert process.stdout.readline()
        self._pids[name] = process.pid
        self.controls.append(control)
        self.users.append(MountingContainer(name, "app", is_task=False, running=True, writable=True))

    def write(self, folder, names):
        (self.data / folder).mkdir(exist_ok=True)
        for name in names:
            (self.data / folder / name).write_text("1")

    def run(self, action, **fields):
        """Most tests need no repository."""
        return None if action == "check" else super().run(action, **fields)

    def store(self):
        super().run("check")
        return self.run("backup").backups[0]

    async def _inspect(self, _, path):
        name = path.split("/")[2]
        return {"Id": name, "Name": "app", "Config": {}, "State": {"Paused": False, "Pid": self._pids[name]}}

    async def get(self, name):
        return SimpleNamespace(name=name, in_pool=self.in_pool)

    async def list_users(self, volume):
        return self.users

    @contextlib.asynccontextmanager
    async def open_snapshot(self, name):
        shutil.copytree(self.data, self.root / "snapshot")
        (self.root / "snapshot/rows").write_text("snapshot")
        yield self.root / "snapshot"


@pytest.fixture
def node(tmp_path, monkeypatch):
    with contextlib.ExitStack() as stack:
        yield (node := FreezingNode(tmp_path, monkeypatch, stack))
        assert not any(map(freezer._is_frozen, node.controls))
        assert not list(node.folder.glob("_views*/*"))


def is_from_one_instant(root):
    pages = (root / "store/pages").read_bytes()
    parts = (pages[:8], pages[-8:], (root / "elsewhere/commit").read_bytes())
    first, last, commit = (int.from_bytes(part, "little") for part in parts)
    return first >= last >= commit >= first - 1


def copy_volume(node):
    """Return whether the copy is from one instant, without running restic."""

    async def copy():
        async with source.open_view(node.step, node, node.data, (), source.StoreSearch(time.time_ns())):
            return is_from_one_instant(node.folder / "_views/db/copy")

    return asyncio.run(copy())


def disturb_freezes(monkeypatch, count, disturb):
    """Call a function before each of the first frozen passes."""
    start, remaining = view_program.start_mirror, iter(range(count))

    @contextlib.asynccontextmanager
    async def start_mirror(folder):
        async with start(folder) as run_pass:

            async def run(request):
                if request.is_frozen and next(remaining, None) is not None:
                    disturb()
                return await run_pass(request)

            yield run

    monkeypatch.setattr(view_program, "start_mirror", start_mirror)


def before_restic(monkeypatch, action):
    back_up = ResticRepository.back_up

    async def run(*arguments, **options):
        action()
        return await back_up(*arguments, **options)

    monkeypatch.setattr(ResticRepository, "back_up", run)


def test_unknown_store_with_a_mapped_writer_returns_from_one_instant(node):
    node.start(MAPPED)
    backup = node.store()
    assert backup.instant.pause > 0
    assert 6 << 20 <= backup.instant.size < backup.instant.room
    node.restore()
    assert is_from_one_instant(node.data)
    assert node.list_files() == ["elsewhere/commit", "rows", "store/pages"]


def test_uploads_logs_sqlite_and_an_idle_store_cost_no_copy(node):
    node.write("profile", LEVELDB)
    node.start(UPLOADS)
    assert (node.store().instant, node.freezes) == (None, 0)


def test_binary_log_beside_a_lock_is_a_store(node):
    node.start(UPLOADS.replace('log.write(b"x")', "log.write(bytes(1))"))

    async def open_view():
        async with source.open_view(
            node.step, node, node.data, (), source.StoreSearch(time.time_ns())
        ) as one:
            return one.instant

    assert asyncio.run(open_view())


@pytest.mark.parametrize("disturbance", ["thaw", "new writer", "restart"])
def test_disturbed_copy_is_discarded_and_repeated_a_few_times(node, monkeypatch, disturbance):
    def disturb():
        if disturbance == "thaw":
            thaw(node.folder / FROZEN_FOLDER / node.step.id)
        elif disturbance == "restart":
            node.users[0] = node.users[0]._replace(started_at=uuid.uuid4().hex)
        else:
            node.users.append(MountingContainer(uuid.uuid4().hex, "job", False, running=False, writable=True))

    node.start(MAPPED)
    disturb_freezes(monkeypatch, instant.ATTEMPTS + 1, disturb)
    with pytest.raises(
        VolumeError,
        match="resumed before the copy was complete" if disturbance == "thaw" else "started or stopped",
    ):
        copy_volume(node)
    assert copy_volume(node)
    assert node.freezes == instant.ATTEMPTS + 2


def test_all_writers_are_frozen(node, monkeypatch):
    frozen = []
    node.start(UPLOADS)
    node.start(MAPPED)
    disturb_freezes(monkeypatch, 1, lambda: frozen.extend(map(freezer._is_frozen, node.controls)))
    assert copy_volume(node)
    assert frozen == [True, True]


def test_store_that_does_not_fit_the_freeze_is_not_frozen(node, monkeypatch):
    node.start(MAPPED)
    monkeypatch.setattr(freezer, "LIMIT_S", 0.0)
    with pytest.raises(VolumeError, match=r"the latest changes takes .* standby.* to stop.*backup\.exclude"):
        copy_volume(node)
    assert node.freezes == 0


@pytest.mark.parametrize("is_foreseen", [True, False])
def test_full_disk_fails_the_backup_and_names_all_stores(node, monkeypatch, is_foreseen):
    node.write("queue", LEVELDB)
    node.start(MAPPED)
    (node.folder / "_views").mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "full", node.folder / "_views"], check=True)
    if not is_foreseen:
        monkeypatch.setattr(files, "check_space", lambda *_: None)
    monkeypatch.setattr(instant, "COMPARED_PER_S", 1 << 20)
    try:
        with pytest.raises(
            VolumeError, match=r"space.*'/store/pages'.*'/queue'.*standby.*stop.*exclude"
        ) as found:
            copy_volume(node)
        assert ("of open files may take longer" in str(found.value)) == is_foreseen
        assert not any((node.folder / "_views").iterdir())
    finally:
        subprocess.run(["umount", node.folder / "_views"], check=True)


def test_copy_is_given_up_if_the_disk_fills_during_the_upload(node, monkeypatch):
    async def upload():
        async with source.open_view(node.step, node, node.data, (), source.StoreSearch(time.time_ns())):
            monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=1 << 40, free=0))
            await asyncio.sleep(10)

    node.start(MAPPED)
    with pytest.raises(VolumeError, match=r"not enough space.*'/store/pages'.*standby"):
        asyncio.run(upload())


def test_pass_that_outlasts_the_freeze_delays_no_other_freeze(node, monkeypatch):
    """The first frozen pass ends only once another freeze has been possible."""
    run, held = view_program.run, []

    async def delay_result(action, folder, stdin=None, on_line=None):
        async def release():
            async with freezer.exclude_freezes(node.folder / FROZEN_FOLDER):
                for line in held:
                    on_line(line)
                held.clear()

        def receive(line):
            if held or (node.freezes and not tasks):
                held.append(line.replace('""', '"/stale"'))
                tasks.append(asyncio.create_task(release()))
            else:
                on_line(line)

        tasks = []
        return await asyncio.wait_for(run(action, folder, stdin, on_line and receive), 30)

    node.start(MAPPED)
    monkeypatch.setattr(view_program, "run", delay_result)
    monkeypatch.setattr(freezer, "LIMIT_S", 1.5)
    assert copy_volume(node)
    assert node.freezes == 2


def test_unconfirmed_snapshot_is_no_backup_and_is_deleted_later(node, monkeypatch):
    async def cancel(_):
        raise asyncio.CancelledError

    node.write("queue", LEVELDB)
    with monkeypatch.context() as patch:
        patch.setattr(source, "_confirm", cancel)
        with pytest.raises(asyncio.CancelledError):
            node.store()
    assert node.list_ids() == []
    stored = node.back_up()
    assert [one["short_id"] for one in json.loads(node.restic("snapshots", "--json"))] == [stored]


@contextlib.contextmanager
def hold_lock(node):
    """Run a restic process with a shared lock, as an operator's mount, copy or restore has."""
    argv = ["restic", "--no-cache", "--repo=backups/db", "backup", "--quiet", "--stdin"]
    environment = {"PATH": os.environ["PATH"], "RESTIC_PASSWORD": PASSWORD}
    with subprocess.Popen(argv, cwd=node.root, env=environment, stdin=subprocess.PIPE) as process:
        try:
            until(lambda: any((node.root / "backups/db/locks").glob("?" * 64)), "the lock", 60)
            yield
        finally:
            process.kill()


def test_lock_of_another_restic_process_does_not_fail_a_backup(node, monkeypatch):
    (node.data / "pages").write_bytes(bytes(4096))
    node.start(IDLE)
    monkeypatch.setattr(scan, "RECENT", 0)
    LiveNode.run(node, "check")
    with hold_lock(node):
        backup = node.run("backup").backups[0]
    assert node.list_ids() == [backup.id]
    assert "is locked by PID" in backup.instant.reason


def test_guessed_store_that_does_not_fit_fails_the_backup(node, monkeypatch):
    node.start(MAPPED)
    monkeypatch.setattr(freezer, "LIMIT_S", 0.0)
    LiveNode.run(node, "check")
    with pytest.raises(VolumeError, match=r"cannot make a point-in-time copy.*'/store/pages'"):
        node.back_up()
    assert (node.list_ids(), node.freezes) == ([], 0)
    node.policy = replace(node.policy, database="none")
    assert node.store().instant is None


def test_killed_agent_leaves_no_freeze_and_no_copy(node, monkeypatch):
    node.start(MAPPED)
    disturb_freezes(monkeypatch, 1, lambda: os._exit(9))
    if not (agent := os.fork()):
        try:
            copy_volume(node)
        finally:
            os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(agent, 0)[1]) == 9
    wait_until(lambda: not freezer._is_frozen(node.controls[0]))
    assert (node.folder / "_views/db/copy/store/pages").exists()
    (node.root / "volumes").symlink_to(node.folder)
    delete_abandoned(str(node.root), "").join()


def test_idle_store_that_changes_during_the_backup_is_stored_again_from_a_copy(node, monkeypatch):
    node.write("queue", LEVELDB)
    before_restic(monkeypatch, lambda: node.write("queue", LEVELDB))
    backup = node.store()
    assert backup.instant
    assert node.list_ids() == [backup.id]


@pytest.mark.parametrize("changes", [False, pytest.param(True, marks=pytest.mark.part("backup-methods"))])
def test_settled_uploads_beside_a_store_are_copied_only_if_they_change(node, monkeypatch, changes):
    monkeypatch.setattr(scan, "RECENT", 0)
    node.write("uploads", ["note"])
    (node.data / "uploads/film").write_bytes(b"x" * scan.SMALLEST_PART)
    node.start(MAPPED)
    if changes:
        before_restic(monkeypatch, lambda: os.utime(node.data / "uploads/film"))
    backup = node.store()
    assert (backup.instant.size > scan.SMALLEST_PART, node.list_ids()) == (changes, [backup.id])
    node.restore()
    assert is_from_one_instant(node.data)
    assert (node.data / "uploads/film").read_bytes() == b"x" * scan.SMALLEST_PART


def test_volume_in_a_pool_is_read_from_a_snapshot(node):
    node.start(MAPPED)
    node.in_pool, node.policy = True, replace(node.policy, exclude=("/store/none", "/elsewhere"))
    assert (node.store().instant.is_snapshot, node.freezes) == (True, 0)
    node.restore()
    assert (node.list_files(), (node.data / "rows").read_text()) == (["rows", "store/pages"], "snapshot")


def test_freezes_of_one_container_do_not_overlap(node):
    async def freeze(name):
        async with freezer.freeze(node.engine, [node.users[0].id], node.folder / FROZEN_FOLDER / name):
            await asyncio.sleep(0.1 * len(name))

    async def freeze_twice():
        await asyncio.gather(freeze("1"), freeze("22"))

    node.start(UPLOADS)
    asyncio.run(freeze_twice())
