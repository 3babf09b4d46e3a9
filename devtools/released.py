"""The released commits, from which upgrades are tested.

python -m devtools.released COMMIT              # write its fixtures in tests/fixtures
python -m devtools.released COMMIT behaviour    # only those of this folder
"""

import os
import subprocess
import sys
from pathlib import Path

from devtools.hosts.hosts import ROOT
from devtools.hosts.packages import build_once
from devtools.hosts.shell import run

FORMAT_1 = "5006597"
FORMAT_2 = "b37b323"
LAST_0_1 = "8125750"
LAST_0_3 = "97a7eb90"
LAST_0_7 = "af9013d9"
LAST_0_8 = "b3c08148"
LAST_0_9 = "8f9ca460"
LAST_0_10 = "557dbaa9"
LAST_0_11 = "50d2776f"
LAST_0_12 = "77386e4f"
LAST_0_13 = "58d86d0ce"
LATEST = LAST_0_13
WITHOUT_GATEWAY = (FORMAT_1, FORMAT_2)  # their containers resolve names only on releases.UNPATCHED_ENGINE
WITH_PROJECTS = (LAST_0_8, LAST_0_9, LAST_0_10, LAST_0_11, LAST_0_12, LAST_0_13)
RECORDED = {  # with the feature level that each has written; those of format 1 have other meanings
    FORMAT_1: 0,
    FORMAT_2: 1,
    LAST_0_3: 5,
    LAST_0_7: 9,
    LAST_0_8: 10,
    LAST_0_9: 11,
    LAST_0_10: 12,
    LAST_0_11: 13,
    LAST_0_12: 14,
    LAST_0_13: 15,
}
FIXTURES = ROOT / "tests" / "fixtures" / "releases"
DISK_FIXTURES = FIXTURES.with_name("disks")
STACK_FIXTURES = FIXTURES.with_name("stacks")
BEHAVIOUR_FIXTURES = FIXTURES.with_name("behaviour")
STORY_FIXTURES = FIXTURES.with_name("stories")
PREVIEW_FIXTURES = FIXTURES.with_name("previews")


def is_available(commit: str) -> bool:
    """False in a shallow clone or a source archive."""
    return run(["git", "-C", str(ROOT), "cat-file", "-e", commit], check=False).returncode == 0


def check_out(commit: str) -> Path:
    """Return a cached directory with the commit's files."""

    def extract(directory: Path) -> None:
        archive = subprocess.check_output(["git", "-C", str(ROOT), "archive", commit])
        subprocess.run(["tar", "-x", "-C", str(directory)], input=archive, check=True)

    return build_once(f"released/{commit}", extract)


def write_fixtures(commit: str, only: str = "") -> None:
    checkout = check_out(commit)
    calls = [(FIXTURES / f"{commit}.msgpack.xz", [str(RECORDED[commit])])]
    calls += [(DISK_FIXTURES / f"{commit}.msgpack.xz", [])]
    if commit == FORMAT_1:  # held at level 1, it has other snapshots, and the same level number as format 2
        calls += [(FIXTURES / f"{commit}-level-1.msgpack.xz", ["pinned"])]
    if commit == LAST_0_12:  # it raised the level of an older swarm, and converted no row
        earlier = FIXTURES / f"{LAST_0_3}.msgpack.xz"
        calls += [(FIXTURES / f"{commit}-from-{LAST_0_3}.msgpack.xz", [str(earlier)])]
    if commit == LAST_0_13:  # its conversion kept what 0.12 had filled into specs, and it undid failovers
        earlier = FIXTURES / f"{LAST_0_12}.msgpack.xz"
        calls += [(FIXTURES / f"{commit}-from-{LAST_0_12}.msgpack.xz", [str(earlier)])]
        calls += [(FIXTURES / f"{commit}-returning.msgpack.xz", ["returning"])]
    if commit in WITH_PROJECTS:
        calls += [
            (STACK_FIXTURES / f"{commit}.msgpack.xz", ["both-defaults"] if RECORDED[commit] >= 14 else [])
        ]
    if commit == LATEST:
        calls += [(folder / f"{commit}.json", []) for folder in (BEHAVIOUR_FIXTURES, STORY_FIXTURES)]
        calls += [(PREVIEW_FIXTURES / f"{commit}.json.xz", [])]
    chosen = [(file, more) for file, more in calls if only in ("", file.parent.name)]
    if not chosen:
        sys.exit(f"{commit} has no fixtures in a folder {only}")
    for file, more in chosen:
        command = [sys.executable, str(file.with_name("record.py")), str(file), *more]
        subprocess.run(command, cwd=checkout, env={**os.environ, "PYTHONPATH": str(checkout)}, check=True)


if __name__ == "__main__":
    write_fixtures(*sys.argv[1:3])
