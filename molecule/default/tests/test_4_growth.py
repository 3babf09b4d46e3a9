"""A host is put into the inventory and joins, in a run for it alone."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import Swarm, play

NEW = 5


@pytest.fixture
def name(swarm: Swarm, inventory: Path) -> Iterator[str]:
    """A fresh host in the inventory. It is removed afterwards."""
    swarm.hosts.up([NEW])
    swarm.hosts.write_inventory([1, 2, 3], [4, NEW])
    yield swarm.hosts.name(NEW)
    left = play(inventory, "--limit", swarm.hosts.name(NEW), playbook="playbooks/reset.yml")
    swarm.hosts.remove(NEW)
    swarm.hosts.write_inventory([1, 2, 3], [4])
    swarm.docker(1, "service", "scale", "--detach", "echo=8")
    assert left.code == 0, left.said


def test_a_new_host_joins_in_a_run_for_it_alone_and_gets_tasks(
    swarm: Swarm, inventory: Path, name: str
) -> None:
    joined = play(inventory, "--limit", name)
    assert joined.code == 0, joined.said
    assert {host for _task, host in joined.changed} == {name}
    swarm.docker(1, "service", "scale", "--detach", "echo=15")
    wait_for(f"tasks on {name}", lambda: swarm.running(1, "echo").get(name), timeout=60)
    wait_for(f"an answer of {name}", lambda: swarm.answer(NEW, 8080), timeout=30)
    again = play(inventory)
    assert (again.code, again.changed) == (0, set()), again.said


def test_new_manager_joins_despite_outdated_cached_facts(swarm, inventory, name):
    swarm.hosts.write_inventory([1, 2, 3, NEW], [4])
    cached = play(inventory, f"--limit=!{name}", playbook=str(Path(__file__).with_name("outdated_facts.yml")))
    assert cached.code == 0, cached.said
    joined = play(inventory, "--limit", name)
    assert joined.code == 0, joined.said
    assert swarm.get(NEW, "/swarm")["ID"] == swarm.get(1, "/swarm")["ID"]


def test_absent_worker_leaves_within_a_limit_and_joins_anew(swarm, inventory, name):
    def run(state, *words):
        path = swarm.hosts.write_inventory([1, 2, 3], [4, NEW])
        hosts = json.loads(path.read_text())
        hosts["all"]["children"]["swarm"]["children"]["workers"]["hosts"][name]["swarm_node_state"] = state
        path.write_text(json.dumps(hosts))
        done = play(inventory, f"--limit={name}", *words)
        assert done.code == 0, done.said
        return done

    run("present")
    try:
        assert f"remove the node {name}" in run("absent", "--check").said
        assert name in swarm.nodes(1)
        run("absent")
        assert name not in swarm.nodes(1)
        assert not run("absent").changed
    finally:
        run("present")
    assert name in swarm.nodes(1)
