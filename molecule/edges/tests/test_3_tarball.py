"""The built tarball, installed somewhere else, runs the playbook: agents are replaced one by one, and services go on."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path
from typing import Any

from devtools.hosts.hosts import ROOT
from devtools.hosts.runs import copy_checkout
from devtools.hosts.shell import run
from devtools.hosts.swarm import Swarm, play

COLLECTION = "collections/ansible_collections/swarm/cluster"


def install_tarball(checkout: Path, directory: Path) -> Path:
    dist, place = directory / "dist", directory / "installed"
    run([sys.executable, str(checkout / COLLECTION / "tools/build.py"), str(dist)])
    (tarball,) = dist.glob("swarm-cluster-*.tar.gz")
    run(
        [
            "ansible-galaxy",
            "collection",
            "install",
            str(tarball),
            "--offline",
            "--force",
            "--collections-path",
            str(place),
        ]
    )
    return place


def test_tarball_of_the_same_sources_changes_nothing(inventory: Path, tmp_path: Path) -> None:
    installed = install_tarball(ROOT, tmp_path)
    done = play(inventory, playbook="swarm.cluster.site", cwd=tmp_path, collections=installed)
    assert (done.code, done.changed) == (0, set()), done.said


def test_it_runs_without_a_checkout(swarm: Swarm, inventory: Path, tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    shutil.copytree(ROOT / COLLECTION, checkout / COLLECTION)
    installed = install_tarball(copy_checkout(checkout, "from a tarball\n", "py.typed"), tmp_path)
    shutil.rmtree(checkout)
    before = {task for tasks in swarm.running(1, "echo").values() for task in tasks}
    words: dict[str, Any] = {"playbook": "swarm.cluster.site", "cwd": tmp_path, "collections": installed}
    first = play(inventory, **words)
    assert first.code == 0, first.said
    assert {task for task, _host in first.changed} == {
        "Install the program",
        "Restart services with an outdated program, unit or configuration",
    }
    after = {task for tasks in swarm.running(1, "echo").values() for task in tasks}
    assert after == before, "new agents disturbed running tasks"
    second = play(inventory, **words)
    assert (second.code, second.changed) == (0, set()), second.said
