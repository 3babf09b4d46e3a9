"""Hop limits and 1:1 NAT against the real kernel. Tasks are bare namespaces on the agent's bridges."""

import ipaddress
import socket
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import msgspec
import pytest

from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.network.kernel.netlink_format import mac_of
from swarm_agent.core.network.model.contract import netns_of
from swarm_agent.core.objects.ipv6 import NODE_SUBNET, ipv6_of
from swarm_agent.core.objects.stored.records import HostNet
from tests.cluster.network.lab import ROOT, Space, lab, run, until

PORT = 7000
# The router translates each host's address, as a provider does.
NAT = """table ip provider {
  chain translate { type filter hook prerouting priority -300;
    ip daddr 198.51.100.1 ip saddr 10.92.0.2 ip daddr set 10.92.0.1 ip saddr set 198.51.100.2
    ip daddr 198.51.100.2 ip saddr 10.92.0.1 ip daddr set 10.92.0.2 ip saddr set 198.51.100.1
  }
}"""
TUNNELS = {"ov-node": "swing", netns_of("clear"): "vx0"}


@pytest.fixture
def stack():
    with ExitStack() as held:
        yield held


@pytest.fixture
def cluster(tmp_path, stack):
    two = stack.enter_context(lab(tmp_path, (1, 2), engines=False))
    for host in two.hosts.values():
        host.space.run("sysctl", "-qw", "net.ipv4.ip_forward=1")
    return two


def shell(space, script):
    return space.run("sh", "-ec", script)


def start_agents(cluster):
    for host in cluster.hosts.values():
        host.kill_daemon()
        host.start_daemon()
        host.call("apply_only", cluster.view(host.number))


def plug(stack, host, netns, address, script=""):
    """Return a new namespace with this address on the bridge of one of the agent's networks."""
    task = stack.enter_context(closing(Space("task")))
    peer = f"eth0 address {mac_of(address.partition('/')[0])} netns {task.holder.pid}"
    shell(host.space, f"ip -n {netns} link add task master br0 up type veth peer name {peer}")
    shell(task, f"ip address add {address} dev eth0; ip link set eth0 up; {script}")
    return task


def open_socket(stack, space, address, port=PORT):
    with namespaces.entered_at(Path(f"/proc/{space.holder.pid}/ns/net")):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        sock = stack.enter_context(socket.socket(family, socket.SOCK_DGRAM))
    sock.settimeout(0.5)
    sock.bind(("", port))
    return sock


def send(sock, target, ttl):
    if sock.family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, ttl)
    else:
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, ttl)
    sock.sendto(bytes([ttl]), target)


def find_least_ttl(client, server, target):
    """Return the smallest TTLs with which a request and its reply arrive."""

    def exchange(sender, receiver, address):
        for ttl in (1, 2, 3, 4, 64):
            send(sender, address, ttl)
        received = [receiver.recvfrom(1)]
        while received[-1][0] != bytes([64]):
            received.append(receiver.recvfrom(1))
        return min(data[0] for data, _source in received), received[-1][1]

    def resolve_neighbours():
        send(client, target, 65)
        send(server, server.recvfrom(1)[1], 65)
        return client.recv(1)

    until(resolve_neighbours, "a reply")
    request, source = exchange(client, server, target)
    return request, exchange(server, client, source)[0]


@pytest.mark.parametrize("version", [4, 6])
def test_task_is_one_hop_from_its_host(cluster, stack, version):
    """As behind a Docker bridge, a TTL of 2 passes the host and 1 does not. Docker's ingress needs 3."""
    addresses = {4: "10.92.0.{}", 6: "2001:db8:92::{}"}[version]
    shell(cluster.router, "ip address add 2001:db8:92::254/64 dev lan nodad")
    for number, host in cluster.hosts.items():
        shell(host.space, f"ip address add 2001:db8:92::{number}/64 dev eth0 nodad")
        shell(host.space, "ip route add default via 2001:db8:92::254")
    address = cluster.task("t", 1, "web", 2).node_address
    cluster.ports.append(("web", "udp", 8080, PORT, "ingress"))
    start_agents(cluster)
    gateway = str(ipaddress.IPv4Address(address) - 1)
    routes = f"""ip route add default via {gateway}
        ip address add {ipv6_of(NODE_SUBNET, address)}/128 dev eth0 nodad
        ip route add default via {ipv6_of(NODE_SUBNET, gateway)} dev eth0 onlink"""
    task = open_socket(stack, plug(stack, cluster.hosts[1], "ov-node", f"{address}/22", routes), addresses)
    outside = open_socket(stack, cluster.router, addresses)

    assert find_least_ttl(task, outside, (addresses.format(254), PORT))[1] == 2
    for number, least in ((1, 2), (2, 3)):
        client = open_socket(stack, cluster.router, addresses, port=0)
        assert find_least_ttl(client, task, (addresses.format(number), 8080)) == (least, least)


