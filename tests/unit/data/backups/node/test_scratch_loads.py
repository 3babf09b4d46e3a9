"""What skips a verification's load, what fails it, and what it leaves behind. No program is real."""

import asyncio
import os
import shutil
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.specs import ContainerSpec, Limits, Mount
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.methods import queries
from swarm_agent.data.backups.node.dumps import loader, scratch
from swarm_agent.data.backups.node.dumps.docker_cli import DockerFailed
from swarm_agent.data.backups.node.dumps.scratch import MIB, HostMemory
from swarm_agent.data.backups.repository.restic import ResticSnapshot
from swarm_agent.data.node import files, processes
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.volume_steps import StepRunner

GIB = 1024 * MIB


class Node:
    """It stands for the storage, the engine and the repository."""

    def __init__(self, folder):
        self.folder, self.engine, self.images = (
            folder,
            self,
            SimpleNamespace(ensure=AsyncMock(return_value="i")),
        )
        self.memory, self.free = HostMemory(4 * GIB, 2 * GIB), 20 * GIB
        self.tags = {"recipe": "redis", "consistency": "dump", "root": f"{os.getuid()}:{os.getgid()}:700"}
        self.policy = BackupPolicy(repository="/r", secret="s")
        self.restore, self.read_dump, self.server = AsyncMock(), AsyncMock(), AsyncMock()
        self.runs, self.has_container, self.state = [], False, {}

    async def find_snapshot(self, wanted, owner):
        return ResticSnapshot(wanted, 0, self.tags | {"size": str(GIB)})

    async def call(self, method, path, **options):
        self.has_container &= method != "DELETE"
        return {"MemoryLimit": True, "State": self.state}

    async def run_docker(self, engine, what, *argv, stdin, stdout):
        self.runs.append(argv)
        self.has_container = True
        if what == "the restore command":
            (next((self.folder / "_load/scratch/data").iterdir()) / "dump.rdb").touch()
        else:
            await self.server()
            os.write(stdout, b"read 1 key\n")

    def load(self, **fields):
        mounts = (Mount(type="volume", source="db", target="/data"), Mount(source="/srv", target="/srv"))
        args = ("redis-server", "/run/made.conf", "--include", "/data/own.conf", "--requirepass", "hunter2")
        writer = ContainerSpec(args=args, mounts=mounts)
        step = VolumeStep(id="1", action="verify", volume="db", image="redis", writer=writer, **fields)
        result = asyncio.run(scratch.load_dump(step, self.policy, self, self, "abcd", lambda *_: None))
        assert not self.has_container
        assert not list(self.folder.glob("_load/*"))
        return f"{result.state}: {result.detail}"


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = Node(tmp_path)
    monkeypatch.setattr(scratch, "run_docker", node.run_docker)
    monkeypatch.setattr(loader, "place_database", AsyncMock())
    monkeypatch.setattr(files, "sync", AsyncMock())
    monkeypatch.setattr(processes, "require", lambda _: None)
    monkeypatch.setattr(scratch, "WATCH_S", 0.01)
    monkeypatch.setattr(scratch, "read_memory", lambda: node.memory)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=40 * GIB, free=node.free))
    return node


def test_containers_have_limits_and_only_scratch_mounts(node):
    assert node.load() == "loaded: read 1 key"
    assert len(node.runs) == 2
    for argv in node.runs:
        assert {"--network=none", f"--memory={GIB}", f"--memory-swap={GIB}", "--oom-score-adj=1000"} <= set(
            argv
        )
        assert all(f"source={node.folder}/_load/" in word for word in argv if word.startswith("--mount"))
        assert {"--cap-drop=ALL", "--security-opt=no-new-privileges"} <= set(argv)
        assert "hunter2" not in argv


def test_restricted_stack_keeps_its_limits(node):
    node.load(limits=Limits(memory_bytes=300 * MIB, nano_cpus=500_000_000, pids=50))
    wanted = {f"--memory={300 * MIB}", "--cpus=0.500000000", "--pids-limit=50"}
    assert [wanted <= set(argv) for argv in node.runs] == [True, True]


def test_backup_of_files_has_no_dump(node):
    node.tags = {}
    assert node.load().startswith("no-dump")


