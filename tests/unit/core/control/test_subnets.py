from __future__ import annotations

import ipaddress

import pytest

from swarm_agent.core.control.subnets import (
    Exhausted,
    by_hosts,
    choose_node_network,
    choose_underlay,
    collision,
    free,
    hidden,
    use_of,
    warnings,
)
from swarm_agent.core.objects.spec.specs import NetworkCreate, NodeSpec
from swarm_agent.core.objects.stored.records import HostNet, HostSubnet, Network, Node, NodeDescription
from swarm_agent.core.objects.underlay import NODE_NETWORK, Underlay
from tests.lib.subnets import a_subnet

TENS = ("10.0.0.0/8",)


def node(name: str, *subnets: HostSubnet, addresses: tuple[str, ...] = ()) -> Node:
    description = NodeDescription(hostname=name, subnets=subnets, addresses=addresses)
    return Node(id=name, spec=NodeSpec(), description=description)


def lan(subnet: str, device: str = "eth0") -> HostSubnet:
    return HostSubnet(subnet=subnet, device=device, connected=True)


def test_the_first_block_that_nobody_uses() -> None:
    nodes = [node("a", lan("10.0.0.0/24")), node("b", HostSubnet(subnet="10.0.1.0/25", device="tun0"))]
    assert str(free([], [], TENS, 24)) == "10.0.0.0/24"
    assert str(free([], nodes, TENS, 24)) == "10.0.2.0/24"
    assert str(free(["10.0.2.0/24", "10.0.4.0/22"], nodes, TENS, 24)) == "10.0.3.0/24"
    assert str(free(["10.0.2.0/24", "10.0.3.0/24", "10.0.4.0/22"], nodes, TENS, 24)) == "10.0.8.0/24"
    assert str(free([], [node("a", lan("10.0.0.128/25"))], TENS, 26)) == "10.0.0.0/26"


def test_nothing_is_left() -> None:
    taken = ["10.0.0.0/9", "10.128.0.0/9"]
    with pytest.raises(Exhausted):
        free(taken, [], TENS, 24)
    assert str(free(taken, [], (*TENS, "192.168.0.0/16"), 24)) == "192.168.0.0/24"


def test_a_route_to_everywhere_does_not_leave_nothing() -> None:
    """First the routes give way, then the LANs: where hosts themselves are, an overlay never is."""
    wide = HostSubnet(subnet="10.0.0.0/8", device="wg0")
    assert str(free([], [node("a", wide, lan("10.0.0.0/24"))], TENS, 24)) == "10.0.1.0/24"
    flat = node("a", lan("10.0.0.0/8"), addresses=("10.0.0.7", "10.0.1.9"))
    assert str(free([], [flat], TENS, 24)) == "10.255.255.0/24"
    assert str(free([], [flat], ("10.0.0.0/16",), 24)) == "10.0.2.0/24"


@pytest.mark.parametrize(
    ("pools", "taken", "routes", "expected"),
    [
        (TENS, ["10.240.0.0/12"], [], "10.239.255.0/24"),
        (TENS, ["10.240.0.0/12", "10.239.255.16/28"], ["10.0.0.0/8"], "10.239.254.0/24"),
        (("10.0.0.0/16", "172.30.0.0/16"), [], [], "172.30.255.0/24"),
        (("10.2.0.0/15", "10.0.0.0/16"), [], [], "10.2.0.0/24"),
        (("10.0.100.0/22",), ["10.0.100.0/24"], [], "10.0.102.0/24"),
        (("10.0.0.0/14",), ["10.2.0.0/15"], [], "10.0.0.0/24"),
        (("10.0.0.0/14",), [], ["10.2.0.0/15"], "10.0.0.0/24"),
    ],
)
def test_cloud_networks_of_hosts_are_avoided_if_the_pools_allow_it(pools, taken, routes, expected) -> None:
    routed = (HostSubnet(subnet=route, device="wg0") for route in routes)
    nodes = [
        node("a", lan("10.0.101.0/24"), *routed, addresses=("10.0.101.7",)),
        node("b", addresses=("10.1.5.9", "no address")),
    ]
    assert str(free(taken, nodes, pools, 24)) == expected


def test_stated_subnet_may_be_in_the_cloud_network_of_a_host() -> None:
    nodes = [node("a", lan("10.0.101.0/24"), addresses=("10.0.101.7",))]
    assert collision(ipaddress.IPv4Network("10.0.1.0/24"), nodes) is None


def test_a_collision_names_node_and_device() -> None:
    nodes = [node("b", lan("10.0.0.0/24")), node("a", HostSubnet(subnet="10.9.0.0/16", device="tun0"))]
    wanted = ipaddress.IPv4Network
    assert str(collision(wanted("10.0.0.128/25"), nodes)) == "node b is on 10.0.0.0/24 (eth0)"
    assert str(collision(wanted("10.9.1.0/24"), nodes)) == "node a has a route to 10.9.0.0/16 (tun0)"
    assert collision(wanted("10.8.0.0/24"), nodes) is None
    assert hidden(wanted("10.9.1.0/24"), by_hosts(nodes)) is None, (
        "chosen within a wide route, for want of others"
    )
    assert str(hidden(wanted("10.9.0.0/16"), by_hosts(nodes))) == "node a has a route to 10.9.0.0/16 (tun0)"


def test_shared_subnet_is_listed_once() -> None:
    """Each network is compared with this list, on the leader's event loop."""
    nodes = [node(f"n{number}", lan("10.0.0.0/24"), lan(f"10.1.{number}.0/24")) for number in range(3)]
    assert [(used.node, str(used.subnet)) for used in by_hosts(nodes)] == [
        ("n0", "10.0.0.0/24"),
        *((f"n{number}", f"10.1.{number}.0/24") for number in range(3)),
    ]


