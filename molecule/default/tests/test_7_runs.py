"""A new version costs no request of a service with several tasks, and a broken one is rolled back."""

from __future__ import annotations

from pathlib import Path

import pytest

from devtools.hosts.calls import calling
from devtools.hosts.runs import copy_checkout
from devtools.hosts.swarm import Swarm, play

pytestmark = pytest.mark.usefixtures("spread_echo")

PORT = 8080


def _versions(swarm: Swarm, numbers: list[int]) -> set[str]:
    """What runs, not what is installed."""
    line = "tr '\\0' '\\n' </proc/$(systemctl show --property MainPID --value swarm-agent)/cmdline | head -1"
    return {swarm.hosts.ssh(number, line).split("/")[3] for number in numbers}


@pytest.mark.usefixtures("reconverge")
def test_a_version_that_does_not_start_is_taken_back(swarm: Swarm, inventory: Path, tmp_path: Path) -> None:
    """It loads, and passes the state check. No host is restarted after the first."""
    before = _versions(swarm, [1, 2, 3])
    broken = copy_checkout(
        tmp_path,
        "\ndef main(): raise RuntimeError('this version does not start')\n",
        "daemon.py",
    )
    done = play(inventory, "--extra-vars", f"swarm_agent_source={broken}")
    assert done.code != 0
    words = " ".join(done.said.split())
    assert "RuntimeError: this version does not start" in words
    assert f"Rolled back to version {min(before)} and its configuration" in words
    assert _versions(swarm, [1, 2, 3]) == before
    assert {node["Status"]["State"] for node in swarm.nodes(1).values()} == {"ready"}


def test_an_upgrade_costs_no_request(swarm: Swarm, inventory: Path, other_version: Path) -> None:
    """This test is the last, because it leaves the other version installed."""
    hosts = [1, 2, 3, 4]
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
