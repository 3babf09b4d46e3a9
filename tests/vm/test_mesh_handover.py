"""A migration against Docker's real routing mesh, which needs IPVS."""

import itertools
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

from tests.vm.vm_swarm import DOCKER, IMAGE, MANAGER, NUMBERS, OURS, complete, until

PORT = 8080
WEB = {"image": IMAGE, "ports": [f"{PORT}:8080", f"{PORT}:8080/udp"], "deploy": {"replicas": 2}}
STACK = {"services": {"web": WEB}}


def list_sides(swarm):
    responses = [swarm.request(number, PORT) for number in NUMBERS for _ in range(2)]
    return {response.get("error") or swarm.identify(response) for response in responses}


def is_draining(swarm):
    statuses = [node["Description"].get("PortHandover", {}) for node in swarm.get("/nodes")]
    return all(any(one["Draining"] for one in status.values()) for status in statuses)


def identify_flow(swarm, flow):
    flow.send(b"x")
    return swarm.identify(dict(field.split("=") for field in flow.recv(200).decode().split()))


def move(swarm, step, source, target):
    """Open TCP connections finish in the source swarm, and an open UDP flow moves."""
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        connections = [stack.enter_context(closing(swarm.connect(number, PORT))) for number in NUMBERS]
        flow = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        flow.settimeout(30)
        flow.connect((swarm.hosts.address(MANAGER), PORT))
        assert identify_flow(swarm, flow) == source
        command = pool.submit(swarm.ssh, MANAGER, f"swarmctl migrate {step} shop --drain 300")
        until(
            "the handover", lambda: command.done() or (list_sides(swarm) == {target} and is_draining(swarm))
        )
        assert not command.done(), f"{step} did not wait for open connections: {command.result()}"
        assert [swarm.identify(complete(connection)) for connection in connections] == [source] * 2
        command.result()
        assert identify_flow(swarm, flow) == target


def test_migration_there_back_and_there_loses_no_request(swarm):
    swarm.deploy(DOCKER, "shop", STACK)
    until("Docker's mesh", lambda: all(len(swarm.list_backends(n, PORT) - {None}) == 2 for n in NUMBERS))
    ipvs = swarm.ssh(MANAGER, "nsenter --net=/run/docker/netns/ingress_sbox cat /proc/net/ip_vs")
    assert ipvs.count("Masq") == 2
    with swarm.load(PORT) as sides:
        swarm.ssh(MANAGER, "swarmctl migrate import")
        move(swarm, "switch", "docker", "ours")
        move(swarm, "back", "ours", "docker")
        move(swarm, "switch", "docker", "ours")
        tasks = swarm.list_tasks("shop")
        assert len(tasks) == 2
        swarm.deploy(OURS, "shop", STACK)  # drops the handover label while Docker Swarm still exists
        swarm.play("playbooks/migrate.yml", cluster_step="finish", swarm_agent_smoke_test=False)
    for number in NUMBERS:
        assert [side for side, _ in itertools.groupby(sides[number])] == ["docker", "ours"] * 2
        info = swarm.get("/info", number, "/var/run/docker.sock")
        assert (info["Swarm"]["LocalNodeState"], info["LiveRestoreEnabled"]) == ("inactive", True)
    assert swarm.list_tasks("shop") == tasks
    swarm.ssh(MANAGER, "docker service rm shop_web")  # the default socket is now ours
