"""Pacing, heartbeat periods and reconnects above a hundred nodes, in virtual time."""

import asyncio
import random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarm_agent.core.agent.session.session import SessionAgent
from swarm_agent.core.ca.join_server import ManagerAddress
from swarm_agent.core.dispatcher.dispatcher import Dispatcher
from swarm_agent.core.dispatcher.node_session import NodeSession
from swarm_agent.core.dispatcher.send_pacer import BURST, SendPacer
from swarm_agent.core.dispatcher.session_timing import compute_timing
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.samples import NodeSample, UsageSample
from swarm_agent.core.objects.spec.specs import ClusterSpec, DispatcherConfig
from swarm_agent.core.objects.stored.records import NodeDescription
from swarm_agent.core.rpc.messages import Beat, Heard, Hello, UsageReport, Welcome
from swarm_agent.core.store import Store
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.lib.model_cluster import ModelCluster
from tests.lib.virtual_loop import run
from tests.unit.core.dispatcher.test_dispatcher import Log, ids
from tests.unit.core.dispatcher.test_reconnect import Orders
from tests.unit.core.dispatcher.test_silence import beating

HELLO = Hello(NodeDescription(), "")


def build_cluster(nodes):
    cluster = ModelCluster()
    for number in range(nodes):
        cluster.add_node(f"n{number}")
    return cluster


def build_dispatcher(cluster):
    log = Log()
    log.store = cluster.store

    async def propose(groups):
        await asyncio.sleep(0.05)
        return await log.propose(groups)

    return Dispatcher(log.store, propose, ids, log.confirm, DISPATCHER)


async def cancel(tasks):
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize(
    ("nodes", "period", "expected"),
    [
        (100, 1, (1, 0)),
        (101, 5, (10, 8)),
        (101, 300, (300, 8)),
        (401, 5, (20, 25)),
    ],
)
def test_timing_follows_the_size(nodes, period, expected):
    cluster = build_cluster(nodes)
    spec = ClusterSpec(dispatcher=DispatcherConfig(heartbeat_period=period * 10**9))
    cluster.write(replace(cluster.store.cluster, spec=spec))
    assert compute_timing(cluster.store) == expected


def test_broadcast_is_paced_but_a_heartbeat_response_is_not():
    async def main():
        sessions = [NodeSession(Store(), f"n{number}", "", HELLO, DISPATCHER) for number in range(300)]
        pacer = SendPacer(sessions)
        waits = [asyncio.create_task(pacer.wait(session)) for session in sessions]
        await asyncio.sleep(0.03)
        assert sum(wait.done() for wait in waits) == BURST
        sessions[-1].tell(Heard())
        await asyncio.sleep(0.001)
        assert waits[-1].done()
        await asyncio.sleep(2)
        assert all(wait.done() for wait in waits)

    run(main())


def test_draining_task_is_stopped_after_the_broadcast():
    async def main():
        own, *others = sessions = [
            NodeSession(Store(), f"n{number}", "", HELLO, DISPATCHER) for number in range(300)
        ]
        pacer = SendPacer(sessions)
        pacer.notify_task(own, "task", draining=True)
        waits = [asyncio.create_task(pacer.wait(session)) for session in others]
        await asyncio.wait_for(own.wake.wait(), 5)
        assert all(wait.done() for wait in waits)

    run(main())


def test_new_leader_waits_for_staggered_workers():
    async def main():
        cluster = build_cluster(101)
        task = asyncio.create_task(build_dispatcher(cluster).run())
        for seconds, state in ((0.2, NodeState.UNKNOWN), (23, NodeState.UNKNOWN), (30, NodeState.DOWN)):
            await asyncio.sleep(seconds)
            assert cluster.store.nodes.tallies["state"] == {state: 101}
        await cancel([task])

    run(main())


def test_growth_reopens_sessions_gradually():
    async def main():
        cluster = build_cluster(99)
        dispatcher = build_dispatcher(cluster)

        async def serve(name):
            return [message async for message in dispatcher.session(name, beating(name, 1), "")]

        tasks = [asyncio.create_task(serve(f"n{number}")) for number in range(6)]
        await asyncio.sleep(1)
        for left in (6, 4, 2):
            cluster.add_node(f"new{left}")
            await asyncio.sleep(1)
            cluster.set_node(f"new{left}", availability="pause")  # no change of the size
            await asyncio.sleep(0.1)
            assert len(dispatcher.sessions) == left
        await cancel(tasks)

    run(main())


