"""``./run bench scheduler``: the scheduler alone on the shapes its peers were measured on; writes its section of docs/design/costs.md.

Tasks stand in the store, waiting; passes of the usual size place them. *Decide* is what a pass does until its writes are
known, *commit* encoding and applying them with the books that follow. CPU seconds, one core. Each shape runs in a process of its own.
"""

from __future__ import annotations

import argparse
import gc
import json
import os
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from swarm_agent.core.control.budget import MAX_WRITES
from swarm_agent.core.objects.spec.specs import (
    GenericDiscrete,
    GenericResource,
    Placement,
    Preference,
    Reservations,
    Resources,
    SpreadOver,
)
from swarm_agent.core.objects.stored.records import Generic
from tests.bench.sections import write_section
from tests.lib.scheduler_fixture import GiB, SchedulerFixture

ROOT = Path(__file__).parents[2]
BEGIN = "<!-- from here on: written by ./run bench scheduler -->"


RUNS = 3


class Shape(NamedTuple):
    """``peer``: CPU seconds of swarmkit's own benchmark for as many nodes and tasks on such a core; 0: not measured."""

    nodes: int
    tasks: int
    services: int
    kind: str = "plain"
    peer: float = 0


SHAPES = (
    Shape(1_000, 1_000, 1),
    Shape(1_000, 10_000, 100),
    Shape(1_000, 10_000, 100, "constraints"),
    Shape(1_000, 10_000, 100, "spread"),
    Shape(1_000, 10_000, 100, "reservations"),
    Shape(1_000, 10_000, 100, "generic"),
    Shape(1_000, 10_000, 100, "binpack"),
    Shape(1_000, 10_000, 10_000, "plain", 2.9),
    Shape(1_000, 10_000, 10_000, "constraints"),
    Shape(1_000, 1_000, 1_000, "spread"),
    Shape(1_000, 100_000, 100),
    Shape(1_000, 100_000, 1),
)


