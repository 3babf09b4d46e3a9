"""The node's volume steps with real engines, rsync and btrfs, but without a swarm."""

import asyncio
import contextlib
import itertools
import os
import socket
import stat
import sys
import uuid
from pathlib import Path

import msgspec
import pytest
import uvloop
from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.node import btrfs, files, processes, rsync, transfers
from swarm_agent.data.node.engine_volumes import EngineVolumes
from swarm_agent.data.node.executor import VolumeExecutor
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.storage import VolumeStorage
from tests.cluster.network.lab import Host, run, side_by_side
from tests.cluster.swarm_lab import SHELL, build_shell, mount_pool
from tests.unit.core.rpc.test_links import free_port, identity_of

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]
both_kinds = pytest.mark.parametrize("replicated", [False, True], ids=["plain", "btrfs"])
MIB = 1024 * 1024
_ACTIVATE = """
import asyncio, msgspec, pathlib, sys
from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.node.storage import VolumeStorage
async def activate(socket, folder, pool, text):
    step = msgspec.json.decode(text, type=VolumeStep)
    storage = VolumeStorage(EngineClient(socket), pathlib.Path(folder), pool)
    async with storage.lock(step.volume):
        await storage.activate(step)
asyncio.run(activate(*sys.argv[1:]))
"""


class Node(Host):
    def __init__(self, number, folder, pool):
        super().__init__(number, folder)
        self.pool, self.identity = pool, identity_of(self.node_id)
        self.config = AgentConfig(state_dir=str(folder), volume_port=free_port(), volume_pool=str(pool))

    @contextlib.asynccontextmanager
    async def open_executor(self):
        """A new one for each step, as if the agent had restarted."""
        engine = EngineClient(self.engine_socket)
        executor = VolumeExecutor(engine, self.config, lambda: self.identity, lambda: None)
        try:
            yield executor
            await asyncio.gather(*executor._cleanups)
        finally:
            await executor.close()
            await engine.close()

    async def execute(self, step, progress=lambda *_: None):
        async with self.open_executor() as executor:
            return await executor.execute(step, progress)

    def do(self, action, step, **changes):
        return uvloop.run(self.execute(replace(step, action=action, **changes)))

    def activate_beside_engine(self, step):
        """Like an installed agent, share the engine's mount namespace."""
        paths = map(str, (self.engine_socket, self.folder / "volumes", self.pool))
        command = (sys.executable, "-c", _ACTIVATE, *paths, msgspec.json.encode(step).decode())
        self.space.run(*command, env={**os.environ, "PYTHONPATH": str(self.source)})

    def prepare_start(self, name):
        async def prepare():
            async with self.open_executor() as executor:
                await executor.prepare_start(name)

        uvloop.run(prepare())

    def create(self, step):
        self.api("POST", "/volumes/create", {"Name": step.volume, "Labels": {"app": "shop"}})
        if step.replicated:
            self.do("adopt", step, operation_id="adoption")
        return self.locate(step.volume)

    def locate(self, name):
        found = self.api("GET", f"/volumes/{name}")[1]
        return Path((found["Options"] or {}).get("device") or found["Mountpoint"])

    def list_volumes(self, step):
        return sorted(
            v["Name"] for v in self.api("GET", "/volumes")[1]["Volumes"] if step.volume in v["Name"]
        )

    def shell(self, step, script, *options):
        return self.docker(
            "run", "--net=none", *options, "-v", f"{step.volume}:/v", SHELL, "sh", "-c", script
        )


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("steps")
    shell, nodes = build_shell(folder), []
    with contextlib.ExitStack() as stack:
        for number, size in ((1, "1G"), (2, "300M")):
            pool = folder / f"pool{number}"
            mount_pool(pool, size)
            stack.callback(run, "umount", str(pool))
            nodes.append(Node(number, folder / f"host{number}", pool))
            stack.callback(nodes[-1].close)
        nodes[1].engine_release = "28"
        side_by_side(lambda node: (node.start_engine(), node.docker("import", str(shell), SHELL)), nodes)
        yield nodes


