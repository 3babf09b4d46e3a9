"""Whole sessions in virtual time: registration, heartbeats, leases, fencing and copies of a host."""

from __future__ import annotations

import asyncio
import contextlib
import functools

import pytest
from msgspec.structs import replace

from swarm_agent.core.dispatcher.dispatcher import Dispatcher
from swarm_agent.core.dispatcher.identities import HostKey, identify_host
from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.errors import AlreadyExists, ReleaseTooOld, SwarmError, Unavailable
from swarm_agent.core.objects.spec.specs import NodeSpec, TaskTemplate
from swarm_agent.core.objects.stored.conditions import DUPLICATE_IDENTITY, NodeCondition
from swarm_agent.core.objects.stored.records import (
    NodeDescription,
    NodeStatus,
    Revision,
    RootCA,
    TaskStatus,
)
from swarm_agent.core.rpc.messages import (
    Beat,
    Heard,
    Hello,
    Leased,
    Leaving,
    Managers,
    NodeChanged,
    Pausing,
    Probe,
    ProbeReply,
    Silent,
    Statuses,
    Trust,
    Welcome,
)
from swarm_agent.diagnostics.findings import down_nodes
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.lib.direct_log import DirectLog, make_node, make_task
from tests.lib.virtual_loop import run

SECOND = 10**9
FIRST = Hello(NodeDescription(), "192.0.2.1", boot="first")
COPY = Hello(NodeDescription(), "192.0.2.2", boot="copy")
SINGLETON = Revision(id="s.1", service_id="s", template=TaskTemplate(), singleton=True)


def now():
    return asyncio.get_running_loop().time()


class Agent:
    """A node's end of a session. It sends a heartbeat every second, and replies to probes, unless muted."""

    def __init__(self, dispatcher, node_id, hello):
        self.received, self.is_muted, self.error, self.admitted_at = [], False, None, None
        self._queue = asyncio.Queue()
        self.send(hello)
        self.task = asyncio.create_task(self._run(dispatcher, node_id))

    def send(self, message):
        self._queue.put_nowait(message)

    def list_received(self, kind):
        return [message for message in self.received if isinstance(message, kind)]

    async def _list_requests(self):
        while True:
            try:
                yield await asyncio.wait_for(self._queue.get(), 1)
            except TimeoutError:
                if not self.is_muted:
                    yield Beat()

    async def _run(self, dispatcher, node_id):
        try:
            async with contextlib.aclosing(
                dispatcher.session(node_id, self._list_requests(), "peer")
            ) as down:
                async for message in down:
                    self.received.append(message)
                    if isinstance(message, Welcome):
                        self.admitted_at = now()
                    if isinstance(message, Probe) and not self.is_muted:
                        self.send(ProbeReply(message.number))
        except SwarmError as error:
            self.error = error


class Leader(DirectLog):
    """A dispatcher with the default heartbeat period of 5 s."""

    async def start(self):
        self.dispatcher = Dispatcher(self.store, self.propose, lambda: "id", self.confirm, DISPATCHER)
        self.task = asyncio.create_task(self.dispatcher.run())
        await asyncio.sleep(0)
        return self

    async def connect(self, hello=FIRST, node_id="n1"):
        agent = Agent(self.dispatcher, node_id, hello)
        await asyncio.sleep(0.1)
        return agent

    @property
    def node(self):
        return self.store.nodes.get("n1")

    async def wait(self, condition):
        """Return the time at which the condition becomes true, to a quarter of a second."""
        for _ in range(2000):
            if condition():
                return pytest.approx(now(), abs=0.35)
            await asyncio.sleep(0.05)
        raise TimeoutError

    async def wait_until_down(self):
        return await self.wait(lambda: self.node.status.state == NodeState.DOWN)


def in_virtual_time(test):
    @functools.wraps(test)
    def call(*arguments, **options):
        run(test(*arguments, **options))

    return call


