"""The life of a host whose manager is a stand-in: what happens when two things happen to its manager side at once."""

from __future__ import annotations

import asyncio
import functools
import random
from collections.abc import Callable, Coroutine
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from swarm_agent.core.node import manager_role
from swarm_agent.core.node.context import NodeContext
from swarm_agent.core.node.lifecycle import Action, Conditions, Event, State
from swarm_agent.core.node.manager_role import ManagerRole
from swarm_agent.core.node.runner import LifecycleRunner
from swarm_agent.core.objects import features
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.raft.errors import LogCorrupt
from tests.lib.inline_writes import write_inline


class Manager:
    """One that works until it is told that it does not."""

    broken = ""  # why none can be started
    started = 0
    members = ("n1", "n2", "n3")

    def __init__(self, settings: Any, *rest: object) -> None:
        self.settings = settings
        self.replica = self
        self.status = SimpleNamespace(removed=False, failure="", role="leader", damaged=False)
        self.status.members = self.members
        self.store = SimpleNamespace(refused="")
        self.is_leader = True
        self.works = True
        self.stopped = False
        self.stopping: asyncio.Event | None = None  # set, it has to be set before a stop returns
        self.tell: Callable[[], None] = lambda: None

    async def start(self, *args: object, **kw: object) -> None:
        Manager.started += 1
        if self.broken:
            raise OSError(self.broken)

    async def stop(self) -> None:
        if self.stopping is not None:
            await self.stopping.wait()
        self.stopped = True

    def on_change(self, listener: Callable[[], None]) -> None:
        self.tell = listener

    def fail(self, why: str) -> None:
        self.status.role, self.status.failure, self.works = "stopped", why, False
        self.tell()

    def let_go(self) -> None:
        self.status.removed = True
        self.tell()

    async def tell_addresses(self) -> None: ...


class Disk:
    """What there is of room."""

    trouble = ""
    is_full = True

    def look(self) -> str:
        return self.trouble


class NodeFiles:
    """On no disk."""

    def __init__(self) -> None:
        self.raft_dir = Path("raft")
        self.identity = SimpleNamespace(subject=SimpleNamespace(role="manager"))
        self.membership = SimpleNamespace(
            role="manager",
            raft_id=1,
            node_id="n1",
            cluster_id="c",
            listen_host="",
            join_port=0,
            advertise_host="",
            data_addr="",
            has_log=False,
            managers=[SimpleNamespace(node_id=one) for one in Manager.members],
        )
        self.hints = SimpleNamespace(hosts=())
        self.logs_dropped = 0

    def remember(self, **changes: object) -> None:
        vars(self.membership).update(changes)

    def have_keys(self, entropy: object) -> None: ...

    def new_raft_id(self, raft_id: int) -> None:
        self.membership.raft_id = raft_id

    def drop_keys(self) -> None: ...

    def drop_log(self) -> None:
        self.logs_dropped += 1


class Host:
    """Implements ``runner.Actions`` for a host that has nothing but a manager side."""

    def __init__(self) -> None:
        self.node_files = NodeFiles()
        self.tasks: set[asyncio.Task[None]] = set()
        self.room = Disk()
        node_files: Any = self.node_files
        room: Any = self.room
        anything: Any = SimpleNamespace(
            level=features.CURRENT,
            feature_level=None,
            rpc_port=0,
            write_state=write_inline,
            raft_port=0,
            timing=None,
            skipped={},
            manager_modules=(),
            load_manager=lambda: None,
            engine_socket="",
            certificates=SimpleNamespace(entropy=None),
        )
        self.life = LifecycleRunner(self)
        context = NodeContext(anything, None, None, anything, str, random.Random(1), anything, None, anything)
        self.side = ManagerRole(context, node_files, anything, self.spawn, room, self.life.wake, anything)
        self.node = Node(id="n1", role="manager", spec=NodeSpec(role="manager"))
        certificate: Any = SimpleNamespace(renew=self.renew)
        self.side.certificate = certificate

    # --- Actions
    def conditions(self) -> Conditions:
        return self.side.conditions()

    async def carry_out(self, action: Action, request: Any) -> Event | None:
        if action is Action.START:
            return await self.side.start_again()
        return await self.side.carry_out(action)

    def failed(self, action: Action, err: Exception) -> Event:
        self.side.failed(action, err)
        return Event.FAILED

    def refusal(self, event: Event) -> Exception:
        return RuntimeError(event.value)

    def pause_s(self) -> float:
        return self.side.pause_s(self.life.state)

    # --- what happens around it
    def spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        task = asyncio.create_task(work, name=name)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def renew(self) -> None:
        self.node_files.identity.subject.role = self.node.role

    def told(self, role: str, wanted: str = "") -> None:
        self.node = Node(id="n1", role=role, spec=NodeSpec(role=wanted or role))
        self.side.follow(self.node)

    async def until(self, holds: Callable[[], bool]) -> None:
        assert await self.life.until(holds, 5)

    async def until_state(self, state: State) -> None:
        await self.until(lambda: self.life.state is state)

    async def end(self) -> None:
        await self.life.stop()
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)


