"""``./run bench network``: packets of tasks beside the same packets without us, between the same hosts; writes its section of docs/benchmarks.md.

Two hosts with real engines, as in the tests. Each path has its peer, which is what the kernel does by itself: a bare tunnel for an overlay, the direct way
for a virtual address, a process of the host for a published port. All are measured in turns, round by round, so that whatever else the machine does hits all.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from swarm_agent.core.network.model.contract import VirtualIP
from swarm_agent.core.objects.ipv6 import ipv6_of
from tests.bench.machine import describe_machine
from tests.bench.sections import write_section
from tests.cluster import programs
from tests.cluster.network.lab import ROOT, Cluster, lab, run, until

BEGIN = "<!-- from here on: written by ./run bench network -->"
DNS_CLIENT = str(Path(__file__).with_name("dns_client.py"))
PORT, PUBLISHED = 7001, 8080  # of iperf3; HTTP has the next ones
VIP, SUBNET6 = "10.0.9.200", "fd00:9::/64"
UNITS = {"stream": "Gbit/s", "requests": "requests/s", "connections": "connections/s"}
CONNECTIONS = 16
HTTP_SERVER = f"""global
  nbthread 1
  maxconn 1000
frontend bench
  mode http
  timeout client 10s
  bind :::{PORT + 1} v4v6
  http-request return status 200 content-type text/plain string ok
"""


class Way(NamedTuple):
    """A path, and the one it is compared with."""

    name: str
    enter: list[str]  # where the client is
    address: str
    port: int
    peer: str = ""


def pin(role: str) -> list[str]:
    """Give client and server a core each. Where the scheduler puts them would outweigh the path."""
    cores = sorted(os.sched_getaffinity(0))
    return ["taskset", "--cpu-list", str(cores[0 if role == "client" else -1])]


@contextlib.contextmanager
def serve(enter: list[str], folder: Path) -> Iterator[None]:
    (folder / "haproxy.cfg").write_text(HTTP_SERVER)
    commands = (
        [*programs.build_command("iperf3", "usr/bin/iperf3"), "--server", f"--port={PORT}"],
        [*programs.build_command("haproxy", "usr/sbin/haproxy"), "-f", f"{folder}/haproxy.cfg"],
    )
    with contextlib.ExitStack() as stack:
        for command in commands:
            process = subprocess.Popen([*enter, *pin("server"), *command], stdout=subprocess.DEVNULL)
            stack.enter_context(process)
            stack.callback(process.kill)
        ports = (f":{PORT} ", f":{PORT + 1} ")
        until(lambda: all(port in run(*enter, "ss", "-Hltn") for port in ports), "the servers")
        yield


def measure_way(way: Way, kind: str, seconds: int) -> float:
    client = [*way.enter, *pin("client")]
    if kind == "stream":
        options = (f"--client={way.address}", f"--port={way.port}", f"--time={seconds}", "--json")
        report = json.loads(run(*client, *programs.build_command("iperf3", "usr/bin/iperf3"), *options))
        return report["end"]["sum_received"]["bits_per_second"] / 1e9
    host = f"[{way.address}]" if ":" in way.address else way.address
    options = ("-t1", f"-c{CONNECTIONS}", f"-d{seconds}", f"http://{host}:{way.port + 1}/")
    close = ("--header", "Connection: close") if kind == "connections" else ()
    report = run(*client, *programs.build_command("wrk", "usr/bin/wrk"), *close, *options)
    assert "Non-2xx" not in report, report
    return float(re.search(r"Requests/sec: +(\S+)", report)[1])


def prepare(two: Cluster) -> list[Way]:
    """Client c1 on host 1, the only task of service web on host 2; a bare tunnel between the hosts; the ways to measure."""
    for number, other in ((1, 2), (2, 1)):
        space = two.hosts[number].space
        tunnel = ("type", "vxlan", "id", "77", "dstport", "4790", "remote", two.hosts[other].address)
        space.run("ip", "link", "add", "bare", *tunnel)
        space.run("ip", "addr", "add", f"10.99.0.{number}/24", "dev", "bare")
        space.run("ip", "link", "set", "bare", "up")
    two.hosts[1].space.run("iptables", "-P", "FORWARD", "ACCEPT")  # for the bare tunnel's own packets

    two.overlay("app", 4096, "10.0.9.0/24", subnet6=SUBNET6)
    two.vips.append(VirtualIP("app", "web", "web", VIP))
    two.ports += [("web", "tcp", PUBLISHED + offset, PORT + offset, "ingress") for offset in (0, 1)]
    two.apply()
    two.task("t2", 2, "web", 10, app="10.0.9.12")
    two.task("c1", 1, "client", 11, app="10.0.9.11")
    two.apply()
    for task in two.tasks.values():
        two.start(task)
    host1, host2, inside = two.hosts[1], two.hosts[2], two.inside("c1")
    return [
        Way("host to host", host1.space.enter, host2.address, PORT),
        Way("bare VXLAN between the hosts", host1.space.enter, "10.99.0.2", PORT, "host to host"),
        Way("overlay", inside, "10.0.9.12", PORT, "bare VXLAN between the hosts"),
        Way("overlay, IPv6", inside, ipv6_of(SUBNET6, "10.0.9.12"), PORT, "overlay"),
        Way("virtual address", inside, VIP, PORT, "overlay"),
        Way("process of a host, from outside", two.client.enter, host2.address, PORT),
        Way(
            "published port, on the task's host",
            two.client.enter,
            host2.address,
            PUBLISHED,
            "process of a host, from outside",
        ),
        Way("published port, through another host", two.client.enter, host1.address, PUBLISHED),
    ]


Values = dict[tuple[str, str], list[float]]
"""What was measured, by kind of measurement and name of the way; in the order of the rounds."""


def measure(rounds: int, seconds: int) -> tuple[list[Way], Values]:
    found: Values = defaultdict(list)
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        two = stack.enter_context(lab(Path(folder), (1, 2)))
        ways = prepare(two)
        stack.enter_context(serve(two.hosts[2].space.enter, Path(folder)))
        stack.enter_context(serve(two.inside("t2"), Path(folder)))
        for number in range(1, rounds + 1):
            print(f"round {number} of {rounds}", flush=True)
            for kind in UNITS:
                for way in ways:
                    found[kind, way.name].append(measure_way(way, kind, seconds))
            asked = (two.underlay.gateway(1), "web", str(seconds))
            found["dns", ""].append(float(run(*two.inside("c1"), sys.executable, DNS_CLIENT, *asked)))
        return ways, found


METHOD = """## Network throughput