# -- registration ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("role", "data_addr", "expected"),
    [("manager", "192.0.2.1", ("192.0.2.1", "m:1", "r:1")), ("worker", "0.0.0.0", ("peer", "", ""))],
)
@in_virtual_time
async def test_hello_registers_the_addresses_that_the_role_allows(role, data_addr, expected):
    leader = await Leader(make_node(role=role)).start()
    await leader.connect(Hello(NodeDescription(hostname="a"), data_addr, "m:1", "r:1", feature_level=15))
    node = leader.node
    assert (node.data_addr, node.manager_addr, node.rpc_addr) == expected
    assert (node.status.state, node.description.hostname) == (NodeState.READY, "a")
    assert leader.dispatcher.levels() == {"n1": node.feature_level} == {"n1": 15}


def build_hello(level, version):
    return replace(FIRST, description=NodeDescription(agent_version=version), feature_level=level)


@pytest.mark.parametrize(("level", "version"), [(3, "0.1.0"), (11, "0.9.0+abc"), (14, "0.12.0+abc")])
@in_virtual_time
async def test_old_release_is_refused_and_goes_down_with_the_remedy(level, version):
    leader = await Leader(make_node(feature_level=15), make_task()).start()
    for _ in range(20):
        agent = await leader.connect(build_hello(level, version))
        assert (type(agent.error), agent.received) == (ReleaseTooOld, [])
        await asyncio.sleep(1)
    assert leader.node.status.is_silent, "its containers may still run"
    assert features.is_too_old(leader.node)
    for message in (str(agent.error), down_nodes.build_finding(leader.store, leader.node, "n1", 0).do):
        assert f"runs swarm-agent {version.partition('+')[0]}" in message
        assert "swarm.cluster.upgrade" in message
    await leader.connect()
    assert (leader.node.status.state, features.is_too_old(leader.node)) == (NodeState.READY, False)


@in_virtual_time
async def test_old_copy_of_a_connected_host_changes_nothing():
    leader = await Leader(make_node()).start()
    await leader.connect()
    before = leader.node
    assert isinstance((await leader.connect(build_hello(13, "0.11.0"))).error, ReleaseTooOld)
    assert leader.node == before


@in_virtual_time
async def test_pinned_worker_has_the_level_of_its_release():
    leader = await Leader(make_node()).start()
    assert (await leader.connect(build_hello(14, "0.13.0+abc"))).error is None
    assert leader.dispatcher.levels() == {"n1": leader.node.feature_level} == {"n1": 15}


@in_virtual_time
async def test_session_begins_with_hello_and_ends_at_a_second_one():
    leader = await Leader(make_node()).start()
    assert "must be Hello" in str((await leader.connect(Beat())).error)
    agent = await leader.connect()
    agent.send(FIRST)
    await asyncio.sleep(0.1)
    assert agent.task.done()


@in_virtual_time
async def test_new_session_replaces_the_old_one_and_all_end_with_the_leadership():
    leader = await Leader(make_node()).start()
    old, new = await leader.connect(), await leader.connect()
    assert (old.task.done(), new.task.done(), list(leader.dispatcher.sessions)) == (True, False, ["n1"])
    leader.task.cancel()
    await asyncio.sleep(0.1)
    assert new.task.done()


@in_virtual_time
async def test_removed_node_loses_its_session():
    leader = await Leader(make_node()).start()
    agent = await leader.connect()
    leader.delete(leader.node)
    await asyncio.sleep(0.1)
    assert agent.task.done()


