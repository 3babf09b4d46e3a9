"""What the leader takes from nodes, without any network."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

import msgspec
import pytest

from swarm_agent.core.dispatcher import assignments
from swarm_agent.core.dispatcher.dispatcher import FIRST_HELLO_S, Dispatcher
from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.network.model.view_parts import ReceivedView
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    ContainerSpec,
    DNSConfig,
    DriverSpec,
    EndpointSpec,
    FileTarget,
    NodeSpec,
    PortConfig,
    SecretReference,
    SecretSpec,
    ServiceSpec,
    TaskDefaults,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.deployment_records import ContentRef
from swarm_agent.core.objects.stored.records import (
    AnyRecord,
    Cluster,
    Content,
    JoinTokens,
    NetworkAddress,
    Node,
    NodeDescription,
    NodeStatus,
    Revision,
    RootCA,
    Secret,
    Service,
    Task,
    TaskStatus,
)
from swarm_agent.core.raft import EntryTooLarge
from swarm_agent.core.rpc.messages import (
    Assignments,
    Beat,
    Contents,
    Down,
    Hello,
    Leaving,
    Networks,
    Piece,
    Statuses,
    Up,
)
from swarm_agent.core.store import ApplyResult, Delete, Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.lib.optional import unwrap
from tests.lib.told_network import told_view
from tests.lib.virtual_loop import run


class Log:
    """Commits at once; ``most`` bounds the bytes of an entry."""

    def __init__(self, most: int = 1 << 20) -> None:
        self.store = Store()
        self.most = most

    async def propose(self, groups: tuple[Group, ...]) -> ApplyResult:
        data = encode_entry(StoreEntry(1, groups))
        if len(data) > self.most:
            raise EntryTooLarge(len(data), self.most)
        return self.store.apply(self.store.index + 1, 1, data)

    async def confirm(self) -> None:
        """It always leads."""


def ids() -> str:
    return "session"


RUNNING = TaskStatus(state=TaskState.RUNNING)


async def reported(log: Log, node_id: str, *reports: Up) -> None:
    """One node says hello and its reports, then everything that can be written is."""
    dispatcher = Dispatcher(log.store, log.propose, ids, log.confirm, DISPATCHER)

    async def up() -> AsyncIterator[Up]:
        yield Hello(NodeDescription(), "10.0.0.9")
        for report in reports:
            yield report
        await asyncio.sleep(0.5)

    running = asyncio.create_task(dispatcher.run())
    async for _ in dispatcher.session(node_id, up(), ""):
        pass
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def cluster(log: Log, tasks: int, name: str = "web") -> None:
    nodes = [Node(id=i, spec=NodeSpec(role="worker")) for i in ("n1", "n2")]
    assigned = TaskStatus(state=TaskState.ASSIGNED)
    tasks_ = [
        Task(id=f"t{i}", service_id="s", service_name=name, revision_id="s.1", node_id="n1", status=assigned)
        for i in range(tasks)
    ]
    rows: list[AnyRecord] = [*nodes, *tasks_]
    for row in rows:
        await log.propose((Group("x", (Put(row, 0),)),))


def test_no_report_displaces_that_of_the_node_that_has_the_task() -> None:
    async def main() -> None:
        log = Log()
        await cluster(log, 1)
        dispatcher = Dispatcher(log.store, log.propose, ids, log.confirm, DISPATCHER)

        async def up() -> AsyncIterator[Up]:
            yield Hello(NodeDescription(), "10.0.0.9")
            yield Statuses((("t0", RUNNING), ("nobody", RUNNING)))
            await asyncio.sleep(0.1)

        dispatcher._reports.report("t0", "n1", RUNNING)
        async for _ in dispatcher.session("n2", up(), ""):
            pass
        assert dispatcher._reports._statuses == {"t0": ("n1", RUNNING)}

    asyncio.run(main())


def test_what_a_node_says_of_its_own_tasks_is_written() -> None:
    async def main() -> None:
        log = Log()
        await cluster(log, 1)
        await reported(log, "n1", Statuses((("t0", RUNNING),)))
        assert unwrap(log.store.tasks.get("t0")).status.state == TaskState.RUNNING

    asyncio.run(main())


def test_reports_too_large_for_one_entry_are_written_in_several() -> None:
    async def main() -> None:
        log = Log()
        await cluster(log, 40)
        log.most = 3000
        await reported(log, "n1", Statuses(tuple((f"t{i}", RUNNING) for i in range(40))))
        assert all(t.status.state == TaskState.RUNNING for t in log.store.tasks.all())

    asyncio.run(main())


def test_a_report_that_fits_no_entry_holds_up_no_other() -> None:
    async def main() -> None:
        log = Log()
        await cluster(log, 3)
        log.most = 3000
        huge = TaskStatus(state=TaskState.FAILED, err="x" * 5000)
        await reported(log, "n1", Statuses((("t0", huge), ("t1", RUNNING), ("t2", RUNNING))))
        states = [unwrap(log.store.tasks.get(f"t{i}")).status.state for i in (1, 2)]
        assert states == [TaskState.RUNNING] * 2

    asyncio.run(main())


# --- secrets and configs -----------------------------------------------------------------------------------------------
KEY_USER = TaskTemplate(
    container_spec=ContainerSpec(
        image="a", secrets=(SecretReference(secret_id="k", secret_name="k", file=FileTarget(name="k")),)
    )
)


async def with_contents(log: Log, *sizes: int) -> None:
    """Two tasks on n1 that share all of them, one on n2 that needs none."""
    await cluster(log, 2)
    refs = tuple(ContentRef(owner=f"k{i}", number=1) for i in range(len(sizes)))
    revisions = (
        Revision(id="s.1", service_id="s", template=KEY_USER, contents=refs),
        Revision(id="s.2", service_id="s", template=TaskTemplate()),
    )
    secrets = [Secret(id=r.owner, spec=SecretSpec(name=r.owner)) for r in refs]
    contents = [
        Content(id=f"{r.owner}.1", owner=r.owner, number=1, data=b"x" * n)
        for r, n in zip(refs, sizes, strict=True)
    ]
    other = Task(id="u", service_id="s", service_name="web", revision_id="s.2", node_id="n2")
    rows: list[AnyRecord] = [*revisions, *secrets, *contents, other]
    for row in rows:
        await log.propose((Group("x", (Put(row, 0),)),))


async def told(
    log: Log, node_id: str, *between: Callable[[], Awaitable[object]]
) -> tuple[list[Down], Dispatcher]:
    """What a node is told from its hello on, with what happens after each assignment."""
    dispatcher = Dispatcher(log.store, log.propose, ids, log.confirm, DISPATCHER)
    over = asyncio.Event()

    async def up() -> AsyncIterator[Up]:
        yield Hello(NodeDescription(), "10.0.0.9")
        await over.wait()

    out: list[Down] = []
    left = list(between)
    async for message in dispatcher.session(node_id, up(), ""):
        if isinstance(message, Assignments | Contents):
            out.append(message)
        if isinstance(message, Assignments):
            if not left:
                over.set()
                break
            await left.pop(0)()
    return out, dispatcher


def test_a_node_is_told_each_content_once_and_only_what_its_tasks_need() -> None:
    async def main() -> None:
        log = Log(1 << 24)
        await with_contents(log, 10)
        extra = Task(id="t9", service_id="s", service_name="web", revision_id="s.1", node_id="n1")
        messages, _ = await told(log, "n1", lambda: log.propose((Group("x", (Put(extra, 0),)),)))
        assert [type(m) for m in messages] == [Contents, Assignments, Assignments]
        assert messages[0] == Contents((Piece("k0.1", b"x" * 10),))
        others, _ = await told(log, "n2")
        assert [type(m) for m in others] == [Assignments]

    asyncio.run(main())


def test_tasks_that_are_to_end_get_theirs_too() -> None:
    async def main() -> None:
        log = Log(1 << 24)
        await with_contents(log, 10)
        for task in list(log.store.tasks.by("node", "n1")):
            ends = msgspec.structs.replace(task, desired_state=TaskState.COMPLETE)
            await log.propose((Group("x", (Put(ends, task.version),)),))
        messages, _ = await told(log, "n1")
        assert messages[0] == Contents((Piece("k0.1", b"x" * 10),))

    asyncio.run(main())


def test_what_was_forgotten_is_told_again() -> None:
    async def main() -> None:
        log = Log(1 << 24)
        await with_contents(log, 10)

        def gone() -> Awaitable[object]:
            rows = [log.store.tasks.get(f"t{i}") for i in range(2)]
            return log.propose(
                tuple(Group("x", (Delete("task", r.id, r.version),)) for r in rows if r is not None)
            )

        back = Task(id="t9", service_id="s", service_name="web", revision_id="s.1", node_id="n1")
        messages, _ = await told(log, "n1", gone, lambda: log.propose((Group("x", (Put(back, 0),)),)))
        assert [type(m) for m in messages] == [Contents, Assignments, Assignments, Contents, Assignments]

    asyncio.run(main())


def test_large_contents_come_in_several_messages() -> None:
    async def main() -> None:
        log = Log(1 << 24)
        await with_contents(log, 1_000_000, 1_000_000, 1_000_000, 1_000_000, 1_000_000)
        messages, _ = await told(log, "n1")
        sizes = [[len(p.data) for p in m.pieces] for m in messages if isinstance(m, Contents)]
        assert sizes == [[1_000_000] * 4, [1_000_000]]

    asyncio.run(main())


def test_the_clusters_log_driver_is_for_tasks_without_one() -> None:
    own = DriverSpec(name="syslog")
    store = Store()
    cluster_ = Cluster(
        id="c",
        spec=ClusterSpec(task_defaults=TaskDefaults(log_driver=DriverSpec(name="none"))),
        root_ca=RootCA(cert=b"", key=b"", digest=""),
        join_tokens=JoinTokens(worker="", manager=""),
    )
    rows = (
        cluster_,
        Revision(id="plain", service_id="s", template=TaskTemplate()),
        Revision(id="own", service_id="s", template=TaskTemplate(log_driver=own)),
    )
    store.apply(1, 1, encode_entry(StoreEntry(1, tuple(Group("x", (Put(r, 0),)) for r in rows))))
    seen = {}
    for id_ in ("plain", "own"):
        found = store.revisions.get(id_)
        assert found is not None
        driver = assignments.default_log_driver(store)
        seen[id_] = assignments.with_log_driver(found, driver).template.log_driver
    assert seen == {"plain": DriverSpec(name="none"), "own": own}


# --- host-mode ports a node picked ------------------------------------------------------------------------------------
def test_a_port_a_node_picked_comes_back_in_its_view() -> None:
    picked = PortConfig(protocol="udp", target_port=53, published_port=50_000, publish_mode="host")
    status = TaskStatus(state=TaskState.RUNNING, ports=(picked,))
    task = Task(
        id="t", service_id="s", service_name="w", revision_id="r", node_id="n1", node_address="10.240.4.9", status=status
    )  # fmt: skip
    store = Store()
    node = Node(id="n1", spec=NodeSpec(), number=1, data_addr="10.0.0.1")
    stated = EndpointSpec(ports=(PortConfig(protocol="udp", target_port=53, publish_mode="host"),))
    service = Service(id="s", spec=ServiceSpec(name="w", endpoint_spec=stated))
    rows = (node, service, task, Revision(id="r", service_id="s", template=TaskTemplate()))
    store.apply(1, 1, encode_entry(StoreEntry(1, tuple(Group("x", (Put(r, 0),)) for r in rows))))
    (port,) = told_view(store, "n1").ports
    assert (port.protocol, port.published, port.target, port.mode, port.backends) == (
        "udp", 50_000, 53, "host", ("10.240.4.9",),
    )  # fmt: skip


def test_own_name_servers_of_a_task_on_an_overlay_reach_its_node() -> None:
    template = TaskTemplate(
        container_spec=ContainerSpec(image="a", dns_config=DNSConfig(nameservers=("192.0.2.1",)))
    )
    task = Task(
        id="t", service_id="s", service_name="w", revision_id="r", node_id="n1", node_address="10.240.4.9",
        networks=(NetworkAddress(network_id="net", address="10.0.1.2/24"),),
    )  # fmt: skip
    store = Store()
    node = Node(id="n1", spec=NodeSpec(), number=1, data_addr="10.0.0.1")
    rows = (node, task, Revision(id="r", service_id="s", template=template))
    store.apply(1, 1, encode_entry(StoreEntry(1, tuple(Group("x", (Put(r, 0),)) for r in rows))))
    (local,) = told_view(store, "n1").local
    assert local.servers == ("192.0.2.1",)


def test_a_node_is_told_what_members_are_reached_by() -> None:
    store = Store()
    manager = Node(
        id="n1", spec=NodeSpec(), number=1, data_addr="10.0.0.1",
        manager_addr="192.0.2.1:2390", rpc_addr="192.0.2.1:2378", status=NodeStatus(addr="198.51.100.1"),
    )  # fmt: skip
    worker = Node(id="n2", spec=NodeSpec(), number=2, data_addr="10.0.0.2")
    store.apply(1, 1, encode_entry(StoreEntry(1, tuple(Group("x", (Put(r, 0),)) for r in (manager, worker)))))
    view = told_view(store, "n2")
    assert view.members == ("10.0.0.1", "10.0.0.2", "192.0.2.1", "198.51.100.1")
    assert view.control_ports == (2378, 2390)


def test_nodes_are_told_when_a_member_comes_to_be_reached_by_something_else() -> None:
    """The guards of every host let members in and shut others out."""
    before = Node(id="n1", spec=NodeSpec(), number=1, data_addr="10.0.0.1", rpc_addr="10.0.0.1:2378")
    moved: dict[str, tuple[dict[str, object], str | int]] = {
        "status": ({"status": NodeStatus(addr="198.51.100.1")}, "198.51.100.1"),
        "description": ({"description": NodeDescription(addresses=("192.0.2.9",))}, "192.0.2.9"),
        "join server": ({"manager_addr": "192.0.2.1:2390"}, "192.0.2.1"),
        "join server's port": ({"manager_addr": "10.0.0.1:2390"}, 2390),
        "RPC": ({"rpc_addr": "192.0.2.2:2378"}, "192.0.2.2"),
    }

    async def main(changes: dict[str, object]) -> list[NetworkView]:
        log = Log()
        worker = Node(id="n2", spec=NodeSpec(), number=2, data_addr="10.0.0.2")
        for node in (before, worker):
            await log.propose((Group("n", (Put(node, 0),)),))
        dispatcher = Dispatcher(log.store, log.propose, ids, log.confirm, DISPATCHER)
        views: list[NetworkView] = []
        received = ReceivedView()

        async def up() -> AsyncIterator[Up]:
            yield Hello(NodeDescription(), "10.0.0.2")
            await asyncio.sleep(1)
            found = log.store.nodes.get("n1")
            assert found is not None
            assert len(views) == 1
            await log.propose((Group("n", (Put(msgspec.structs.replace(found, **changes), found.version),)),))
            await asyncio.sleep(1)

        async for message in dispatcher.session("n2", up(), ""):
            match message:
                case Networks(sequence, parts, dropped, whole):
                    views.append(unwrap(received.take(sequence, parts, dropped, whole=whole)))
        return views

    for what, (changes, known) in moved.items():
        views = run(main(changes))
        assert len(views) == 2, what
        assert known in (*views[1].members, *views[1].control_ports), what


def test_a_node_whose_certificate_never_reached_it_is_down_after_a_while() -> None:
    """Its answer was lost, and its host has joined as another node: global services wait for nobody."""

    async def main() -> None:
        log = Log()
        dispatcher = Dispatcher(log.store, log.propose, lambda: "s", log.confirm, DISPATCHER)
        running = asyncio.create_task(dispatcher.run())
        await asyncio.sleep(5)
        await log.propose((Group("n", (Put(Node(id="late", spec=NodeSpec()), 0),)),))
        await asyncio.sleep(FIRST_HELLO_S - 1)
        found = log.store.nodes.get("late")
        assert found is not None
        assert found.status.state == NodeState.UNKNOWN
        await asyncio.sleep(3)
        found = log.store.nodes.get("late")
        assert found is not None
        assert found.status.state == NodeState.DOWN
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)

    run(main())


def test_a_node_that_said_goodbye_is_never_said_to_be_silent() -> None:
    async def main() -> None:
        log = Log()
        await log.propose((Group("n", (Put(Node(id="n1", spec=NodeSpec()), 0),)),))

        async def up() -> AsyncIterator[Up]:
            yield Hello(NodeDescription(), "10.0.0.9")
            yield Leaving()
            for _ in range(3):  # while its tasks are stopped
                await asyncio.sleep(0.5)
                yield Beat()

        async def session() -> None:
            async for _ in dispatcher.session("n1", up(), ""):
                pass

        dispatcher = Dispatcher(log.store, log.propose, ids, log.confirm, DISPATCHER)
        running = [asyncio.create_task(dispatcher.run()), asyncio.create_task(session())]
        await asyncio.sleep(20)
        found = log.store.nodes.get("n1")
        assert found is not None
        assert (found.status.state, found.status.message) == (NodeState.DOWN, "the node left the swarm")
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)

    run(main())


@pytest.mark.parametrize("ends", ["refused", "cut off"])
def test_a_goodbye_that_is_not_written_down_ends_as_silence(ends: str) -> None:
    async def main() -> None:
        log = Log()
        await log.propose((Group("n", (Put(Node(id="n1", spec=NodeSpec()), 0),)),))
        fails = False

        async def propose(groups: tuple[Group, ...]) -> ApplyResult:
            if not fails:
                return await log.propose(groups)
            if ends == "refused":
                raise Unavailable("no leader")
            await asyncio.Event().wait()
            raise AssertionError("nobody sets it")

        async def up() -> AsyncIterator[Up]:
            nonlocal fails
            yield Hello(NodeDescription(), "10.0.0.9")
            await asyncio.sleep(2)
            fails = True
            yield Leaving()
            await asyncio.Event().wait()

        async def session() -> None:
            async for _ in dispatcher.session("n1", up(), ""):
                pass

        dispatcher = Dispatcher(log.store, propose, ids, log.confirm, DISPATCHER)
        running = [asyncio.create_task(dispatcher.run()), asyncio.create_task(session())]
        await asyncio.sleep(2.5)
        running[1].cancel()  # it is gone, whatever became of its goodbye
        fails = False
        await asyncio.sleep(10)
        found = log.store.nodes.get("n1")
        assert found is not None
        assert found.status.state == NodeState.DOWN
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)

    run(main())
