"""What changed goes to whom it concerns, once; what does not fit is asked for again. A real dispatcher and a real session of a node, without a
network between them."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import msgspec
import pytest

from swarm_agent.core.agent.session.assigned import Assigned, AssignedTasks
from swarm_agent.core.agent.session.session import SessionAgent
from swarm_agent.core.ca.join_server import ManagerAddress
from swarm_agent.core.dispatcher.dispatcher import Dispatcher
from swarm_agent.core.dispatcher.network_feed import NetworkFeeds
from swarm_agent.core.network.model.contract import Endpoint, NetworkView
from swarm_agent.core.network.model.view_parts import ViewPart
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    DriverSpec,
    NetworkCreate,
    NodeSpec,
    TaskDefaults,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.records import (
    AnyRecord,
    Cluster,
    JoinTokens,
    Network,
    NetworkAddress,
    Node,
    NodeDescription,
    Revision,
    RootCA,
    Task,
    TaskStatus,
)
from swarm_agent.core.rpc.messages import Assignment, Assignments, Down, Hello, Networks, NetworksWanted, Up
from swarm_agent.core.store import ApplyResult, Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.lib.subnets import a_subnet
from tests.lib.told_network import ToldNode
from tests.lib.virtual_loop import run
from tests.lib.whole_view import WholeView

replace = msgspec.structs.replace
Tamper = Callable[[Down], Down | None]


class Log:
    """Commits at once."""

    def __init__(self) -> None:
        self.store = Store()

    async def propose(self, groups: tuple[Group, ...]) -> ApplyResult:
        return self.store.apply(self.store.index + 1, 1, encode_entry(StoreEntry(1, groups)))

    async def confirm(self) -> None:
        """It always leads."""

    def write(self, *rows: AnyRecord) -> None:
        for row in rows:
            stored = self.store.tables[type(row)].get(row.id)
            put = Put(row, 0 if stored is None else stored.version)
            entry = encode_entry(StoreEntry(1, (Group("x", (put,)),)))
            assert self.store.apply(self.store.index + 1, 1, entry).accepted == (True,)


def a_task(name: str, node: str, network: str, last: int, **more: Any) -> Task:
    return Task(
        id=name,
        service_id=f"s-{network}",
        service_name=network,
        revision_id=f"s-{network}.1",
        slot=last,
        node_id=node,
        node_address=f"10.240.4.{last}",
        networks=(NetworkAddress(network_id=network, address=f"10.0.0.{last}/24"),),
        status=TaskStatus(state=TaskState.STARTING),
        **more,
    )


def a_cluster() -> Log:
    """Two networks; n1 and n2 have tasks on the first, n3 has on the second."""
    log = Log()
    for number in (1, 2, 3):
        log.write(Node(id=f"n{number}", spec=NodeSpec(), number=number, data_addr=f"192.0.2.{number}"))
    for name, subnet in (("one", "10.0.0.0/24"), ("two", "10.0.1.0/24")):
        log.write(Network(id=name, spec=NetworkCreate(name=name), subnets=(a_subnet(subnet),), vni=4097))
        log.write(Revision(id=f"s-{name}.1", service_id=f"s-{name}", template=TaskTemplate()))
    log.write(a_task("t1", "n1", "one", 11), a_task("t2", "n2", "one", 12), a_task("t3", "n3", "two", 13))
    return log


def runs(log: Log, name: str) -> None:
    task = log.store.tasks.get(name)
    assert task is not None
    log.write(replace(task, status=replace(task.status, state=TaskState.RUNNING)))


# --- whom a change concerns --------------------------------------------------------------------------------------------
def test_nodes_that_are_not_concerned_are_neither_woken_nor_sent_anything() -> None:
    log = a_cluster()
    feeds = NetworkFeeds(log.store, DISPATCHER.view_additions)
    log.store.watch(lambda index, changes: feeds.apply(changes))
    nodes = {f"n{number}": ToldNode(feeds, f"n{number}") for number in (1, 2, 3)}
    for node in nodes.values():
        node.hear()
        node.woken = node.bytes = 0
        node.messages.clear()
    runs(log, "t1")
    for node_id, node in nodes.items():
        row = log.store.nodes.get(node_id)
        assert row is not None
        assert node.hear() == WholeView(log.store).view(row)
    assert {name: (n.woken, len(n.messages)) for name, n in nodes.items()} == {
        "n1": (1, 1),
        "n2": (1, 1),
        "n3": (0, 0),
    }
    assert nodes["n3"].bytes == 0
    (message,) = nodes["n2"].messages
    (part,) = (msgspec.msgpack.decode(raw, type=ViewPart) for raw in message.parts)
    assert (part.name, list(part.upserts), part.removed, part.whole) == (
        "network/one", ["endpoint/t1"], (), False,
    )  # fmt: skip
    assert nodes["n1"].messages[0].parts[0] is message.parts[0], "it is encoded once"


def test_parts_nobody_is_told_of_are_not_kept() -> None:
    log = a_cluster()
    feeds = NetworkFeeds(log.store, DISPATCHER.view_additions)
    log.store.watch(lambda index, changes: feeds.apply(changes))
    one, three = ToldNode(feeds, "n1"), ToldNode(feeds, "n3")
    one.hear()
    three.hear()
    assert sorted(feeds.state._by_network) == ["one", "two"]
    task = log.store.tasks.get("t3")
    assert task is not None
    log.write(replace(task, status=replace(task.status, state=TaskState.FAILED)))
    assert three.hear().endpoints == ()
    assert three.messages[-1].dropped == ("network/two",)
    feeds.close(one.feed)
    feeds.close(three.feed)
    assert not feeds.state._by_network
    assert not feeds.state._by_node


def test_who_is_told_rarely_is_told_all_that_happened() -> None:
    log = a_cluster()
    feeds = NetworkFeeds(log.store, DISPATCHER.view_additions)
    log.store.watch(lambda index, changes: feeds.apply(changes))
    often, rarely = ToldNode(feeds, "n1"), ToldNode(feeds, "n2")
    often.hear()
    rarely.hear()
    rng = random.Random(3)
    for _ in range(700):
        task = log.store.tasks.get(rng.choice(("t1", "t2")))
        assert task is not None
        state = rng.choice((TaskState.STARTING, TaskState.RUNNING))
        log.write(replace(task, status=replace(task.status, state=state)))
        often.hear()
    row = log.store.nodes.get("n2")
    assert row is not None
    assert rarely.hear() == WholeView(log.store).view(row)
    assert len(rarely.messages) == 2


def test_a_change_that_cannot_be_followed_is_told_as_a_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    log = a_cluster()
    feeds = NetworkFeeds(log.store, DISPATCHER.view_additions)
    log.store.watch(lambda index, changes: feeds.apply(changes))
    node = ToldNode(feeds, "n1")
    node.hear()
    with monkeypatch.context() as patch:
        patch.setattr(feeds.state, "_task_changed", lambda *_: 1 / 0)
        runs(log, "t2")
    row = log.store.nodes.get("n1")
    assert row is not None
    assert node.hear() == WholeView(log.store).view(row)
    assert node.messages[-1].whole
    assert feeds.faults == 1


# --- what does not fit -------------------------------------------------------------------------------------------------
class House:
    """What a node is told, as its daemon hears it: ("network", tasks that are ready) and ("tasks", ids)."""

    def __init__(self) -> None:
        self.heard: list[tuple[str, tuple[str, ...]]] = []
        self.view: NetworkView | None = None

    async def assign(self, full: bool, assignments: tuple[Assigned, ...], removed: tuple[str, ...]) -> None:
        self.heard.append(("tasks", tuple(a.task.id for a in assignments)))

    async def contents(self, pieces: object) -> None: ...
    async def network(self, view: NetworkView) -> None:
        self.view = view
        self.heard.append(("network", tuple(e.task_id for e in view.endpoints if e.ready)))

    async def node_changed(self, node: object) -> None: ...
    async def managers_changed(self, managers: object) -> None: ...
    async def trust(self, told: object) -> None: ...
    async def removed(self) -> None: ...
    def silent(self, nodes: object) -> None: ...
    def logs_wanted(self, wanted: object) -> None: ...
    def statuses(self) -> list[Any]:
        return []

    def lease_wanted(self) -> bool:
        return False


class Wire:
    """Between a node and the dispatcher. ``tamper`` sees every message on its way down, and what it returns arrives; ``None``: nothing does."""

    def __init__(self, dispatcher: Dispatcher, tamper: Tamper) -> None:
        self.dispatcher = dispatcher
        self.tamper = tamper
        self.asked = 0  # for the whole view
        self.sessions = 0

    def client(self, addr: str, identity: object, factor: int = 1) -> Any:
        return self

    async def close(self) -> None: ...

    def bidirectional(self, name: str) -> Wire:
        self.sessions += 1
        self._up: asyncio.Queue[Up] = asyncio.Queue()
        self._down = self.dispatcher.session("n2", self._said(), "")
        return self

    async def _said(self) -> AsyncIterator[Up]:
        while True:
            yield await self._up.get()

    async def write(self, message: Up) -> None:
        self.asked += isinstance(message, NetworksWanted)
        self._up.put_nowait(message)

    async def read(self) -> Down:
        while True:
            try:
                message = await anext(self._down)
            except StopAsyncIteration:
                raise SwarmError("the session is over") from None
            arrives = self.tamper(message)
            if arrives is not None:
                return arrives


def play(log: Log, tamper: Tamper, story: Callable[[House, Wire], Awaitable[None]]) -> None:
    async def main() -> None:
        house: Any = House()
        dispatcher = Dispatcher(log.store, log.propose, lambda: "session", log.confirm, DISPATCHER)
        leading = asyncio.create_task(dispatcher.run())
        wire: Any = Wire(dispatcher, tamper)
        managers = (ManagerAddress("m1", "", "m1:1"),)
        hello = Hello(NodeDescription(), "192.0.2.2")
        agent = SessionAgent(house, lambda: wire, lambda: managers, lambda: hello, random.Random(7), wire)
        running = asyncio.create_task(agent.run())
        await asyncio.sleep(1)
        await story(house, wire)
        running.cancel()
        leading.cancel()
        await asyncio.gather(running, leading, return_exceptions=True)

    run(main())


def the_second(change: Callable[[Networks], Networks | None]) -> Tamper:
    """Tamper with the second message of the network alone."""
    seen: list[Networks] = []

    def tamper(message: Down) -> Down | None:
        if isinstance(message, Networks):
            seen.append(message)
            if len(seen) == 2:
                return change(message)
        return message

    return tamper


def corrupted(message: Networks) -> Networks:
    """An entry that says something else than what was sent."""
    (raw,) = message.parts
    part = msgspec.msgpack.decode(raw, type=ViewPart)
    key, data = next(iter(part.upserts.items()))
    endpoint = replace(msgspec.msgpack.decode(data, type=Endpoint), ready=False)
    damaged = replace(part, upserts={key: msgspec.msgpack.encode(endpoint)})
    return replace(message, parts=(msgspec.Raw(msgspec.msgpack.encode(damaged)),))


async def two_changes(house: House, wire: Wire, log: Log) -> None:
    assert house.heard == [("network", ()), ("tasks", ("t2",))]
    runs(log, "t1")
    await asyncio.sleep(1)
    runs(log, "t2")
    await asyncio.sleep(1)
    assert house.heard[-1] == ("network", ("t1", "t2"))
    assert wire.sessions == 1, "the session goes on"


def test_a_change_that_arrived_otherwise_than_it_was_sent_makes_the_node_ask_for_the_whole() -> None:
    log = a_cluster()

    async def story(house: House, wire: Wire) -> None:
        await two_changes(house, wire, log)
        assert wire.asked == 1
        assert ("network", ()) not in house.heard[1:], "what does not add up is not believed"

    play(log, the_second(corrupted), story)


def test_a_change_that_never_arrived_is_noticed_with_the_next() -> None:
    log = a_cluster()

    async def story(house: House, wire: Wire) -> None:
        await two_changes(house, wire, log)
        assert wire.asked == 1

    play(log, the_second(lambda message: None), story)


def test_tasks_wait_for_the_whole_that_was_asked_for() -> None:
    """Their networks may be in it."""
    log = a_cluster()

    async def story(house: House, wire: Wire) -> None:
        log.write(a_task("t9", "n2", "two", 19))
        await asyncio.sleep(1)
        assert wire.asked == 1
        assert house.view is not None
        assert [o.network_id for o in house.view.overlays] == ["one", "two"]
        assert [what for what, _ in house.heard[2:]] == ["network", "tasks"]
        assert house.heard[-1] == ("tasks", ("t9",))

    def without_its_network(message: Networks) -> Networks:
        return replace(message, sequence=message.sequence + 1)

    play(log, the_second(without_its_network), story)


def test_without_anything_amiss_nobody_asks() -> None:
    log = a_cluster()

    async def story(house: House, wire: Wire) -> None:
        await two_changes(house, wire, log)
        assert wire.asked == 0

    play(log, lambda message: message, story)


# --- revisions ---------------------------------------------------------------------------------------------------------
def revisions_told(log: Log, *steps: Callable[[], None]) -> list[tuple[str, ...]]:
    """Ids of revisions in each message of assignments, with what happens after each."""
    told: list[tuple[str, ...]] = []

    def look(message: Down) -> Down:
        if isinstance(message, Assignments):
            told.append(tuple(revision.id for revision in message.revisions))
        return message

    async def story(house: House, wire: Wire) -> None:
        for step in steps:
            step()
            await asyncio.sleep(1)
        assert wire.sessions == 1

    play(log, look, story)
    return told


def are_elsewhere(log: Log, *names: str) -> None:
    for name in names:
        task = log.store.tasks.get(name)
        assert task is not None
        log.write(replace(task, node_id="n1"))


def test_a_revision_goes_once_for_as_long_as_a_task_needs_it() -> None:
    log = a_cluster()
    told = revisions_told(
        log,
        lambda: log.write(a_task("t4", "n2", "one", 14)),
        lambda: log.write(a_task("t5", "n2", "two", 15)),
        lambda: are_elsewhere(log, "t2", "t4"),
        lambda: log.write(a_task("t6", "n2", "one", 16)),
    )
    assert told == [("s-one.1",), (), ("s-two.1",), (), ("s-one.1",)]


def test_a_revision_goes_again_when_it_is_told_otherwise() -> None:
    log = a_cluster()
    cluster = Cluster(
        id="c",
        spec=ClusterSpec(task_defaults=TaskDefaults(log_driver=DriverSpec(name="none"))),
        root_ca=RootCA(cert=b"", key=b"", digest=""),
        join_tokens=JoinTokens(worker="", manager=""),
    )
    told = revisions_told(
        log,
        lambda: log.write(cluster),
        lambda: log.write(a_task("t4", "n2", "one", 14)),
        lambda: log.write(a_task("t5", "n2", "one", 15)),
    )
    assert told == [("s-one.1",), ("s-one.1",), ()]


def test_a_node_refuses_tasks_of_a_revision_it_was_not_sent() -> None:
    tasks = AssignedTasks()
    with pytest.raises(SwarmError, match=r"revision s-one\.1 of task t1 is missing"):
        tasks.take(Assignments(1, True, (Assignment(a_task("t1", "n2", "one", 11)),)))


def test_a_node_refuses_a_message_after_one_that_is_missing() -> None:
    tasks = AssignedTasks()
    assert tasks.take(Assignments(1, True, ())) == ()
    with pytest.raises(SwarmError, match="an assignment message is missing"):
        tasks.take(Assignments(3, False, ()))


def test_a_node_forgets_revisions_as_its_manager_does() -> None:
    tasks = AssignedTasks()
    revision = Revision(id="s-one.1", service_id="s-one", template=TaskTemplate())
    task = a_task("t1", "n2", "one", 11)
    (given,) = tasks.take(Assignments(1, True, (Assignment(task),), revisions=(revision,)))
    assert given == Assigned(task, revision)
    assert tasks.take(Assignments(2, False, (Assignment(replace(task, id="t2")),)))[0].revision == revision
    tasks.take(Assignments(3, False, (), ("t1", "t2")))
    with pytest.raises(SwarmError, match="is missing"):
        tasks.take(Assignments(4, False, (Assignment(task),)))
