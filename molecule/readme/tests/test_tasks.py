"""What a task sees from inside, on each engine: its address, its peers and the Docker socket."""

import json

import pytest

from devtools.hosts import registry
from devtools.hosts.images import tutorial
from devtools.hosts.readme import HOSTS, REGISTRY
from devtools.hosts.shell import wait_for

SOCKET = "/var/run/docker.sock"


@pytest.fixture(scope="module", autouse=True)
def peers(docker, hosts):
    """One task on each host."""
    registry.fill(hosts.registry_address, hosts.ca, tutorial.build())
    docker("network", "create", "--driver=overlay", "peers")
    docker(
        "service", "create", "--quiet", "--name=peer", "--network=peers", "--hostname=peer{{.Task.Slot}}",
        "--replicas=3", "--replicas-max-per-node=1", "--publish=8080:80",
        f"--mount=type=bind,source={SOCKET},target={SOCKET},readonly", f"{REGISTRY}/nginx:1",
    )  # fmt: skip
    yield
    print(docker("service", "ps", "--no-trunc", "peer"))
    docker("service", "rm", "peer")
    wait_for(
        "the network's removal", lambda: docker("network", "rm", "peers", check=False), timeout=60, every=1
    )


def wait_for_swarm_api(execute, number):
    def lists_nodes():
        curl = (
            "curl",
            "--silent",
            "--fail",
            "--max-time",
            "10",
            "--unix-socket",
            SOCKET,
            "http://docker/nodes",
        )
        nodes = json.loads(execute(number, "peer", *curl, check=False) or "[]")
        return [node["Status"]["State"] for node in nodes] == ["ready"] * len(HOSTS)

    wait_for(f"the task on host {number} to list three ready nodes", lists_nodes, timeout=120, every=1)


@pytest.mark.parametrize("number", HOSTS)
def test_hostname_resolves_to_overlay_address(execute, hosts, swarm, number):
    (task,) = swarm.running(1, "peer")[hosts.name(number)]
    attachments = swarm.get(1, f"/tasks/{task}")["NetworksAttachments"]
    (address,) = next(a["Addresses"] for a in attachments if a["Network"]["Spec"]["Name"] == "peers")
    assert execute(number, "peer", "hostname", "-i") == address.partition("/")[0]


@pytest.mark.parametrize("number", HOSTS)
def test_templated_hostnames_reach_every_peer(execute, number):
    script = "for slot in 1 2 3; do curl -sS --max-time 20 http://peer$slot/ 2>&1; echo; done"
    responses = execute(number, "peer", "sh", "-c", script).splitlines()
    assert responses == ["nginx on peer1", "nginx on peer2", "nginx on peer3"]


@pytest.mark.parametrize("unit", ["swarm-agent", "swarm-agent-net"])
@pytest.mark.parametrize("number", HOSTS)
def test_mounted_socket_survives_unit_restart(docker, execute, hosts, swarm, unit, number):
    wait_for_swarm_api(execute, number)
    before = swarm.running(1, "peer")
    # On a busy machine a restart can outlast the default timeout, and the task would be replaced.
    docker("swarm", "update", "--dispatcher-heartbeat=60s")
    try:
        hosts.ssh(number, f"systemctl restart {unit}")
        wait_for_swarm_api(execute, number)
    finally:
        docker("swarm", "update", "--dispatcher-heartbeat=5s")
    assert swarm.running(1, "peer") == before


def test_mounted_socket_works_after_host_restart(execute, hosts, swarm):
    hosts.kill(3)
    hosts.start(3)
    wait_for_swarm_api(execute, 3)
    wait_for("a task on every host", lambda: len(swarm.running(1, "peer")) == len(HOSTS), timeout=60, every=1)
