"""Whatever an operator does to the inventory, a service with several tasks loses no request."""

import os

import pytest

from devtools.hosts.hosts import REGISTRY_NAME, ROOT
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.runs import Runs
from devtools.hosts.swarm import play, tasks

PORT = 8080
STEPS = int(os.environ.get("SWARM_RUNS", "3"))
SEED = int(os.environ.get("SWARM_RUNS_SEED", "13"))


@pytest.mark.timeout(600 * (STEPS + 1))
def test_inventory_changes_lose_no_request(swarm, inventory, other_version):
    swarm.docker(
        1, "service", "create", "--name", "echo", "--replicas", "15", "--publish", f"{PORT}:8080",
        f"{REGISTRY_NAME}:{OPEN_PORT}/echo:latest",
    )  # fmt: skip
    # A run that changes the version lists most of the tasks at which a run can be interrupted.
    first = play(inventory, "--extra-vars", f"swarm_agent_source={other_version}")
    assert first.code == 0, first.said
    runs = Runs(swarm, SEED, [1, 2, 3], [4, 5], [other_version, ROOT], tasks(first.said))
    runs.variables["swarm_agent_source"] = str(other_version)
    for number in range(STEPS):
        print(f"{number}: {runs.step(PORT)}", flush=True)
