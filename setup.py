"""Adds the Ansible collection to the Python package, so that one installation provides both.

Ansible finds collections on ``sys.path``. All other settings are in pyproject.toml.
"""

import runpy
import shutil
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py

COLLECTION = "ansible_collections/swarm/cluster"


class BuildWithCollection(build_py):
    def run(self) -> None:
        if self.editable_mode:  # a clone's ansible.cfg names its collection
            super().run()
            return
        copy = Path(self.build_lib, COLLECTION)
        # pip builds inside the clone, where an earlier version's files would stay.
        for outdated in filter(Path.exists, (copy, Path(self.build_lib, "swarm_agent"))):
            shutil.rmtree(outdated)
        super().run()
        runpy.run_path(f"collections/{COLLECTION}/tools/build.py")["copy_collection"](copy)
        for name in ("tests", "tools"):
            shutil.rmtree(copy / name)


setup(cmdclass={"build_py": BuildWithCollection})