@in_virtual_time
async def test_node_receives_each_change_of_its_spec_its_role_the_managers_and_the_root_once():
    leader = await Leader(make_node()).start()
    agent = await leader.connect()

    async def list_kinds_after(row):
        agent.received.clear()
        leader.put(row)
        await asyncio.sleep(0.1)
        return [type(message) for message in agent.received]

    root = RootCA(cert=b"next", key=b"", digest="")
    assert await list_kinds_after(replace(leader.node, cert_not_after=1)) == []
    assert await list_kinds_after(replace(leader.node, spec=NodeSpec(labels={"a": "b"}))) == [NodeChanged]
    assert await list_kinds_after(replace(leader.node, role="manager")) == [NodeChanged]
    assert await list_kinds_after(replace(leader.node, rpc_addr="r:1")) == [Managers]
    assert await list_kinds_after(replace(leader.store.cluster, next_root=root)) == [Trust]
    assert agent.received == [Trust(b"", b"next", 50_000_000)]
    assert await list_kinds_after(replace(leader.store.cluster, subnet_size=20)) == []


@pytest.mark.parametrize(
    ("stored", "reported", "is_written"),
    [
        (TaskState.STARTING, TaskState.STARTING, True),
        (TaskState.STARTING, TaskState.RUNNING, True),
        (TaskState.RUNNING, TaskState.STARTING, False),
        (TaskState.COMPLETE, TaskState.FAILED, False),
        (TaskState.PENDING, TaskState.PENDING, False),
    ],
)
@in_virtual_time
async def test_status_only_advances_and_survives_a_failed_write(stored, reported, is_written):
    leader = await Leader(make_node(), make_task(state=stored)).start()
    agent = await leader.connect()
    leader.error = Unavailable("no quorum")
    agent.send(Statuses((("t1", TaskStatus(state=reported, message="new", message_code="code")),)))
    await asyncio.sleep(0.2)
    leader.error = None
    await asyncio.sleep(0.2)
    written = TaskStatus(state=reported, message="new", message_code="code")
    assert leader.store.tasks.get("t1").status == (written if is_written else TaskStatus(state=stored))


# -- heartbeats --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("hello", "last", "down_at"),
    [
        (FIRST, Beat(), 3.6),
        (FIRST, Beat(slowness=2), 7.1),
        (FIRST, Pausing(20), 20.1),
        (FIRST, Pausing(1e6), 90.1),
        (replace(FIRST, restart_s=30), Pausing(5), 30),
        (replace(FIRST, restart_s=30), Beat(), 30),
        (FIRST, Leaving(), 0.1),
    ],
)
@in_virtual_time
async def test_time_until_a_silent_node_is_down(hello, last, down_at):
    leader = await Leader(make_node()).start()
    agent = await leader.connect(hello)
    agent.is_muted = True
    agent.send(last)
    assert down_at == await leader.wait_until_down()
    assert leader.node.status.is_silent != isinstance(last, Leaving)
    assert leader.node.status.pause == 0


@pytest.mark.parametrize(("last", "pause_s"), [(Pausing(20), 20), (Beat(slowness=2), 8), (Beat(), 0)])
@in_virtual_time
async def test_pause_is_stored_for_the_next_leader(last, pause_s):
    leader = await Leader(make_node()).start()
    (await leader.connect()).send(last)
    await asyncio.sleep(0.1)
    assert leader.node.status.pause == pause_s * SECOND


@pytest.mark.parametrize("role", ["manager", "worker"])
@pytest.mark.parametrize(("pause_s", "down_at"), [(0, 4), (20, 20)])
@in_virtual_time
async def test_new_leader_waits_for_a_node(pause_s, down_at, role):
    node = make_node(role=role, status=NodeStatus(state=NodeState.READY, pause=pause_s * SECOND))
    leader = await Leader(node, make_node("n2", NodeState.DOWN)).start()
    await asyncio.sleep(0.1)
    assert [node.status.state for node in leader.store.nodes.all()] == [NodeState.UNKNOWN, NodeState.DOWN]
    assert down_at == await leader.wait_until_down()


@in_virtual_time
async def test_failed_write_of_a_lost_node_is_repeated():
    leader = await Leader(make_node()).start()
    leader.error = Unavailable("no quorum")
    await asyncio.sleep(10)
    leader.error = None
    assert await leader.wait_until_down() == 10.1


