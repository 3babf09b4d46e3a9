"""The record of each part's last complete run, and which parts have to run again."""

import functools
import hashlib
import json
import os
import re
import shlex
import subprocess
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from devtools.parts import Part
from devtools.places import PLACES

RECORD = "tests/results.toml"
_HEADER = (
    "# Written by ./run test-all: the last complete run of each part, and how many seconds it took.\n"
    "# `paths` is a digest of the files that the part covers.\n"
    "# `cpu` is the CPU time of its processes in seconds, without containers.\n"
    "# `load` is the machine's mean load average, including the parts that ran beside it.\n"
    "# `failed` has the tests of that run that have not passed since. `repeated` has each later run that\n"
    "# passed some of them: its commit, and then the tests that it passed.\n"
)
_SAME_TESTS = re.compile(r"-[xvqs]+|-n\d|-r\w+|--(exitfirst|verbose|quiet)|--(tb|durations|maxfail|color)=.*")
_SAME_HOSTS = ("SWARM_TEST_PREFIX", "SWARM_TEST_SUBNET", "SWARM_VM_SUBNET", "SWARM_DEMO_", "SWARM_LINTED")
_SEED = "SWARM_OPERATIONS_SEED"  # one of those that the part draws from, and the way to repeat a failure


class PartResult(NamedTuple):
    result: str  # passed, failed or skipped
    commit: str
    seconds: int
    paths: str
    cpu: int | None = None  # older records lack these
    load: float | None = None
    cores: int | None = None
    failed: list[str] | None = None  # only after a complete run
    repeated: list[list[str]] | None = None

    def apply_repetition(self, commit: str, passed: Sequence[str], failed: Sequence[str]) -> "PartResult":
        """Account for a later run of some tests. The part has passed once none of its failures is left.

        The commit and the digest stay those of the complete run, because the other tests ran only there.
        """
        before = set(self.failed or ())
        remaining = sorted(before.difference(passed).union(failed))
        repeated = [*(self.repeated or ()), *([[commit, *passed]] if before.intersection(passed) else ())]
        result = "failed" if remaining else "passed"
        return self._replace(result=result, failed=remaining or None, repeated=repeated or None)


class Checkout:
    """The files of a git checkout at one moment."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.commit = self._run_git("rev-parse", "--short=8", "HEAD").strip()
        rows = self._run_git("ls-tree", "-rz", "HEAD").split("\0")[:-1]
        self._blobs = {path: blob for blob, _, path in (row.partition("\t") for row in rows)}
        self._blobs.pop(RECORD, None)
        status = self._run_git("status", "--porcelain", "-z", "--no-renames", "--untracked-files=all")
        self.uncommitted = [row[3:] for row in status.split("\0")[:-1] if row[3:] != RECORD]

    def _run_git(self, *words: str, codes: Sequence[int] = (0,)) -> str:
        argv = ["git", "--no-optional-locks", "-C", str(self._root), *words]
        done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
        if done.returncode not in codes:
            raise OSError(f"git {words[0]} failed: {done.stderr.strip()}")
        return done.stdout

    @functools.cached_property
    def _marked(self) -> list[tuple[str, str]]:
        """The test files that name a part in a marker, with that part."""
        found = self._run_git("grep", "--untracked", "-oE", r'part\("[a-z0-9-]+', "--", "tests", codes=(0, 1))
        return [(path, name) for path, _, name in (row.partition(':part("') for row in found.splitlines())]

    def list_paths(self, part: Part) -> tuple[str, ...]:
        """Return the beginnings of the paths that a part covers, including its own tests."""
        placed = (place.partition("::")[0] for place, name in PLACES.items() if name == part.name)
        marked = (path for path, name in self._marked if name == part.name)
        return ("",) if part.tier in ("quick", "integration") else (*part.covers.split(), *placed, *marked)

    def compute_digest(self, part: Part) -> str:
        """Digest the covered files. Unlike a commit's id, that survives a rebase and a shallow clone."""
        paths = self.list_paths(part)
        rows = (f"{path} {blob}\n" for path, blob in self._blobs.items() if path.startswith(paths))
        return hashlib.sha256("".join(rows).encode()).hexdigest()[:12]

    def find_stale_reason(self, part: Part, last: PartResult | None) -> str:
        """Return why a part has to run again, or an empty string."""
        if last is None:
            return "never ran"
        if last.result != "passed":
            return f"{last.result} at {last.commit}"
        if last.paths != self.compute_digest(part):
            return f"changed since {last.commit}"
        changed = [path for path in self.uncommitted if path.startswith(self.list_paths(part))]
        return f"uncommitted change of {changed[0]}" if changed else ""


def load(root: Path) -> dict[str, PartResult]:
    try:
        rows = tomllib.loads((root / RECORD).read_text())
        return {name: PartResult(**row) for name, row in rows.items()}
    except FileNotFoundError:
        return {}
    except (tomllib.TOMLDecodeError, TypeError) as error:
        raise SystemExit(f"{RECORD} is malformed ({error}): correct it, or delete the line") from None


def save(root: Path, results: Mapping[str, PartResult]) -> None:
    """Write one line for each part, so that git can merge the runs of several checkouts."""
    lines = []
    for name, result in sorted(results.items()):
        values = {key: value for key, value in result._asdict().items() if value is not None}
        fields = ", ".join(f"{key} = {json.dumps(value)}" for key, value in values.items())
        lines.append(f"\n{name} = {{ {fields} }}\n")
    temporary = root / f"{RECORD}.new"
    temporary.write_text(_HEADER + "".join(lines))
    temporary.replace(root / RECORD)


def stops_early(options: Sequence[str]) -> bool:
    """Whether pytest leaves out the tests after a failure."""
    return any(re.fullmatch(r"-[vqs]*x[xvqs]*|--exitfirst|--maxfail=.*", word) for word in options)


def find_selection(part: Part, options: Sequence[str], environment: Mapping[str, str] = os.environ) -> str:
    """Return what makes a run differ from the whole part, or an empty string. More seeds do not."""
    if other := [word for word in options if not _SAME_TESTS.fullmatch(word)]:
        return f"the option {other[0]}"
    defaults = dict(word.split("=") for word in shlex.split(part.env))
    for name, value in environment.items():
        if name.startswith(("SWARM_", "PYTEST_ADDOPTS")) and not name.startswith((*_SAME_HOSTS, _SEED)):
            default = defaults.get(name, "")
            is_more = value.isdecimal() and default.isdecimal() and int(value) > int(default)
            if value != default and not is_more:
                return f"the variable {name}"
    return ""
