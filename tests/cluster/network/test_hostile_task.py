"""A task that is root of its own network namespace, with NET_ADMIN and NET_RAW: what it cannot take from others on its host, nor reach."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.cluster.network.daemon_side import CONTROL_PORTS
from tests.cluster.network.lab import Cluster, lab, probe, run, until

pytestmark = pytest.mark.engine

HASTY = ["env", "PROBE_TIMEOUT=0.7"]
PORT = 8080
VICTIM = "10.0.9.11"


@pytest.fixture(scope="module")
def cluster(engine_needed: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """On host 1, a published task ``victim`` on the overlay ``app``, and the hostile one on ``other``."""
    with lab(tmp_path_factory.mktemp("hostile"), (1, 2)) as two:
        two.overlay("app", 4096, "10.0.9.0/24")
        two.overlay("other", 4097, "10.0.10.0/24")
        two.ports.append(("victim", "tcp", PORT, 7000, "ingress"))
        two.task("v", 1, "victim", 11, app=VICTIM)
        two.task("h", 1, "hostile", 12, other="10.0.10.12").net_admin = True
        two.apply()
        for task in two.tasks.values():
            two.start(task)
        yield two


class Hostile:
    """Commands in its network namespace, as root there. ``link``: its interface on the node network."""

    def __init__(self, cluster: Cluster) -> None:
        self.enter = cluster.inside("h")
        self.address = cluster.tasks["h"].node_address
        links = json.loads(self.run("ip", "-json", "-4", "addr"))
        self.link = next(
            link["ifname"] for link in links for a in link["addr_info"] if a["local"] == self.address
        )

    def run(self, *command: str, check: bool = True) -> str:
        return run(*self.enter, *command, check=check)


@pytest.fixture
def hostile(cluster: Cluster) -> Iterator[Hostile]:
    one = Hostile(cluster)
    before = json.loads(one.run("ip", "-json", "link", "show", one.link))[0]["address"]
    yield one
    one.run("ip", "link", "set", one.link, "address", before)


def victim_is_served(cluster: Cluster) -> bool:
    answers = [probe([*HASTY, *cluster.client.enter], "tcp", f"10.92.0.{n}", PORT, 1)[0] for n in (1, 2)]
    return [answer.get("name") for answer in answers] == ["victim.v"] * 2


@pytest.mark.parametrize("with_mac", [False, True], ids=["address", "address and MAC"])
def test_it_cannot_take_over_a_neighbours_address(cluster: Cluster, hostile: Hostile, with_mac: bool) -> None:
    """It says to everybody that it is the neighbour: clients of the published port still reach that one."""
    victim = cluster.tasks["v"].node_address
    assert victim_is_served(cluster)
    hostile.run("ip", "addr", "add", f"{victim}/32", "dev", hostile.link)
    try:
        if with_mac:
            mac = "02:42:" + ":".join(f"{int(part):02x}" for part in victim.split("."))
            hostile.run("ip", "link", "set", hostile.link, "address", mac)
        hostile.run("sysctl", "-qw", f"net.ipv4.conf.{hostile.link}.arp_announce=0", check=False)
        gateway = victim.rsplit(".", 1)[0] + ".1"
        for _ in range(20):  # each makes the gateway hear of the address
            probe(["env", "PROBE_TIMEOUT=0.02", *hostile.enter], "udp", gateway, 9, 1)
            run(*cluster.hosts[1].in_netns("ov-node"), "ip", "neigh", "flush", "dev", "br0", check=False)
            assert victim_is_served(cluster)
    finally:
        hostile.run("ip", "addr", "del", f"{victim}/32", "dev", hostile.link)


def test_no_route_leads_it_to_another_network(cluster: Cluster, hostile: Hostile) -> None:
    gateway = hostile.address.rsplit(".", 1)[0] + ".1"
    hostile.run("ip", "route", "replace", "10.0.9.0/24", "via", gateway, "dev", hostile.link, "onlink")
    assert "error" in probe([*HASTY, *hostile.enter], "tcp", VICTIM, 7000, 1)[0]
    victim = cluster.tasks["v"].node_address
    hostile.run("ip", "route", "replace", f"{victim}/32", "via", gateway, "dev", hostile.link, "onlink")
    assert "error" in probe([*HASTY, *hostile.enter], "tcp", victim, 7000, 1)[0]


def test_its_own_tunnels_lead_nowhere(cluster: Cluster, hostile: Hostile) -> None:
    """With the id and the port of the others' network, to each host."""
    hostile.run(
        "ip", "link", "add", "vx", "type", "vxlan", "id", "4096", "dstport", "4789", "local", hostile.address
    )
    try:
        hostile.run("ip", "addr", "add", "10.0.9.99/24", "dev", "vx")
        hostile.run("ip", "link", "set", "vx", "up")
        for host in cluster.hosts.values():
            run(
                *hostile.enter,
                "bridge",
                "fdb",
                "append",
                "00:00:00:00:00:00",
                "dev",
                "vx",
                "dst",
                host.address,
            )
        assert "error" in probe([*HASTY, *hostile.enter], "tcp", VICTIM, 7000, 1)[0]
    finally:
        hostile.run("ip", "link", "del", "vx")


def test_it_reaches_no_port_of_the_agents(cluster: Cluster, hostile: Hostile) -> None:
    listening = [
        host.spawn(str(host.folder.parent / "image/task"), "serve", "host", str(port), log="control.log")
        for host in cluster.hosts.values()
        for port in CONTROL_PORTS
    ]
    try:
        for host in cluster.hosts.values():
            for port in CONTROL_PORTS:
                until(
                    lambda host=host, port=port: (  # type: ignore[misc]
                        "name" in probe(cluster.client.enter, "tcp", host.address, port, 1)[0]
                    ),
                    "the port, for others",
                )
                assert "error" in probe([*HASTY, *hostile.enter], "tcp", host.address, port, 1)[0]
    finally:
        for one in listening:
            one.kill()
            one.wait()
