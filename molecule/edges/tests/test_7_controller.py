"""A Debian 13 host with the newest ansible-core is the controller. It has the built tarball and some wheels, and reaches no package index."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from devtools.hosts import image
from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import run
from devtools.hosts.swarm import Swarm
from tests.install import downloads

HOST = 8
PLACE = "/root/controller"
BUILD = ROOT / "collections/ansible_collections/swarm/cluster/tools/build.py"
_SET_UP = f"""
cd {PLACE} && python3 -m venv --without-pip env &&
PYTHONPATH=$(ls wheels/pip-*.whl) env/bin/python3 -m pip install --quiet --no-index --find-links wheels pip ansible-core >&2 &&
env/bin/ansible-galaxy collection install --offline swarm-cluster-*.tar.gz >&2 && env/bin/ansible --version
"""
_PLAY = f"""
cd {PLACE} && PATH=$PWD/env/bin:$PATH ANSIBLE_NOCOLOR=1 ansible-playbook swarm.cluster.site --inventory inventory/hosts.yml \
    --extra-vars swarm_agent_wheels={PLACE}/agent --limit"""


def _copy(swarm: Swarm, directory: Path) -> None:
    packed = subprocess.run(
        ["tar", "--create", "--directory", directory, "."], capture_output=True, check=True
    )
    ssh = [str(swarm.hosts.directory / "bin" / "ssh"), swarm.hosts.name(HOST)]
    line = f"mkdir -p {PLACE} && tar --extract --no-same-owner --directory {PLACE}"
    subprocess.run([*ssh, line], input=packed.stdout, check=True)


@pytest.fixture
def name(swarm):
    """The name of a new host, which is removed from the swarm even if the test fails."""
    swarm.hosts.up([HOST], kinds={HOST: image.Kind("trixie")})
    name = swarm.hosts.name(HOST)
    yield name
    swarm.hosts.remove(HOST)
    if name in swarm.nodes(1):
        swarm.docker(1, "node", "rm", "--force", name)


def test_it_joins_itself(swarm: Swarm, name: str, tmp_path: Path) -> None:
    shutil.copytree(downloads.require("ansible-newest"), tmp_path / "wheels")
    shutil.copytree(downloads.require("wheels"), tmp_path / "agent")
    run([sys.executable, str(BUILD), str(tmp_path)])
    inventory = swarm.hosts.write_inventory([1, 2, 3], [4, HOST])
    (tmp_path / "inventory").mkdir()
    (tmp_path / "inventory" / "hosts.yml").write_text(
        inventory.read_text().replace(str(swarm.hosts.directory), PLACE)
    )
    _copy(swarm, swarm.hosts.directory)
    _copy(swarm, tmp_path)
    version = swarm.hosts.ssh(HOST, f"export LC_ALL=C.UTF-8; {_SET_UP}", timeout=300)
    print(version.splitlines()[0])
    said = swarm.hosts.ssh(HOST, f"export LC_ALL=C.UTF-8; {_PLAY} {name} 2>&1", timeout=600)
    assert "WARNING" not in said, said
    assert swarm.nodes(1)[name]["Status"]["State"] == "ready"
