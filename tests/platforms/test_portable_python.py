"""The quick tier on the Python of Ubuntu 22.04's agents, whose standard library lacks newer system calls."""

import os
import subprocess

import pytest

from tests.platforms.portable_python import ROOT, build_environment

pytestmark = pytest.mark.part("platforms")


def test_quick_tier_passes_on_the_portable_python():
    python = build_environment()
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    environment["PATH"] = f"{python.parent}:{environment['PATH']}"
    command = [python, "-m", "pytest", "-q", "--numprocesses=logical", "--dist=worksteal"]
    assert subprocess.run(command, cwd=ROOT, env=environment, check=False).returncode == 0
