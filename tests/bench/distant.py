"""``./run bench distant``: the daily commands over a slow link, and ``site.yml``, each against a baseline."""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from devtools import released
from devtools.hosts.hosts import ROOT, HostSet
from devtools.hosts.shell import Failure, run, wait_for
from devtools.hosts.swarm import Swarm
from tests.bench import playbook
from tests.bench.distant_install import measure_installation
from tests.bench.distant_laptop import Sample, measure_link, measure_unchanged
from tests.bench.machine import describe_machine
from tests.bench.sections import write_section

BEGIN = "<!-- from here on: written by ./run bench distant -->"
BEGIN_FIRST = "<!-- from here on: written by ./run bench distant --only first -->"
BEGIN_UNCHANGED = "<!-- from here on: written by ./run bench distant --only unchanged -->"
GROUPS = ("link", "unchanged", "first", "services", "worker")
FEW, MANY, SERVICES = 3, 10, 100
# What is measured, its baseline, and their unit.
ROWS = {
    "logins": ("SSH logins for a deployment", "", ""),
    "logs": ("`swarmctl logs`", "`ssh HOST true`", "s"),
    "change": ("a one-line change", "`docker compose up --build`", "s"),
    "bytes": ("bytes sent by a first deployment", "its own layers", "MB"),
    "worker": ("adding a worker to ten hosts", "`ansible -m ping`", "s"),
    "limited": ("the same with `--limit`", "`ansible -m ping`", "s"),
    "services": (f"unchanged `site.yml` with {SERVICES} services", "one without the list", "s"),
}
UNCHANGED_ROWS = {"unchanged": ("an unchanged deployment", "`ssh HOST true`", "s")}
FIRST_ROWS = {
    "program": ("program sent to a host that reaches an index", "", "MB"),
    "upload": ("program sent to a host without an index", "", "MB"),
    "upgrade": ("program sent to that host for an upgrade", "", "MB"),
    "calls": ("SSH calls of a first run", "the peer", ""),
    "release": ("module runs of a release", "", ""),
    "lines": ("lines printed while adding a worker with `--limit`", "", ""),
    "first": ("first run", "the peer", "s"),
    "repeat": ("unchanged run", "the peer", "s"),
}
HEAD = "| what | measured | baseline | its value | ratio |\n|---|---|---|---|---|"
METHOD = """\
## A distant laptop, and larger inventories

`./run bench distant`, on {machine}.
Hosts are systemd containers that have an engine. Each ratio is taken within a run. Figures are medians of
{runs} runs, with the range.

{table}

The first four rows go through a relay with a round trip of 80 ms and an uplink of 20 Mbit/s, which models
neither packet loss nor TCP's slow start. SSH has its default settings, so commands share no login.

- The server has the inventory of `swarmctl init`. The project has one replica of a Python program with a
  published port, and each deployment builds it on the laptop. The laptop and the servers have Engine 28.
- *Logins* are the most that a run's first, changed or unchanged deployment needed.
- Compose 5.5.1 deploys the same files over SSH to a second server, which builds them. A change is timed
  until the command has returned and the new line is served. `swarmctl` returns only after it has watched
  the new task for the default `monitor` period of five seconds, whereas Compose checks nothing.
- A first deployment has a base image that the swarm has never seen, from a registry that the server
  reaches. Its *own layers* are those above the base, compressed with gzip.

The playbooks run without the relay, and with cached wheels. *Ping* reaches the same ten hosts, over
open SSH connections. The services have one replica each, and keep running during the run without the list.
"""
METHOD_UNCHANGED = """\
### An unchanged deployment

`./run bench distant --only unchanged`, on {machine}.
Figures are medians of {runs} runs, with the range.

{table}

Each deployment has `build:`, with every step in the cache. The project, the server and the link are those of
[a distant laptop](#a-distant-laptop-and-larger-inventories), and each run logs in again.
"""
METHOD_FIRST = """\
## Installation from a distant controller

`./run bench distant --only first`, on {machine}.
Three managers are systemd containers that have an engine, and share a relay with a round trip of 80 ms and an
uplink of 20 Mbit/s. Figures with a range are medians of {runs} runs, and each ratio is taken within a run.

{table}

- `site.yml` has the README's inventory, with a registry's certificate and a package index, and no
  `ansible.cfg`. The hosts reach that index without delay. Each run logs in again.
- The *peer* is [a play](../tests/bench/peer_play.yml) that makes a Docker Swarm with community.docker 4.8.5.
  It has pipelining, and its `python3-docker` is installed beforehand. It has no preflight checks, port probe
  or smoke test.
- The *program* is all that crosses the relay during the task that installs it, including Ansible's modules.
  The upgrade keeps the versions of the dependencies.
- A *release* changes one service with `--tags workloads`. The *lines* include empty ones.
"""