@pytest.mark.parametrize(
    ("rpc_addr", "error", "earliest", "latest"),
    [
        ("", "No route to host", 7.6, 8.6),
        ("", "Connection refused", 4, 7.6),
        ("own", "Connection refused", 0, 0.1),
    ],
)
def test_only_workers_stagger_their_reconnects(rpc_addr, error, earliest, latest):
    async def measure(seed):
        clock, attempts = asyncio.get_running_loop().time, {}
        messages = [Welcome("s", 20 * 10**9, reconnect_s=25, restarts=True)]

        async def read():
            if not messages:
                raise Unavailable(error)
            return messages.pop()

        def connect(addr, identity, factor):
            attempts.setdefault(addr, clock())
            call = SimpleNamespace(read=read, write=lambda _: asyncio.sleep(0))
            return SimpleNamespace(bidirectional=lambda _: call, close=lambda: asyncio.sleep(0))

        managers = tuple(ManagerAddress(name, "", name) for name in "ab")
        hello, rpc = replace(HELLO, rpc_addr=rpc_addr), SimpleNamespace(client=connect)
        agent = SessionAgent(Orders(), object, lambda: managers, lambda: hello, random.Random(seed), rpc)
        task = asyncio.create_task(agent.run())
        await asyncio.sleep(latest)
        await cancel([task])
        return abs(attempts["a"] - attempts["b"])

    async def main():
        assert max(await asyncio.gather(*map(measure, range(20)))) > earliest

    run(main())


@pytest.mark.parametrize(("reconnect_s", "expected"), [(0, 1), (8, 1), (25, 3)])
def test_handshake_timeout_is_longer_only_with_the_next_leader(reconnect_s, expected):
    async def main():
        messages, factors = [Welcome("s", 20 * 10**9, reconnect_s=reconnect_s, restarts=True)], {}

        async def read():
            if not messages:
                raise Unavailable("No route to host")
            return messages.pop()

        def connect(addr, identity, factor):
            if len(factors) < 2:
                factors.setdefault(addr, set()).add(factor)
            call = SimpleNamespace(read=read, write=lambda _: asyncio.sleep(0))
            return SimpleNamespace(bidirectional=lambda _: call, close=lambda: asyncio.sleep(0))

        managers = tuple(ManagerAddress(name, "", name) for name in "ab")
        rpc = SimpleNamespace(client=connect)
        agent = SessionAgent(Orders(), object, lambda: managers, lambda: HELLO, random.Random(0), rpc)
        task = asyncio.create_task(agent.run())
        await asyncio.sleep(10)
        await cancel([task])
        assert list(factors.values()) == [{1}, {expected}]

    run(main())


@pytest.mark.parametrize(("period_s", "sent_at"), [(5, 1.0), (60, 0.5)])
def test_usage_waits_only_for_a_near_heartbeat(period_s, sent_at):
    async def main():
        clock, written = asyncio.get_running_loop().time, []
        messages = asyncio.Queue()
        messages.put_nowait(Welcome("s", period_s * 10**9, restarts=True))

        async def write(message):
            written.append((type(message), round(clock(), 1)))

        call = SimpleNamespace(read=messages.get, write=write)
        client = SimpleNamespace(bidirectional=lambda _: call, close=lambda: asyncio.sleep(0))
        rpc, managers = SimpleNamespace(client=lambda *_, **__: client), (ManagerAddress("a", "", "a"),)
        agent = SessionAgent(Orders(), object, lambda: managers, lambda: HELLO, random.Random(0), rpc)
        task = asyncio.create_task(agent.run())
        await asyncio.sleep(0.5)
        agent.report_usage(NodeSample(UsageSample()))
        await asyncio.sleep(1)
        await cancel([task])
        assert [at for kind, at in written if kind is UsageReport] == [sent_at]
        assert ((Beat, sent_at) in written) == (period_s == 5)

    run(main())
