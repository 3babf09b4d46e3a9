"""The label ``publish.allow``, from a Compose file to the kernels of two hosts. It needs no engine."""

import contextlib
import sys

import pytest
from msgspec.structs import replace

from swarm_agent.core.dispatcher.published_ports import published
from swarm_agent.core.objects.ipv6 import NODE_SUBNET, ipv6_of
from swarm_agent.core.objects.stored.records import Service, ServiceEndpoint
from tests.cluster.network.firewalls import Ufw
from tests.cluster.network.lab import CLIENT, Held, Listener, lab, probe, running, until
from tests.cluster.network.test_source_guard import SUBNET6, GuardLab
from tests.unit.stacks.compose.test_stack import read

pytestmark = [pytest.mark.host, pytest.mark.part("cluster-network")]

CLIENT6, NEIGHBOUR, NEIGHBOUR6 = "2001:db8:93::64", "10.92.0.254", "2001:db8:92::fe"
HASTY = ("env", "PROBE_TIMEOUT=1")
PORTS = """'8080:7001', '8080:7001/udp', '8080:7001/sctp', '9000-9019:7001', '10.92.0.2:8082:7001',
    {published: 8081, target: 7001, mode: host}"""
SERVE = """
import socket, socketserver, sys, threading
def greet(peer):
    return f"server {peer[0].removeprefix('::ffff:')} {peer[1]}\\n".encode()
class Stream(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(greet(self.client_address))
        for _ in self.rfile:
            self.wfile.write(greet(self.client_address))
class Datagram(socketserver.BaseRequestHandler):
    def handle(self):
        self.request[1].sendto(greet(self.client_address), self.client_address)
socketserver.TCPServer.address_family = socket.AF_INET6
socketserver.TCPServer.handle_error = lambda *_: None
at = ("::", int(sys.argv[1]))
threading.Thread(target=socketserver.UDPServer(at, Datagram).serve_forever).start()
server = socketserver.ThreadingTCPServer(at, Stream)
print(flush=True)
server.serve_forever()
"""


@contextlib.contextmanager
def serve(space, port):
    with running([*space.enter, sys.executable, "-c", SERVE, str(port)]) as process:
        assert process.stdout.readline() == b"\n"
        yield


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Task ``web`` on host 1. The clients are the router, on the hosts' LAN, and a machine behind it."""
    with (
        lab(tmp_path_factory.mktemp("allow"), (1, 2), engines=False) as cluster,
        contextlib.ExitStack() as stack,
    ):
        cluster.router.run("sysctl", "-qw", "net.ipv6.conf.all.forwarding=1")
        cluster.router.run("ip", "addr", "add", f"{NEIGHBOUR6}/64", "dev", "lan", "nodad")
        cluster.router.run("ip", "addr", "add", "2001:db8:93::1/64", "dev", "toclient", "nodad")
        cluster.client.run("ip", "addr", "add", f"{CLIENT6}/64", "dev", "eth0", "nodad")
        cluster.client.run("ip", "route", "add", "default", "via", "2001:db8:93::1")
        cluster.overlay("app", 4096, "10.0.9.0/24", subnet6=SUBNET6)
        task = cluster.task("web", 1, "web", 11, app="10.0.9.11")
        found = GuardLab(cluster, stack)
        for number, host in cluster.hosts.items():
            host.space.run("ip", "addr", "add", f"2001:db8:92::{number}/64", "dev", "eth0", "nodad")
            host.space.run("ip", "route", "add", "default", "via", NEIGHBOUR6)
            found.start_agent(number)
        found.start_container(task)
        inside, gateway = found.containers["web"], ipv6_of(NODE_SUBNET, cluster.underlay.gateway(1))
        inside.run("ip", "addr", "add", ipv6_of(NODE_SUBNET, task.node_address), "dev", "node", "nodad")
        inside.run("ip", "route", "add", "default", "via", gateway, "dev", "node", "onlink")
        stack.enter_context(serve(inside, 7001))
        stack.callback(Listener(inside.enter, "associate", "web", 7001).close)
        publish(cluster, "")
        for at in ("2001:db8:92::1", "2001:db8:92::2"):  # neighbour discovery takes a moment
            until(lambda at=at: is_served(cluster.client, "tcp", at, 8080), "IPv6")
        yield found


def publish(cluster, allowed, *, older=False):
    labels = f"{{swarm-agent.publish.allow: '{allowed}'}}" if allowed else "{}"
    text = f"services: {{web: {{image: a, ports: [{PORTS}], deploy: {{labels: {labels}}}}}}}"
    (spec,) = read(text).spec.services
    service = Service(id="web", spec=spec, endpoint=ServiceEndpoint(ports=spec.endpoint_spec.ports))
    changes = {"backends": (cluster.tasks["web"].node_address,)}
    if older:  # such a node does not decode these fields
        changes |= {"allowed": (), "allowed_at": ()}
    ports = tuple(replace(p, **changes) for mode in ("ingress", "host") for p in published(service, mode))
    for number, host in cluster.hosts.items():
        host.call("apply_only", replace(cluster.view(number), ports=ports))


def restart_agents(cluster):
    for host in cluster.hosts.values():
        host.kill_daemon()
        host.start_daemon()


