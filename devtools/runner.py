"""Run test parts: runner check|test|test-all [PART...] [--list] [--serial] [--lint] [OPTION...]

A word selects every part that has it in its name, and pytest's options follow the parts. The budgets that
``--list`` shows exclude the first build of the host images.

Parts start after their downloads, and run side by side as ``lanes`` decides; labs have the higher priority.
``--serial`` runs them one at a time, for comparable durations. While parts overlap, the output of each goes
to ``.cache/logs/parts/NAME.log``, and is printed when the part ends. ``.cache/reports`` has the duration of
each test. Ctrl-C gives the running parts two minutes to clean up, and a second Ctrl-C kills them.

A run in which no test ran fails. With ``CI=true``, so does a skip, unless its reason starts with "not
applicable", as for upgrades from released commits in a source archive or a shallow clone.

The second lab's hosts have the prefix ``w1-PREFIX`` and the next subnet. A second run is refused, unless it
sets its own ``SWARM_TEST_PREFIX`` and ``SWARM_TEST_SUBNET``. Other variables are:

- ``SWARM_TEST_PREINSTALLED=1``, which a part sets unless it tests the installation. Its hosts start with the
  unpacked and compiled program, which ``site.yml`` activates.
- ``SWARM_SIM_SEEDS`` (3). The number of random stories of each kind is a multiple of it.

``./run test-all`` installs ``openssh-server`` if it is missing, and creates ``/etc/ssh/sshd_not_to_be_run``
so that the service stays off.
"""

import itertools
import os
import shlex
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

from devtools import lanes
from devtools.parts import LINT, PARTS, Part, find_missing, is_ci
from devtools.reservation import HostsInUse, choose_hosts, reserve
from devtools.step import Steps, read_machine_cpu
from devtools.summary import WHOLE_PART, Outcomes, PartRun, count_outcomes, summarise

TIERS = {"check": ("quick",), "test": ("quick", "integration"), "test-all": ("quick", "integration", "long")}
ROOT = Path(__file__).resolve().parents[1]
REPORTS = ROOT / ".cache" / "reports"  # each part's last JUnit report, with the duration of each test
NO_TESTS = 5  # pytest's exit code
# Beside labs, a part that only computes gets a third of their share. With less, its own tests would time out.
LOW_PRIORITY = ("nice", "-n", "5")
_OWN_FLAGS = ("--list", "--serial", "--lint")


def select_parts(command: str, words: list[str]) -> list[Part]:
    """The parts with one of ``words`` in their name; those of the command's own tiers take precedence."""
    own = [part for part in PARTS.values() if part.tier in TIERS[command]]
    selected = [] if words else own
    for word in words:
        matches = [PARTS[word]] if word in PARTS else [part for part in PARTS.values() if word in part.name]
        if not matches:
            sys.exit(f"unknown part {word!r}: choose from {', '.join(PARTS)}")
        selected += [part for part in matches if part in own] or matches
    return list(dict.fromkeys(selected))


def read_outcomes(report: Path) -> Iterator[tuple[str, str]]:
    for case in ElementTree.parse(report).iter("testcase") if report.exists() else ():
        name = f"{case.get('classname')}::{case.get('name')}"
        if case.find("failure") is not None or case.find("error") is not None:
            _, is_skip, reason = "".join(case.itertext()).partition("skipped with CI=true: ")
            yield "failed", reason.strip() if is_skip and reason.startswith("needs ") else name
        elif (skipped := case.find("skipped")) is not None:
            yield "skipped", skipped.get("message", "")
        else:
            yield "passed", ""


def choose_workers(part: Part) -> list[str]:
    """Return pytest-xdist's options. Real daemons have deadlines, so at most two labs share the machine."""
    if part.split:
        return [f"--numprocesses={lanes.LABS}", f"--dist={part.split}"]
    return ["--numprocesses=logical", "--dist=worksteal"] if part.only_computes else []


def build_command(part: Part, arguments: list[str], env: dict[str, str]) -> list[str]:
    """Return the arguments of ``python -m``. Molecule starts pytest itself, with the options in ``env``."""
    if part.command:
        env["PYTEST_ADDOPTS"] = f"{env.get('PYTEST_ADDOPTS', '')} {shlex.join(arguments)}"
        return part.command.split()
    # Output is passed on by line: dots would show no progress for half an hour.
    verbosity = "-v" if part.needs and part.tier not in TIERS["test"] else "-q"
    return ["pytest", verbosity, "--durations=10", f"--part={part.name}", *choose_workers(part), *arguments]


def report_missing(reason: str) -> Outcomes:
    return [("failed" if is_ci() else "skipped", reason)]