LOAD_NODE_RULES = """
from swarm_agent.core.network.kernel import nft, rules, sysctl_conntrack
from swarm_agent.core.network.model import contract, plan
view = contract.NetworkView("n1", 1, "10.92.0.1", (contract.Peer("n1", 1, "10.92.0.1"),))
nft.Nft().run(rules.node_table(plan.plan(view, kernel=sysctl_conntrack.able()).node))
print(nft.Nft().text("list tables"))
"""


def test_node_rules_load_in_an_unprivileged_container():
    """Some kernels refuse rules that rewrite packets there."""
    unshare = ("unshare", "--map-root-user", "--net")
    assert "table ip swarm" in run(*unshare, sys.executable, "-c", LOAD_NODE_RULES, cwd=ROOT)


def advertise_public_addresses(cluster):
    cluster.router.run("nft", "-f", "-", input=NAT)
    shell(cluster.router, "sysctl -qw net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.lan.send_redirects=0")
    for number, host in cluster.hosts.items():
        host.address = f"198.51.100.{number}"
    cluster.overlay("clear", 4096, "10.0.9.0/24")


def await_delivery(sender, receiver, address):
    with ExitStack() as sockets:
        client, server = (open_socket(sockets, space, address) for space in (sender, receiver))

        def exchange():
            client.sendto(b"x", (address, PORT))
            server.sendto(*server.recvfrom(1))
            return client.recv(1)

        until(exchange, f"a reply from {address}")


def read_sources(host):
    shown = [host.space.run("ip", "-n", netns, "-d", "link", "show", name) for netns, name in TUNNELS.items()]
    return [text.partition(" local ")[2].partition(" ")[0] for text in shown]


@pytest.mark.parametrize("encrypted", [False, True])
def test_networks_work_behind_one_to_one_nat(cluster, stack, encrypted):
    advertise_public_addresses(cluster)
    cluster.encrypted = encrypted
    cluster.overlay("app", 4097, "10.0.10.0/24", encrypted=encrypted)
    for number, host in cluster.hosts.items():
        cluster.task(f"t{number}", number, "web", 2, app=f"10.0.10.1{number}")
        if encrypted:
            host.start_wireguard()
    start_agents(cluster)
    one, two = cluster.hosts.values()
    await_delivery(one.space, two.space, cluster.underlay.host_address(2))
    tasks = [plug(stack, host, netns_of("app"), f"10.0.10.1{host.number}/24") for host in (one, two)]
    await_delivery(*tasks, "10.0.10.12")


def test_restarted_agent_replaces_tunnels_with_an_unusable_source(cluster, stack):
    """Earlier releases always set the source."""
    advertise_public_addresses(cluster)
    for number, host in cluster.hosts.items():
        cluster.task(f"t{number}", number, "web", 2, clear=f"10.0.9.1{number}")
        shell(host.space, f"ip address add {host.address} dev lo")
    start_agents(cluster)
    one, two = cluster.hosts.values()
    tasks = [plug(stack, host, netns_of("clear"), f"10.0.9.1{host.number}/24") for host in (one, two)]
    for host in (one, two):
        host.kill_daemon()
        shell(host.space, f"ip address del {host.address}/32 dev lo")
        assert read_sources(host) == [host.address] * 2
    start_agents(cluster)
    await_delivery(one.space, two.space, cluster.underlay.host_address(2))
    await_delivery(*tasks, "10.0.9.12")


@pytest.mark.parametrize("command", ["ip address {} {}/32 dev eth0", "ip route {} local {} dev lo"])
def test_late_address_becomes_the_source_and_stays(cluster, command):
    advertise_public_addresses(cluster)
    cluster.task("t", 1, "web", 2, clear="10.0.9.11")
    start_agents(cluster)
    host = cluster.hosts[1]
    assert read_sources(host) == ["", ""]
    shell(host.space, command.format("add", host.address))
    until(lambda: has_sources(host), "the tunnels' source")
    shell(host.space, command.format("del", host.address))
    assert not [one for one in host.call("examine") if "vxlan" in one["what"]]
    assert read_sources(host) == [host.address] * 2


def has_sources(host):
    """A tunnel is missing for a moment while it is replaced."""
    shown = [host.space.run("ip", "-n", netns, "-d", "link") for netns in TUNNELS]
    return all(f" local {host.address} " in text for text in shown)


def test_address_behind_nat_has_the_mtu_of_the_default_route(cluster):
    host = cluster.hosts[1]
    shell(host.space, "ip link set eth0 mtu 1460; ip link add lan mtu 1400 up type bridge")
    shell(host.space, "ip address add 10.94.0.1/24 dev lan")
    host.start_daemon()
    found = msgspec.convert(host.call("host_net"), HostNet)
    assert [found.get_mtu(address) for address in ("198.51.100.1", "10.94.0.1")] == [1460, 1400]
