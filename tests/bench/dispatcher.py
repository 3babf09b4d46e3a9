"""``./run bench dispatcher``: what one readiness change costs the leader that tells nodes of the network; writes its section of
docs/design/costs.md.

CPU of the leader's one thread: following the change, and making and encoding the messages. No streams, no network, no nodes that take them. Each
case runs in a process of its own.
"""

from __future__ import annotations

import argparse
import gc
import json
import os
import statistics
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec

from swarm_agent.core.dispatcher.network_feed import NetworkFeed, NetworkFeeds
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.specs import (
    EndpointSpec,
    NetworkCreate,
    NodeSpec,
    PortConfig,
    ServiceSpec,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.records import (
    Network,
    NetworkAddress,
    Node,
    NodeDescription,
    NodeStatus,
    Revision,
    Service,
    ServiceEndpoint,
    Task,
    TaskStatus,
    VirtualAddress,
)
from swarm_agent.core.objects.underlay import Underlay
from swarm_agent.core.store import Group, Put, SetStatus, Store, StoreEntry, encode_entry
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.bench.scheduler import peak_mb
from tests.bench.sections import write_section
from tests.bench.store import timed
from tests.lib.subnets import a_subnet
from tests.lib.whole_view import WholeView

ROOT = Path(__file__).parents[2]
BEGIN = "<!-- from here on: written by ./run bench dispatcher -->"
NODES = 1_000
CHANGES = 500  # tasks that come to run, or cease to, one after the other
LOOKED_AT = 20  # nodes of which the start of a session is measured


class Case(NamedTuple):
    """``services`` of ``replicas`` each, every one on an overlay of its own, its tasks on as many nodes."""

    services: int
    replicas: int
    published: bool = False  # on all hosts, too


CASES = (Case(10_000, 10), Case(1_000, 100), Case(100, 1_000), Case(1_000, 100, published=True))


def an_id(word: str, number: int) -> str:
    """As long as ids are."""
    return f"{word}{number:0{25 - len(word)}d}"


class World:
    """A store that holds all of a case."""

    def __init__(self, case: Case) -> None:
        self.store = Store()
        self.now = 1_800_000_000_000_000_000
        self.nodes = [an_id("n", number) for number in range(NODES)]
        self.write(*(self.node(number) for number in range(NODES)))
        for service in range(case.services):
            self.write(*self.service(case, service), *self.tasks(case, service))

    def write(self, *rows: Node | Network | Revision | Service | Task) -> None:
        groups = (Group("x", tuple(Put(row, 0) for row in rows)),)
        self.apply(encode_entry(StoreEntry(self.now, groups)))

    def apply(self, data: bytes) -> None:
        assert all(self.store.apply(self.store.index + 1, 1, data).accepted)

    def node(self, number: int) -> Node:
        addr = f"10.1.{number // 250}.{number % 250}"
        return Node(
            id=self.nodes[number],
            spec=NodeSpec(),
            number=number + 1,
            data_addr=addr,
            status=NodeStatus(state=NodeState.READY, addr=addr),
            description=NodeDescription(hostname=f"host-{number}"),
        )

    def service(self, case: Case, number: int) -> tuple[Network, Revision, Service]:
        id_, network = an_id("s", number), an_id("o", number)
        port = PortConfig(
            protocol="tcp", target_port=80, published_port=10_000 + number, publish_mode="ingress"
        )
        vip = VirtualAddress(network_id=network, address="10.0.0.2/20")
        return (
            Network(
                id=network,
                spec=NetworkCreate(name=f"stack-{number}_default"),
                subnets=(a_subnet(f"{20 + (number >> 12)}.{number >> 4 & 255}.{(number & 15) << 4}.0/20"),),
                vni=4097 + number,
            ),
            Revision(id=f"{id_}.1", service_id=id_, template=TaskTemplate(), networks=(network,)),
            Service(
                id=id_,
                spec=ServiceSpec(
                    name=f"stack-{number}_web",
                    endpoint_spec=EndpointSpec(ports=(port,) if case.published else ()),
                ),
                revision_id=f"{id_}.1",
                endpoint=ServiceEndpoint(ports=(port,) if case.published else (), virtual_ips=(vip,)),
            ),
        )

    def tasks(self, case: Case, number: int) -> list[Task]:
        first = number * case.replicas
        return [
            Task(
                id=an_id("t", first + slot),
                service_id=an_id("s", number),
                service_name=f"stack-{number}_web",
                revision_id=f"{an_id('s', number)}.1",
                slot=slot + 1,
                node_id=self.nodes[(first + slot) % NODES],
                node_address=str(
                    Underlay().subnet((first + slot) % NODES + 1).network_address
                    + 2
                    + (first + slot) // NODES
                ),
                networks=(
                    NetworkAddress(
                        network_id=an_id("o", number), address=f"10.0.{slot >> 8}.{slot & 255}/20"
                    ),
                ),
                status=TaskStatus(state=TaskState.RUNNING, message="started"),
            )
            for slot in range(case.replicas)
        ]

    def turned(self, task_id: str) -> bytes:
        """An entry in which a task that runs does not any more, or the other way round."""
        task = self.store.tasks.rows[task_id]
        runs = task.status.state == TaskState.RUNNING
        status = msgspec.structs.replace(task.status, state=TaskState.STARTING if runs else TaskState.RUNNING)
        return encode_entry(
            StoreEntry(self.now, (Group(task_id, (SetStatus(task_id, status, task.version),)),))
        )


def measure(case: Case) -> dict[str, float]:
    world = World(case)
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000, 20, 20)  # as the daemon does
    before = peak_mb()
    feeds = NetworkFeeds(world.store, DISPATCHER.view_additions)
    woken: dict[str, None] = {}
    booking: list[float] = []
    starts: list[float] = []
    sizes: list[int] = []
    sessions = {}
    for id_ in world.nodes:
        session = sessions[id_] = feeds.open(id_, partial(woken.__setitem__, id_, None))
        begin(session, booking, starts, sizes)
    following: list[float] = []
    world.store.watch(lambda index, changes: following.append(timed(lambda: feeds.apply(changes))))
    telling, concerned, each, others = [], [], [], 0
    tasks = case.services * case.replicas
    for number in range(CHANGES):
        task_id = an_id("t", number * 7919 % tasks)
        data = world.turned(task_id)
        woken.clear()
        world.apply(data)
        sent: list[int] = []
        telling.append(timed(lambda: sent.extend(told(sessions[id_]) for id_ in list(woken))))  # noqa: B023
        concerned.append(len(sent))
        each.append(sum(sent) / len(sent))
        others += sum(told(session) for id_, session in sessions.items() if id_ not in woken)
    node = world.store.nodes.get(world.nodes[0])
    assert node is not None
    return {
        "booking_ms": max(booking) * 1000,
        "start_ms": statistics.median(starts) * 1000,
        "start_worst_ms": max(starts) * 1000,
        "start_kb": statistics.median(sizes) / 1024,
        "follow_ms": statistics.median(following) * 1000,
        "follow_worst_ms": max(following) * 1000,
        "tell_ms": statistics.median(telling) * 1000,
        "concerned": statistics.median(concerned),
        "bytes": statistics.median(each),
        "others": others,
        "whole_ms": statistics.median(timed(lambda: WholeView(world.store).view(node)) for _ in range(3))
        * 1000,
        "mb": peak_mb() - before,
    }


