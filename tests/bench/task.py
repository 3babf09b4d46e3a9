"""``./run bench task``: the CPU time of an unchanged ``swarm_service`` task, beside community.docker's.

It uses a local connection, so the test hosts' cache of module bytecode does not apply.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import resource
import sys
import tempfile
from pathlib import Path

import yaml

from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import Failure, run
from tests.bench.distant import format_spread
from tests.bench.distant_install import fetch_peer_collection
from tests.bench.machine import describe_machine
from tests.bench.sections import write_section
from tests.unit.core.api.backend_double import House, play
from tests.unit.core.api.test_fuzz import ENGINE, answering

BEGIN = "<!-- from here on: written by ./run bench task -->"
OURS, PEER = "swarm.cluster.swarm_service", "community.docker.docker_swarm_service"
TASKS = 10
METHOD = """\
## An unchanged Ansible task

`./run bench task`, on {machine}, at a load average of {load:.0f}.
Medians of {runs} runs, with the range.

| `swarm_service` | `docker_swarm_service` 4.8.5 | ratio |
|---|---|---|
| {ours} | {peer} | {ratio} |

This is the CPU time of one further task on the controller, the host and the agent. The connection is local,
with pipelining, and no module's bytecode is cached. Both use one agent with a fake engine.
"""


def read_cpu_seconds() -> float:
    """Return the time of this process, which serves the API, and of the programs that have ended."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(one.ru_utime + one.ru_stime for one in usages)


def run_tasks(folder: Path, socket: str, module: str, count: int, *, is_first: bool = False) -> float:
    options = {"name": module.rpartition(".")[2], "image": "registry.invalid/web:1", "replicas": 0}
    options |= {"env": {"LEVEL": "info"}, "resolve_image": False, "docker_host": f"unix://{socket}"}
    options |= {"wait": False} if is_first and module == OURS else {}
    tasks = [{module: dict(options)} for _ in range(count)]
    (folder / "play.yml").write_text(
        yaml.safe_dump([{"hosts": "all", "gather_facts": False, "tasks": tasks}])
    )
    (folder / "empty.cfg").touch()
    settings = {
        "ANSIBLE_CONFIG": str(folder / "empty.cfg"),
        "ANSIBLE_COLLECTIONS_PATH": f"{ROOT / 'collections'}:{fetch_peer_collection()}",
        "ANSIBLE_PIPELINING": "true",
        "ANSIBLE_PYTHON_INTERPRETER": sys.executable,
    }
    program = str(Path(sys.executable).with_name("ansible-playbook"))
    before = read_cpu_seconds()
    words = [
        "env",
        *map("=".join, settings.items()),
        program,
        "-i",
        "host,",
        "-c",
        "local",
        str(folder / "play.yml"),
    ]
    output = run(words, timeout=600).stdout
    if not is_first and " changed=0 " not in output:
        raise Failure(f"the tasks should have changed nothing:\n{output}")
    return read_cpu_seconds() - before


def measure(folder: Path, socket: str, runs: int) -> dict[str, list[float]]:
    found: dict[str, list[float]] = {OURS: [], PEER: []}
    for _ in range(runs):
        for module, seconds in found.items():
            one, many = (run_tasks(folder, socket, module, count) for count in (1, 1 + TASKS))
            seconds.append((many - one) / TASKS)
    return found


def main(words: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="./run bench task", allow_abbrev=False)
    parser.add_argument("--runs", type=int, choices=range(1, 21), default=3, metavar="N", help="default 3")
    runs, found = parser.parse_args(words).runs, {}

    async def serve(home: House) -> None:
        version = json.dumps({"ApiVersion": "1.47", "MinAPIVersion": "1.24"}).encode()
        home.engine.answers |= {
            path: answering(body) for path, body in (ENGINE | {"/version": version}).items()
        }
        folder = Path(home.path).parent
        for module in (OURS, PEER):
            await asyncio.to_thread(run_tasks, folder, home.path, module, 1, is_first=True)
        home.backend.settle()
        later = home.backend.now() + 60 * 10**9  # by when the leader has judged the creations
        home.backend.now = lambda: later
        home.backend.settle()
        found.update(await asyncio.to_thread(measure, folder, home.path, runs))

    with tempfile.TemporaryDirectory(prefix="swarm-bench-") as folder:
        play(Path(folder), serve)
    ratios = [ours / peer for ours, peer in zip(found[OURS], found[PEER], strict=True)]
    text = METHOD.format(
        machine=describe_machine(engine=False),
        load=os.getloadavg()[1],
        runs=runs,
        ours=format_spread(found[OURS], 2, "s"),
        peer=format_spread(found[PEER], 2, "s"),
        ratio=format_spread(ratios, 2),
    )
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)
