"""``./run bench playbook``: from hosts without ``swarm-agent`` to a served request, and a second run that finds nothing to do; writes its section of
docs/benchmarks.md."""

from __future__ import annotations

import argparse
import ipaddress
import statistics
import time
from collections.abc import Callable
from typing import NamedTuple

from devtools.hosts import engine
from devtools.hosts.hosts import REGISTRY_NAME, ROOT, HostSet
from devtools.hosts.image import Kind
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.shell import Failure, run, wait_for
from devtools.hosts.swarm import Play, Swarm, play
from tests.bench.scale import describe_machine
from tests.bench.sections import write_section

BEGIN = "<!-- from here on: written by ./run bench playbook -->"
PREFIX, SUBNET, PORT = "swarm-bench", ipaddress.IPv4Network("172.30.81.0/24"), 8080
MANAGERS = 3
METHOD = """\
## Installation

`./run bench playbook`, on {machine}.
`site.yml` runs over SSH against systemd containers, with cached wheels. The first run is timed once, and *served*
ends when a service responds on every host. *Unchanged* is a later run, and *ping* is `ansible -m ping` on the same
hosts. These two alternate; medians of {runs} runs, with the range. Times are in seconds.

| hosts | engine | first run | served | unchanged | ping | unchanged / ping |
|---|---|---|---|---|---|---|
{rows}

Adding a worker to {hosts} hosts takes {added} s. With `--limit` for that worker, it takes {limited} s.
"""


class Shape(NamedTuple):
    hosts: int
    bare: bool  # without a Docker Engine, which comes from packages


SHAPES = (Shape(3, False), Shape(3, True), Shape(10, False))


def _done(ended: Play) -> Play:
    if ended.code:
        raise Failure(ended.said)
    return ended


def _time(work: Callable[[], object]) -> float:
    started = time.monotonic()
    work()
    return time.monotonic() - started


def _format(values: list[float]) -> str:
    return f"{statistics.median(values):.1f} ({min(values):.1f} to {max(values):.1f})"


def measure_runs(hosts: HostSet, shape: Shape, runs: int) -> str:
    """Install the hosts, and return their row."""
    numbers, swarm = range(1, shape.hosts + 1), Swarm(hosts)
    hosts.up(numbers, kinds=dict.fromkeys(numbers, Kind(bare=shape.bare)))
    inventory = hosts.write_inventory(numbers[:MANAGERS], numbers[MANAGERS:])

    def serve() -> None:
        options = ("--detach", "--name=echo", f"--replicas={shape.hosts}", f"--publish={PORT}:8080")
        swarm.docker(1, "service", "create", *options, f"{REGISTRY_NAME}:{OPEN_PORT}/echo:latest")
        wait_for("all hosts to serve", lambda: all(swarm.answer(n, PORT) for n in numbers), timeout=120)

    def repeat() -> None:
        if changed := _done(play(inventory)).changed:
            raise Failure(f"a later run changed {sorted(changed)}")

    first = _time(lambda: _done(play(inventory)))
    served = first + _time(serve)
    ping = [
        "env",
        f"ANSIBLE_CONFIG={ROOT}/ansible.cfg",
        "ansible",
        f"-i{inventory}",
        "managers:workers",
        "-mping",
    ]
    rounds = [(_time(repeat), _time(lambda: run(ping))) for _ in range(runs)]
    unchanged, pings = map(list, zip(*rounds, strict=True))
    ratio = statistics.median(unchanged) / statistics.median(pings)
    cells = (shape.hosts, "from packages" if shape.bare else "installed", f"{first:.0f}", f"{served:.0f}")
    return f"| {' | '.join(map(str, cells))} | {_format(unchanged)} | {_format(pings)} | {ratio:.1f} |"


def measure_addition(hosts: HostSet, number: int, *words: str) -> float:
    """Return the seconds of the run that adds a worker, which is then removed again."""
    numbers = range(1, number + 1)
    hosts.up([number])
    inventory = hosts.write_inventory(numbers[:MANAGERS], numbers[MANAGERS:])
    took = _time(lambda: _done(play(inventory, *words)))
    hosts.remove(number)
    Swarm(hosts).docker(1, "node", "rm", "--force", hosts.name(number))
    return took


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="./run bench playbook", allow_abbrev=False)
    parser.add_argument("--runs", type=int, default=3, help="of each later run (default 3)")
    runs = parser.parse_args(arguments).runs
    if runs < 1:
        parser.error("--runs must be at least 1")
    rows, added, limited = [], [], []
    for shape in SHAPES:
        hosts = HostSet(engine.start(), PREFIX, SUBNET, ROOT / ".cache" / PREFIX)
        try:
            rows.append(measure_runs(hosts, shape, runs))
            print(rows[-1], flush=True)
            for _ in range(runs if shape == SHAPES[-1] else 0):
                new = shape.hosts + 1
                added.append(measure_addition(hosts, new))
                limited.append(measure_addition(hosts, new, f"--limit={hosts.name(new)}"))
        finally:
            hosts.down()
    figures = {"rows": "\n".join(rows), "added": _format(added), "limited": _format(limited)}
    text = METHOD.format(machine=describe_machine(), runs=runs, hosts=SHAPES[-1].hosts, **figures)
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)