@pytest.mark.parametrize("is_sudden", [False, True])
@pytest.mark.parametrize(
    ("field", "low", "lower", "reason"),
    [
        ("memory", HostMemory(4 * GIB, 600 * MIB), HostMemory(4 * GIB, 100 * MIB), "which its services need"),
        ("free", 6 * GIB, 3 * GIB, "must stay free"),
    ],
)
def test_shortage_skips_the_load(node, is_sudden, field, low, lower, reason):
    async def use_up():
        setattr(node, field, lower)
        await asyncio.Event().wait()

    node.server = use_up
    if not is_sudden:
        setattr(node, field, low)
    result = node.load()
    assert (result.partition(":")[0], reason in result, bool(node.runs)) == ("skipped", True, is_sudden)


@pytest.mark.parametrize(
    ("code", "output", "state", "absent", "expected"),
    [
        (1, "bad checksum", {}, ("/run/secrets/password",), "failed: it failed; output: bad checksum"),
        (1, "lost connection", {"OOMKilled": True}, (), "skipped: the scratch server was killed, or needs"),
        (137, "", {}, (), "skipped: the scratch server was killed"),
        (143, "", {}, (), "skipped: the scratch server was killed"),
        (-9, "", {}, (), "skipped: the scratch server was killed"),
        (126, "mysqld: Operation not permitted", {}, (), "skipped"),
        (255, "exec /bin/sh: exec format error", {}, (), "skipped"),
        (1, "no /run/made.conf", {}, (), "skipped: the scratch container lacks a file that the service's"),
        (1, "no /data/own.conf", {}, (), "failed"),
        (125, "no such image", {}, (), "skipped"),
        (queries.UNDECIDED, "cannot log in", {}, (), "skipped"),
        (1, "No space left on device", {}, (), "skipped"),
        (1, "no /keys/a", {}, ("/keys",), "skipped: the scratch container lacks the service's /keys"),
        (1, "wrong page size", {}, ("/etc/mysql/conf.d",), "skipped: the scratch container lacks"),
    ],
)
def test_only_rejected_data_fails_the_load(node, code, output, state, absent, expected):
    node.state, node.server.side_effect = state, DockerFailed(f"it failed: {output}", code)
    assert node.load(absent_paths=absent).startswith(expected)


def test_missing_image_failing_storage_and_deadline_skip_the_load(node):
    node.server, node.policy = asyncio.Event().wait, replace(node.policy, timeout=200_000_000)
    assert node.load().startswith("skipped: it did not end within")
    node.policy = replace(node.policy, timeout=60 * 10**9)
    node.read_dump.side_effect = VolumeError("connection refused")
    assert node.load() == "skipped: connection refused"
    node.images.ensure.side_effect = EngineError(404, "no such image")
    assert node.load().startswith("skipped: the service's image is not available")


def test_new_agent_removes_what_a_killed_one_has_left(tmp_path):
    node, left = Node(tmp_path / "volumes"), tmp_path / "volumes/_load/scratch"
    (left / "data").mkdir(parents=True)
    node.has_container = True

    async def start():
        executor = SimpleNamespace(remove_scratch=lambda: scratch.remove_remains(node, node.folder))
        await asyncio.gather(*StepRunner(lambda: executor, None, None, None, str(tmp_path), None)._cleanups)

    asyncio.run(start())
    assert (node.has_container, left.exists()) == (False, False)


@pytest.mark.parametrize(
    ("recipe", "arguments", "words", "unknown"),
    [
        ("postgresql", "-p 1 -c ssl_key_file=/k -c work_mem=$M -c jit=off", "R -c jit=off", ("work_mem",)),
        ("mysql", "--defaults-file=/a --user mysql --ssl_ca=/b --x -1", "--defaults-file=/a R --x -1", ()),
        ("redis", "/a.conf --replicaof db 1 --requirepass $P --save 9 1", "R /a.conf --save 9 1", ()),
    ],
)
def test_options_of_the_scratch_server(recipe, arguments, words, unknown):
    options = queries.select_options(queries.QUERIES[recipe], arguments.split(), ["R"])
    assert options == (tuple(words.split()), unknown)


def test_mount_target_stays_one_field(tmp_path):
    assert loader.format_bind(tmp_path, '/a,source=/"').endswith(',"target=/a,source=/"""')