@in_virtual_time
async def test_others_learn_of_a_silent_node_before_it_is_down():
    leader = await Leader(make_node(), make_node("n2")).start()
    silent, other = await leader.connect(), await leader.connect(COPY, "n2")
    await asyncio.sleep(4.85)
    silent.is_muted = True  # its last heartbeat was at 5 s
    assert await leader.wait(lambda: Silent(("n1",)) in other.received) == 7.6
    assert await leader.wait_until_down() == 8.6
    await asyncio.sleep(2)
    assert other.list_received(Silent) == [Silent(()), Silent(("n1",))]
    assert silent.task.done()


# -- leases ------------------------------------------------------------------------------------------------


@in_virtual_time
async def test_lease_and_answer_need_a_confirmed_leadership():
    leader = await Leader(make_node()).start()
    agent = await leader.connect()
    for number, error in enumerate((Unavailable("deposed"), None), 1):
        leader.error = error
        agent.send(Beat(number))
        agent.send(Beat(answer=True))
        await asyncio.sleep(0.1)
    assert (agent.list_received(Leased), agent.list_received(Heard)) == ([Leased(2)], [Heard()])


@in_virtual_time
async def test_answers_without_a_lease_share_a_confirmation():
    leader = await Leader(make_node()).start()
    agent = await leader.connect()
    for _ in range(20):
        agent.send(Beat(answer=True))
        await asyncio.sleep(0.1)
    assert leader.confirmations == len(agent.list_received(Heard)) == 3


@pytest.mark.parametrize("cause", ["leaving", "unknown", "replaced"])
@in_virtual_time
async def test_no_lease_if_the_node_changes_during_the_confirmation(cause):
    leader = await Leader(make_node()).start()
    agent = await leader.connect()
    session = leader.dispatcher.sessions["n1"]
    agent.send(Beat(1))
    await asyncio.sleep(0.01)
    if cause == "leaving":
        session.leaving = True
    elif cause == "unknown":
        leader.put(replace(leader.node, status=NodeStatus()))
    else:
        await leader.connect()
    await asyncio.sleep(0.1)
    assert not any(isinstance(message, Leased) for message in [*agent.received, *session.extra])


@pytest.mark.parametrize(("last", "fenced_at"), [(Beat(1), 26.1), (Beat(), 16)])
@in_virtual_time
async def test_node_is_fenced_after_its_last_lease_and_that_of_an_earlier_leader(last, fenced_at):
    leader = await Leader(make_node()).start()
    agent = await leader.connect()
    await asyncio.sleep(10)
    agent.send(last)
    agent.is_muted = True
    assert fenced_at == await leader.wait(lambda: leader.node.status.fenced)
    assert now() >= fenced_at
    again = await leader.connect()
    again.send(Beat(2))
    await asyncio.sleep(0.1)
    assert (leader.node.status.fenced, again.list_received(Leased)) == (False, [Leased(2)])


@in_virtual_time
async def test_node_that_was_down_before_the_election_is_fenced_despite_failed_writes():
    leader = await Leader(make_node(state=NodeState.DOWN)).start()
    leader.error = Unavailable("no quorum")
    await asyncio.sleep(20)
    leader.error = None
    assert await leader.wait(lambda: leader.node.status.fenced) == 20.1


# -- copies of a host --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("addresses", "data_addr", "local_addr", "expected"),
    [
        ((), "192.0.2.1", "", "192.0.2.1"),
        (("192.0.2.7", "192.0.2.1"), "192.0.2.1", "", "192.0.2.1"),
        (("192.0.2.7", "192.0.2.8"), "192.0.2.1", "", "192.0.2.7"),
        (("192.0.2.7",), "192.0.2.1", "192.0.2.9", "192.0.2.9"),
        ((), "no address", "", "an unknown address"),
    ],
)
def test_host_is_identified_by_an_address_that_it_has(addresses, data_addr, local_addr, expected):
    hello = Hello(NodeDescription(addresses=addresses), data_addr, boot="b" * 99, local_addr=local_addr)
    assert identify_host(hello) == HostKey("b" * 64, expected)


