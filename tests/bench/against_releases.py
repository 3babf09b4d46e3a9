"""``./run bench releases``: this checkout beside the last two releases and Docker Swarm, in one run."""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import sys
import tempfile
from pathlib import Path

from devtools import released
from tests.bench import release_costs
from tests.bench.machine import describe_machine
from tests.bench.scale import open_swarm, start_services
from tests.bench.sections import write_section
from tests.bench.subjects import Docker, Ours, creates
from tests.cluster.network.lab import ROOT
from tests.cluster.swarm_lab import swarm_lab

BEGIN = "<!-- from here on: written by ./run bench releases -->"
BEGIN_COSTS = "<!-- from here on: written by ./run bench releases --cpu -->"
RELEASES = {"0.13.0": released.LAST_0_13, "0.12.0": released.LAST_0_12}
HOSTS, SERVICES, CLIENTS = 30, 100, 16
ROUNDS_PER_RUN = 5


def list_subjects():
    """Return the kind and the source of each column."""
    earlier = {name: (Ours, released.check_out(commit)) for name, commit in RELEASES.items()}
    return {"swarm-agent": (Ours, ROOT), **earlier, "Docker Swarm": (Docker, ROOT)}


def measure_creates(subjects, rounds):
    """Return the rates of each subject. The swarms take turns, because a round lasts under a second."""
    rates = {name: [] for name in subjects}
    with contextlib.ExitStack() as stack:
        swarms = {
            name: stack.enter_context(open_swarm(kind, 3, source))
            for name, (kind, source) in subjects.items()
        }
        for _ in range(rounds):
            for name, swarm in swarms.items():
                rates[name].append(creates(swarm, CLIENTS))
    print(rates, flush=True)
    return rates


def measure_starts(subjects, runs):
    """Return the seconds of each subject, on new hosts in every run."""
    seconds = {name: [] for name in subjects}
    for _ in range(runs):
        for name, (kind, source) in subjects.items():
            with open_swarm(kind, HOSTS, source) as swarm:
                seconds[name].append(start_services(swarm, range(SERVICES)))
            print(f"{name}: {seconds[name][-1]:.1f} s", flush=True)
    return seconds


def format_rows(label, columns):
    """Return a row of medians with their ranges, and a row of the first column's ratio to each."""
    medians = [statistics.median(values) for values in columns.values()]
    cells = [f"{statistics.median(one):.3g} ({min(one):.3g} to {max(one):.3g})" for one in columns.values()]
    ratios = [f"{medians[0] / median:.2f}" for median in medians[1:]]
    rows = [[label, *cells], ["ratio of the first column to this one", "", *ratios]]
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def compare_swarms(command, runs):
    subjects = list_subjects()
    rounds = runs * ROUNDS_PER_RUN
    rates, seconds = measure_creates(subjects, rounds), measure_starts(subjects, runs)
    counted = "one run" if runs == 1 else f"{runs} runs"
    return f"""## Earlier releases

`{command}`, on {describe_machine()}.
The workloads are those of [Three hosts](#three-hosts) and [Thirty hosts](#thirty-hosts), in turns.
Figures are medians of {rounds} rounds of creates and of {counted} of starts, with the range.

| what | {" | ".join(subjects)} |
|---|{"---|" * len(subjects)}
{format_rows(f"3 hosts: creates per second, {CLIENTS} clients", rates)}
{format_rows(f"{HOSTS} hosts: start {SERVICES} services, s", seconds)}
"""


def compare_costs(command, runs):
    sources = {name: source for name, (kind, source) in list_subjects().items() if kind is Ours}
    with contextlib.ExitStack() as stack:
        swarms = {}
        for name, source in sources.items():
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="costs")))
            lab = stack.enter_context(swarm_lab(folder, (1,), measured=True, source=source))
            swarms[name] = Ours(lab)
            swarms[name].ok(1, "POST", "/swarm/init", {"AdvertiseAddr": lab[1].address})
        rows = release_costs.measure(swarms, runs * ROUNDS_PER_RUN)
    table = "\n".join(format_rows(label, columns) for label, columns in rows.items())
    return f"""### CPU time of frequent work

`{command}`, on {describe_machine()}.
Each release has one host. Figures are medians of {runs * ROUNDS_PER_RUN} rounds in turns, with the range.
The idle leader is measured once, for {release_costs.IDLE_S} s.

| what | {" | ".join(sources)} |
|---|{"---|" * len(sources)}
{table}
"""


def main(argv):
    parser = argparse.ArgumentParser(prog="./run bench releases", allow_abbrev=False)
    parser.add_argument("--runs", type=int, default=3, choices=range(1, 10), help="default 3")
    parser.add_argument("--cpu", action="store_true", help="measure the CPU time of frequent work instead")
    options = parser.parse_args(argv)
    if os.geteuid():
        sys.exit("./run bench releases needs root: it creates hosts and engines")
    os.environ["DOCKER_SERVICE_PREFER_OFFLINE_IMAGE"] = "1"
    compare, begin = (compare_costs, BEGIN_COSTS) if options.cpu else (compare_swarms, BEGIN)
    text = compare(" ".join(["./run bench releases", *argv]), options.runs)
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", begin, text)
