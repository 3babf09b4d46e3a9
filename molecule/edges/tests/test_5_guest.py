"""A host whose engine is in a real Docker Swarm becomes a node of ours, and that swarm does not notice."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from devtools.hosts.calls import calling
from devtools.hosts.hosts import REGISTRY_NAME
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import SOCKET, Swarm, play, tasks

HOST = 7
IMAGE = f"{REGISTRY_NAME}:{OPEN_PORT}/echo:latest"
VARIABLES = {
    "swarm_engine_guest": True,
    "swarm_agent_socket": "own",
    "swarm_agent_join_port": 2387,
    "swarm_agent_raft_port": 7956,
    "swarm_data_path_port": 4799,
}


@pytest.fixture
def alone(swarm: Swarm) -> Iterator[Path]:
    """The inventory of a fresh host alone, which has a Docker Swarm with two tasks."""
    swarm.hosts.up([HOST])
    certificates = f"/etc/docker/certs.d/{REGISTRY_NAME}:{OPEN_PORT}"
    swarm.hosts.ssh(
        HOST, f"mkdir -p {certificates} && echo '{swarm.hosts.ca.read_text()}' >{certificates}/ca.crt"
    )
    swarm.hosts.ssh(HOST, "docker swarm init")
    swarm.hosts.ssh(HOST, "docker network create --driver overlay back")
    swarm.hosts.ssh(HOST, "docker network create --driver overlay spare")
    swarm.hosts.ssh(HOST, "docker network create --config-only --subnet 192.0.2.0/24 lan-config")
    swarm.hosts.ssh(HOST, f"docker service create --detach --name old --replicas 2 --network back {IMAGE}")
    wait_for("the other swarm's tasks", lambda: len(_engine(swarm)["containers"]) == 2, timeout=60)
    yield swarm.hosts.write_inventory([HOST], [])
    swarm.hosts.remove(HOST)


def _engine(swarm: Swarm) -> dict[str, list[str]]:
    """What has to stay: containers with their age, settings, ports that dockerd holds."""
    listed = {
        "containers": "docker ps --no-trunc --filter label=com.docker.swarm.service.name=old --format '{{.ID}} {{.CreatedAt}}' | sort",
        "settings": "cat /etc/docker/daemon.json",
        "process": "systemctl show --property MainPID docker",
        "networks": "docker network ls --format '{{.Name}}' | grep -v ^swarm | sort",
        "ports": "ss -Hltn sport = 2377 or sport = 7946 | wc -l",
    }
    return {name: swarm.hosts.ssh(HOST, line).splitlines() for name, line in listed.items()}


def test_two_swarms_share_an_engine(swarm: Swarm, alone: Path) -> None:
    before = _engine(swarm)
    refused = play(alone, "--extra-vars", json.dumps({"swarm_engine_guest": True}))
    assert "Set swarm_agent_socket to own" in " ".join(refused.said.split())
    words = ("--extra-vars", json.dumps(VARIABLES))
    done = play(alone, *words)
    assert done.code == 0, done.said
    assert "Start a container on it and resolve a name" in tasks(done.said)
    assert 'this role sets in /etc/docker/daemon.json: {"live-restore": true}' in " ".join(done.said.split())
    ours = f"docker --host unix://{SOCKET}"
    assert swarm.hosts.ssh(HOST, f"{ours} node ls --format '{{{{.Status}}}}'").split() == ["Ready"]
    swarm.hosts.ssh(
        HOST, f"{ours} network create --driver overlay back"
    )  # the other swarm has one of this name
    swarm.hosts.ssh(HOST, f"{ours} service create --name new --network back --publish 8090:8080 {IMAGE}")
    wait_for("an answer of our service", lambda: swarm.answer(HOST, 8090), timeout=30)
    assert "ENGINE_SHARED" in swarm.hosts.ssh(HOST, "swarmctl doctor", check=False)
    assert _engine(swarm) == before
    again = play(alone, *words)
    assert (again.code, again.changed) == (0, set()), again.said
    swarm.hosts.ssh(HOST, f"{ours} system prune --force")
    assert _engine(swarm) == before
    gone = play(alone, *words, playbook="playbooks/reset.yml")
    assert gone.code == 0, gone.said
    assert _engine(swarm) == before
    assert swarm.hosts.ssh(HOST, "docker service ls --format '{{.Replicas}}'").split() == ["2/2"]


def test_the_other_swarm_ends(swarm: Swarm, alone: Path) -> None:
    done = play(alone, "--extra-vars", json.dumps(VARIABLES))
    assert done.code == 0, done.said
    ours = f"docker --host unix://{SOCKET}"
    swarm.hosts.ssh(HOST, f"{ours} service create --name new --publish 8090:8080 {IMAGE}")
    wait_for("an answer of our service", lambda: swarm.answer(HOST, 8090), timeout=30)
    ports = {name: value for name, value in VARIABLES.items() if name.endswith("_port")}
    with calling(swarm, [HOST], 8090) as calls:
        swarm.hosts.ssh(HOST, "docker service rm old && docker swarm leave --force")
        alone_now = play(alone, "--extra-vars", json.dumps(ports))
    assert alone_now.code == 0, alone_now.said
    assert (calls.lost, calls.answered > 0) == ([], True)
    assert swarm.hosts.ssh(HOST, "docker service ls --format '{{.Name}}'").split() == ["new"]
    report = json.loads(swarm.hosts.ssh(HOST, "swarmctl doctor --json", check=False))
    assert "ENGINE_SHARED" not in json.dumps(report["Findings"])
    gone = play(alone, playbook="playbooks/reset.yml")
    assert gone.code == 0, gone.said