def get_duplicate_message(leader):
    condition = leader.node.get_condition(DUPLICATE_IDENTITY)
    return condition and condition.message


@in_virtual_time
async def test_copy_is_refused_and_reported_while_it_keeps_trying():
    leader = await Leader(make_node()).start()
    first = await leader.connect()
    copy = await leader.connect(COPY)
    await asyncio.sleep(2)
    assert isinstance(copy.error, AlreadyExists)
    assert "the host at 192.0.2.1 already has" in str(copy.error)
    assert get_duplicate_message(leader) is None  # one hello may be a delayed one
    await leader.connect(replace(COPY, refused=True))
    await asyncio.sleep(1.5)
    assert get_duplicate_message(leader).endswith("at 192.0.2.1 is also used by another host at 192.0.2.2")
    refused_at = now()
    assert (await leader.connect(COPY)).error
    assert (await leader.connect(replace(COPY, data_addr="192.0.2.3", refused=True))).error
    await asyncio.sleep(1.5)
    assert get_duplicate_message(leader).endswith("other hosts at 192.0.2.2, 192.0.2.3")
    await leader.wait(lambda: not get_duplicate_message(leader))
    assert 20 <= now() - refused_at <= 21.2
    assert (len(first.list_received(Probe)), first.task.done()) == (1, False)


@in_virtual_time
async def test_only_eight_copies_are_remembered():
    leader = await Leader(make_node(data_addr="192.0.2.1")).start()
    for number in range(10, 20):
        await leader.connect(Hello(NodeDescription(), f"192.0.2.{number}", refused=True))
    await asyncio.sleep(1.5)
    assert get_duplicate_message(leader).endswith("192.0.2.16, 192.0.2.17")


@in_virtual_time
async def test_new_leader_keeps_the_condition_until_the_copy_could_have_found_it():
    description = NodeDescription(conditions=(NodeCondition(type=DUPLICATE_IDENTITY, message="old"),))
    leader = await Leader(make_node(description=description)).start()
    await leader.connect()
    await leader.wait(lambda: not get_duplicate_message(leader))
    assert 20 <= now() <= 21.1


@pytest.mark.parametrize(
    ("last", "hello", "admitted_at"),
    [
        (Beat(), FIRST, 0.2),
        (Beat(), COPY, 2.6),  # half a period without a heartbeat
        (Beat(slowness=2), COPY, 5.1),
        (Leaving(), COPY, 0.2),
        (Pausing(30), COPY, 10.1),
        (Pausing(30), replace(COPY, boot="first"), 0.2),  # a new address
        (Pausing(30), replace(FIRST, boot="next"), 0.2),  # a reboot
    ],
)
@in_virtual_time
async def test_other_host_takes_over_once_the_first_cannot_return(last, hello, admitted_at):
    leader = await Leader(make_node()).start()
    first = await leader.connect()
    first.send(last)
    first.is_muted = True
    await asyncio.sleep(0.1)
    second = await leader.connect(hello)
    await asyncio.sleep(12)
    assert second.admitted_at == pytest.approx(admitted_at, abs=0.11)


@pytest.mark.parametrize(
    ("hello", "state", "admitted_at"),
    [
        (FIRST, TaskState.RUNNING, 0),
        (COPY, TaskState.RUNNING, 16.1),  # when the node is fenced
        (replace(COPY, leasing=True), TaskState.RUNNING, 2.5),
        (COPY, TaskState.FAILED, 2.5),
    ],
)
@in_virtual_time
async def test_new_leader_admits_another_host_only_after_the_leases(hello, state, admitted_at):
    leader = await Leader(make_node(data_addr=FIRST.data_addr), SINGLETON, make_task(state=state)).start()
    agent = await leader.connect(hello)
    await asyncio.sleep(17)
    assert agent.admitted_at == pytest.approx(admitted_at, abs=0.25)
