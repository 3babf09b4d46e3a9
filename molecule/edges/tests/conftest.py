"""A service with tasks on every host, which nothing here may disturb.

Files 1 and 2 expect the hosts as site.yml has left them. Later files change the agent's version and labels.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from devtools.hosts.hosts import REGISTRY_NAME
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import Swarm


@pytest.fixture(scope="session", autouse=True)
def echo(swarm: Swarm) -> None:
    swarm.docker(
        1, "service", "create", "--detach", "--name", "echo", "--replicas", "8", "--publish", "8080:8080",
        f"{REGISTRY_NAME}:{OPEN_PORT}/echo:latest",
    )  # fmt: skip
    wait_for("eight tasks", lambda: sum(map(len, swarm.running(1, "echo").values())) == 8, timeout=60)


@pytest.fixture(autouse=True)
def restore_inventory(swarm: Swarm) -> Iterator[None]:
    yield
    swarm.hosts.write_inventory([1, 2, 3], [4])
