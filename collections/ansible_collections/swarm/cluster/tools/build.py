# SPDX-License-Identifier: Apache-2.0
"""Build the collection's tarball with swarm-agent's own wheel in it, so that it runs without a checkout.

usage: build.py DIRECTORY     (puts swarm-cluster-VERSION.tar.gz there)
"""

from __future__ import annotations

import runpy
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

COLLECTION = Path(__file__).resolve().parents[1]
PROJECT = COLLECTION.parents[3]
# Generated files, and an operator's own files, which may hold secrets.
IGNORED = shutil.ignore_patterns(
    "__pycache__", "*.pyc", "dist", ".*", "*.backup", "*.key", "*.pem", "backups", "group_vars", "host_vars"
)


def copy_collection(copy: Path) -> None:
    """Copy the collection, and add the agent's wheel with its lock file."""
    shutil.copytree(COLLECTION, copy, ignore=IGNORED)
    dist = copy / "roles" / "swarm_agent" / "files" / "dist"
    dist.mkdir(parents=True)
    shutil.copy(PROJECT / "requirements.lock", dist)
    # Loaded by path: the collection is not importable outside of Ansible.
    runpy.run_path(str(COLLECTION / "plugins/plugin_utils/_wheel.py"))["build_wheel"](PROJECT, dist)


def main() -> int:
    if len(sys.argv) != 2:
        print(__doc__, file=sys.stderr)
        return 64
    out = Path(sys.argv[1]).resolve()
    out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        copy = Path(scratch) / "collection"
        copy_collection(copy)
        galaxy = shutil.which("ansible-galaxy", path=Path(sys.executable).parent) or "ansible-galaxy"
        subprocess.run([galaxy, "collection", "build", "--force", "--output-path", out, copy], check=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
