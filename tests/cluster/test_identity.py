"""Changed addresses, copied hosts and a blocked Raft port, on real daemons."""

import shutil
import signal

import pytest

from tests.cluster.network.lab import probe, until
from tests.cluster.swarm_lab import IMAGE, swarm_lab
from tests.cluster.swarms import join_managers

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-faults")]

PORT = 8093


@pytest.fixture
def lab(tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("identity")) as found:
        yield found


def start_services(lab):
    """Make host 2 a worker that serves a published port, and share an encrypted network with it."""
    lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address)
    token = lab[1].swarm("swarm", "join-token", "-q", "worker").strip()
    lab[2].swarm(
        "swarm", "join", "--token", token, "--advertise-addr", lab[2].address, f"{lab[1].address}:2377"
    )
    lab[1].swarm("network", "create", "-d", "overlay", "--opt=encrypted", "safe")
    for name, number in (("web", 2), ("client", 1)):
        options = [f"--name={name}", f"--hostname={name}", f"--constraint=node.id=={lab.node_id(number)}"]
        options += [
            "-d",
            "--no-resolve-image",
            "--network=safe",
            *([f"-p{PORT}:7000"] if name == "web" else []),
        ]
        lab[1].swarm("service", "create", *options, f"{IMAGE}:1", "/task", "serve", "-", "7000")
        lab.running(1, name, 1)
    until(lambda: is_served(lab), "both paths to the task", 60)


def is_served(lab):
    (client,) = lab.containers("client")[1]
    inside = lab[1].in_container(client)
    encrypted = [probe(inside, "tcp", vip, 7000, 1)[0].get("name") for vip in lab[1].resolve(client, "web")]
    return lab.greeting(1, PORT)[:1] == encrypted == ["web"]


def readdress(host, new):
    script = f"ip addr del {host.address}/24 dev eth0; ip addr add {new}/24 dev eth0"
    host.space.run("sh", "-ec", f"{script}; ip route replace default via 10.92.0.254")
    host.address = new


def find(lab, code):
    status, body = lab[1].call_api("GET", "/swarm-agent/doctor")
    return " ".join(str(one) for one in body["Findings"] if one["Code"] == code) if status == 200 else ""


def test_worker_follows_its_address_unless_it_is_fixed(lab):
    start_services(lab)
    worker, node_id, containers = lab[2], lab.node_id(2), lab.containers("web")

    def has_arrived():
        return lab.nodes(1)[node_id]["Status"]["Addr"] == worker.address and is_served(lab)

    readdress(worker, "10.92.0.102")
    until(has_arrived, "the running agent to follow", 60)
    assert lab.containers("web") == containers

    worker.kill_agent(signal.SIGTERM)
    readdress(worker, "10.92.0.103")
    worker.start_agent()
    until(has_arrived, "the restarted agent to follow", 60)

    worker.kill_agent(signal.SIGTERM)
    worker.start_agent(more="follow_address = false\n")
    readdress(worker, "10.92.0.104")
    finding = until(lambda: find(lab, "ADDRESS_LOST"), "the finding", 60)
    assert all(word in finding for word in ("10.92.0.103", "10.92.0.104", "swarm.cluster.readdress"))
    assert not find(lab, "PATH_BLOCKED")
    assert not find(lab, "TUNNEL_CLOSED")

    worker.kill_agent(signal.SIGTERM)
    worker.start_agent(more='follow_address = false\nadvertise_addr = "10.92.0.104"\n')
    until(has_arrived, "the configured address", 60)
    assert not find(lab, "ADDRESS_LOST")


def test_copy_of_a_worker_is_refused(lab):
    start_services(lab)
    copy, containers = lab[3], lab.containers("web")
    copy.kill_agent(signal.SIGTERM)
    copy.kill_netd()
    sockets = shutil.ignore_patterns("*.sock")
    shutil.copytree(lab[2].folder / "state", copy.folder / "state", dirs_exist_ok=True, ignore=sockets)
    copy.start_netd()
    copy.start_agent()

    finding = until(lambda: find(lab, "NODE_DUPLICATED"), "the finding", 60)
    assert lab[2].address in finding
    assert copy.address in finding
    assert lab[2].address in copy.get("/info")["Swarm"]["Error"]
    assert all(is_served(lab) for _ in range(10))

    copy.swarm("swarm", "leave", "--force")
    until(lambda: not find(lab, "NODE_DUPLICATED"), "the finding to clear", 90)
    assert lab.containers("web") == containers
    assert is_served(lab)


def test_manager_with_a_blocked_raft_port_is_unavailable(lab):
    join_managers(lab)
    chain = "chain input { type filter hook input priority -300; tcp dport 7946 drop; }"
    lab[3].space.run("nft", "-f", "-", input=f"table inet fault {{\n{chain}\n}}\n")
    assert "7946" in until(lambda: find(lab, "MANAGER_UNREACHABLE"), "the finding", 90)
    assert "2 of 3" in find(lab, "NO_SPARE_MANAGER")
    lab[3].space.run("nft", "delete", "table", "inet", "fault")
    until(
        lambda: not find(lab, "MANAGER_UNREACHABLE") and not find(lab, "NO_SPARE_MANAGER"), "the repair", 90
    )
