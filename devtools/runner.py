"""Run test parts one after another: runner check|test|test-all [PART...] [--stale] [--list] [OPTION...]"""

import itertools
import os
import shlex
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

from devtools import results, step
from devtools.parts import PARTS, Part, find_missing, is_ci
from devtools.reservation import HostsInUse, reserve
from devtools.results import Checkout, PartResult

TIERS = {"check": ("quick",), "test": ("quick", "integration"), "test-all": ("quick", "integration", "long")}
ROOT = Path(__file__).resolve().parents[1]
REPORTS = ROOT / ".cache" / "reports"  # each part's last JUnit report, with the duration of each test
NO_TESTS = 5  # pytest's exit code
Outcomes = list[tuple[str, str]]


def select_parts(command: str, words: list[str]) -> list[Part]:
    """The parts with one of ``words`` in their name; those of the command's own tiers take precedence."""
    own = [part for part in PARTS.values() if part.tier in TIERS[command]]
    selected = [] if words else own
    names = {part: (part.name, *part.aliases) for part in PARTS.values()}
    for word in words:
        matches = [part for part, known in names.items() if word in known]
        matches = matches or [part for part, known in names.items() if any(word in name for name in known)]
        if not matches:
            sys.exit(f"unknown part {word!r}: choose from {', '.join(PARTS)}")
        selected += [part for part in matches if part in own] or matches
    return list(dict.fromkeys(selected))


def read_outcomes(report: Path) -> Iterator[tuple[str, str]]:
    for case in ElementTree.parse(report).iter("testcase") if report.exists() else ():
        name = f"{case.get('classname')}::{case.get('name')}"
        if case.find("failure") is not None or case.find("error") is not None:
            yield "failed", name
        elif (skipped := case.find("skipped")) is not None:
            yield "skipped", skipped.get("message", "")
        else:
            yield "passed", ""


def set_up(part: Part) -> Outcomes:
    """Download what a part needs. Return its outcome if it cannot run."""
    if reason := find_missing(part.needs):
        return [("failed" if is_ci() else "skipped", f"the whole part {reason}")]
    for module in filter(None, part.setup.split(",")):
        if step.run(f"set up {part.name}", [sys.executable, "-m", *module.split()]):
            return [("failed", "set-up")]
    return []


def choose_workers(part: Part) -> list[str]:
    """Return pytest-xdist's options. Real daemons have deadlines, so at most two labs share the machine."""
    if part.split:
        keep_order = ["--no-loadscope-reorder"] if part.split == "loadfile" else []  # of tests/tiers.py
        return [f"--numprocesses={part.workers}", f"--dist={part.split}", *keep_order]
    return [] if part.needs else ["--numprocesses=logical", "--dist=worksteal"]


def run_part(part: Part, options: list[str]) -> Outcomes:
    """Return (outcome, reason) of each test. A part without a pytest report counts as one test."""
    python = [sys.executable, "-m"]
    env = dict(word.split("=") for word in shlex.split(part.env)) | dict(os.environ)
    with tempfile.TemporaryDirectory() as scratch:
        report = Path(scratch) / "report.xml"
        arguments = [*options, f"--junitxml={report}"]
        if part.command:  # Molecule starts pytest itself
            command = part.command.split()
            env["PYTEST_ADDOPTS"] = f"{env.get('PYTEST_ADDOPTS', '')} {shlex.join(arguments)}"
        else:
            # Output is passed on by line: dots would show no progress for half an hour.
            verbosity = "-v" if part.needs and part.tier not in TIERS["test"] else "-q"
            command = ["pytest", verbosity, "--durations=10", f"--part={part.name}"]
            command += [*choose_workers(part), *arguments]
        code = step.run(part.name, [*python, *command], env=env)
        outcomes = list(read_outcomes(report))
        if report.exists():
            REPORTS.mkdir(parents=True, exist_ok=True)
            shutil.copy(report, REPORTS / f"{part.name}.xml")
    if code == NO_TESTS and options and not part.command:
        return []
    if code and "failed" not in dict(outcomes):
        outcomes.append(("failed", f"exit code {code}"))
    return outcomes or [("passed", "")]


def record_result(part: Part, outcomes: Outcomes, seconds: int, before: Checkout, selection: str) -> str:
    """Update the record after a run that began at ``before``. Return why it was not, or an empty string.

    A failure counts even in a selection, because the whole part would have failed too.
    """
    after, known = Checkout(ROOT), results.load(ROOT)
    if changed := before.uncommitted + after.uncommitted:
        return f"the uncommitted change of {changed[0]}"
    if before.compute_digest(part) != after.compute_digest(part):
        return "a commit during the run"
    kinds = {kind for kind, why in outcomes if not why.startswith("not applicable")}
    result = next((kind for kind in ("failed", "skipped") if kind in kinds), "passed")
    if selection and result != "failed":
        return selection
    if result != "passed" and part.name in known:
        seconds = known[part.name].seconds  # this run may have ended early
    known[part.name] = PartResult(result, before.commit, seconds, before.compute_digest(part))
    results.save(ROOT, {name: last for name, last in known.items() if name in PARTS})
    return ""


def print_parts(parts: list[Part], reasons: dict[str, str]) -> None:
    known = results.load(ROOT)
    for part in parts:
        last = known.get(part.name)
        took = f"{last.seconds / 60:5.1f} min" if last and last.result == "passed" else "-"
        remark = reasons.get(part.name, part.env)
        print(f"{part.name:20} {part.tier:12} {took:>9} of {part.minutes:3}  {remark}".rstrip())


def main(command: str, *arguments: str) -> int:
    words = list(itertools.takewhile(lambda word: not word.startswith("-"), arguments))
    flags = [word for word in arguments[len(words) :] if word != "--"]
    options = [word for word in flags if word not in ("--stale", "--list")]
    parts, reasons = select_parts(command, words), {}
    keeps_record = command == "test-all" and (ROOT / ".git").exists()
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
    if any(part.uses_hosts and not find_missing(part.needs) for part in parts):
        try:
            reserve()
        except HostsInUse as error:
            sys.exit(str(error))
    counts, summary = Counter[str](), []
    for part in parts:
        before, outcomes = Checkout(ROOT) if keeps_record else None, set_up(part)
        start, unprepared = time.monotonic(), "its set-up" if outcomes else ""
        outcomes = outcomes or run_part(part, options)
        seconds = round(time.monotonic() - start)
        summary.append(f"{part.name:20} {seconds:5} s (budget {part.minutes} min)")
        summary += [f"    {n} {kind}: {why}" for (kind, why), n in Counter(outcomes).items() if why]
        counts.update(kind for kind, _ in outcomes)
        selection = results.find_selection(part, options)
        if before and (why := unprepared or record_result(part, outcomes, seconds, before, selection)):
            summary.append(f"    not recorded, because of {why}")
    print("", *summary, sep="\n")
    print(f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped")
    return 1 if counts["failed"] or not counts else 0


if __name__ == "__main__":
    if "--list" in sys.argv:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # the list may be piped into head
    sys.exit(main(*sys.argv[1:]))
