"""``./run bench playbook``: from hosts without ``swarm-agent`` to a served request, and a second run that finds nothing to do; writes its section of
docs/benchmarks.md."""

from __future__ import annotations

import argparse
import ipaddress
import os
import time
from pathlib import Path
from typing import NamedTuple

from devtools.hosts import engine
from devtools.hosts.hosts import REGISTRY_NAME, ROOT, HostSet
from devtools.hosts.image import Kind
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.shell import Failure, wait_for
from devtools.hosts.swarm import Play, Swarm, play
from tests.bench.sections import write_section

BEGIN = "<!-- from here on: written by ./run bench playbook -->"
PREFIX, SUBNET, PORT = "swarm-bench", ipaddress.IPv4Network("172.30.81.0/24"), 8080
MANAGERS = 3
METHOD = """\
## Installation

`./run bench playbook`, on {cores} cores: `site.yml` over SSH against systemd containers, with cached wheels. *Served*
ends when a service responds on every host. The second run changes nothing.

| hosts | engine | first run, s | served, s | second run, s | second run, s a host |
|---|---|---|---|---|---|
"""


class Shape(NamedTuple):
    hosts: int
    bare: bool  # without a Docker Engine, which comes from packages


SHAPES = (Shape(1, False), Shape(3, False), Shape(5, False), Shape(3, True))


def _done(ended: Play) -> Play:
    if ended.code:
        raise Failure(ended.said)
    return ended


def measure(shape: Shape) -> tuple[float, float, float]:
    """Seconds until the first run ended, until all hosts served, and of the second run."""
    hosts = HostSet(engine.start(), PREFIX, SUBNET, ROOT / ".cache" / PREFIX)
    numbers = range(1, shape.hosts + 1)
    swarm = Swarm(hosts)
    try:
        hosts.up(numbers, kinds=dict.fromkeys(numbers, Kind(bare=shape.bare)))
        inventory = hosts.write_inventory(numbers[:MANAGERS], numbers[MANAGERS:])
        begun = time.monotonic()
        _done(play(inventory))
        ran = time.monotonic() - begun
        image = f"{REGISTRY_NAME}:{OPEN_PORT}/echo:latest"
        swarm.docker(
            1, "service", "create", "--detach", "--name", "echo", "--replicas", str(shape.hosts), "--publish", f"{PORT}:8080", image,
        )  # fmt: skip
        wait_for("all hosts to serve", lambda: all(swarm.answer(n, PORT) for n in numbers), timeout=120)
        served = time.monotonic() - begun
        begun = time.monotonic()
        again = _done(play(inventory))
        if again.changed:
            raise Failure(f"the second run changed {sorted(again.changed)}")
        return ran, served, time.monotonic() - begun
    finally:
        hosts.down()


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="./run bench playbook", allow_abbrev=False)
    parser.parse_args(arguments)
    rows = []
    for shape in SHAPES:
        ran, served, again = measure(shape)
        source = "from packages" if shape.bare else "installed"
        rows.append(
            f"| {shape.hosts} | {source} | {ran:.0f} | {served:.0f} | {again:.1f} | {again / shape.hosts:.1f} |"
        )
        print(rows[-1], flush=True)
    page: Path = ROOT / "docs" / "benchmarks.md"
    write_section(page, BEGIN, METHOD.format(cores=os.cpu_count()) + "\n".join(rows) + "\n")