def begin(session: NetworkFeed, booking: list[float], starts: list[float], sizes: list[int]) -> None:
    """A node says hello."""
    prepared = [False]
    while not prepared[-1]:
        booking.append(timed(lambda: prepared.append(session.prepare())))
    starts.append(timed(lambda: sizes.append(told(session))))


def told(session: NetworkFeed) -> int:
    """Bytes of what a session is told now."""
    message = session.due()
    return 0 if message is None else len(msgspec.msgpack.encode(message))


METHOD = """\
## Network updates to nodes

`./run bench dispatcher`, on one of {cores} cores: {nodes:,} simulated sessions, 100,000 tasks, one overlay per service.
Medians of {changes} task changes. *Match* finds the affected nodes, *encode* builds their messages, and *others* is what
the rest receive. *Rebuild* computes a view from scratch, *index* is a new leader's longest call, and *start* is a
session's first view.

| services x replicas | published | match, ms | worst, ms | nodes affected | encode, ms | bytes to each | others, bytes | rebuild, ms | index, ms | start, ms | worst, ms | start, KiB | memory, MB |
|---|---|---|---|---|---|---|---|---|---|---|---|---|---|
"""


def render(results: list[tuple[Case, dict[str, float]]]) -> str:
    rows = [
        f"| {case.services:,} x {case.replicas:,} | {'on all hosts' if case.published else 'no'} | {r['follow_ms']:.3f} "
        f"| {r['follow_worst_ms']:.2f} | {r['concerned']:,.0f} | {r['tell_ms']:.2f} | {r['bytes']:.0f} | {r['others']:.0f} "
        f"| {r['whole_ms']:.0f} | {r['booking_ms']:.1f} | {r['start_ms']:.1f} | {r['start_worst_ms']:.0f} | {r['start_kb']:,.0f} "
        f"| {r['mb']:.0f} |"
        for case, r in results
    ]
    return METHOD.format(cores=os.cpu_count(), nodes=NODES, changes=CHANGES) + "\n".join(rows) + "\n"


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="./run bench dispatcher", allow_abbrev=False)
    parser.add_argument("--case", help=argparse.SUPPRESS)
    given = parser.parse_args(arguments)
    if given.case:
        print(json.dumps(measure(msgspec.json.decode(given.case, type=Case))))
        return
    results = []
    for case in CASES:
        run = subprocess.run(
            [sys.executable, "-m", "tests.bench.dispatcher", "--case", json.dumps(case)],
            check=True,
            stdout=subprocess.PIPE,
            text=True,
        )
        figures = json.loads(run.stdout)
        results.append((case, figures))
        print(case, {key: round(value, 3) for key, value in figures.items()}, flush=True)
    page = ROOT / "docs" / "design" / "costs.md"
    write_section(page, BEGIN, render(results))
    print(f"wrote {page}")


if __name__ == "__main__":
    main(sys.argv[1:])
