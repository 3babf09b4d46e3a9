"""Run test parts: runner check|test|test-all [PART...] [--stale] [--list] [--serial] [--lint] [OPTION...]"""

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

from devtools import lanes, results
from devtools.parts import LINT, PARTS, Part, find_missing, is_ci
from devtools.reservation import HostsInUse, choose_hosts, reserve
from devtools.results import Checkout, PartResult
from devtools.source_files import is_checkout
from devtools.step import Steps
from devtools.summary import WHOLE_PART, Outcomes, PartRun, count_outcomes, summarise

TIERS = {"check": ("quick",), "test": ("quick", "integration"), "test-all": ("quick", "integration", "long")}
ROOT = Path(__file__).resolve().parents[1]
REPORTS = ROOT / ".cache" / "reports"  # each part's last JUnit report, with the duration of each test
TESTS_FAILED, NO_TESTS = 1, 5  # pytest's exit codes
# Beside labs, a part that only computes gets a third of their share. With less, its own tests would time out.
LOW_PRIORITY = ("nice", "-n", "5")
_OWN_FLAGS = ("--stale", "--list", "--serial", "--lint")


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
            yield "passed", name


def choose_workers(part: Part) -> list[str]:
    """Return pytest-xdist's options. Real daemons have deadlines, so at most two labs share the machine."""
    if part.split:
        keep_order = ["--no-loadscope-reorder"] if part.split == "loadfile" else []  # of tests/tiers.py
        return [f"--numprocesses={part.workers}", f"--dist={part.split}", *keep_order]
    return [] if part.needs else ["--numprocesses=logical", "--dist=worksteal"]


def build_command(part: Part, arguments: list[str], env: dict[str, str]) -> list[str]:
    """Return the arguments of ``python -m``. Molecule starts pytest itself, with the options in ``env``."""
    if part.command:
        env["PYTEST_ADDOPTS"] = f"{env.get('PYTEST_ADDOPTS', '')} {shlex.join(arguments)}"
        return part.command.split()
    # Output is passed on by line: dots would show no progress for half an hour.
    verbosity = "-v" if part.needs and part.tier not in TIERS["test"] else "-q"
    return ["pytest", verbosity, "--durations=10", f"--part={part.name}", *choose_workers(part), *arguments]


def has_completed_scenario(part: Part, named: Outcomes) -> bool:
    """Whether each test that a Molecule scenario collected has an outcome.

    Molecule's exit code is the same for failed tests as for a run that has ended early.
    """
    scenario = part.command.partition("--scenario-name ")[2]
    progress = ROOT / ".cache" / "logs" / "molecule" / f"{scenario}.log"  # from molecule/conftest.py
    names = {name for kind, name in named if kind != "skipped" and not name.startswith("None::")}
    count = len(names) + sum(kind == "skipped" for kind, _ in named)
    return progress.exists() and progress.read_text().startswith(f"{count} tests\n")


def report_missing(reason: str) -> Outcomes:
    return [("failed" if is_ci() else "skipped", reason)]


class Session:
    """One run of the runner. Its methods are called from a thread for each lane."""

    def __init__(self, options: list[str], *, keeps_record: bool, overlaps: bool) -> None:
        self.steps = Steps(ROOT / ".cache" / "logs" / "parts" if overlaps else None)
        self._options, self._keeps_record, self._overlaps = options, keeps_record, overlaps
        self._record_lock = threading.Lock()
        self._setup_lock = threading.Lock()  # parts share their downloads and host images
        self._prepared: set[str] = set()

    def run(self, part: Part, host_set: int = 0) -> PartRun:
        """Set a part up, run it, and record its result."""
        with self._record_lock:
            before = Checkout(ROOT) if self._keeps_record and part != LINT else None
        env = dict(word.split("=") for word in shlex.split(part.env)) | dict(os.environ)
        if host_set:
            env["SWARM_TEST_PREFIX"], env["SWARM_TEST_SUBNET"] = choose_hosts(os.environ, host_set)
        if outcomes := self._set_up(part, env):
            return PartRun(outcomes, unrecorded="its set-up" if before else "")
        run = self.run_tests(part, env)
        if part == LINT and (reason := find_missing("shellcheck")):
            run.outcomes.extend(report_missing(reason))
        if before is None:
            return run
        with self._record_lock:
            return run._replace(unrecorded=record_result(part, run, before, self._options))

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
            named = list(read_outcomes(report))
            if report.exists():
                REPORTS.mkdir(parents=True, exist_ok=True)
                shutil.copy(report, REPORTS / f"{part.name}.xml")
        outcomes = [(kind, "" if kind == "passed" else why) for kind, why in named]
        if step.code == NO_TESTS and self._options and not part.command:
            return PartRun([], step)
        if step.code and "failed" not in dict(outcomes):
            outcomes.append(("failed", f"exit code {step.code}"))
        elif step.code and has_completed_scenario(part, named):
            step = step._replace(code=TESTS_FAILED)
        passed = tuple(sorted(name for kind, name in named if kind == "passed"))
        return PartRun(outcomes or [("passed", "")], step, passed=passed)


