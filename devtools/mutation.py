"""Plants random bugs with Cosmic Ray, one at a time, and counts those that the tests of CI find.

``mutation.toml`` lists the modules and their tests. The bugs go into a copy of the working tree.
"""

from __future__ import annotations

import argparse
import ast
import difflib
import os
import random
import re
import resource
import shutil
import signal
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[1]
TOOL = ROOT / ".cache/tools/mutation"  # ./run installs it
TREE = ROOT / ".cache/mutation"  # always the same, so that its compiled modules are reused
CPU_S = 60  # for one mutant; the result then does not depend on the machine's load
WALL_S = 1800
MIN_KILLED = 0.9

Position = tuple[int, int]  # line and column


class Mutant(NamedTuple):
    module: str
    line: int
    operator: str
    occurrence: int


def read_table(subjects: Sequence[str] = ()) -> dict[str, list[str]]:
    """Return the tests of each module of these subjects, or of all."""
    table = tomllib.loads((ROOT / "devtools/mutation.toml").read_text())
    if unknown := set(subjects) - table.keys():
        raise SystemExit(f"unknown subject {min(unknown)}: choose from {', '.join(table)}")
    rows = (row for subject in subjects or table for row in table[subject])
    return {
        module: _expand("tests", row["tests"])
        for row in rows
        for module in _expand("swarm_agent", row["modules"])
    }


def _expand(folder: str, patterns: Sequence[str]) -> list[str]:
    """Return the paths that match the patterns, each once and in their order."""
    found: list[Path] = []
    for pattern in patterns:
        if not (paths := sorted((ROOT / folder).glob(pattern))):
            raise SystemExit(f"mutation.toml names {folder}/{pattern}, which does not exist")
        found += paths
    return [str(path.relative_to(ROOT)) for path in dict.fromkeys(found)]


def list_annotations(source: str) -> Iterator[tuple[Position, Position]]:
    """Yield the start and end of each type annotation, in which a mutant would change no behaviour."""
    for node in ast.walk(ast.parse(source)):
        if found := getattr(node, "annotation", None) or getattr(node, "returns", None):
            yield (found.lineno, found.col_offset), (found.end_lineno, found.end_col_offset)


def list_mutants(tree: Path, module: str) -> list[list[Mutant]]:
    """Return the mutants of each place. A place is drawn first, because ``+`` has eleven and ``not`` one."""
    from cosmic_ray import plugins  # noqa: PLC0415 - only this part installs it
    from cosmic_ray.ast import ast_nodes, get_ast  # noqa: PLC0415

    source = (tree / module).read_text()
    nodes, skipped = list(ast_nodes(get_ast(source))), list(list_annotations(source))
    places: dict[Position, list[Mutant]] = {}
    for name in sorted(plugins.operator_names()):
        if plugins.get_operator(name).arguments():
            continue
        operator = plugins.get_operator(name)()
        starts = (start for node in nodes for start, _ in operator.mutation_positions(node))
        for occurrence, start in enumerate(starts):
            if not any(first <= start < end for first, end in skipped):
                places.setdefault(start, []).append(Mutant(module, start[0], name, occurrence))
    return list(places.values())


def mutate(source: str, mutant: Mutant) -> str:
    from cosmic_ray import mutating, plugins  # noqa: PLC0415

    return str(mutating.mutate_code(source, plugins.get_operator(mutant.operator)(), mutant.occurrence))


def _limit_resources() -> None:
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_S, CPU_S + 5))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def find_failure(tree: Path, tests: Sequence[str]) -> str:
    """Return the first quick test that fails, or "". Raises TimeoutError at the limit of CPU time."""
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-qx", "--tb=no", "-rfE", "-m", "quick", *tests],
        cwd=tree,
        env=os.environ | {"PYTHONPATH": str(tree), "PYTEST_ADDOPTS": ""},
        capture_output=True,
        text=True,
        timeout=WALL_S,
        preexec_fn=_limit_resources,
        check=False,
    )
    if done.returncode == -signal.SIGXCPU:
        raise TimeoutError
    if failed := re.search(r"^(?:FAILED|ERROR) ([^\s\[]+)", done.stdout, re.MULTILINE):
        return failed[1]
    return tests[0] if done.returncode else ""  # as when conftest.py cannot import the module


def try_mutant(file: Path, mutated: str, tree: Path, tests: Sequence[str]) -> str:
    """Return the result in words. A mutant is killed only by a test that passes without it."""
    source = file.read_text()
    file.write_text(mutated)
    try:
        failed = find_failure(tree, tests)
    except TimeoutError:
        return f"survived {CPU_S} s of tests"
    finally:
        file.write_text(source)
    if failed and find_failure(tree, [failed]):
        raise SystemExit(f"{failed} also fails without a mutant")
    return f"killed by {failed}" if failed else "survived"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("subjects", nargs="*", help="tables of mutation.toml (default: all)")
    parser.add_argument("--count", type=int, default=40, help="the size of the sample")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="to repeat a sample")
    arguments = parser.parse_args()
    sys.path.insert(0, str(TOOL))
    table, rng = read_table(arguments.subjects), random.Random(arguments.seed)
    shutil.rmtree(TREE, ignore_errors=True)
    shutil.copytree(ROOT, TREE, symlinks=True, ignore=shutil.ignore_patterns(".git", ".venv", ".*cache"))
    killed = 0
    places = [place for module in table for place in list_mutants(TREE, module)]
    print(f"seed {arguments.seed}: {arguments.count} of {len(places)} places", flush=True)
    for mutant in map(rng.choice, rng.sample(places, arguments.count)):
        source = (TREE / mutant.module).read_text()
        mutated = mutate(source, mutant)
        result = try_mutant(TREE / mutant.module, mutated, TREE, table[mutant.module])
        killed += result.startswith("killed")
        changes = list(difflib.unified_diff(source.splitlines(), mutated.splitlines(), n=0))[3:]
        print(f"{mutant.module}:{mutant.line}: {result}", *changes, sep="\n    ", flush=True)
    print(f"{killed} of {arguments.count} mutants were killed")
    return int(killed < MIN_KILLED * arguments.count)


if __name__ == "__main__":
    sys.exit(main())
