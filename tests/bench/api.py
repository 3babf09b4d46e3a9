"""``./run bench api``: how fast the API answers in a swarm with many services, beside Docker's own; writes its section of docs/benchmarks.md.

Two hosts, each the only manager of its swarm, with the same services, whose tasks wait for a node that does not exist. Both get the same calls in turns, so that
whatever else the machine does hits both.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

from swarm_agent.cli.client import ApiConnection
from tests.bench.machine import describe_engine
from tests.bench.sections import write_section
from tests.cluster.network.lab import ROOT, until
from tests.cluster.swarm_lab import IMAGE, Lab, SwarmHost, swarm_lab

BEGIN = "<!-- from here on: written by ./run bench api -->"
REPLICAS = 10
SETTLE_S = 20  # for the work that the services cause after their creation
NOWHERE = {
    "ContainerSpec": {"Image": f"{IMAGE}:1"},
    "Placement": {"Constraints": ["node.labels.nowhere == true"]},
}


class Client:
    """One connection to an API, kept open. Answers are read but not decoded."""

    def __init__(self, socket: str) -> None:
        self._connection = ApiConnection(socket)
        self._connection.timeout = 120

    def ask(self, method: str, path: str, body: Any = None) -> bytes:
        data = None if body is None else json.dumps(body)
        self._connection.request(method, path, data, {"Content-Type": "application/json"})
        answer = self._connection.getresponse()
        said = answer.read()
        assert answer.status < 400, f"{method} {path}: {answer.status} {said!r}"
        return said


class Call(NamedTuple):
    """``ask`` makes the call that is measured, ``after`` what has to follow it."""

    name: str
    ask: Callable[[Client], bytes]
    after: Callable[[Client, bytes], object] = lambda _client, _said: None


def fill(socket: str, services: int) -> None:
    """Services with tasks that wait; by several clients, as one takes longer."""

    def some(first: int) -> None:
        client = Client(socket)
        for number in range(first, services, 8):
            client.ask("POST", "/services/create", a_service(f"s{number}"))

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(some, range(8)))
    client = Client(socket)
    until(lambda: len(json.loads(client.ask("GET", "/tasks"))) == services * REPLICAS, "all tasks", 300)


def a_service(name: str) -> dict[str, Any]:
    return {"Name": name, "TaskTemplate": NOWHERE, "Mode": {"Replicated": {"Replicas": REPLICAS}}}


def calls() -> Iterator[Call]:
    numbers = count()
    filters = quote(json.dumps({"service": ["s7"]}))
    yield Call("list of services", lambda c: c.ask("GET", "/services"))
    yield Call("`docker service ls`", lambda c: c.ask("GET", "/services?status=true"))
    yield Call("one service", lambda c: c.ask("GET", "/services/s7?insertDefaults=true"))
    yield Call("its tasks", lambda c: c.ask("GET", f"/tasks?filters={filters}"))
    yield Call("list of tasks", lambda c: c.ask("GET", "/tasks"))
    yield Call(
        "create",
        lambda c: c.ask("POST", "/services/create", a_service(f"n{next(numbers)}")),
        lambda c, said: c.ask("DELETE", f"/services/{json.loads(said)['ID']}"),
    )


def timed(call: Call, client: Client) -> float:
    started = time.perf_counter()
    said = call.ask(client)
    took = time.perf_counter() - started
    call.after(client, said)
    return took * 1000


def in_turns(call: Call, clients: tuple[Client, Client], rounds: int) -> tuple[list[float], list[float]]:
    """Milliseconds of each call, by client; sorted."""
    for client in clients:
        timed(call, client)
    took = [(timed(call, clients[0]), timed(call, clients[1])) for _ in range(rounds)]
    return sorted(a for a, _ in took), sorted(b for _, b in took)


def row(name: str, ours: list[float], theirs: list[float]) -> str:
    cells = []
    for share in (0.5, 0.99):
        a, b = (values[min(int(len(values) * share), len(values) - 1)] for values in (ours, theirs))
        cells.append(f"{a:.2f} | {b:.2f} | {a / b:.2f}")
    return f"| {name} | {' | '.join(cells)} |"


def as_docker_swarm(host: SwarmHost) -> None:
    """The host's engine in its own swarm mode, without us."""
    host.kill_agent(signal.SIGTERM)
    host.kill_netd(signal.SIGTERM)
    host.stop_engine()
    host.start_engine(live_restore=False)


def measure(lab: Lab, services: int, rounds: int, only: str | None) -> str:
    as_docker_swarm(lab[2])
    sockets = (lab[1].socket, lab[2].engine_socket)
    for number, socket in enumerate(sockets, 1):
        body = {"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": lab[number].address}
        Client(socket).ask("POST", "/swarm/init", body)
        fill(socket, services)
    clients = (Client(sockets[0]), Client(sockets[1]))
    if only is not None:
        time.sleep(SETTLE_S)
        return row(only, *in_turns(next(call for call in calls() if call.name == only), clients, rounds))
    rows = []
    for call in calls():
        rows.append(row(call.name, *in_turns(call, clients, rounds)))
        print(rows[-1], flush=True)
    engine = (Client(lab[1].socket), Client(lab[1].engine_socket))
    passed = [
        row(f"`GET {path}`", *in_turns(Call(path, partial(_get, path)), engine, rounds * 5))
        for path in ("/version", "/images/json")
    ]
    return page(services, rounds, rows, passed)


def _get(path: str, client: Client) -> bytes:
    return client.ask("GET", path)


def page(services: int, rounds: int, rows: list[str], passed: list[str]) -> str:
    return "\n".join(
        [
            "## The API with many services",
            "",
            f"""\
Measured by `./run bench api` on {os.cpu_count()} shared cores, with {describe_engine()}: {services:,} services of {REPLICAS} tasks that wait for a node. One client with one connection sends each call
{rounds} times to each system, alternating. Milliseconds. Each is the only manager of its swarm.""",
            "",
            "| call | p50, ours | p50, Docker Swarm | ratio | p99, ours | p99, Docker Swarm | ratio |",
            "|---|---|---|---|---|---|---|",
            *rows,
            "",
            "Proxied requests, compared with the engine's own socket:",
            "",
            "| call | p50, through us | p50, engine | ratio | p99, through us | p99, engine | ratio |",
            "|---|---|---|---|---|---|---|",
            *passed,
        ]
    )


def main(argv: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="./run bench api", allow_abbrev=False)
    parser.add_argument("--services", type=int, default=1000, help="services in each swarm (default 1000)")
    parser.add_argument("--rounds", type=int, default=100, help="times each call is made (default 100)")
    parser.add_argument("--only", choices=("create",), help="print this row; nothing is written to docs")
    arguments = parser.parse_args(argv)
    if os.geteuid():
        sys.exit("./run bench api needs root: it makes hosts and engines")
    with (
        tempfile.TemporaryDirectory(prefix="swarm-bench-") as folder,
        swarm_lab(Path(folder), (1, 2), measured=True) as lab,
    ):
        text = measure(lab, arguments.services, arguments.rounds, arguments.only)
    if arguments.only is not None:
        print(text)
        return
    target = ROOT / "docs" / "benchmarks.md"
    write_section(target, BEGIN, text)
    print(f"wrote {target}")
