"""Port ranges, tracked connections and source addresses, on one host."""

import resource
import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.network.model.contract import VirtualIP
from tests.cluster.network.lab import CLIENT, lab, probe, run, until

pytestmark = pytest.mark.engine

HOST, VIP, VIP6 = "10.92.0.1", "10.0.9.200", "fd00:9::a00:9c8"
RANGE = range(10_000, 20_000)


@pytest.fixture(scope="module")
def shared(engine_needed, tmp_path_factory):
    with lab(tmp_path_factory.mktemp("connections"), (1,)) as one:
        one.overlay("app", 4096, "10.0.9.0/24", subnet6="fd00:9::/64")
        one.overlay("other", 4097, "10.0.10.0/24")
        one.vips.append(VirtualIP("app", "web", "web", VIP))
        one.task("a", 1, "web", 11, app="10.0.9.11")
        one.task("b", 1, "web", 12, app="10.0.9.12")
        one.task("c", 1, "client", 13, app="10.0.9.13").net_admin = True  # exempt from the source guard
        one.task("o", 1, "other", 14, other="10.0.10.14")
        one.ports += [("web", protocol, 8080, 7000, "ingress") for protocol in ("tcp", "udp")]
        one.ports.append(("other", "tcp", 8081, 7000, "ingress"))
        one.apply()
        for task in one.tasks.values():
            one.start(task)
        yield one


@pytest.fixture
def cluster(shared):
    tasks, ports = dict(shared.tasks), list(shared.ports)
    yield shared
    shared.tasks, shared.ports = tasks, ports
    shared.apply()


@pytest.fixture
def open_socket():
    """Opens sockets in the namespace that an ``nsenter`` command leads to."""
    with ExitStack() as stack:

        def open_in(enter, kind=socket.SOCK_STREAM, *, to=None, bind=None):
            family = socket.AF_INET6 if ":" in (to or bind)[0] else socket.AF_INET
            with namespaces.entered_at(Path(f"/proc/{enter[2]}/ns/net")):
                opened = stack.enter_context(socket.socket(family, kind))
            opened.settimeout(10)
            if bind:
                opened.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)  # any source; needs NET_RAW
                opened.bind(bind)
            if to:
                opened.connect(to)
            return opened

        yield open_in


def ask(connection):
    connection.send(b"x\n")
    return connection.recv(200).split()[0].decode()


def restart_agent(host):
    host.kill_daemon()
    host.start_daemon()


@pytest.mark.parametrize("restart", [False, True], ids=["running", "restarted"])
@pytest.mark.parametrize("to", [(HOST, 8080), (VIP, 7000), (VIP6, 7000)], ids=["port", "vip", "vip6"])
def test_only_connections_to_a_vanished_task_are_cut(cluster, open_socket, to, restart):
    client = cluster.client.enter if to[0] == HOST else cluster.inside("c")
    streams = {s.recv(200).split()[0].decode(): s for s in [open_socket(client, to=to) for _ in range(2)]}
    flows = [open_socket(client, socket.SOCK_DGRAM, to=to) for _ in range(2)]
    assert sorted(map(ask, flows)) == ["web.a", "web.b"]
    if restart:
        restart_agent(cluster.hosts[1])
    del cluster.tasks["b"]
    cluster.apply()
    host = cluster.hosts[1]
    table = run(
        *(host.space.enter if to[0] == HOST else host.in_netns("ov-app")), "conntrack", "-L", "-p", "tcp"
    )
    assert f"sport={streams['web.a'].getsockname()[1]} " in table
    assert [*map(ask, flows), ask(streams["web.a"])] == ["web.a"] * 3
    with pytest.raises(ConnectionResetError):
        ask(streams["web.b"])


@pytest.mark.parametrize("offset", [0, 20_000])
def test_range_of_ten_thousand_ports(cluster, open_socket, offset):
    host = cluster.hosts[1]
    before = list(cluster.ports)
    cluster.ports += [("web", "udp", port, port + offset, "ingress") for port in RANGE]
    cluster.apply()
    print(f"published in {host.seconds:.2f} s")
    assert host.space.run("nft", "list", "chains", "ip").count("chain port_udp") == 1
    tasks = {name: cluster.inside(name) for name in "ab"}
    for port in (RANGE[0], RANGE[4321], RANGE[-1]):
        servers = [open_socket(task, socket.SOCK_DGRAM, bind=("", port + offset)) for task in tasks.values()]
        clients = [open_socket(cluster.client.enter, socket.SOCK_DGRAM, to=(HOST, port)) for _ in tasks]
        for client in clients:
            client.send(b"first")
        assert [server.recvfrom(10)[1][0] for server in servers] == [CLIENT] * 2
    del cluster.tasks["b"]
    cluster.apply()
    print(f"backend removed in {host.seconds:.2f} s")
    for client in clients:
        client.send(b"second")
        assert servers[0].recv(10) == b"second"
    assert host.call("examine") == []
    cluster.ports = before
    cluster.apply()
    print(f"removed in {host.seconds:.2f} s")
    assert probe(cluster.client.enter, "udp", HOST, RANGE[-1], 1)[0]["error"] == "ConnectionRefusedError"
    assert probe(cluster.client.enter, "udp", HOST, 8080, 1)[0]["name"] == "web.a"