@pytest.fixture(autouse=True)
def stand_ins(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarm_agent.core.manager.manager.Manager", Manager)
    monkeypatch.setattr(Manager, "broken", "")
    monkeypatch.setattr(manager_role, "RETRY_S", 0.001)
    monkeypatch.setattr(manager_role, "FAILED_RETRY_S", 0.001)
    monkeypatch.setattr(manager_role, "LONGEST_RETRY_S", 0.01)
    monkeypatch.setattr(manager_role, "STEADY_S", 0.001)


def story(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """A test in a loop of its own."""

    @functools.wraps(test)
    def run(**fixtures: Any) -> None:
        asyncio.run(test(**fixtures))

    return run


async def started() -> tuple[Host, Any]:
    host = Host()
    host.life.post(Event.FOUND_MEMBER)
    await host.until_state(State.MANAGER)
    return host, host.side.manager


@story
async def test_a_manager_whose_disk_fails_comes_back_once_it_works(monkeypatch: pytest.MonkeyPatch) -> None:
    host, manager = await started()
    monkeypatch.setattr(Manager, "broken", "no space left on device")
    manager.fail("I/O error")
    assert host.side.trouble == "raft member stopped: I/O error"  # at once
    await host.until(lambda: "cannot start: no space left" in host.side.trouble)
    assert manager.stopped
    assert host.life.state is State.FAILED
    monkeypatch.setattr(Manager, "broken", "")
    await host.until(lambda: host.life.state is State.MANAGER and not host.side.trouble)
    await host.end()


@story
async def test_the_pause_before_the_next_attempt_doubles_and_begins_anew_after_steady_work(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    host, manager = await started()
    assert [host.side.pause_s(State.FAILED) for _ in range(6)] == [0.001, 0.002, 0.004, 0.008, 0.01, 0.01]
    monkeypatch.setattr(manager_role, "STEADY_S", 0.0)
    manager.fail("I/O error")
    await host.until_state(State.FAILED)
    await host.until(lambda: host.side.manager is not None)
    assert host.side.pause_s(State.FAILED) == 0.002  # it has waited once
    await host.end()


@story
async def test_a_manager_whose_disk_has_failed_can_be_made_a_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    host, manager = await started()
    monkeypatch.setattr(Manager, "broken", "no space left on device")
    manager.fail("I/O error")
    await host.until(lambda: "cannot start" in host.side.trouble)
    host.told("worker")
    await host.until_state(State.WORKER)
    assert host.node_files.identity.subject.role == "worker"
    assert (host.node_files.membership.role, host.node_files.logs_dropped, host.side.trouble) == (
        "worker",
        1,
        "",
    )
    await host.end()


@story
async def test_news_of_a_manager_that_was_stopped_moves_nobody() -> None:
    host, former = await started()
    former.fail("I/O error")
    await host.until(lambda: host.side.manager not in (None, former))
    following = host.side.manager
    former.let_go()
    host.life.wake()
    await host.until(lambda: not host.life._news.is_set())
    assert (host.life.state, host.side.manager, host.node_files.logs_dropped) == (State.MANAGER, following, 0)
    await host.end()


@story
async def test_one_that_raft_has_let_go_first_waits_for_its_record_and_becomes_a_worker() -> None:
    host, manager = await started()
    host.told("manager", "worker")
    manager.let_go()
    await host.until(lambda: host.node_files.logs_dropped == 1)
    assert host.life.state is State.DEMOTING
    host.told("worker")
    await host.until_state(State.WORKER)
    assert host.node_files.identity.subject.role == "worker"
    assert host.node_files.membership.role == "worker"
    await host.end()


@story
async def test_one_that_is_promoted_again_before_its_demotion_is_complete_is_a_manager() -> None:
    host, manager = await started()
    host.told("manager", "worker")
    manager.let_go()
    await host.until(lambda: host.node_files.logs_dropped == 1)
    host.told("manager")
    await host.until_state(State.MANAGER)
    assert host.side.manager is not manager
    await host.end()


@story
async def test_a_demotion_that_comes_while_its_manager_side_is_set_aside_is_carried_out_after_it() -> None:
    host, manager = await started()
    manager.stopping = asyncio.Event()
    manager.fail("I/O error")
    await host.until_state(State.FAILED)
    host.told("worker")
    await host.until(lambda: not host.life._news.is_set())
    assert (host.life.state, host.node_files.membership.role) == (State.FAILED, "manager")
    manager.stopping.set()
    await host.until_state(State.WORKER)
    assert (manager.stopped, host.node_files.membership.role) == (True, "worker")
    await host.end()


@story
async def test_a_disk_that_takes_no_word_of_a_demotion_is_tried_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    host, manager = await started()
    real, refused = host.node_files.remember, asyncio.Event()

    def full(**changes: object) -> None:
        refused.set()
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(host.node_files, "remember", full)
    host.told("worker")
    await refused.wait()
    assert not manager.stopped  # nothing is given up that is not written down
    monkeypatch.setattr(host.node_files, "remember", real)
    await host.until_state(State.WORKER)
    await host.end()


@story
async def test_one_that_cannot_start_again_leaves_the_rest_of_the_host_alone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Manager, "broken", "the port is taken")
    host = Host()
    with pytest.raises(OSError, match="taken"):
        await host.side.start_first()  # one that joins must be told
    host.life.post(Event.FOUND_MEMBER)
    await host.until_state(State.FAILED)
    assert host.side.manager is None
    assert "the port is taken" in host.side.trouble
    monkeypatch.setattr(Manager, "broken", "")
    await host.until(lambda: host.life.state is State.MANAGER and not host.side.trouble)
    await host.end()


@story
async def test_a_damaged_log_is_named_and_the_way_out(monkeypatch: pytest.MonkeyPatch) -> None:
    async def start(self: Manager, *args: object, **kw: object) -> None:
        raise LogCorrupt("log segment 1 is damaged at byte 7")

    monkeypatch.setattr(Manager, "start", start)
    host = Host()
    host.life.post(Event.FOUND_MEMBER)
    await host.until_state(State.FAILED)
    assert host.side.trouble.startswith("damaged log: log segment 1 is damaged at byte 7")
    assert "from the other managers" in host.side.trouble
    host.told("worker")
    await host.until_state(State.WORKER)
    assert (host.node_files.logs_dropped, host.side.trouble) == (1, "")
    await host.end()


@story
async def test_one_that_its_cluster_has_outgrown_keeps_its_data_and_says_so() -> None:
    host, manager = await started()
    manager.store.refused = "the cluster is at feature level 9"
    manager.fail("refused")
    await host.until_state(State.OUTGROWN)
    await host.until(lambda: manager.stopped)
    assert host.side.trouble == (
        "this node does not work as a manager: the cluster is at feature level 9. Its data is untouched"
    )
    assert host.node_files.logs_dropped == 0
    host.told("worker")
    await host.until_state(State.WORKER)
    assert (host.node_files.logs_dropped, host.side.trouble) == (1, "")
    await host.end()


@story
async def test_one_without_room_hands_over_and_stays_away(monkeypatch: pytest.MonkeyPatch) -> None:
    host, manager = await started()
    host.room.trouble = "No space left on device: /state"
    host.side.room_changed()
    await host.until(lambda: host.side.manager is None and manager.stopped)
    assert host.side.trouble == "cannot write: No space left on device: /state"
    before = Manager.started
    await host.until(lambda: host.life.state is State.FAILED and host.life._work is None)
    await host.until(lambda: host.life._pause is None)
    assert Manager.started == before  # it does not even stand for election
    host.room.trouble = ""
    host.side.room_changed()
    await host.until(lambda: host.side.manager is not None and not host.side.trouble)
    await host.end()


@story
async def test_only_manager_runs_on_a_full_disk_but_not_on_a_read_only_one(monkeypatch) -> None:
    monkeypatch.setattr(Manager, "members", ("n1",))
    host = Host()
    host.room.trouble = "No space left on device: /state"
    host.life.post(Event.FOUND_MEMBER)
    await host.until(lambda: host.side.manager is not None)
    assert not host.side.conditions().no_room
    host.room.trouble, host.room.is_full = "Read-only file system: /state", False
    host.side.room_changed()
    await host.until(lambda: host.side.manager is None)
    await host.end()


@story
async def test_one_that_starts_again_without_room_waits_for_it() -> None:
    host = Host()
    host.room.trouble = "No space left on device: /state"
    before = Manager.started
    host.life.post(Event.FOUND_MEMBER)
    await host.until_state(State.FAILED)
    assert (host.side.manager, Manager.started) == (None, before)
    assert "No space left" in host.side.trouble
    host.room.trouble = ""
    host.side.room_changed()
    await host.until(lambda: host.side.manager is not None)
    await host.end()


@story
async def test_a_start_as_a_worker_completes_a_demotion_that_was_cut_short() -> None:
    host = Host()
    host.node_files.membership.role = host.node_files.identity.subject.role = "worker"
    await host.side.finish_demotion()
    assert host.node_files.logs_dropped == 1
    host.node_files.membership.raft_id = 0
    await host.side.finish_demotion()
    assert host.node_files.logs_dropped == 1


@story
async def test_a_full_disk_keeps_no_worker_from_starting(monkeypatch: pytest.MonkeyPatch) -> None:
    def full() -> None:
        raise OSError(28, "No space left on device")

    host = Host()
    host.node_files.membership.role = host.node_files.identity.subject.role = "worker"
    monkeypatch.setattr(host.node_files, "drop_log", full)
    await host.side.finish_demotion()
    assert host.node_files.membership.raft_id == 1  # the next start tries again
