"""The processes of ``./run bench capacity``: a manager with a fake engine, or many lightweight agents."""

import asyncio
import gc
import json
import random
import secrets
import sys
import time
from unittest import mock

import msgspec
import uvloop
from msgspec.structs import replace

from swarm_agent import daemon
from swarm_agent.core.agent.session.session import SessionAgent
from swarm_agent.core.ca import ca
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.join_server import Https, IssueRequest, ask_for_certificate, fetch_root
from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.samples import SAMPLE_INTERVAL_S, NodeSample, UsageSample
from swarm_agent.core.objects.stored.records import (
    ContainerStatus,
    HeldPort,
    HostSubnet,
    NodeDescription,
    TaskStatus,
)
from swarm_agent.core.rpc import grpc
from swarm_agent.core.rpc.messages import Hello
from swarm_agent.core.rpc.poller import start_poller
from swarm_agent.core.system.log_format import set_up_logging
from tests.lib.fake_engine import FakeEngine, FakeEngineClient
from tests.lib.fake_network import FakeNodeNetwork
from tests.lib.wireguard import with_wireguard

STEP_S = 0.3  # between the states of a task
USAGE = UsageSample(10**8, 10**8, 10**8, 10**4, 10**4)


class UnappliedNetwork(FakeNodeNetwork):
    async def apply(self, view):
        self.calls.clear()


class PartHead(msgspec.Struct):
    name: str
    digest: int


decode_head = msgspec.msgpack.Decoder(PartHead).decode


class UndecodedView:
    """Keeps only digests: decoding the views of all nodes would take more CPU than the managers do."""

    def __init__(self):
        self.digests = {}

    def resume(self):
        return dict(self.digests)

    def differing(self, digests):
        return tuple(
            name for name in {*digests, *self.digests} if digests.get(name) != self.digests.get(name)
        )

    def take(self, sequence, parts, dropped, *, whole):
        for name in list(self.digests) if whole else dropped:
            del self.digests[name]
        self.digests |= {head.name: head.digest for head in map(decode_head, parts)}
        return self


class Agent:
    """The real session, with tasks that pass through their states on a timer."""

    def __init__(self, number, identity, managers):
        address = f"10.94.{1 + number // 250}.{1 + number % 250}"
        description = NodeDescription(
            hostname=f"worker{number}",
            architecture="x86_64",
            os="linux",
            nano_cpus=16 * 10**9,
            memory_bytes=64 << 30,
            engine_version="28.0.0",
            addresses=(address,),
            subnets=(HostSubnet(subnet="10.94.0.0/16", connected=True),),
            held_ports=(HeldPort(protocol="tcp", number=22, holder="sshd"),),
            mtu=1500,
        )
        hello = Hello(with_wireguard(description), address, feature_level=features.CURRENT)
        self.managers, self.tasks, self.desired = managers, {}, {}
        self.sessions, self.synced_with = 0, ""
        self.session = SessionAgent(
            self, lambda: identity, lambda: self.managers, lambda: hello, random.Random(number), grpc.Grpc()
        )

    async def assign(self, full, assignments, removed):
        if full:
            self.sessions += 1
            self.synced_with = self.session.leader
            removed = self.tasks.keys() - {one.task.id for one in assignments}
        for task_id in removed:
            self.tasks.pop(task_id, None)
            self.desired.pop(task_id, None)
        for one in assignments:
            self.tasks.setdefault(one.task.id, one.task.status)
            self.desired[one.task.id] = one.task.desired_state
            self._advance(one.task.id)
            if (status := self.tasks[one.task.id]).ran_for < one.task.monitor:
                self.tasks[one.task.id] = status = replace(status, ran_for=one.task.monitor)
                self.session.report(one.task.id, status)

    def _advance(self, task_id):
        status, desired = self.tasks.get(task_id), self.desired.get(task_id)
        if status is None or status.state.terminal or status.state >= desired:
            return
        steps = (TaskState.PREPARING, TaskState.STARTING, TaskState.RUNNING)
        state = TaskState.SHUTDOWN
        if desired <= TaskState.RUNNING:
            state = min(desired, *(step for step in steps if step > status.state))
        now = time.time_ns()
        self.tasks[task_id] = TaskStatus(
            state=state,
            message=state.name.lower(),
            timestamp=now,
            container=status.container or ContainerStatus(container_id=secrets.token_hex(32), pid=1000),
            started_at=now if state == TaskState.RUNNING else status.started_at,
            finished_at=now if state.terminal else 0,
        )
        self.session.report(task_id, self.tasks[task_id])
        asyncio.get_running_loop().call_later(STEP_S, self._advance, task_id)

    async def report_usage(self):
        while True:
            await asyncio.sleep(SAMPLE_INTERVAL_S)
            self.session.report_usage(NodeSample(USAGE, dict.fromkeys(self.tasks, USAGE)))

    async def managers_changed(self, managers):
        self.managers = managers

    def statuses(self):
        return list(self.tasks.items())

    def lease_wanted(self):
        return False

    def silent(self, nodes):
        pass

    def examination_wanted(self, wanted, outdated):
        assert not outdated, outdated

    def pass_on(self, order):
        pass

    async def _ignore(self, message):
        pass

    network = node_changed = trust = _ignore


async def run_agents(addr, token, count):
    """Join, then respond to each line of input with the agents' counters."""
    start_poller()
    agents, numbers, https = [], iter(range(count)), Https()
    root = await fetch_root(https, addr, token)

    async def join():
        for number in numbers:
            key, csr = ca.make_request(ca.SYSTEM)
            request = IssueRequest(csr=csr, token=token, feature_level=features.CURRENT)
            issued = await ask_for_certificate(https, addr, root, request)
            first = tuple(manager for manager in issued.managers if manager.addr == addr)
            agent = Agent(number, NodeIdentity(key, issued.cert, issued.root), first)
            agents.append(agent)
            group.create_task(agent.session.run())
            group.create_task(agent.report_usage())
            await agent.session.connected.wait()

    async with asyncio.TaskGroup() as group:
        for _ in range(20):
            group.create_task(join())
        while await asyncio.to_thread(sys.stdin.readline):
            synced = [a.synced_with for a in agents if a.synced_with and a.synced_with == a.session.leader]
            print(json.dumps({"synced": synced, "sessions": sum(a.sessions for a in agents)}), flush=True)
        sys.exit()


def main():
    if sys.argv[1] == "agents":
        set_up_logging("info", "text")
        gc.disable()  # a collection would stall all agents at once
        with mock.patch("swarm_agent.core.agent.session.session.ReceivedView", UndecodedView):
            uvloop.run(run_agents(sys.argv[2], sys.argv[3], int(sys.argv[4])))
        return
    engine = FakeEngineClient(FakeEngine(sys.argv.pop(1), random.Random(0)))
    with (
        mock.patch.object(daemon, "EngineClient", return_value=engine),
        mock.patch.object(daemon, "make_host_network", return_value=UnappliedNetwork()),
    ):
        daemon.main()


if __name__ == "__main__":
    main()