def measure_services(hosts: HostSet, checkout: Path, runs: int) -> Iterator[Sample]:
    inventory, swarm = playbook.write_inventory(hosts, FEW), Swarm(hosts)
    names = [f"service-{number}" for number in range(SERVICES)]
    declared = hosts.directory / "services.json"
    declared.write_text(json.dumps({"swarm_services": [{"name": n, "image": playbook.ECHO} for n in names]}))
    option = f"--extra-vars=@{declared}"
    playbook.run_site(inventory, "--tags=workloads", option, checkout=checkout)
    running = sum(task["Status"]["State"] == "running" for task in swarm.get(1, "/tasks"))
    if running != SERVICES:
        raise Failure(f"{running} of the {SERVICES} declared services run")
    for _ in range(runs):
        listed = playbook.time_unchanged(inventory, option, checkout=checkout)
        yield Sample("services", listed, playbook.time_unchanged(inventory, checkout=checkout))


def measure_worker(hosts: HostSet, checkout: Path, runs: int) -> Iterator[Sample]:
    swarm = Swarm(hosts)
    if services := swarm.docker(1, "service", "ls", "--quiet").split():
        swarm.docker(1, "service", "rm", *services)
        wait_for("the tasks to end", lambda: not swarm.get(1, "/tasks"), timeout=120, every=1)
    playbook.time_growth(hosts, MANY, checkout=checkout)
    for _ in range(runs):
        for row, words in (("worker", []), ("limited", [f"--limit={hosts.name(MANY + 1)}"])):
            took = playbook.measure_addition(hosts, MANY + 1, *words, checkout=checkout)
            yield Sample(row, took, playbook.time_ping(playbook.write_inventory(hosts, MANY)))


def measure(hosts: HostSet, checkout: Path, groups: set[str], runs: int) -> Iterator[Sample]:
    if "link" in groups:
        yield from measure_link(hosts, checkout, runs)
    if "unchanged" in groups:
        hosts.down()
        yield from measure_unchanged(hosts, checkout, runs)
    if "first" in groups:
        yield from measure_installation(hosts, checkout, runs)
    if groups & {"services", "worker"}:
        hosts.down()
        playbook.time_growth(hosts, FEW, checkout=checkout)
    if "services" in groups:
        yield from measure_services(hosts, checkout, runs)
    if "worker" in groups:
        yield from measure_worker(hosts, checkout, runs)


def format_spread(values: list[float], digits: int, unit: str = "") -> str:
    median, least, most = (f"{pick(values):.{digits}f}" for pick in (statistics.median, min, max))
    return f"{median} {unit}".strip() + (f" ({least} to {most})" if len(values) > 1 else "")


def format_row(samples: list[Sample]) -> str:
    what, baseline, unit = (ROWS | UNCHANGED_ROWS | FIRST_ROWS)[samples[0].row]
    values = [one.value for one in samples]
    digits = 2 if unit else 0
    if not baseline:
        return f"| {what} | {format_spread(values, digits, unit)} | | | |"
    theirs = format_spread([one.baseline for one in samples], digits, unit)
    ratio = format_spread([one.value / one.baseline for one in samples], 2)
    return f"| {what} | {format_spread(values, digits, unit)} | {baseline} | {theirs} | {ratio} |"


def parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./run bench distant", allow_abbrev=False)
    parser.add_argument("--runs", type=int, default=3, help="of each row (default 3)")
    parser.add_argument("--commit", help="measure this commit's product; nothing is written to docs")
    parser.add_argument(
        "--only", nargs="+", choices=GROUPS, help="measure these groups; docs get only whole tables"
    )
    arguments = parser.parse_args(words)
    if arguments.runs < 1:
        parser.error("--runs must be at least 1")
    if arguments.commit is not None:  # checkouts are cached by name, and a branch may move
        parse = ["git", "-C", str(ROOT), "rev-parse", "--verify", "--short=8", "--end-of-options"]
        found = run([*parse, f"{arguments.commit}^{{commit}}"], check=False).stdout.strip()
        arguments.commit = found or parser.error(f"this repository has no commit {arguments.commit!r}")
    return arguments


def main(words: list[str]) -> None:
    arguments = parse_arguments(words)
    if os.geteuid():
        sys.exit("./run bench distant needs root: it makes hosts and engines")
    checkout = released.check_out(arguments.commit) if arguments.commit else ROOT
    groups = set(arguments.only or GROUPS)
    if "services" in groups and not (checkout / "roles/swarm_workloads").exists():
        print(f"{arguments.commit} has no declared services, so their row is left out")
        groups.remove("services")
    hosts, samples = playbook.create_hosts(), defaultdict(list)
    hosts.down()
    try:
        for sample in measure(hosts, checkout, groups, arguments.runs):
            found = samples[sample.row]
            found.append(sample)
            print(f"run {len(found)}: {format_row([sample])} {sample.remark}", flush=True)
            if len(found) == arguments.runs:
                print(format_row(found), flush=True)
    finally:
        hosts.down()
    for rows, begin, method in (
        (ROWS, BEGIN, METHOD),
        (UNCHANGED_ROWS, BEGIN_UNCHANGED, METHOD_UNCHANGED),
        (FIRST_ROWS, BEGIN_FIRST, METHOD_FIRST),
    ):
        if measured := [format_row(samples[row]) for row in rows if row in samples]:
            table = "\n".join([HEAD, *measured])
            print(f"\n{table}")
            if len(measured) == len(rows) and not arguments.commit:
                text = method.format(machine=describe_machine(), runs=arguments.runs, table=table)
                write_section(ROOT / "docs" / "benchmarks.md", begin, text)