def test_more_ports_than_file_descriptors(cluster, request):
    host = cluster.hosts[1]
    request.addfinalizer(host.start_netd)
    request.addfinalizer(host.kill_netd)
    resource.prlimit(host.netd.pid, resource.RLIMIT_NOFILE, (256, 256))
    cluster.ports += [("web", "tcp", port, 7000, "ingress") for port in RANGE[:1000]]
    cluster.apply()
    until(lambda: "limit on open files" in (host.folder / "netd.log").read_text(), "netd to reach its limit")
    assert 128 < len(list(Path(f"/proc/{host.netd.pid}/fd").iterdir())) < 192, "ports take half of them"
    late = cluster.task("late", 1, "client", 15, app="10.0.9.15")
    cluster.apply()
    cluster.start(late)
    assert VIP in host.resolve(late.name, "web")
    cluster.remove(late)
    assert probe(cluster.client.enter, "tcp", HOST, RANGE[999], 1)[0]["client"] == CLIENT


def test_lan_inside_an_overlay_subnet(cluster, open_socket):
    lan = "10.0.9.130"
    cluster.router.run("ip", "addr", "replace", f"{lan}/32", "dev", "lan")
    seen = {
        port: open_socket(cluster.router.enter, bind=(lan, 0), to=(HOST, port)).recv(200).split()[1].decode()
        for port in (8080, 8081)
    }
    assert seen == {8080: cluster.underlay.gateway(1), 8081: lan}
    server = open_socket(cluster.router.enter, socket.SOCK_DGRAM, bind=(lan, 7777))
    open_socket(cluster.inside("o"), socket.SOCK_DGRAM, to=(lan, 7777)).send(b"out")
    assert server.recv(10) == b"out"


def test_overlay_traffic_does_not_leave_by_the_default_route(cluster, open_socket):
    inside = cluster.inside("c")
    run(*inside, "ip", "route", "replace", "10.0.9.131", "via", cluster.underlay.gateway(1))
    with pytest.raises(OSError, match="No route to host"):
        open_socket(inside, to=("10.0.9.131", 7000))


def test_half_closed_connections_are_tracked_for_an_hour(cluster, open_socket):
    host = cluster.hosts[1]
    cluster.ports.append(("web", "tcp", 8082, 7002, "ingress"))
    cluster.apply()
    for task in "ab":
        open_socket(cluster.inside(task), bind=("", 7002)).listen()
    open_socket(cluster.inside("c"), to=(VIP, 7002)).shutdown(socket.SHUT_WR)
    open_socket(cluster.client.enter, to=(HOST, 8082)).shutdown(socket.SHUT_WR)
    listing = ("conntrack", "-L", "-p", "tcp", "--state", "CLOSE_WAIT", "--reply-port-src", "7002")
    for enter in (host.space.enter, host.in_netns("ov-node"), host.in_netns("ov-app")):
        entry = until(lambda enter=enter: run(*enter, *listing), "a half-closed connection")
        assert int(entry.split()[2]) > 3000


def test_client_address_of_local_connections(cluster):
    host, own = cluster.hosts[1].space.enter, cluster.underlay.host_address(1)
    cases = ((host, "127.0.0.1"), (host, HOST), (cluster.inside("c"), HOST))
    assert [probe(enter, "tcp", to, 8080, 1)[0]["client"] for enter, to in cases] == [own, HOST, own]


def test_exempt_source_address_is_not_checked_within_an_overlay(cluster, open_socket):
    server = open_socket(cluster.inside("a"), socket.SOCK_DGRAM, bind=("", 7777))
    open_socket(cluster.inside("c"), socket.SOCK_DGRAM, bind=("10.0.9.12", 0), to=("10.0.9.11", 7777)).send(
        b"x"
    )
    assert server.recvfrom(10)[1][0] == "10.0.9.12"


def test_exempt_source_address_on_the_node_network_is_checked_by_subnet(cluster, open_socket):
    server = open_socket(cluster.client.enter, socket.SOCK_DGRAM, bind=("", 7777))
    neighbour = cluster.tasks["a"].node_address
    for source in ("10.92.0.77", neighbour):
        client = open_socket(cluster.inside("c"), socket.SOCK_DGRAM, bind=(source, 0), to=(CLIENT, 7777))
        client.send(source.encode())
    data, (sender, _) = server.recvfrom(20)
    assert (data.decode(), sender) == (neighbour, HOST)
