"""What was changed by hand is foretold exactly by --check, repaired by the next run and left alone by the one after."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import Swarm, play, play_with

NODE = "Set the node's role, availability and labels"
UNITS = "Write the configuration and unit files"
RESTART = "Restart services with an outdated program, unit or configuration"
# The worker's drain is not reverted: the inventory sets no availability.
EXPECTED = {
    (NODE, 1),
    ("Start the network plugin and the agent", 2),
    ("Configure daemon.json and registry certificates", 3),
    ("Reload the engine", 3),
    ("Restart the engine", 3),  # a reload corrupts Engine 28's address pools
    (UNITS, 4),
    (RESTART, 4),
}


def _settings(swarm: Swarm, number: int) -> dict[str, object]:
    found: dict[str, object] = json.loads(swarm.hosts.ssh(number, "cat /etc/docker/daemon.json"))
    return found


def test_drift_by_hand(swarm: Swarm, inventory: Path) -> None:
    expected = {(task, swarm.hosts.name(number)) for task, number in EXPECTED}
    undisturbed = play(inventory)
    assert (undisturbed.code, undisturbed.changed) == (0, set()), undisturbed.said

    swarm.docker(3, "node", "update", "--label-add", "zone=elsewhere", swarm.hosts.name(1))
    swarm.docker(3, "node", "update", "--availability", "drain", swarm.hosts.name(4))
    settings = {**_settings(swarm, 3), "live-restore": False}
    swarm.hosts.ssh(3, f"echo '{json.dumps(settings)}' >/etc/docker/daemon.json && systemctl reload docker")
    swarm.hosts.ssh(2, "systemctl stop swarm-agent")
    unit = "/etc/systemd/system/swarm-agent.service"
    swarm.hosts.ssh(
        4,
        f"sed -i 's/^ExecStart=/Environment=BY_HAND=yes\\n&/' {unit} && systemctl daemon-reload && systemctl restart swarm-agent",
    )

    foretold = play(inventory, "--check")
    assert (foretold.code, foretold.changed) == (0, expected), foretold.said
    assert _settings(swarm, 3)["live-restore"] is False  # a check touches nothing
    assert swarm.hosts.ssh(2, "systemctl is-active swarm-agent", check=False).strip() == "inactive"

    repaired = play(inventory)
    assert (repaired.code, repaired.changed) == (0, expected), repaired.said
    nodes = swarm.nodes(2)
    assert nodes[swarm.hosts.name(1)]["Spec"]["Labels"] == {"zone": "zone-1"}
    assert nodes[swarm.hosts.name(4)]["Spec"]["Availability"] == "drain"
    swarm.docker(3, "node", "update", "--availability", "active", swarm.hosts.name(4))
    assert _settings(swarm, 3)["live-restore"] is True

    again = play(inventory)
    assert (again.code, again.changed) == (0, set()), again.said
    wait_for("all tasks", lambda: sum(map(len, swarm.running(1, "echo").values())) == 8, timeout=60)


SINGLE_FAULTS = (
    {
        "systemctl disable swarm-agent-net": "Start the network plugin and the agent",
        "rm /usr/local/bin/swarmctl": UNITS,
        "sed -i /^DOCKER_HOST=/d /etc/environment": "Configure DOCKER_HOST",
        "rm -r /etc/docker/certs.d": "Configure daemon.json and registry certificates",
    },
    {
        "systemctl disable docker": "Start the engine",
        "chmod 644 /etc/swarm-agent/agent.toml": UNITS,
        "rm /opt/swarm-agent/current": "Install the program",
    },
)


@pytest.mark.parametrize("faults", SINGLE_FAULTS)
def test_single_fault_is_repaired(swarm: Swarm, inventory: Path, faults: dict[str, str]) -> None:
    """One on each host, because any other difference would make it run the roles."""
    for number, command in enumerate(faults, 1):
        swarm.hosts.ssh(number, command)
    repaired = play(inventory)
    expected = {(task, swarm.hosts.name(number)) for number, task in enumerate(faults.values(), 1)}
    assert (repaired.code, repaired.changed) == (0, expected), repaired.said
    again = play(inventory)
    assert (again.code, again.changed) == (0, set()), again.said
    assert UNITS not in again.said, "a host without drift has run the roles"


def test_unreachable_manager_is_passed_over(swarm: Swarm, inventory: Path) -> None:
    nft = ("exec", swarm.hosts.name(1), "nft")
    rule = "type filter hook input priority 0; tcp dport 22 reject with tcp reset;"
    swarm.hosts.engine.docker(*nft, f"table inet cut {{ chain input {{ {rule} }}; }}")
    try:
        limited = play(inventory, "--limit", swarm.hosts.name(4))
    finally:
        swarm.hosts.engine.docker(*nft, "delete table inet cut")
    assert (limited.code, limited.changed) == (0, set()), limited.said
    assert NODE in limited.said


@pytest.mark.parametrize("stopped", [(1,), (1, 2, 3)])
def test_managers_that_stop_between_two_tasks(
    swarm: Swarm, inventory: Path, stopped: tuple[int, ...]
) -> None:
    """Another one is asked; without any that is said. A healthy member is never told to leave."""
    worker = swarm.hosts.name(4)

    def stop() -> None:
        for number in stopped:
            swarm.hosts.ssh(number, "systemctl stop swarm-agent")

    asking = "Get the nodes and join tokens"
    ended = play_with(inventory, "--limit", worker, at=asking, meanwhile=stop)
    for number in stopped:
        swarm.hosts.ssh(number, "systemctl start swarm-agent")
    words = " ".join(ended.said.split())
    assert "swarm.cluster.reset" not in words
    if len(stopped) == 1:
        assert (ended.code, ended.changed) == (0, set()), ended.said
    else:
        assert ended.code == 2, ended.said
        assert f"no manager is reachable, so {worker} is left unchanged" in words
        for number in stopped:
            assert f"{swarm.hosts.name(number)}: " in words
    wait_for("a leader", lambda: "Leader" in swarm.docker(1, "node", "ls", check=False), timeout=60)