def world(shape: Shape) -> SchedulerFixture:
    desk = SchedulerFixture()
    size = max(8 * GiB, 2 * shape.tasks // shape.nodes * GiB)
    for number in range(shape.nodes):
        desk.node(
            f"n{number:06}",
            cpus=64,
            memory=size,
            labels={
                "zone": f"z{number % 5}",
                "rack": f"r{number % 50}",
                "disk": "ssd" if number % 3 else "hdd",
            },
            generic=(Generic(kind="port", count=2 * max(1, shape.tasks // shape.nodes)),),
        )
    for number in range(shape.services):
        desk.service(f"s{number}", **asked(shape.kind, number))
        desk.tasks(f"s{number}", shape.tasks // shape.services)
    return desk


def asked(kind: str, number: int) -> dict[str, Any]:
    match kind:
        case "constraints":
            return {
                "placement": Placement(
                    constraints=(f"node.labels.zone == z{number % 5}", "node.labels.disk == ssd")
                )
            }
        case "spread":
            over = ("node.labels.zone", "node.labels.rack")
            wanted = tuple(Preference(spread=SpreadOver(spread_descriptor=f)) for f in over)
            return {"placement": Placement(preferences=wanted)}
        case "reservations":
            reserved = Reservations(nano_cpus=10**7 * (1 + number % 7), memory_bytes=GiB // 16)
            return {"resources": Resources(reservations=reserved)}
        case "generic":
            one = GenericResource(discrete_resource_spec=GenericDiscrete(kind="port", value=1))
            return {"resources": Resources(reservations=Reservations(generic_resources=(one,)))}
        case "binpack":
            reserved = Reservations(nano_cpus=10**9, memory_bytes=GiB // 16)
            return {
                "labels": {"placement.strategy": "binpack"},
                "resources": Resources(reservations=reserved),
            }
        case _:
            return {}


def measure(shape: Shape) -> dict[str, float]:
    desk = world(shape)
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000, 20, 20)  # as the daemon does
    before = peak_mb()
    waiting = sorted(desk.waiting(), key=lambda t: t.service_id)
    waiting.reverse()
    decide = commit = longest = 0.0
    while waiting:
        batch = [waiting.pop() for _ in range(min(MAX_WRITES, len(waiting)))]
        started = time.process_time()
        groups, left = desk.pass_of(batch)
        middle = time.process_time()
        desk.commit(groups)
        commit += time.process_time() - middle
        decide += middle - started
        longest = max(longest, middle - started)
        waiting += reversed(left)
        desk.now += 10**9
    per_node = Counter(t.node_id for t in desk.store.tasks.all())
    placed = shape.tasks - per_node[""]
    return {
        "decide_s": decide,
        "commit_s": commit,
        "placed": placed,
        "most_on_a_node": max(n for i, n in per_node.items() if i),
        "longest_ms": longest * 1000,
        "before_mb": before,
        "peak_mb": peak_mb(),
    }


def peak_mb() -> float:
    """The most this process has held; getrusage would tell its parent's figure where that is larger."""
    status = Path("/proc/self/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) / 1024


METHOD = """\
## The scheduler alone

`./run bench scheduler`, on one of {cores} cores: pending tasks are placed in passes of {writes} writes, without Raft or
network. *Commit* encodes and applies them; *longest* is one such pass, which the control loop's budget would split. Constraints match one node in seven or eight;
spread uses 5 zones and 50 racks. Rows with 10,000 tasks are the best of {runs} runs.

The last column is swarmkit's own benchmark on a core up to four times slower, so it shows only the order of magnitude.

| nodes | tasks | services | kind | decisions per CPU second | decide, s | commit, s | longest, ms | peak (before), MB | swarmkit, s |
|---|---|---|---|---|---|---|---|---|---|
"""


def render(results: list[tuple[Shape, dict[str, float]]]) -> str:
    rows = []
    for shape, r in results:
        peer = f"{shape.peer:g}" if shape.peer else ""
        rows.append(
            f"| {shape.nodes:,} | {shape.tasks:,} | {shape.services:,} | {shape.kind} | {r['placed'] / r['decide_s']:,.0f} "
            f"| {r['decide_s']:.2f} | {r['commit_s']:.2f} | {r['longest_ms']:.0f} "
            f"| {r['peak_mb']:.0f} ({r['before_mb']:.0f}) | {peer} |"
        )
    return METHOD.format(cores=os.cpu_count(), writes=MAX_WRITES, runs=RUNS) + "\n".join(rows) + "\n"


def run(shape: Shape) -> dict[str, float]:
    """In a process of its own."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.bench.scheduler", "--shape", json.dumps(shape)],
        check=True,
        stdout=subprocess.PIPE,
        text=True,
    )
    found: dict[str, float] = json.loads(done.stdout)
    return found


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="./run bench scheduler", allow_abbrev=False)
    parser.add_argument(
        "--most",
        type=int,
        default=1 << 30,
        help="leave out shapes with more nodes or tasks; nothing is written",
    )
    parser.add_argument("--shape", help=argparse.SUPPRESS)
    given = parser.parse_args(arguments)
    if given.shape:
        print(json.dumps(measure(msgspec.json.decode(given.shape, type=Shape))))
        return
    results = []
    for shape in SHAPES:
        if max(shape.nodes, shape.tasks) > given.most:
            continue
        runs = RUNS if max(shape.nodes, shape.tasks) <= 10_000 else 1
        figures = min(
            (run(shape) for _ in range(runs)), key=lambda found: found["decide_s"] + found["commit_s"]
        )
        results.append((shape, figures))
        print(shape, {key: round(value, 3) for key, value in figures.items()}, flush=True)
    if given.most == 1 << 30:
        page = ROOT / "docs" / "design" / "costs.md"
        write_section(page, BEGIN, render(results))
        print(f"wrote {page}")


if __name__ == "__main__":
    main(sys.argv[1:])