`./run bench network`, on {machine}.
Two hosts without [encryption](#encryption), with the task on the second. iperf3 sends one TCP stream. wrk keeps {connections} connections to HAProxy busy,
or opens one for each request. Client and server have a core each. Medians of {rounds} alternating rounds of {seconds} s.
Bold figures are median ratios to the baseline, with their range; higher is better.

"""


def ratio(way: Way, kind: str, found: Values) -> str:
    """How the way did beside its peer, round by round."""
    if not way.peer:
        return ""
    pairs = zip(found[kind, way.name], found[kind, way.peer], strict=True)
    ratios = sorted(ours / theirs for ours, theirs in pairs)
    return f" = **{statistics.median(ratios):.2f}** ({ratios[0]:.2f} to {ratios[-1]:.2f})"


def render(ways: list[Way], found: Values, seconds: int) -> str:
    rounds = len(found["dns", ""])
    lines = ["| path | baseline | " + " | ".join(UNITS.values()) + " |", "|---|---|---|---|---|"]
    for way in ways:
        cells = [
            f"{statistics.median(found[kind, way.name]):,.{1 if kind == 'stream' else 0}f}{ratio(way, kind, found)}"
            for kind in UNITS
        ]
        lines.append(f"| {way.name} | {way.peer} | {' | '.join(cells)} |")
    answers = sorted(found["dns", ""])
    last = f"The DNS server returns {statistics.median(answers):,.0f} responses per second to one client ({answers[0]:,.0f} to {answers[-1]:,.0f})."
    head = METHOD.format(machine=describe_machine(), connections=CONNECTIONS, seconds=seconds, rounds=rounds)
    return head + "\n".join(lines) + f"\n\n{last}\n"


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="./run bench network", allow_abbrev=False)
    parser.add_argument("--rounds", type=int, default=3, help="how often everything is measured (default 3)")
    parser.add_argument("--seconds", type=int, default=2, help="of each measurement (default 2)")
    options = parser.parse_args(arguments)
    if min(options.rounds, options.seconds) < 1:
        parser.error("--rounds and --seconds must be at least 1")
    programs.download("iperf3", "haproxy", "wrk")
    text = render(*measure(options.rounds, options.seconds), options.seconds)
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)


if __name__ == "__main__":
    main(sys.argv[1:])
