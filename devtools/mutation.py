"""Plants bugs, one at a time, and counts those that the tests of CI find.

    ./run test-all mutation                               # 40 fresh mutants, of which 36 must be killed
    python -m devtools.mutation data --count 10 --seed 7  # afterwards: one subject, or a sample again
    python -m devtools.mutation data --seed 7 --only 3 8  # two of its mutants, after you have added tests
    ./run test-all data-guards                            # 40 guards of data, each without one operand
    ./run test-all raft-conditions                        # every condition of raft/core

``mutation.toml`` lists the modules and their tests by subject; add a row to measure more. A mutant is one
random change. It is killed by the first quick test of its row that reaches it, and fails or does not end. If
it is reached during the import, all those tests run, for at most a minute of CPU time. A test that fails
without a mutant gets a warning, and kills none. Mutants exist only in memory, so programs that a test starts
do not have them. The tool cannot recognize a survivor that changes no behaviour.

``--conditions`` forces each condition to true and to false, removes each operand of ``and``, ``or``, ``min``
and ``max``, shifts each boundary, and disables each ``case``. ``mutation_survivors.toml`` lists those that
may survive, and why. The run fails if another one survives, or a listed one is killed.
"""

from __future__ import annotations

import argparse
import random
import sys
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path

from devtools.mutation_operators import Mutant, draw_operands, draw_sample, mutate_conditions
from devtools.mutation_runner import ROOT, Verdict, run_mutants

TOOL = ROOT / ".cache/tools/mutation"  # ./run installs it
MIN_KILLED = 0.9


def read_table(subjects: Sequence[str] = ()) -> dict[str, list[str]]:
    """Return the tests of each module of these subjects, or of all."""
    table = tomllib.loads((ROOT / "devtools/mutation.toml").read_text())
    if unknown := set(subjects) - table.keys():
        raise SystemExit(f"unknown subject {min(unknown)}: choose from {', '.join(table)}")
    rows = (row for subject in subjects or table for row in table[subject])
    return {
        module: _expand("tests", row["tests"])
        for row in rows
        for module in _expand(row.get("folder", "swarm_agent"), row["modules"])
    }


def _expand(folder: str, patterns: Sequence[str]) -> list[str]:
    """Return the paths that match the patterns, each once and in their order."""
    found: list[Path] = []
    for pattern in patterns:
        if not (paths := sorted((ROOT / folder).glob(pattern))):
            raise SystemExit(f"mutation.toml names {folder}/{pattern}, which does not exist")
        found += paths
    return [str(path.relative_to(ROOT)) for path in dict.fromkeys(found)]


def list_condition_mutants() -> list[Mutant]:
    """Return the mutants of every condition in Raft's state machine."""
    modules = _expand("swarm_agent", ["core/raft/core/*.py"])
    return [mutant for module in modules for mutant in mutate_conditions(module, (ROOT / module).read_text())]


def read_survivors() -> dict[tuple[str, str], str]:
    """Return the reason for each accepted survivor, by its file name and change."""
    table = tomllib.loads((ROOT / "devtools/mutation_survivors.toml").read_text())
    return {(name, change): reason for name, rows in table.items() for change, reason in rows.items()}


def _print_verdict(number: int, mutant: Mutant, text: str) -> None:
    print(f"{number}. {mutant.module}:{mutant.position[0]}: {text}\n    {mutant.change}", flush=True)


def check_sample(mutants: Mapping[int, Mutant], table: Mapping[str, Sequence[str]]) -> bool:
    """Print each verdict, and return whether enough mutants were killed."""
    kills = []

    def report(number: int, verdict: Verdict) -> None:
        kills.append(verdict.is_killed)
        _print_verdict(number, mutants[number], verdict.text)

    run_mutants(mutants, table, report)
    print(f"{sum(kills)} of {len(mutants)} mutants were killed")
    return sum(kills) >= MIN_KILLED * len(mutants)


def check_conditions(mutants: Mapping[int, Mutant], table: Mapping[str, Sequence[str]]) -> bool:
    """Print the verdicts that contradict the list of survivors, and return whether there are none."""
    accepted, kills, unexpected = read_survivors(), [], []

    def report(number: int, verdict: Verdict) -> None:
        mutant = mutants[number]
        kills.append(verdict.is_killed)
        if verdict.is_killed == ((Path(mutant.module).name, mutant.change) in accepted):
            unexpected.append(number)
            advice = "remove it from" if verdict.is_killed else "add a test, or a reason to"
            _print_verdict(number, mutant, f"{verdict.text}; {advice} mutation_survivors.toml")

    run_mutants(mutants, table, report)
    print(f"{sum(kills)} of {len(mutants)} mutants were killed; {len(unexpected)} verdicts are unexpected")
    return not unexpected


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("subjects", nargs="*", help="tables of mutation.toml (default: all)")
    parser.add_argument("--count", type=int, default=40, help="the size of the sample")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="to repeat a sample")
    kinds = parser.add_mutually_exclusive_group()
    kinds.add_argument("--operands", action="store_true", help="a sample that removes operands of and and or")
    kinds.add_argument("--conditions", action="store_true", help="all those of raft/core, not a sample")
    parser.add_argument("--only", type=int, nargs="+", metavar="N", help="the mutants with these numbers")
    arguments = parser.parse_args()
    if arguments.conditions and arguments.subjects:
        parser.error("--conditions takes no subjects")
    table = read_table(arguments.subjects)
    if arguments.conditions:
        mutants = list_condition_mutants()
    else:
        print(f"seed {arguments.seed}", flush=True)
        sys.path.append(str(TOOL))
        draw = draw_operands if arguments.operands else draw_sample
        mutants = draw(ROOT, table, arguments.seed, arguments.count)
    numbered = dict(enumerate(mutants, 1))
    if unknown := set(arguments.only or ()) - numbered.keys():
        parser.error(f"there is no mutant {min(unknown)}: the last is {len(mutants)}")
    chosen = {number: numbered[number] for number in arguments.only or numbered}
    return int(not (check_conditions if arguments.conditions else check_sample)(chosen, table))


if __name__ == "__main__":
    sys.exit(main())
