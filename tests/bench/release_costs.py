"""Measures the CPU time of small, frequent work, for ``against_releases``. Each subject has its own host."""

import os
import resource
import sys
import time

from tests.bench.api import fill
from tests.bench.network import DNS_CLIENT
from tests.bench.subjects import cpu_seconds
from tests.cluster.network.lab import run

SERVICES = 1000
DNS_S, IDLE_S = 1, 10
SETTLE_S = 35  # findings about pending tasks begin after 30 s


def start_client(swarm):
    """Return the pid of a task on an overlay."""
    swarm.ok(1, "POST", "/networks/create", {"Name": "bench", "Driver": "overlay"})
    swarm.create(1, "web", 1, template={"Networks": [{"Target": "bench"}]})
    swarm.wait_running(1, "web", 1)
    return swarm.running(1, "web")[0]["Status"]["ContainerStatus"]["PID"]


def measure_dns(swarm, client):
    """Return the microseconds of ``swarm-agent-net`` for a response."""
    netd = [swarm.lab[1].netd.pid]
    before = cpu_seconds(netd)
    command = (sys.executable, DNS_CLIENT, "127.0.0.11", "web", str(DNS_S))
    rate = float(run("nsenter", "-t", str(client), "-n", *command))
    return 1e6 * (cpu_seconds(netd) - before) / (rate * DNS_S)


def measure_status(swarm):
    """Return the milliseconds of the subject's own ``swarmctl status``."""
    host, before = swarm.lab[1], resource.getrusage(resource.RUSAGE_CHILDREN)
    command = (sys.executable, "-P", "-m", "swarm_agent.cli", "--socket", host.socket, "status")
    run(*command, env={**os.environ, "PYTHONPATH": str(host.source)})
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return 1000 * (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)


def measure_idle(swarm):
    """Return the leader's percentage of a core."""
    agent = [swarm.lab[1].agent.pid]
    before = cpu_seconds(agent)
    time.sleep(IDLE_S)
    return 100 * (cpu_seconds(agent) - before) / IDLE_S


def measure(swarms, rounds):
    """Return the values of each row, by subject. ``swarms`` have one host each."""
    clients = {name: start_client(swarm) for name, swarm in swarms.items()}

    def take_turns(work, count):
        turns = [[work(name) for name in swarms] for _ in range(count)]
        return dict(zip(swarms, zip(*turns, strict=True), strict=True))

    rows = {
        "a DNS response, µs": take_turns(lambda name: measure_dns(swarms[name], clients[name]), rounds),
        "`swarmctl status`, ms": take_turns(lambda name: measure_status(swarms[name]), rounds),
    }
    for swarm in swarms.values():
        swarm.remove(1, "web")
        fill(swarm.socket(1), SERVICES)
    time.sleep(SETTLE_S)
    label = f"an idle leader with {SERVICES:,} services that cannot run, % of a core"
    return rows | {label: take_turns(lambda name: measure_idle(swarms[name]), 1)}
