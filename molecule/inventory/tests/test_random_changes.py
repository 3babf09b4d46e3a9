"""Whatever an operator does to the inventory, a service with several tasks loses no request."""

import os
from functools import partial

import pytest

from devtools.hosts.hosts import REGISTRY_NAME, ROOT
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.runs import Runs
from devtools.hosts.shell import wait_for

PORT = 8080
MEMBERS, NEW = (1, 2, 3, 4), 5
RANDOM_STEPS = int(os.environ.get("SWARM_RUNS", "0"))
SEED = int(os.environ.get("SWARM_RUNS_SEED", "13"))
MARKED_FILE = "/opt/swarm-agent/current/lib/python3*/site-packages/swarm_agent/py.typed"


@pytest.fixture
def runs(swarm, other_version):
    swarm.hosts.up([NEW])
    swarm.docker(1, "service", "rm", "echo", check=False)
    swarm.docker(
        1, "service", "create", "--name", "echo", "--replicas", "15", "--publish", f"{PORT}:8080",
        f"{REGISTRY_NAME}:{OPEN_PORT}/echo:latest",
    )  # fmt: skip
    for number in MEMBERS:
        wait_for(f"a response of host {number}", partial(swarm.answer, number, PORT), timeout=30)
    is_other = "another version" in swarm.hosts.ssh(1, f"cat {MARKED_FILE}")
    sources = [other_version, ROOT] if is_other else [ROOT, other_version]
    return Runs(swarm, SEED, [1, 2, 3], [4], sources, outside=[NEW])


@pytest.mark.timeout(600 * (RANDOM_STEPS + 4))
def test_inventory_changes_lose_no_request(runs):
    """Each kind of change and of disturbance occurs once, on random hosts. Random steps follow."""
    print(runs.step(PORT, [runs.add, runs.change_version]))
    print(runs.step(PORT, [runs.promote, runs.change_log_level], "cut"))
    print(runs.step(PORT, [runs.demote, runs.change_engine_settings]))
    print(runs.step(PORT, [runs.remove], "down"))
    for _ in range(RANDOM_STEPS):
        print(runs.step_at_random(PORT))
