"""What a client reads of a service's logs while tasks, nodes and engines come and go. Nodes are scripts, time is virtual."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Any

import msgspec

from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.manager.log_broker import LogBroker
from swarm_agent.core.manager.log_reading import AHEAD, QUIET_S, LogLine, LogQuery, LogReading
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ContainerSpec, NodeSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import (
    ContainerStatus,
    Node,
    NodeDescription,
    NodeStatus,
    Revision,
    Service,
    Task,
    TaskStatus,
)
from swarm_agent.core.rpc.messages import LogPiece, LogsWanted, Nothing, TaskLog
from swarm_agent.core.store import Delete, Group, Put, Store, StoreEntry, encode_entry
from tests.lib.optional import unwrap
from tests.lib.specs import a_spec
from tests.lib.virtual_loop import run

START = 1_700_000_000


def frame(text: str, at: int = 0, stream: int = 1) -> bytes:
    """A line as the engine sends it, ``at`` seconds after the start."""
    line = f"{stamp(at)} {text}\n".encode()
    return bytes((stream, 0, 0, 0)) + len(line).to_bytes(4, "big") + line


def stamp(at: int) -> str:
    return f"2023-11-14T22:{13 + (20 + at) // 60:02d}:{(20 + at) % 60:02d}.000000000Z"


class Swarm:
    """A store with a service on two nodes, and what the nodes are asked for."""

    def __init__(self) -> None:
        self.store = Store()
        self.away: set[str] = set()
        self.asked: list[tuple[str, LogsWanted]] = []
        self._said: dict[str, asyncio.Queue[LogPiece]] = {}  # by request
        self.answering: dict[str, asyncio.Task[Nothing]] = {}
        self.broker = LogBroker("10.0.0.1:2378", lambda: f"r{len(self.asked) + 1}", self._ask)
        for number, name in enumerate(("n1", "n2"), 1):
            self.put(
                Node(
                    id=name,
                    spec=NodeSpec(role="worker"),
                    description=NodeDescription(hostname=f"host{number}"),
                    status=NodeStatus(state=NodeState.READY),
                )
            )
        self.put(Revision(id="s.1", service_id="s", template=a_spec().task_template))
        terminal = TaskTemplate(container_spec=ContainerSpec(image="web:1", tty=True))
        self.put(Revision(id="s.tty", service_id="s", template=terminal))
        self.put(Service(id="s", spec=a_spec(), revision_id="s.1"))

    # --- the store -------------------------------------------------------------------------------------------------
    def put(self, row: Any) -> None:
        old = self.store.tables[type(row)].get(row.id)
        self._write(Put(row, 0 if old is None else old.version))

    def delete(self, kind: str, row: Any) -> None:
        self._write(Delete(kind, row.id, row.version))

    def _write(self, write: Put | Delete) -> None:
        entry = StoreEntry(START * 10**9, (Group("", (write,)),))
        assert all(self.store.apply(self.store.index + 1, 1, encode_entry(entry)).accepted)

    def task(
        self, id_: str, node_id: str = "n1", state: TaskState = TaskState.RUNNING, revision: str = "s.1"
    ) -> Task:
        container = ContainerStatus(container_id=f"c-{id_}") if state >= TaskState.READY else None
        status = TaskStatus(state=state, container=container)
        fields: dict[str, Any] = {
            "service_id": "s",
            "service_name": "web",
            "slot": 1,
            "revision_id": revision,
        }
        self.put(Task(id=id_, node_id=node_id, status=status, **fields))
        found = self.store.tasks.get(id_)
        assert found is not None
        return found

    # --- the nodes ---------------------------------------------------------------------------------------------------
    async def _ask(self, node_id: str, wanted: LogsWanted) -> bool:
        if node_id in self.away:
            return False
        self.asked.append((node_id, wanted))
        said = self._said[wanted.request_id] = asyncio.Queue()

        async def pieces() -> AsyncIterator[LogPiece]:
            while True:
                yield await said.get()

        said.put_nowait(LogPiece(wanted.request_id, ""))
        serving = self.broker.serve(Subject(node_id, "worker", "c"), pieces())
        self.answering[wanted.request_id] = asyncio.create_task(serving)
        return True

    def say(self, task_id: str, data: bytes = b"", *, done: bool = False, error: str = "") -> None:
        """To the last request for this log."""
        request = next(
            w.request_id for _, w in reversed(self.asked) if task_id in [one.task_id for one in w.logs]
        )
        self._said[request].put_nowait(LogPiece(request, task_id, data, done, error))

    async def lose(self, node_id: str) -> None:
        """The connections of a node break."""
        for asked, wanted in self.asked:
            if asked == node_id:
                answering = self.answering[wanted.request_id]
                answering.cancel()
                await asyncio.gather(answering, return_exceptions=True)

    def query(self, number: int = -1) -> dict[str, TaskLog]:
        return {one.task_id: one for one in self.asked[number][1].logs}

    def read(self, **more: Any) -> AsyncGenerator[list[LogLine], None]:
        query = LogQuery("s", engine=more.pop("engine", {"stdout": "1", "tail": "all"}), **more)
        if query.follow:
            query = query._replace(engine=query.engine | {"follow": "1"})

        def now() -> int:
            return int((START + asyncio.get_running_loop().time()) * 10**9)

        return LogReading(self.store, self.broker, now, query).lines()


class Reader:
    """A client that reads all the time."""

    def __init__(self, lines: AsyncGenerator[list[LogLine], None]) -> None:
        self.got: list[LogLine] = []
        self.reading = asyncio.create_task(self._read(lines))

    async def _read(self, lines: AsyncGenerator[list[LogLine], None]) -> None:
        async for some in lines:
            self.got += some

    @property
    def texts(self) -> list[str]:
        return [line.text.decode().rstrip("\n") for line in self.got]


async def settle() -> None:
    """Until nothing happens any more at this time."""
    await asyncio.sleep(0.001)


def play(story: Callable[[Swarm], Awaitable[None]]) -> None:
    async def main() -> None:
        swarm = Swarm()
        await story(swarm)
        await settle()
        assert not [t for t in asyncio.all_tasks() if t is not asyncio.current_task()], "something was left"
        assert not swarm.broker._answers
        assert not swarm.broker.readers
        assert not swarm.store._watchers

    run(main())


def test_each_node_is_asked_once_and_the_end_comes_with_the_last_log() -> None:
    async def story(swarm: Swarm) -> None:
        for id_, node_id in (("t1", "n1"), ("t2", "n2"), ("t3", "n1")):
            swarm.task(id_, node_id)
        swarm.task("waits", "", TaskState.PENDING)
        swarm.task("rejected", "n1", TaskState.PREPARING)
        client = Reader(swarm.read(engine={"stdout": "1", "tail": "5"}))
        await settle()
        assert [(node_id, list(swarm.query(n))) for n, (node_id, _) in enumerate(swarm.asked)] == [
            ("n1", ["t1", "t3"]),
            ("n2", ["t2"]),
        ]
        query = {"stdout": "1", "tail": "5", "timestamps": "1"}
        assert swarm.query()["t2"] == TaskLog("t2", "web.1.t2", query)
        whole = frame("one") + frame("two", stream=2)
        swarm.say("t1", whole[:11])
        swarm.say("t2", frame("of another"), done=True)
        swarm.say("t1", whole[11:], done=True)
        await settle()
        assert not client.reading.done()
        swarm.say("t3", done=True)
        await client.reading
        assert sorted(client.texts) == ["of another", "one", "two"]
        assert [line.stream for line in client.got if line.task.id == "t1"] == [1, 2]
        assert client.got[0].stamp.decode() == stamp(0)

    play(story)


def test_following_goes_on_with_each_new_task_from_its_first_line() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.task("old")
        client = Reader(swarm.read(follow=True, engine={"stdout": "1", "tail": "0", "since": "5"}))
        await settle()
        swarm.task("new", "n2", TaskState.READY)
        await settle()
        assert len(swarm.asked) == 1, "it has nothing to read yet"
        swarm.say("old", frame("last words"), done=True)
        swarm.task("old", "n1", TaskState.SHUTDOWN)
        swarm.task("new", "n2", TaskState.STARTING)
        await settle()
        assert swarm.query()["new"].query == {"stdout": "1", "since": "5", "timestamps": "1", "follow": "1"}
        swarm.say("new", frame("hello"))
        swarm.task("new", "n2", TaskState.RUNNING)
        await settle()
        assert client.texts == ["last words", "hello"]
        assert len(swarm.asked) == 2
        swarm.delete("service", swarm.store.services.get("s"))
        await settle()
        assert not client.reading.done(), "its last task still has a log"
        swarm.say("new", frame("good bye"), done=True)
        await client.reading
        assert client.texts[-1] == "good bye"

    play(story)


def test_a_single_task_is_followed_from_before_its_start_to_its_end() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.task("t1", state=TaskState.PREPARING)
        client = Reader(swarm.read(follow=True, task_id="t1"))
        swarm.task("t2")
        await settle()
        assert not swarm.asked
        swarm.task("t1")
        await settle()
        assert list(swarm.query()) == ["t1"]
        swarm.say("t1", done=True)
        await client.reading

    play(story)


def test_a_node_whose_agent_restarts_loses_no_line() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.task("t1")
        client = Reader(swarm.read(follow=True))
        await settle()
        swarm.say("t1", frame("one", 1) + frame("two", 2)[:13])
        await settle()
        swarm.away = {"n1"}
        await swarm.lose("n1")
        await asyncio.sleep(2)
        swarm.away = set()
        await asyncio.sleep(3)
        assert swarm.query()["t1"].query == {
            "stdout": "1",
            "since": f"{START + 1}.000000000",
            "timestamps": "1",
            "follow": "1",
        }
        swarm.say("t1", frame("one", 1) + frame("two", 2), done=True)  # the engine sends what is as old, too
        swarm.delete("service", swarm.store.services.get("s"))
        await client.reading
        assert client.texts == ["one", "two"]

    play(story)


def test_a_missing_node_is_told_once_and_the_others_go_on() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.away = {"n2"}
        swarm.task("t1")
        swarm.task("t2", "n2")
        swarm.task("t3", "n2")
        client = Reader(swarm.read(follow=True))
        await asyncio.sleep(4)
        assert client.texts == [], "its agent may just restart"
        await asyncio.sleep(60)
        gap = "warning: incomplete log stream: lines of 2 tasks are delayed from node host2, retrying: it has no session with the leader"
        assert client.texts == [gap]
        assert client.got[0].task.id == "t2"
        swarm.say("t1", frame("still here"))
        swarm.away = set()
        await asyncio.sleep(10)
        swarm.say("t2", frame("back"))
        await settle()
        assert client.texts[1:] == ["still here", "back"]
        swarm.away = {"n2"}
        await swarm.lose("n2")
        await asyncio.sleep(60)
        assert client.texts[3:] == [gap], "a second outage is another one"
        client.reading.cancel()

    play(story)


def test_without_following_a_missing_node_delays_the_end_by_a_moment() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.away = {"n2"}
        swarm.task("t1")
        swarm.task("t2", "n2")
        client = Reader(swarm.read())
        await settle()
        swarm.say("t1", frame("one"), done=True)
        async with asyncio.timeout(10):
            await client.reading
        assert client.texts[0] == "one"
        assert "missing from node host2" in client.texts[1]
        node = unwrap(swarm.store.nodes.get("n2"))
        swarm.put(msgspec.structs.replace(node, status=NodeStatus(state=NodeState.DOWN)))
        client = Reader(swarm.read())
        await settle()
        swarm.say("t1", done=True)
        async with asyncio.timeout(0.1):
            await client.reading
        assert len(client.texts) == 1, "nobody waits for a node that is known to be down"

    play(story)


def test_logs_of_a_removed_node_cause_a_warning_but_no_error():
    async def story(swarm):
        swarm.away = {"n2"}
        swarm.task("t1")
        swarm.task("t2", "n2", TaskState.COMPLETE)
        swarm.delete("node", swarm.store.nodes.get("n2"))
        client = Reader(swarm.read())
        await settle()
        swarm.say("t1", frame("one"), done=True)
        await client.reading
        assert client.texts[0].endswith("missing from node n2: it was removed from the swarm")
        assert client.texts[1:] == ["one"]
        assert not any(line.gap for line in client.got)

    play(story)


def test_a_log_that_cannot_be_read_is_told_and_holds_up_no_other() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.task("t1")
        swarm.task("t2")
        client = Reader(swarm.read())
        await settle()
        swarm.say("t1", done=True, error="configured logging driver does not support reading")
        swarm.say("t2", frame("fine"), done=True)
        await client.reading
        gap = "warning: incomplete log stream: lines are missing from node host1: configured logging driver does not support reading"
        assert client.texts == [gap, "fine"]

    play(story)


def test_a_quiet_log_goes_on_where_it_was_left() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.task("t1")
        client = Reader(swarm.read(follow=True, engine={"stdout": "1", "tail": "0"}))
        await asyncio.sleep(30)
        await swarm.lose("n1")
        await asyncio.sleep(2)
        assert swarm.query()["t1"].query["since"] == f"{START}.000000000"
        assert "tail" not in swarm.query()["t1"].query
        client.reading.cancel()

    play(story)


def test_the_output_of_a_terminal_has_no_frames() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.task("t1", revision="s.tty")
        client = Reader(swarm.read(follow=True, task_id="t1"))
        await settle()
        assert "timestamps" not in swarm.query()["t1"].query
        swarm.say("t1", b"on a line\r\nwhat")
        await asyncio.sleep(7)
        assert [line.text for line in client.got] == [b"on a line\r\n"]
        await swarm.lose("n1")
        await asyncio.sleep(2)
        assert swarm.query()["t1"].query["since"].startswith(f"{START}.")
        swarm.say("t1", b"what now? ")
        swarm.say("t1", done=True)
        await client.reading
        assert [line.text for line in client.got] == [b"on a line\r\n", b"what now? "]

    play(story)


def test_a_slow_client_holds_up_the_nodes() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.task("t1")
        lines = swarm.read(follow=True)
        first = asyncio.create_task(anext(lines))
        await settle()
        for number in range(10 * AHEAD):
            swarm.say("t1", frame(str(number)))
        await first
        await asyncio.sleep(60)
        assert swarm._said["r1"].qsize() > 8 * AHEAD
        await lines.aclose()
        assert (await swarm.answering["r1"]) == Nothing(), "the node's stream ends with its reader"

    play(story)


def test_the_stream_of_a_silent_container_ends_with_its_reader() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.task("t1")
        client = Reader(swarm.read(follow=True))
        await settle()
        client.reading.cancel()
        async with asyncio.timeout(0.1):
            await swarm.answering["r1"]

    play(story)


def test_following_ends_at_the_time_that_the_client_names() -> None:
    """What was logged before is still passed on, also if it arrives a little late."""

    async def story(swarm: Swarm) -> None:
        swarm.task("t1")
        client = Reader(swarm.read(follow=True, until=(START + 5) * 10**9))
        await settle()
        swarm.say("t1", frame("early"))
        await asyncio.sleep(5.5)
        swarm.task("t2", "n2")
        swarm.say("t1", frame("just in time", 4))
        async with asyncio.timeout(QUIET_S + 0.1):
            await client.reading
        assert client.texts == ["early", "just in time"]
        assert len(swarm.asked) == 1, "a new task is none of its business"

    play(story)


def test_a_time_that_is_over_means_what_was_logged_before() -> None:
    async def story(swarm: Swarm) -> None:
        swarm.task("t1")
        client = Reader(swarm.read(follow=True, until=(START - 5) * 10**9))
        await asyncio.sleep(2)
        assert "follow" not in swarm.query()["t1"].query
        swarm.say("t1", frame("old"), done=True)
        await client.reading
        assert client.texts == ["old"]

    play(story)


def test_an_engine_that_cannot_read_on_says_so_among_the_lines() -> None:
    """Without a time, also where the lines have some."""

    async def story(swarm: Swarm) -> None:
        swarm.task("t1")
        client = Reader(swarm.read(follow=True))
        await settle()
        said = b"Error grabbing logs: invalid character\n"
        swarm.say("t1", frame("one", 1) + bytes((3, 0, 0, 0)) + len(said).to_bytes(4, "big") + said)
        await settle()
        assert (client.got[1].stream, client.got[1].text) == (2, said)
        await swarm.lose("n1")
        await asyncio.sleep(2)
        assert swarm.query()["t1"].query["since"] == f"{START + 1}.000000000"
        client.reading.cancel()
        await asyncio.gather(client.reading, return_exceptions=True)

    play(story)


def test_readers_end_with_their_manager() -> None:
    async def story(swarm: Swarm) -> None:
        client = Reader(swarm.read(follow=True))
        await settle()
        swarm.broker.close()
        await client.reading

    play(story)


def test_stack_is_followed_with_its_later_services_until_it_is_removed() -> None:
    async def story(swarm: Swarm) -> None:
        def add(name: str, stack: str) -> None:
            spec = msgspec.structs.replace(a_spec(), name=f"{stack}_{name}", labels={STACK_LABEL: stack})
            swarm.put(Service(id=name, spec=spec, revision_id="s.1"))
            status = TaskStatus(state=TaskState.RUNNING, container=ContainerStatus(container_id=name))
            fields: dict[str, Any] = {"service_name": name, "revision_id": "s.1", "status": status}
            swarm.put(Task(id=f"t-{name}", service_id=name, node_id="n1", **fields))

        for name, stack in (("web", "shop"), ("db", "shop"), ("other", "blog")):
            add(name, stack)
        client = Reader(swarm.read(follow=True, stack="shop"))
        await settle()
        add("worker", "shop")
        add("another", "blog")
        await settle()
        assert [sorted(swarm.query(n)) for n in range(len(swarm.asked))] == [["t-db", "t-web"], ["t-worker"]]
        for name in ("web", "db", "worker"):
            assert not client.reading.done()
            swarm.say(f"t-{name}", frame(name), done=True)
            await settle()
            swarm.delete("service", swarm.store.services.get(name))
            await settle()
        await client.reading
        assert client.texts == ["web", "db", "worker"]

    play(story)
