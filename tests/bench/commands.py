"""``./run bench commands``: the CPU time of the daily commands, beside that of ``docker service ls``."""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import resource
import shlex
import statistics
import sys
import tempfile
from pathlib import Path

from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import Failure, run
from tests.bench.distant import format_spread
from tests.bench.machine import describe_machine
from tests.bench.sections import write_section
from tests.unit.core.api.backend_double import House, play
from tests.unit.core.api.test_fuzz import ENGINE, answering

BEGIN = "<!-- from here on: written by ./run bench commands -->"
BASELINE = "`docker service ls`"
DEPLOY = "swarmctl deploy --resolve-image never"
ON_TERMINAL = "script --quiet --return --command 'exec {}' /dev/null"
COMMANDS = {
    BASELINE: "docker service ls",
    "an unchanged `swarmctl deploy`": DEPLOY,
    "the same on a terminal": ON_TERMINAL.format(DEPLOY),
    "`swarmctl ps`": "swarmctl ps",
    "`swarmctl ps` on a terminal": ON_TERMINAL.format("swarmctl ps"),
}
PROJECT = {"name": "shop", "services": {"web": {"image": "registry.invalid/web:1", "ports": ["8080:80"]}}}
METHOD = """\
## Daily commands

`./run bench commands`, on {machine}, at a load average of {load:.0f}.
Medians of {runs} alternating runs, with the range.

| command | CPU time of the client | ratio |
|---|---|---|
{rows}

The project has one service, and the agent a fake engine. Before Python 3.15, `swarmctl` imports more.
"""


def run_command(folder: Path, socket: str, line: str) -> tuple[float, str]:
    """Return the CPU milliseconds and the output."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    environment |= {"PYTHONPATH": str(ROOT), "DOCKER_HOST": f"unix://{socket}", "SWARM_AGENT_SOCKET": socket}
    environment |= {"TERM": "xterm", "SHELL": "/bin/sh"}
    line = line.replace("swarmctl", f"{sys.executable} -m swarm_agent.cli")
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    output = run(["env", f"--chdir={folder}", *shlex.split(line)], env=environment).stdout
    return (sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before) * 1000, output


def measure(folder: Path, socket: str, runs: int) -> dict[str, list[float]]:
    found: dict[str, list[float]] = {name: [] for name in COMMANDS}
    for _ in range(1 + runs):
        for name, line in COMMANDS.items():
            milliseconds, output = run_command(folder, socket, line)
            if ("nothing has changed" if DEPLOY in line else "shop_web") not in output:
                raise Failure(f"{name} has printed:\n{output}")
            found[name].append(milliseconds)
    return {name: values[1:] for name, values in found.items()}  # the first run writes the bytecode


def main(words: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="./run bench commands", allow_abbrev=False)
    parser.add_argument("--runs", type=int, choices=range(1, 101), default=15, metavar="N", help="default 15")
    runs, found = parser.parse_args(words).runs, {}

    async def serve(home: House) -> None:
        home.engine.answers |= {path: answering(body) for path, body in ENGINE.items()}
        folder = Path(home.path).parent
        (folder / "compose.yaml").write_text(json.dumps(PROJECT))
        await asyncio.to_thread(run_command, folder, home.path, f"{DEPLOY} --detach")
        home.backend.settle()
        later = home.backend.now() + 60 * 10**9  # by when the leader has judged the deployment
        home.backend.now = lambda: later
        home.backend.settle()
        found.update(await asyncio.to_thread(measure, folder, home.path, runs))

    with tempfile.TemporaryDirectory(prefix="swarm-bench-") as folder:
        play(Path(folder), serve)
    baseline = statistics.median(found[BASELINE])
    rows = "\n".join(
        f"| {name} | {format_spread(values, 0, 'ms')} | {statistics.median(values) / baseline:.1f} |"
        for name, values in found.items()
    )
    text = METHOD.format(
        machine=describe_machine(engine=False), load=os.getloadavg()[1], runs=runs, rows=rows
    )
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)