class Session:
    """One run of the runner. Its methods are called from a thread for each lane."""

    def __init__(self, options: list[str], *, overlaps: bool) -> None:
        self.steps = Steps(ROOT / ".cache" / "logs" / "parts" if overlaps else None)
        self._options, self._overlaps = options, overlaps
        self._setup_lock = threading.Lock()  # parts share their downloads and host images
        self._prepared: set[str] = set()

    def run(self, part: Part, host_set: int = 0) -> PartRun:
        """Set a part up and run it."""
        env = dict(word.split("=") for word in shlex.split(part.env)) | dict(os.environ)
        if host_set:
            env["SWARM_TEST_PREFIX"], env["SWARM_TEST_SUBNET"] = choose_hosts(os.environ, host_set)
        if outcomes := self._set_up(part, env):
            return PartRun(outcomes)
        run = self.run_tests(part, env)
        if part == LINT and (reason := find_missing("shellcheck")):
            run.outcomes.extend(report_missing(reason))
        return run

    def _set_up(self, part: Part, env: dict[str, str]) -> Outcomes:
        """Download what a part needs. Return its outcome if it cannot run."""
        if reason := find_missing(part.needs):
            return report_missing(WHOLE_PART + reason)
        for module in filter(None, map(str.strip, part.setup.split(","))):
            with self._setup_lock:
                command = [sys.executable, "-m", *module.split()]
                if module not in self._prepared and self.steps.run(f"set up {part.name}", command, env).code:
                    return [("failed", "set-up")]
                self._prepared.add(module)
        return []

    def run_tests(self, part: Part, env: dict[str, str]) -> PartRun:
        """A part without a pytest report counts as one test."""
        priority = LOW_PRIORITY if self._overlaps and not lanes.count_labs(part) else ()
        with tempfile.TemporaryDirectory() as scratch:
            report = Path(scratch) / "report.xml"
            command = build_command(part, [*self._options, f"--junitxml={report}"], env)
            step = self.steps.run(part.name, [*priority, sys.executable, "-m", *command], env)
            outcomes = list(read_outcomes(report))
            if report.exists():
                REPORTS.mkdir(parents=True, exist_ok=True)
                shutil.copy(report, REPORTS / f"{part.name}.xml")
        if step.code == NO_TESTS and self._options and not part.command:
            return PartRun([], step)
        if step.code and "failed" not in dict(outcomes):
            outcomes.append(("failed", f"exit code {step.code}"))
        return PartRun(outcomes or [("passed", "")], step)


def reserve_hosts(parts: list[Part], *, overlaps: bool) -> None:
    """Refuse a second run at once, and not when one of its parts starts."""
    users = [part for part in parts if part.uses_hosts and not find_missing(part.needs)]
    needs_second = any(part.split for part in users) or (overlaps and lanes.has_overlap(users))
    try:
        for host_set in range(lanes.LABS if needs_second else len(users[:1])):
            reserve(*choose_hosts(os.environ, host_set))
    except HostsInUse as error:
        sys.exit(str(error))


def main(command: str, *arguments: str) -> int:
    arguments = tuple(sorted(arguments, key=_OWN_FLAGS.__contains__))  # these may precede the parts
    words = list(itertools.takewhile(lambda word: not word.startswith("-"), arguments))
    flags = [word for word in arguments[len(words) :] if word != "--"]
    options = [word for word in flags if word not in _OWN_FLAGS]
    parts = select_parts(command, words)
    if "--list" in flags:
        for part in parts:
            print(f"{part.name:20} {part.tier:12} {part.minutes:3} min  {part.env}".rstrip())
        return 0
    parts = [LINT, *parts] if "--lint" in flags else parts
    runnable = [part for part in parts if not find_missing(part.needs)]
    overlaps = "--serial" not in flags and lanes.has_overlap(runnable)
    reserve_hosts(parts, overlaps=overlaps)
    session, start, cpu_before = Session(options, overlaps=overlaps), time.monotonic(), read_machine_cpu()
    with session.steps.supervise():
        runs = (
            lanes.run_in_lanes(parts, session.run) if overlaps else {one: session.run(one) for one in parts}
        )
    seconds, machine_cpu = time.monotonic() - start, read_machine_cpu() - cpu_before
    print("", *summarise(command, runs, seconds, machine_cpu), sep="\n")
    counts = count_outcomes(runs)
    return 1 if counts["failed"] or not counts["passed"] else 0


if __name__ == "__main__":
    if "--list" in sys.argv:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # the list may be piped into head
    sys.exit(main(*sys.argv[1:]))
