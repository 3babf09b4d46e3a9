"""``./run bench encryption``: throughput, starts and memory of one swarm, with and without encryption."""

import argparse
import contextlib
import statistics
import tempfile
from collections import defaultdict
from pathlib import Path

from swarm_agent.core.network.kernel.wireguard import kernel_has_it
from swarm_agent.core.objects.labels.options import ENCRYPTED
from tests.bench.machine import describe_machine
from tests.bench.network import PORT, PUBLISHED, UNITS, Way, measure_way, serve
from tests.bench.sections import write_section
from tests.bench.subjects import Ours, pss_mb, timed
from tests.cluster import programs
from tests.cluster.network.lab import ROOT, run, until
from tests.cluster.swarm_lab import IMAGE, swarm_lab

BEGIN = "<!-- from here on: written by ./run bench encryption -->"
REPLICAS = 50
IDLE = {"Image": f"{IMAGE}:1", "Command": ["/task", "idle"], "StopGracePeriod": 1}


def set_encryption(swarm, is_on):
    """Change the swarm's label, and wait until only the chosen kind of tunnel exists."""
    current = swarm.ok(1, "GET", "/swarm")
    spec = {**current["Spec"], "Labels": {ENCRYPTED: str(is_on).lower()}}
    swarm.ok(1, "POST", f"/swarm/update?version={current['Version']['Index']}", spec)
    for host in swarm.lab.hosts.values():
        until(lambda: (":4789" in host.space.run("ss", "-nul")) != is_on, "the change of tunnels", 120)  # noqa: B023


def start_idle_task(swarm, name, number, *options):
    """Return the command that enters the network namespace of a new task on this host."""
    lab = swarm.lab
    placement = f"--constraint=node.id=={lab.node_id(number)}"
    fixed = "-d", "--no-resolve-image", "--stop-grace-period=0s", "--network=app", placement
    lab[1].swarm("service", "create", f"--name={name}", *fixed, *options, IDLE["Image"], *IDLE["Command"])
    lab.running(1, name, 1, 120)
    return lab[number].in_container(lab.containers(name)[number][0])


def start_replicas(swarm):
    def start():
        swarm.create(1, "many", REPLICAS, template={"ContainerSpec": IDLE, "Networks": [{"Target": "app"}]})
        swarm.wait_running(1, "many", REPLICAS, 240)

    seconds = timed(start)
    swarm.ok(1, "DELETE", "/services/many")
    until(
        lambda: sum(len(h.docker("ps", "-aq").split()) for h in swarm.lab.hosts.values()) == 2, "removal", 120
    )
    return seconds


def measure_round(swarm, ways, seconds):
    """Yield the name and the value of each figure."""
    for way in ways:
        for kind, unit in UNITS.items():
            yield f"{way.name}, {unit}", measure_way(way, kind, seconds)
    yield f"{REPLICAS} replicas on an overlay, s", start_replicas(swarm)
    host = swarm.lab[2]
    yield "agent of a follower, PSS, MB", pss_mb([host.agent.pid, host.netd.pid])
    if host.wireguard is not None:
        yield "wireguard-go on that host, PSS, MB", pss_mb([host.wireguard.pid])


def measure(rounds, seconds):
    """Return the values of each figure, by whether the swarm was encrypted."""
    found = defaultdict(lambda: {False: [], True: []})
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="swarm-bench-")))
        lab = stack.enter_context(swarm_lab(folder, measured=True))
        swarm = Ours(lab)
        swarm.form()
        swarm.ok(1, "POST", "/networks/create", {"Name": "app", "Driver": "overlay"})
        ports = (f"--publish={PUBLISHED + offset}:{PORT + offset}" for offset in (0, 1))
        stack.enter_context(serve(start_idle_task(swarm, "server", 2, *ports), folder))
        client = start_idle_task(swarm, "client", 1)
        (address,) = lab[1].resolve(lab.containers("client")[1][0], "tasks.server")
        ways = [
            Way("overlay", client, address, PORT),
            Way("published port, through another host", lab.client.enter, lab[1].address, PUBLISHED),
        ]
        for is_on in (False, True) * rounds:
            set_encryption(swarm, is_on)
            for name, value in measure_round(swarm, ways, seconds):
                found[name][is_on].append(value)
    return found


def describe_wireguard():
    if kernel_has_it():
        return "the kernel's WireGuard"
    version = run("wireguard-go", "--version").split()[1].removeprefix("v")
    return (
        f"**wireguard-go {version}**, because this kernel has no WireGuard. The kernel's own was not measured"
    )


def render(found, rounds, seconds):
    rows = []
    for name, values in found.items():
        plain, encrypted = (statistics.median(values[is_on]) for is_on in (False, True))
        digits = 0 if plain >= 50 else 2
        rows.append(f"| {name} | {plain:,.{digits}f} | {encrypted:,.{digits}f} | {encrypted / plain:.2f} |\n")
    return f"""## Encryption

`./run bench encryption`, on {describe_machine()}.
The tunnels use {describe_wireguard()}.
One swarm of three managers switches its encryption off and on. Traffic is measured as under
[Network throughput](#network-throughput). Both ends of a tunnel share the cores with client and server.
Medians of {rounds} alternating rounds, with {seconds} s for each rate.

| what | without | with encryption | ratio |
|---|---|---|---|
{"".join(rows)}"""


def main(argv):
    parser = argparse.ArgumentParser(prog="./run bench encryption", allow_abbrev=False)
    parser.add_argument("--rounds", type=int, default=3, help="how often everything is measured (default 3)")
    parser.add_argument("--seconds", type=int, default=2, help="of each rate (default 2)")
    options = parser.parse_args(argv)
    if min(options.rounds, options.seconds) < 1:
        parser.error("--rounds and --seconds must be at least 1")
    programs.download("iperf3", "haproxy", "wrk")
    text = render(measure(options.rounds, options.seconds), options.rounds, options.seconds)
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)
