"""Counts the work of the hot paths, and compares it with ``recorded.json``.

It counts function calls in a simulated swarm of 2, 8 and 26 services with stacks, volumes, routes and ports.
The paths are idling, lists, dashboard pages, creates, updates, a change of a node's label, and task starts.
All but the last are counted again while no task can run. It also counts the modules that a worker and
three commands of ``swarmctl`` import.

1. A figure may rise by at most 5% above its record. A fall passes, but leaves room for a regression until
   it is recorded. The figures are those of Python 3.15; other versions check only rule 2, and cannot record.
2. Only idling, lists, pages and a change of a node may grow with the number of services, and only linearly.
   ``--write`` does not waive this. The usual cause is ``view.services.all()`` in a function that runs for
   each service; use an index of ``core/store/tables.py`` instead.

A count includes the functions of ``swarm_agent``, and their direct calls of built-ins and libraries. It comes
from a fresh process with a fixed hash seed, so the machine's load does not affect it. It omits the work
inside libraries, loops without calls, system calls, DNS and the engine proxy, which need ``./run bench``.
"""

import argparse
import json
import logging
import os
import sys
from pathlib import Path

from tests.costs import rules
from tests.costs.calls import count_paths
from tests.costs.modules import PROGRAMS, count_modules

RECORD = Path(__file__).with_name("recorded.json")
PYTHON = f"{sys.implementation.name} {sys.version_info.major}.{sys.version_info.minor}"
SHOWN = 25  # functions


def parse_arguments():
    parser = argparse.ArgumentParser(
        prog="python -m tests.costs",
        description=__doc__,
        allow_abbrev=False,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--write", action="store_true", help="record the figures")
    parser.add_argument(
        "--show", metavar="PATH", help="list a path's calls by function, as in 'outage: idle'"
    )
    return parser.parse_args()


def show_functions(runs, path):
    if path not in runs[-1]:
        sys.exit(f"unknown path {path!r}: use one of {', '.join(map(repr, runs[-1]))}")
    print(*(f"{size:7}" for size in rules.SIZES), "services")
    for function, _ in runs[-1][path].most_common(SHOWN):
        print(*(f"{run[path][function]:7}" for run in runs), function)


def main():
    arguments, record = parse_arguments(), json.loads(RECORD.read_text())
    if arguments.write and record["python"] != PYTHON:
        sys.exit(
            f"the figures are those of {record['python']}, not of {PYTHON}: record them with that version"
        )
    runs = [count_paths(size) for size in rules.SIZES]
    if arguments.show:
        show_functions(runs, arguments.show)
    calls = {path: [run[path].total() for run in runs] for path in runs[0]}
    faults = list(rules.list_growths(calls))
    if record["python"] == PYTHON:
        figures = {path: counts[-1] for path, counts in calls.items()}
        figures |= {name: count_modules(program) for name, program in PROGRAMS.items()}
        if arguments.write:
            record["figures"] = figures
            RECORD.write_text(json.dumps(record, indent=2) + "\n")
        for fall in rules.list_falls(figures, record["figures"]):
            print(f"{fall}: keep the gain with python -m tests.costs --write")
        remedy = "if that is intended, run python -m tests.costs --write, and give the reason in the commit"
        faults += [f"{rise}: {remedy}" for rise in rules.list_rises(figures, record["figures"])]
    else:
        print(f"only the growth is checked, because the figures are those of {record['python']}")
    print(*faults, f"{len(calls)} paths counted, {len(faults)} regressions", sep="\n")
    sys.exit(bool(faults))


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # the order of a set can decide when a search ends
        command = [sys.executable, "-m", "tests.costs", *sys.argv[1:]]
        os.execve(sys.executable, command, os.environ | {"PYTHONHASHSEED": "0"})
    logging.disable(logging.CRITICAL)
    main()
