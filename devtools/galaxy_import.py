"""Check that ``galaxy-importer`` accepts both tarballs of the collection, once they have a repository."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from devtools.source_files import list_files

ROOT = Path(__file__).resolve().parents[1]
TOOL = ROOT / ".cache/tools/galaxy"  # ./run installs it
URL = "https://example.org/swarm-agent"
TIMEOUT_S = 900
BUILDS = {
    "source": ("ansible-galaxy", "collection", "build", "--output-path"),
    "wheel": (sys.executable, "collections/ansible_collections/swarm/cluster/tools/build.py"),
}


def copy_project(copy: Path) -> None:
    """Copy the project's files, and set the repository's URL as a publisher does."""
    for name in list_files(ROOT, untracked=False):
        if os.path.lexists(ROOT / name):
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy / name, follow_symlinks=False)
    metadata = copy / "galaxy.yml"
    metadata.write_text(re.sub(r'(?m)^repository: "".*', f"repository: {URL}", metadata.read_text()))


def run(*words: str | Path, cwd: Path, **variables: str) -> bool:
    """Run a program with those of this Python's environment, and return whether it has succeeded."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    kept = {name: value for name, value in os.environ.items() if not name.startswith("ANSIBLE_")}
    environment = {**kept, "PATH": path, **variables}
    done = subprocess.run(
        words, cwd=cwd, env=environment, stdin=subprocess.DEVNULL, timeout=TIMEOUT_S, check=False
    )
    return done.returncode == 0


def is_accepted(tarball: Path) -> bool:
    # The importer only prints ansible-lint's findings, and ./run lint fails on them.
    variables = {"PYTHONPATH": str(TOOL), "GALAXY_IMPORTER_RUN_ANSIBLE_LINT": "false"}
    return run(sys.executable, "-m", "galaxy_importer.main", tarball, cwd=tarball.parent, **variables)


def main() -> int:
    if not TOOL.is_dir():
        sys.exit("galaxy-importer is not installed: run ./run test-all sanity")
    with tempfile.TemporaryDirectory() as scratch:
        copy = Path(scratch, "project")
        copy_project(copy)
        for name, command in BUILDS.items():
            output = Path(scratch, name)
            if not run(*command, output, cwd=copy):
                sys.exit(f"the collection with the agent's {name} could not be built")
            (tarball,) = output.glob("*.tar.gz")
            if not is_accepted(tarball):
                sys.exit(f"galaxy-importer rejects the collection with the agent's {name}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