def list_repeatable(run: PartRun, options: list[str]) -> list[str] | None:
    """Return the failed tests, if all other tests have run and passed."""
    assert run.step is not None
    unmet = {one for one in run.outcomes if one[0] != "passed" and not one[1].startswith("not applicable")}
    are_tests = all(kind == "failed" and "::" in why for kind, why in unmet)
    if not are_tests or run.step.code != TESTS_FAILED or results.stops_early(options):
        return None
    return sorted(name for _, name in unmet)


def record_result(part: Part, run: PartRun, before: Checkout, options: list[str]) -> str:
    """Update the record after a run that began at ``before``. Return why it was not, or an empty string.

    A failure counts even in a selection, because the whole part would have failed too. A selection that
    passes the failed tests of a complete run completes that run.
    """
    after, known = Checkout(ROOT), results.load(ROOT)
    if changed := before.uncommitted + after.uncommitted:
        return f"the uncommitted change of {changed[0]}"
    digest = before.compute_digest(part)
    if digest != after.compute_digest(part):
        return "a commit during the run"
    kinds = {kind for kind, why in run.outcomes if not why.startswith("not applicable")}
    result = next((kind for kind in ("failed", "skipped") if kind in kinds), "passed")
    selection, last = results.find_selection(part, options), known.get(part.name)
    repeatable = None if selection else list_repeatable(run, options)
    if selection and last and last.failed:
        # With other variables, such as fewer seeds, a test of the same name is another test.
        passed = () if results.find_selection(part, []) else run.passed
        failed = [why for kind, why in run.outcomes if kind == "failed" and "::" in why]
        known[part.name] = last.apply_repetition(before.commit, passed, failed)
    elif selection and result != "failed":
        return selection
    elif result != "passed" and last and not repeatable:  # it may have ended early, so keep the duration
        usage = last.cpu, last.load, last.cores
        known[part.name] = PartResult(result, before.commit, last.seconds, digest, *usage)
    else:
        assert run.step is not None
        usage = round(run.step.cpu), round(run.step.load, 1), os.cpu_count()
        seconds = round(run.step.seconds)
        known[part.name] = PartResult(result, before.commit, seconds, digest, *usage, failed=repeatable)
    results.save(ROOT, {name: one for name, one in known.items() if name in PARTS})
    return ""


def reserve_hosts(parts: list[Part], *, overlaps: bool) -> None:
    """Refuse a second run at once, and not when one of its parts starts."""
    users = [part for part in parts if part.uses_hosts and not find_missing(part.needs)]
    needs_second = any(part.split for part in users) or (overlaps and lanes.has_overlap(users))
    try:
        for host_set in range(lanes.LABS if needs_second else len(users[:1])):
            reserve(*choose_hosts(os.environ, host_set))
    except HostsInUse as error:
        sys.exit(str(error))


def print_parts(parts: list[Part], reasons: dict[str, str]) -> None:
    known = results.load(ROOT)
    for part in parts:
        last = known.get(part.name)
        took = f"{last.seconds / 60:5.1f} min" if last and last.result == "passed" else "-"
        remark = reasons.get(part.name, part.env)
        load = f"(load {last.load} on {last.cores} cores)" if last and last.load and took != "-" else ""
        columns = f"{part.name:20} {part.tier:12} {took:>9} of {part.minutes:3}"
        print("  ".join(filter(None, (columns, remark, load))))


def main(command: str, *arguments: str) -> int:
    arguments = tuple(sorted(arguments, key=_OWN_FLAGS.__contains__))  # these may precede the parts
    words = list(itertools.takewhile(lambda word: not word.startswith("-"), arguments))
    flags = [word for word in arguments[len(words) :] if word != "--"]
    options = [word for word in flags if word not in _OWN_FLAGS]
    parts, reasons = select_parts(command, words), {}
    keeps_record = command == "test-all" and is_checkout(ROOT)
    if "--stale" in flags:
        if not keeps_record:
            sys.exit("--stale needs the command test-all, and a git checkout")
        checkout, known = Checkout(ROOT), results.load(ROOT)
        reasons = {part.name: checkout.find_stale_reason(part, known.get(part.name)) for part in parts}
        parts = [part for part in parts if reasons[part.name]]
    if "--list" in flags:
        print_parts(parts, reasons)
        return 0
    if not parts:
        print("no part is stale")
        return 0
    parts = [LINT, *parts] if "--lint" in flags else parts
    runnable = [part for part in parts if not find_missing(part.needs)]
    overlaps = "--serial" not in flags and lanes.has_overlap(runnable)
    reserve_hosts(parts, overlaps=overlaps)
    session, start = Session(options, keeps_record=keeps_record, overlaps=overlaps), time.monotonic()
    with session.steps.supervise():
        runs = (
            lanes.run_in_lanes(parts, session.run) if overlaps else {one: session.run(one) for one in parts}
        )
    print("", *summarise(command, runs, time.monotonic() - start), sep="\n")
    counts = count_outcomes(runs)
    return 1 if counts["failed"] or not counts["passed"] else 0


if __name__ == "__main__":
    if "--list" in sys.argv:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # the list may be piped into head
    sys.exit(main(*sys.argv[1:]))
