"""Without any manager, a node routes around a host that stops responding."""

import sys

import pytest

from tests.cluster.network.lab import run, until
from tests.cluster.swarm_lab import IMAGE, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-faults")]

CONNECT = """
import socket, sys
for _ in range(4):
    try:
        print(socket.create_connection((sys.argv[1], 7000), float(sys.argv[2])).recv(99).split()[0].decode())
    except OSError as err:
        print(type(err).__name__)
"""


@pytest.fixture
def lab(tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("silent"), (1, 2)) as found:
        yield found


@pytest.mark.parametrize("labels", [{"swarm-agent.encrypted": "false"}, {}], ids=["plain", "encrypted"])
def test_virtual_ip_avoids_a_silent_host_but_keeps_its_last_backend(lab, labels):
    manager, worker = lab[1], lab[2]
    request = {"AdvertiseAddr": manager.address, "Spec": {"Labels": labels}}
    assert manager.call_api("POST", "/swarm/init", request)[0] == 200
    token = manager.swarm("swarm", "join-token", "-q", "worker").strip()
    worker.swarm("swarm", "join", "--token", token, f"{manager.address}:2377")
    manager.swarm("network", "create", "-d", "overlay", "app")
    vips = {}
    for name, placement in (("web", "--mode global"), ("sole", "--constraint node.role==manager")):
        words = f"-d --no-resolve-image --network app --name {name} {placement} {IMAGE}:1"
        manager.swarm("service", "create", *words.split(), "/task", "serve", name, "7000")
        lab.running(1, name, 2 if name == "web" else 1)
        vips[name] = manager.get(f"/services/{name}")["Endpoint"]["VirtualIPs"][0]["Addr"].split("/")[0]
    inside = worker.in_container(lab.containers("web")[2][0])
    (overlay,) = set(worker.netns()) - {"ov-node", "ov-wg"}

    def connect(name, timeout_s=0.5):
        return set(run(*inside, sys.executable, "-c", CONNECT, vips[name], str(timeout_s)).split())

    def is_balanced():
        return "numgen inc mod 2" in worker.space.run("ip", "netns", "exec", overlay, "nft", "list ruleset")

    until(lambda: is_balanced() and connect("sole") == {"sole"}, "all backends", 60)
    manager.kill_agent()
    assert connect("web") == {"web"}
    assert is_balanced(), "a host without its agent still serves"
    lab.cut(1)
    assert connect("web", 20) == {"web"}, "a retransmitted SYN reaches the local backend"
    assert not is_balanced()
    assert connect("sole") == {"TimeoutError"}, "without a backend, connections would be refused"
    lab.mend(1)
    until(lambda: is_balanced() and connect("sole") == {"sole"}, "all backends again", 60)
