"""Three managers, with a stateless service on all of them and a volume on the third."""

import json

import pytest

from devtools.hosts.hosts import REGISTRY_NAME
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import play

IMAGE = f"{REGISTRY_NAME}:{OPEN_PORT}/echo:latest"


@pytest.fixture
def run(swarm, inventory):
    """Run a playbook, and return its output on one line."""

    def run_playbook(name, *words, host=None, code=0, **variables):
        limit = ("--limit", swarm.hosts.name(host)) if host else ()
        result = play(
            inventory, *limit, *words, "-e", json.dumps(variables), playbook=f"playbooks/{name}.yml"
        )
        print(result.said)
        assert result.code == code
        return " ".join(result.said.split())

    return run_playbook


@pytest.fixture
def ensure_members(swarm, run):
    """Join the hosts that an earlier test has removed."""

    def ensure(count):
        if swarm.docker(1, "node", "ls", check=False).count("Ready") < count:
            run("site", "--limit", ",".join(swarm.hosts.name(n + 1) for n in range(count)))

    return ensure


@pytest.fixture
def volume(swarm, ensure_members, request):
    """The volume of the service db, which runs on host 3 without a constraint."""
    ensure_members(3)
    name, host = request.node.name, swarm.hosts.name(3)
    swarm.hosts.ssh(
        1,
        f"docker service rm db web; docker node update --availability active {host}"
        f" && docker service create -d --name web --replicas 3 --publish 8080:8080 {IMAGE}"
        f" && docker service create -d --name db --constraint node.hostname=={host}"
        f" --mount source={name},target=/data {IMAGE}",
    )
    wait_for("the tasks", lambda: swarm.running(1, "db") and len(swarm.running(1, "web")) == 3, timeout=90)
    swarm.docker(1, "service", "update", "-d", "--constraint-rm", f"node.hostname=={host}", "db")
    return name
