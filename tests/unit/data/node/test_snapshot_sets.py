"""Sets of snapshots and kept snapshots, with the real executor on directories."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import shutil

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.node import btrfs, files, freezer, snapshot_sets, transfers
from swarm_agent.data.node.engine_volumes import MountingContainer
from swarm_agent.data.node.processes import VolumeError
from tests.unit.data.node.test_storage import RESTORE, Node

NAMES = ("data", "wal")
SNAPSHOT = VolumeStep(id="1", action="snapshot", volume="data", replicated=True, snapshot=7, names=NAMES)


@pytest.fixture
def node(tmp_path, monkeypatch):
    async def clone(source, target, **_):
        shutil.copytree(source, target)

    async def identify(path):
        return path.name if path.exists() else ""

    async def list_nothing(*_, **__):
        return ""

    node = Node(tmp_path, monkeypatch)
    monkeypatch.setattr(btrfs, "clone", clone)
    monkeypatch.setattr(btrfs, "_identify", identify)
    monkeypatch.setattr(btrfs, "run", list_nothing)
    for name in NAMES:
        asyncio.run(node.execute(replace(RESTORE, action="adopt", volume=name)))
    write(node, "monday")
    return node


def write(node, text):
    for name in NAMES:
        (node.locate(name) / "rows").write_text(text)


def read_snapshots(node, number):
    paths = (node.locate(name).with_name("snapshots") / str(number) / "rows" for name in NAMES)
    return [path.read_text() if path.exists() else None for path in paths]


def test_repeated_step_keeps_a_whole_set_and_replaces_half_of_one(node):
    asyncio.run(node.execute(SNAPSHOT))
    write(node, "tuesday")
    asyncio.run(node.execute(SNAPSHOT))
    assert read_snapshots(node, 7) == ["monday", "monday"]
    shutil.rmtree(node.locate("wal").with_name("snapshots") / "7")
    asyncio.run(node.execute(SNAPSHOT))
    assert read_snapshots(node, 7) == ["tuesday", "tuesday"]


def test_snapshots_that_outlast_the_freeze_are_never_served(node, monkeypatch):
    @contextlib.asynccontextmanager
    async def thaw_early(*_):
        yield
        raise VolumeError("the snapshots took too long")

    monkeypatch.setattr(freezer, "freeze", thaw_early)
    with pytest.raises(VolumeError, match="took too long"):
        asyncio.run(node.execute(SNAPSHOT))
    with pytest.raises(VolumeError, match="no complete snapshot 7"):
        asyncio.run(node.executor._server._prepare(SNAPSHOT, transfers._Request("1", "data", 0)))


def start_writers(monkeypatch, count):
    """Let a further writer start after each of the first listings."""
    listings = itertools.count()

    async def list_writers(*_):
        started = range(min(count, next(listings)))
        return {
            MountingContainer(str(n), "db.1", is_task=True, running=False, writable=True) for n in started
        }

    monkeypatch.setattr(snapshot_sets, "list_writers", list_writers)


def test_writers_that_keep_starting_between_the_snapshots_fail_the_set(node, monkeypatch):
    start_writers(monkeypatch, 100)
    with pytest.raises(VolumeError, match=r"db\.1 started"):
        asyncio.run(node.execute(SNAPSHOT))
    assert read_snapshots(node, 7) == [None, None]


def test_set_is_taken_again_after_a_writer_has_started(node, monkeypatch):
    start_writers(monkeypatch, 1)
    asyncio.run(node.execute(SNAPSHOT))
    assert read_snapshots(node, 7) == ["monday", "monday"]


@pytest.mark.parametrize("replicated", [False, True])
def test_failover_without_a_snapshot_starts_empty_and_keeps_the_older_copy(node, replicated):
    step = replace(RESTORE, action="activate", operation="failover", operation_id="next", volume="data")
    step = replace(step, replicated=replicated, existing="keep", keep_as="data.kept")
    for _ in range(2):
        asyncio.run(node.execute(step))
    assert list(node.locate("data").iterdir()) == []
    assert (node.locate("data.kept") / "rows").read_text() == "monday"


def test_kept_snapshot_outlives_a_full_pool_and_can_be_restored(node, monkeypatch):
    def reject(*_):
        raise VolumeError("not enough space")

    for number in (7, 8):
        asyncio.run(node.execute(replace(SNAPSHOT, snapshot=number, retain=(7,))))
        write(node, "tuesday")
    serve = replace(SNAPSHOT, snapshot=9, names=(), retain=(7, 8), protected=(7,))
    with monkeypatch.context() as patch:
        patch.setattr(files, "check_space", reject)
        asyncio.run(node.executor._server._prepare(serve, transfers._Request("1", "data", 0)))
    assert read_snapshots(node, 8)[0] is None

    restore = replace(RESTORE, operation_id="back", replicated=True)
    asyncio.run(node.execute(replace(restore, action="clone", snapshot=7, names=("",))))
    asyncio.run(node.execute(restore))
    assert (node.read(), node.read(RESTORE.keep_as), read_snapshots(node, 7)[0]) == (
        "monday",
        "tuesday",
        "monday",
    )


def test_plain_volume_is_not_adopted_over_a_subvolume_of_its_name(node):
    live = node.locate()
    node.remove("data")
    node.create("data")
    (node.locate() / "rows").write_text("tuesday")
    for action in ("stage", "adopt"):
        with pytest.raises(VolumeError, match="exists both"):
            asyncio.run(node.execute(replace(RESTORE, action=action, operation_id="second")))
    assert (node.read(), (live / "rows").read_text()) == ("tuesday", "monday")