def is_served(space, protocol, address, port, source_port=0):
    return "error" not in probe([*space.enter, *HASTY], protocol, address, port, 1, source_port)[0]


@pytest.mark.parametrize(
    ("protocol", "address", "port"),
    [
        ("tcp", "10.92.0.1", 8080),
        ("tcp", "10.92.0.2", 8080),
        ("udp", "10.92.0.2", 8080),
        ("sctp", "10.92.0.2", 8080),
        ("tcp", "10.92.0.1", 8081),
        ("tcp", "10.92.0.2", 8082),
        ("tcp", "10.92.0.2", 9019),
        ("tcp", "2001:db8:92::2", 8080),
        ("udp", "2001:db8:92::1", 8080),
        ("tcp", "2001:db8:92::1", 8081),
    ],
)
def test_only_listed_clients_are_served(site, protocol, address, port):
    cluster = site.cluster
    publish(cluster, f"10.93.0.0/24, {CLIENT}, {CLIENT6}")
    assert is_served(cluster.client, protocol, address, port)
    assert not is_served(cluster.router, protocol, address, port)


def test_list_admits_nobody_of_the_other_ip_version(site):
    for allowed, expected in (("0.0.0.0/0", [True, False]), ("::/0", [False, True])):
        publish(site.cluster, allowed)
        served = [is_served(site.cluster.client, "tcp", at, 8080) for at in ("10.92.0.1", "2001:db8:92::1")]
        assert served == expected


def test_addresses_of_a_port_still_apply(site):
    publish(site.cluster, CLIENT)
    assert not is_served(site.cluster.client, "tcp", "10.92.0.1", 8082)


def test_hosts_and_tasks_are_clients_except_at_loopback(site):
    publish(site.cluster, CLIENT)
    own, other = (host.space for host in site.cluster.hosts.values())
    assert is_served(other, "tcp", "127.0.0.1", 8080)
    assert is_served(other, "tcp", "::1", 8080)
    for space in (own, other, site.containers["web"]):
        assert not is_served(space, "tcp", "10.92.0.1", 8080)
    publish(site.cluster, "10.92.0.1")
    assert is_served(site.containers["web"], "tcp", "10.92.0.2", 8080)


def test_outgoing_calls_to_the_same_port_are_unaffected(site):
    publish(site.cluster, CLIENT)
    with serve(site.cluster.router, 8080):
        for space in (site.containers["web"], site.host.space):
            assert is_served(space, "tcp", NEIGHBOUR, 8080)
            assert is_served(space, "udp", NEIGHBOUR, 8080)


@pytest.mark.parametrize("restart", [False, True])
def test_client_that_leaves_the_list_loses_its_connections(site, restart):
    cluster, source_port = site.cluster, 5000 + restart
    publish(cluster, "")
    with contextlib.ExitStack() as stack:
        held = [
            stack.enter_context(contextlib.closing(Held([*space.enter, *HASTY], address, 8080, 1)))
            for address in ("10.92.0.2", "2001:db8:92::2")
            for space in (cluster.client, cluster.router)
        ]
        assert is_served(cluster.router, "udp", "10.92.0.2", 8080, source_port)
        if restart:
            restart_agents(cluster)
        publish(cluster, f"{CLIENT}, {CLIENT6}")
        assert ["name" in one.again()[0] for one in held] == [True, False, True, False]
    assert not is_served(cluster.router, "udp", "10.92.0.2", 8080, source_port)
    publish(cluster, NEIGHBOUR)
    assert is_served(cluster.router, "udp", "10.92.0.2", 8080, source_port)


def test_list_holds_without_the_agent_and_after_the_rules_were_lost(site):
    cluster, host = site.cluster, site.cluster.hosts[2]

    def list_served():
        return [is_served(space, "tcp", host.address, 8080) for space in (cluster.client, cluster.router)]

    publish(cluster, CLIENT)
    host.kill_daemon()
    assert list_served() == [True, False]
    host.space.run("nft", "flush", "ruleset")  # as a boot leaves the host
    host.start_daemon()
    assert list_served() == [False, False]
    publish(cluster, CLIENT)
    assert list_served() == [True, False]


def test_both_the_firewall_and_the_list_must_admit_a_client(site):
    cluster, host = site.cluster, site.cluster.hosts[2]
    firewall = Ufw()
    firewall.begin(host)
    try:
        firewall.open_ports(host)
        host.space.run("ufw", "allow", "8080/udp")
        publish(cluster, f"{CLIENT}, {CLIENT6}")
        # ufw drops forwarded packets until the agent has noticed it.
        until(lambda: is_served(cluster.client, "tcp", host.address, 8080), "the open port")
        until(lambda: not is_served(cluster.client, "tcp", host.address, 9000), "the closed port")
        for protocol, address in (("tcp", host.address), ("udp", host.address), ("tcp", "2001:db8:92::2")):
            assert is_served(cluster.client, protocol, address, 8080)
            assert not is_served(cluster.router, protocol, address, 8080)
    finally:
        host.space.run("ufw", "disable")


def test_older_node_serves_nobody(site):
    publish(site.cluster, f"{CLIENT}, {CLIENT6}", older=True)
    for address in ("10.92.0.2", "2001:db8:92::2"):
        assert not is_served(site.cluster.router, "tcp", address, 8080)
