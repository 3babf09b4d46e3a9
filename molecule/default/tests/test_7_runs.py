"""New versions, and whatever an operator does to an inventory, cost no request of a service with several tasks."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from devtools.hosts.calls import calling
from devtools.hosts.hosts import ROOT
from devtools.hosts.runs import Runs
from devtools.hosts.swarm import Swarm, play, tasks

PORT = 8080
STEPS = int(os.environ.get("SWARM_RUNS", "3"))
SEED = int(os.environ.get("SWARM_RUNS_SEED", "13"))


def _copy(directory: Path, added: str, file: str) -> Path:
    """A checkout with something added to a file of the program, which makes it another version."""
    for name in ("pyproject.toml", "README.md", "LICENSE", "requirements.lock"):
        shutil.copy(ROOT / name, directory / name)
    shutil.copytree(
        ROOT / "swarm_agent", directory / "swarm_agent", ignore=shutil.ignore_patterns("__pycache__")
    )
    with (directory / "swarm_agent" / file).open("a") as out:
        out.write(added)
    return directory


@pytest.fixture(scope="module")
def other_version(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return _copy(tmp_path_factory.mktemp("other"), "another version\n", "py.typed")


def _versions(swarm: Swarm, numbers: list[int]) -> set[str]:
    """What runs, not what is installed."""
    line = "tr '\\0' '\\n' </proc/$(systemctl show --property MainPID --value swarm-agent)/cmdline | head -1"
    return {swarm.hosts.ssh(number, line).split("/")[3] for number in numbers}


def test_an_upgrade_costs_no_request(swarm: Swarm, inventory: Path, other_version: Path) -> None:
    hosts = [1, 2, 3, 4, 5]
    before = _versions(swarm, hosts)
    words = ("--extra-vars", f"swarm_agent_source={other_version} cluster_engine=false")
    with calling(swarm, hosts, PORT) as calls:
        done = play(inventory, *words, playbook="playbooks/upgrade.yml")
    assert done.code == 0, done.said
    after = _versions(swarm, hosts)
    assert len({version.partition("-cp")[0] for version in after}) == 1  # hosts differ in their Python
    assert after.isdisjoint(before)
    assert not calls.lost, f"{calls.answered} were answered"
    assert {node["Spec"]["Availability"] for node in swarm.nodes(1).values()} == {"active"}
    again = play(inventory, *words, playbook="playbooks/upgrade.yml")
    assert (again.code, again.changed) == (0, set()), again.said


def test_a_version_that_does_not_start_is_taken_back(swarm: Swarm, inventory: Path, tmp_path: Path) -> None:
    """It passes the state check. No host is restarted after the first."""
    before = _versions(swarm, [1, 2, 3])
    broken = _copy(
        tmp_path,
        "\nif __name__ != '__main__': raise RuntimeError('this version does not start')\n",
        "daemon.py",
    )
    done = play(inventory, "--extra-vars", f"swarm_agent_source={broken}")
    assert done.code != 0
    words = " ".join(done.said.split())
    assert "RuntimeError: this version does not start" in words
    assert f"Rolled back to version {min(before)} and its configuration" in words
    assert _versions(swarm, [1, 2, 3]) == before
    assert {node["Status"]["State"] for node in swarm.nodes(1).values()} == {"ready"}


@pytest.fixture(scope="module")
def runs(swarm: Swarm, inventory: Path, other_version: Path) -> Iterator[Runs]:
    known = tasks(play(inventory).said)
    yield Runs(swarm, SEED, [1, 2, 3], [4, 5], [ROOT, other_version], known)
    swarm.hosts.write_inventory([1, 2, 3], [4, 5])


@pytest.mark.parametrize("number", range(STEPS))
def test_no_run_costs_a_request(runs: Runs, number: int) -> None:
    """The steps build on each other; a seed gives the same ones each time."""
    print(f"{number}: {runs.step(PORT)}", flush=True)
