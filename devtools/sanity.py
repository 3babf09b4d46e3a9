"""``ansible-test sanity`` for the collection, where the site of its pip installer may be out of reach.

ansible-test makes its virtual environments with a ``get-pip.py`` that it fetches from a site of its own; what lies in its cache
already is not fetched. The stand-in below takes Python's own pip, which then asks the package index alone.
The check ``pylint`` would take dill from GitHub, so a copy of ansible-test asks for its release instead.

Without arguments, the check of ``galaxy_import`` follows.
"""

from __future__ import annotations

import importlib.metadata
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from devtools import galaxy_import
from devtools.source_files import list_files

ROOT = Path(__file__).resolve().parents[1]
COLLECTION = Path("collections/ansible_collections/swarm/cluster")
HOME = ROOT / ".cache" / "ansible-test"
STAND_IN = """\
import os, subprocess, sys
asked = [a for a in sys.argv[1:] if a not in ("--no-setuptools", "--no-wheel")]
environment = {k: v for k, v in os.environ.items() if k != "GET_PIP"}
subprocess.run([sys.executable, "-m", "ensurepip", "--default-pip"], check=True, env=environment, stdout=subprocess.DEVNULL)
sys.exit(subprocess.run([sys.executable, "-m", "pip", "install", *asked], env=environment).returncode)
"""
# PowerShell, of which there is none.
SKIPPED = ("pslint",)
DILL = "dill==0.4.1"


def copy_ansible_test(folder: Path) -> None:
    """Copy the package, with dill from the package index. It expects ``ansible`` beside it."""
    installed = Path(str(importlib.metadata.distribution("ansible-core").locate_file("")))
    shutil.copytree(installed / "ansible_test", folder / "ansible_test")
    (folder / "ansible").symlink_to(installed / "ansible")
    requirements = folder / "ansible_test/_data/requirements/sanity.pylint.txt"
    requirements.write_text(re.sub("(?m)^dill @.*", DILL, requirements.read_text()))


def main() -> int:
    cache = HOME / ".ansible" / "test" / "cache"
    cache.mkdir(parents=True, exist_ok=True)
    (cache / "get_pip_25_2.py").write_text(STAND_IN)
    # ansible-test takes what git does not ignore; a copy outside of the project's git holds just the collection.
    with tempfile.TemporaryDirectory() as scratch:
        copy = Path(scratch) / "ansible_collections" / "swarm" / "cluster"
        for name in list_files(ROOT, str(COLLECTION), untracked=False):
            source, target = ROOT / name, copy / Path(name).relative_to(COLLECTION)
            if source.is_file():
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, target)
        copy_ansible_test(programs := Path(scratch) / "programs")
        words = ["--local", "--python", f"{sys.version_info[0]}.{sys.version_info[1]}", "--color", "no"]
        for name in SKIPPED:
            words += ["--skip-test", name]
        done = subprocess.run(
            ["ansible-test", "sanity", *words, *sys.argv[1:]],
            cwd=copy,
            env={
                **os.environ,
                "HOME": str(HOME),
                "PYTHONPATH": os.pathsep.join(filter(None, (str(programs), os.environ.get("PYTHONPATH")))),
                # also where no environment is activated
                "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            },
            stdin=subprocess.DEVNULL,
            check=False,
        )
    if sys.argv[1:]:  # the part's set-up, or a selection of ansible-test's checks
        return done.returncode
    return galaxy_import.main() or done.returncode


if __name__ == "__main__":
    sys.exit(main())