def new_step(replicated, **fields):
    name = f"v{uuid.uuid4().hex[:8]}"
    return VolumeStep(
        id="step", action="", volume=name, operation_id="op", replicated=replicated, snapshot=1, **fields
    )


def transfer(source, target, step, *, granted=None, expected=None, **changes):
    """Return the number of bytes that the target reported."""
    step, counts = replace(step, **changes), [0]
    serve = replace(step, **{"action": "serve", "peer": target.node_id, **(granted or {})})
    address = f"127.0.0.1:{source.config.volume_port}"
    pull = replace(step, action="pull", peer=expected or source.node_id, peer_addr=address)

    async def both():
        server = asyncio.create_task(source.execute(serve))
        try:
            await target.execute(pull, lambda count, _: counts.append(count))
        finally:
            server.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await server

    uvloop.run(both())
    return counts[-1]


def populate(root):
    (root / "dir").mkdir()
    for name in ("dir/file", "setuid", "linked", "split", "removed", os.fsdecode(b"odd \xff\n")):
        (root / name).write_text("before")
    (root / "large").write_bytes(os.urandom(8 * MIB))
    with (root / "sparse").open("wb") as file:
        file.seek(20 * MIB)
        file.write(b"end")
    (root / "link").hardlink_to(root / "linked")
    (root / "split2").hardlink_to(root / "split")
    (root / "absolute").symlink_to("/bin/sh")
    (root / "relative").symlink_to("../../outside")
    os.mkfifo(root / "fifo")
    os.mknod(root / "null", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    os.mknod(root / "socket", stat.S_IFSOCK | 0o600)
    for name, mode in ((".", 0o700), ("dir", 0o2775), ("setuid", 0o4755)):
        os.chown(root / name, 999, 998)
        (root / name).chmod(mode)
    acl = "02000000 01000600ffffffff 02000400e7030000 04000400ffffffff 10000400ffffffff 20000400ffffffff"
    os.setxattr(root / "linked", "system.posix_acl_access", bytes.fromhex(acl))
    os.setxattr(root / "linked", "security.capability", bytes.fromhex("0100000200040000") + bytes(12))
    os.setxattr(root / "dir/file", "user.origin", b"shop")
    os.setxattr(root / "dir", "trusted.note", b"y")


def describe(root):
    found = {}
    for path in (root, *root.rglob("*")):
        info = path.lstat()
        entry = found[str(path.relative_to(root))] = [info.st_mode, info.st_uid, info.st_gid, info.st_rdev]
        if path.is_symlink():
            entry.append(path.readlink())
            continue
        entry.append({name: os.getxattr(path, name) for name in os.listxattr(path)})
        if path.is_file():
            entry += [hash(path.read_bytes()), info.st_nlink, info.st_mtime_ns]
    return found


@both_kinds
def test_move_keeps_content_and_metadata(nodes, replicated):
    source, target = nodes
    step = new_step(replicated)
    root = source.create(step)
    populate(root)
    assert transfer(source, target, step) >= 8 * MIB

    before = (root / "dir/file").stat()
    (root / "dir/file").write_text("after!")
    os.utime(root / "dir/file", ns=(before.st_atime_ns, before.st_mtime_ns))
    (root / "removed").unlink()
    run("cp", "-a", str(root / "split"), str(root / "new"))
    (root / "new").rename(root / "split2")
    assert transfer(source, target, step, final=True, snapshot=2) < MIB
    target.do("activate", step, snapshot=2)

    copy = target.locate(step.volume)
    assert describe(copy) == describe(root)
    assert 8 * MIB <= target.do("measure", step, names=(step.volume, "absent")).sizes[step.volume] < 10 * MIB
    assert target.api("GET", f"/volumes/{step.volume}")[1]["Labels"]["app"] == "shop"
    assert target.shell(step, "cat /v/dir/file; touch /v/written", "--rm") == "after!"
    target.do("activate", step, snapshot=2)
    assert (copy / "written").exists()
    assert target.list_volumes(step) == [step.volume]
    source.do("prune", step, names=(step.volume,))
    assert not source.list_volumes(step)
    assert not root.parent.exists()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", source.config.volume_port))


@pytest.mark.parametrize("granted", [{"peer": "node3"}, {"volume": "other"}, {"epoch": 2}, {"id": "other"}])
def test_transfer_needs_a_matching_grant(nodes, granted, monkeypatch):
    monkeypatch.setattr(transfers, "CONNECT_DEADLINE_S", 0)
    step = new_step(False)
    nodes[0].create(step)
    with pytest.raises(VolumeError, match="no authorization"):
        transfer(*nodes, step, granted=granted)
    assert not nodes[1].list_volumes(step)


def test_source_must_be_the_named_node(nodes, monkeypatch):
    monkeypatch.setattr(transfers, "CONNECT_DEADLINE_S", 0)
    with pytest.raises(VolumeError, match="not valid for 'node3'"):
        transfer(*nodes, new_step(False), expected="node3")


def test_unverified_copy_is_not_activated(nodes):
    step = new_step(False)
    nodes[0].create(step)
    transfer(*nodes, step)
    with pytest.raises(VolumeError, match="no complete copy"):
        nodes[1].do("activate", step)


@both_kinds
def test_name_in_use_is_rejected(nodes, replicated):
    step = new_step(replicated)
    for node in nodes:
        (node.create(step) / "file").write_text(node.node_id)
    with pytest.raises(VolumeError, match="already exists on this node"):
        transfer(*nodes, step)
    assert (nodes[1].locate(step.volume) / "file").read_text() == "node2"


def test_second_writer_is_named(nodes):
    source, step = nodes[0], new_step(False, operation="move")
    source.create(step)
    source.shell(step, "sleep 600", "-d", "--name=editor")
    for action in ("check", "seal"):
        with pytest.raises(VolumeError, match="in use by container editor"):
            source.do(action, step)
    with pytest.raises(VolumeError, match="in use by container editor"):
        transfer(*nodes, step, final=True)
    source.docker("kill", "editor")
    source.do("seal", step)


def test_full_target_is_rejected(nodes):
    step = new_step(True)
    run("fallocate", "-l", "400M", str(nodes[0].create(step) / "large"))
    with pytest.raises(VolumeError, match=r"not enough space .* the copy needs 400 MiB"):
        transfer(*nodes, step)
    nodes[0].do("prune", step, names=(step.volume,))


def test_pool_that_fills_up_keeps_its_last_snapshot(nodes):
    source, target = nodes
    step = new_step(True, retain=(1,))
    root = source.create(step)
    transfer(source, target, step)
    (root / "large").write_bytes(b"x" * 300 * MIB)
    with pytest.raises(VolumeError, match="space"):
        transfer(source, target, step, snapshot=2)
    assert [path.name for path in target.pool.glob(f"volumes/{step.volume}/snapshots/*")] == ["1"]
    source.do("prune", step, names=(step.volume,), retain=())
    for node in nodes:
        for command in ("filesystem", "subvolume", "filesystem"):
            run("btrfs", command, "sync", str(node.pool))


def test_truncated_snapshot_is_never_promoted(nodes, monkeypatch):
    async def send_half(self, number, _parent, stream):
        script = f"btrfs send {self.snapshots}/{number} | head -c 500000"
        await processes.run(["sh", "-c", script], stdout=stream)

    async def keep(_path):
        """As if the agent had died before it cleaned up."""

    step = new_step(True)
    (nodes[0].create(step) / "file").write_bytes(os.urandom(MIB))
    with monkeypatch.context() as patch:
        patch.setattr(btrfs.PoolVolume, "send", send_half)
        patch.setattr(btrfs, "delete", keep)
        with pytest.raises(VolumeError):
            transfer(*nodes, step)
    with pytest.raises(VolumeError, match="no complete snapshot"):
        nodes[1].do("activate", step)
    assert transfer(*nodes, step) > MIB
    assert transfer(*nodes, step) == 0


def test_snapshot_that_was_not_synced_is_sent_again(nodes, monkeypatch):
    @contextlib.asynccontextmanager
    async def lose_power(_path):
        yield
        raise Crash

    step = new_step(True)
    (nodes[0].create(step) / "file").write_bytes(os.urandom(MIB))
    with monkeypatch.context() as patch:
        patch.setattr(files, "guard_disk", lose_power)
        with pytest.raises(Crash):
            transfer(*nodes, step)
    assert transfer(*nodes, step, snapshot=2) > MIB


@both_kinds
def test_stalled_transfer_fails(nodes, monkeypatch, replicated):
    monkeypatch.setattr(transfers, "STALL_S", 0.2)
    for owner in (btrfs.PoolVolume, rsync):
        monkeypatch.setattr(owner, "send", lambda *_: asyncio.Event().wait())
    step = new_step(replicated)
    nodes[0].create(step)
    with pytest.raises(VolumeError, match="has stalled"):
        transfer(*nodes, step)


def test_nested_subvolume_is_rejected(nodes):
    step = new_step(True)
    run("btrfs", "subvolume", "create", str(nodes[0].create(step) / "inner"))
    with pytest.raises(VolumeError, match="contains the subvolume inner"):
        transfer(*nodes, step)


def test_returning_owner_keeps_its_unsent_data(nodes):
    old, new = nodes
    step = new_step(True, existing="keep")
    step = replace(step, keep_as=f"{step.volume}-kept")
    root = old.create(step)
    (root / "large").write_bytes(os.urandom(4 * MIB))
    for number in (1, 2, 3):
        transfer(old, new, step, snapshot=number, retain=(number - 1,))
    for node in nodes:
        assert {path.name for path in node.pool.glob(f"volumes/{step.volume}/snapshots/*")} == {"2", "3"}
    (root / "unsent").touch()
    new.do("activate", step, snapshot=3)
    (new.locate(step.volume) / "newer").touch()

    assert transfer(new, old, step, snapshot=4) < MIB
    with pytest.raises(OSError, match="Read-only"):
        (root / "late").touch()
    old.do("activate", step, snapshot=4)
    assert old.shell(step, "cd /v; touch w; echo *", "--rm") == "large newer w\n"
    assert {path.name for path in old.locate(step.keep_as).iterdir()} == {"large", "unsent"}


def test_former_owner_receives_blocks_that_were_cloned_from_its_own_snapshot(nodes):
    old, new = nodes
    step = new_step(True, existing="keep")
    step = replace(step, keep_as=f"{step.volume}-kept")
    (old.create(step) / "large").write_bytes(content := os.urandom(4 * MIB))
    transfer(old, new, step)
    new.do("activate", step)
    root = new.locate(step.volume)
    run("cp", "--reflink=always", str(root / "large"), str(root / "clone"))
    (root / "large").unlink()
    transfer(new, old, step, snapshot=2)
    assert transfer(new, old, step, snapshot=3) < MIB
    old.do("activate", step, snapshot=3)
    assert (old.locate(step.volume) / "clone").read_bytes() == content


def test_adoption_keeps_the_data_and_removes_ended_tasks(nodes):
    node, step = nodes[0], new_step(False)
    populate(node.create(step))
    node.shell(step, "echo", "--label=com.docker.swarm.task.id=1")
    before = describe(node.locate(step.volume))
    node.do("adopt", step)
    assert node.locate(step.volume).is_relative_to(node.pool)
    assert describe(node.locate(step.volume)) == before
    node.docker("volume", "rm", step.volume)
    node.prepare_start(step.volume)
    assert describe(node.locate(step.volume)) == before


def test_adoption_in_two_passes_keeps_the_last_writes(nodes):
    node, step = nodes[0], new_step(False)
    root = node.create(step)
    populate(root)
    node.do("stage", step)
    status = (root / "dir/file").stat()
    (root / "dir/file").write_text("after!")
    os.utime(root / "dir/file", ns=(status.st_atime_ns, status.st_mtime_ns))
    (root / "removed").unlink()
    before = describe(root)
    node.do("stage", step, final=True)
    node.do("adopt", step)
    assert node.locate(step.volume).is_relative_to(node.pool)
    assert describe(node.locate(step.volume)) == before


def restart_engine_under_a_task(node, step):
    """Engine 20.10 then neither unmounts nor removes the volume until it restarts again."""
    container = node.shell(step, "sleep 600", "--detach").strip()
    node.stop_engine()
    node.start_engine()
    node.docker("rm", "--force", container)
    node.shell(step, "echo new >/v/file", "--rm")


@pytest.mark.parametrize("number", [0, 1], ids=["engine20", "engine28"])
def test_snapshot_is_activated_after_an_engine_restart(nodes, number):
    node, step = nodes[number], new_step(True, existing="replace")
    live = node.create(step)
    (live / "file").write_text("old\n")
    run("btrfs", "subvolume", "snapshot", "-r", str(live), str(live.with_name("snapshots") / "1"))
    restart_engine_under_a_task(node, step)
    node.activate_beside_engine(step)
    assert node.shell(step, "cat /v/file; echo later >/v/file", "--rm") == "old\n"
    assert (live / "file").read_text() == "later\n"


def test_prune_after_an_engine_restart_names_the_remedy(nodes):
    node, step = nodes[0], new_step(True)
    if node.engine_major > 20:
        pytest.skip("not applicable: this engine counts its mounts correctly")
    live = node.create(step)
    restart_engine_under_a_task(node, step)
    with pytest.raises(VolumeError, match="systemctl restart docker"):
        node.do("prune", step, names=(step.volume,))
    assert (live / "file").exists()
    node.stop_engine()
    node.start_engine()
    node.do("prune", step, names=(step.volume,))
    assert not live.exists()


def test_task_does_not_start_on_a_missing_volume(nodes):
    with pytest.raises(VolumeError, match="does not exist on this node"):
        nodes[0].prepare_start("absent")


class Crash(Exception):
    pass


def crash_after(patch, count):
    changes = itertools.count(1)

    def wrap(function):
        async def wrapper(*args, **kwargs):
            result = await function(*args, **kwargs)
            if next(changes) == count:
                raise Crash
            return result

        return wrapper

    for owner, name in (
        (files, "rename"),
        (VolumeStorage, "_record"),
        (EngineVolumes, "create"),
        (EngineVolumes, "remove"),
    ):
        patch.setattr(owner, name, wrap(getattr(owner, name)))


@pytest.mark.parametrize(
    ("action", "was_replicated", "replicated"),
    [("adopt", False, True), *(("activate", *kinds) for kinds in itertools.product([False, True], repeat=2))],
)
def test_crash_during_an_installation_loses_nothing(nodes, monkeypatch, action, was_replicated, replicated):
    node = nodes[0]

    async def stage(step):
        async with node.open_executor() as executor, executor._storage.stage(step, empty=True) as path:
            (path / "file").write_text("new")

    def read(name):
        return (node.locate(name) / "file").read_text()

    for count in itertools.count(1):
        step = new_step(was_replicated)
        (node.create(step) / "file").write_text("old")
        if action == "activate":
            step = replace(step, replicated=replicated, existing="keep", keep_as=f"{step.volume}-kept")
            uvloop.run(stage(step))
        with monkeypatch.context() as patch, contextlib.suppress(Crash):
            crash_after(patch, count)
            node.do(action, step)
            break
        node.prepare_start(step.volume)
        assert read(step.volume) in ("old", "new")
        node.do(action, step)
        assert node.locate(step.volume).is_relative_to(node.pool) == replicated
        assert [read(name) for name in node.list_volumes(step)] == ["new"] * (action == "activate") + ["old"]
    assert count > 5