def test_ipv6_subnets_are_compared_too() -> None:
    nodes = [
        node("a", lan("10.0.0.0/24"), lan("2001:db8:1::/64"), HostSubnet(subnet="fd00::/8", device="wg0"))
    ]
    wanted = ipaddress.ip_network("2001:db8:1::/64")
    assert str(collision(wanted, nodes)) == "node a is on 2001:db8:1::/64 (eth0)"
    assert str(hidden(wanted, by_hosts(nodes))) == "node a is on 2001:db8:1::/64 (eth0)"
    assert hidden(ipaddress.ip_network("fd00:1::/64"), by_hosts(nodes)) is None
    assert str(free([], nodes, TENS, 24)) == "10.0.1.0/24"
    mine = HostNet(subnets=nodes[0].description.subnets)
    assert choose_node_network(mine, ()) == NODE_NETWORK
    both = Network(
        id="n", spec=NetworkCreate(name="both"), subnets=(a_subnet("10.9.0.0/24", "2001:db8:1::/64"),)
    )
    (told,) = warnings([both], mine)
    assert told.startswith("this host is on 2001:db8:1::/64 (eth0), which tasks cannot")


def test_many_networks_are_passed_over_quickly() -> None:
    taken = [f"10.{i >> 8}.{i & 255}.0/24" for i in range(3000)]
    assert str(free(taken, [], TENS, 24)) == "10.11.184.0/24"


# --- the node network


def host(*subnets: HostSubnet, name_servers: tuple[str, ...] = ()) -> HostNet:
    return HostNet(subnets=subnets, name_servers=name_servers)


VPN = HostSubnet(subnet="10.0.0.0/8", device="wg0")


@pytest.mark.parametrize(
    ("found", "pools", "chosen"),
    [
        (host(lan("192.168.1.0/24")), (), NODE_NETWORK),
        (host(lan("10.240.0.0/16")), (), "10.224.0.0/12"),
        (host(lan("10.240.0.5/32"), lan("10.225.1.0/24", "eth1")), (), "10.208.0.0/12"),
        (host(name_servers=("10.245.0.10",)), (), "10.224.0.0/12"),
        (host(VPN), (), "198.18.0.0/15"),
        (host(VPN, lan("100.101.7.3/32", "tailscale0")), (), "198.18.0.0/15"),
        (host(VPN, lan("198.18.0.0/15"), lan("172.16.0.0/12")), (), NODE_NETWORK),
        (host(lan("10.0.0.0/8"), lan("198.18.0.0/15"), lan("172.16.0.0/12")), (), "100.64.0.0/12"),
        (host(lan("10.0.0.0/8"), HostSubnet(subnet="100.64.0.0/10", device="tun0")), (), "198.18.0.0/15"),
        (host(VPN, lan("100.64.0.0/10"), lan("198.18.0.0/15"), lan("172.16.0.0/12")), (), NODE_NETWORK),
        (host(), ("10.240.0.0/16",), "10.224.0.0/12"),
        (host(), ("10.0.0.0/8",), NODE_NETWORK),
    ],
)
def test_a_node_network_that_neither_host_nor_pools_use(
    found: HostNet, pools: tuple[str, ...], chosen: str
) -> None:
    assert choose_node_network(found, pools) == chosen


def test_a_host_that_uses_everything_must_state_a_node_network() -> None:
    everything = host(lan("10.0.0.0/8"), lan("100.64.0.0/10"), lan("198.18.0.0/15"), lan("172.16.0.0/12"))
    with pytest.raises(Exhausted):
        choose_underlay(None, None, everything, ())
    stated = choose_underlay("192.168.0.0/16", 8472, everything, ())
    assert stated == Underlay(node_network="192.168.0.0/16", vxlan_port=8472)


def test_a_stated_node_network_that_the_host_uses_is_refused_with_the_use() -> None:
    with pytest.raises(Exhausted, match=r"the host is on 10\.1\.0\.0/24 \(eth0\)"):
        choose_underlay("10.0.0.0/12", None, host(lan("10.1.0.0/24")), ())


def test_what_a_host_uses_of_a_node_network() -> None:
    assert use_of(NODE_NETWORK, host(lan("10.250.1.0/24"))) == "is on 10.250.1.0/24 (eth0)"
    narrow = HostSubnet(subnet="10.250.1.0/24", device="tun0")
    assert use_of(NODE_NETWORK, host(narrow)) == "has a route to 10.250.1.0/24 (tun0)"
    assert use_of(NODE_NETWORK, host(name_servers=("10.1.0.1", "10.241.0.1"))) == (
        "asks the name server 10.241.0.1"
    )
    assert use_of(NODE_NETWORK, host(VPN, lan("10.1.0.0/24"), name_servers=("192.0.2.1",))) == ""


def test_a_joining_host_is_told_which_overlays_hide_its_subnets() -> None:
    networks = [
        Network(id=str(n), spec=NetworkCreate(name=f"net{n}"), subnets=(a_subnet(f"10.0.{n}.0/24"),))
        for n in range(6)
    ]
    assert warnings(networks, host(VPN, lan("192.168.1.0/24"))) == []
    (one,) = warnings(networks, host(lan("10.0.2.128/25")))
    assert one == (
        "this host is on 10.0.2.128/25 (eth0), which tasks cannot reach from these overlapping networks: net2"
    )
    (many,) = warnings(networks, host(lan("10.0.0.0/16")))
    assert many.endswith(": net0, net1, net2 and 3 more")
