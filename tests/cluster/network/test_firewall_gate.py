"""Published ports obey real ufw and firewalld: the firewall decides as it does for a program of the host."""

import socket
import sys
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import pytest

from swarm_agent.core.network.kernel import namespaces
from tests.cluster.network.firewalls import Firewalld, Legacy, Ufw
from tests.cluster.network.lab import CLIENT, IMAGE, ROOT, Listener, lab, probe, until

pytestmark = pytest.mark.engine

UFW, FIREWALLD = 1, 2
FIREWALLS = {UFW: Ufw(), FIREWALLD: Firewalld()}
CLIENT6 = "2001:db8:93::64"
INGRESS, HOST_MODE, CLOSED, ONE_WAY = 9080, 9081, 9082, 9083
IP_MTU_DISCOVER = 10
on_each_host = pytest.mark.parametrize("n", FIREWALLS, ids=["ufw", "firewalld"])


def list_addresses(n):
    return f"10.92.0.{n}", f"2001:db8:92::{n}"


def prepare(host):
    """Both hosts filter reverse paths strictly. The second one's uplink is a bridge that calls netfilter."""
    link = "eth0"
    if host.number == FIREWALLD:
        link = "uplink"
        script = f"""ip addr flush eth0; ip link add uplink up type bridge; ip link set eth0 master uplink
            ip addr add {host.address}/24 dev uplink; ip route add default via 10.92.0.254
            sysctl -qw net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1"""
        host.space.run("sh", "-ec", script)
    host.space.run("ip", "addr", "add", f"{list_addresses(host.number)[1]}/64", "dev", link, "nodad")
    host.space.run("ip", "route", "add", "default", "via", "2001:db8:92::fe")
    FIREWALLS[host.number].begin(host)
    FIREWALLS[host.number].open_ports(host)
    host.space.run("sysctl", "-qw", "net.ipv4.conf.all.rp_filter=1", "net.ipv4.conf.lo.rp_filter=1")


@pytest.fixture(scope="module")
def cluster(engine_needed, tmp_path_factory):
    with lab(tmp_path_factory.mktemp("gate"), tuple(FIREWALLS), prepare=prepare) as made:
        made.router.run("sysctl", "-qw", "net.ipv6.conf.all.forwarding=1")
        made.router.run("ip", "addr", "add", "2001:db8:92::fe/64", "dev", "lan", "nodad")
        made.router.run("ip", "addr", "add", "2001:db8:93::1/64", "dev", "toclient", "nodad")
        made.client.run("ip", "addr", "add", f"{CLIENT6}/64", "dev", "eth0", "nodad")
        made.client.run("ip", "route", "add", "default", "via", "2001:db8:93::1")
        for n in FIREWALLS:
            made.task(f"t{n}", n, "web", 10 + n)
        made.apply()
        for task in made.tasks.values():
            made.start(task)
        for protocol in ("tcp", "udp", "sctp"):
            made.ports += [("web", protocol, port, 7000, "ingress") for port in (INGRESS, CLOSED)]
            made.ports.append(("web", protocol, HOST_MODE, 7000, "host"))
        made.ports.append(("web", "udp", ONE_WAY, 7777, "host"))
        made.apply()
        for n in FIREWALLS:
            with allow(made, n, f"{CLOSED}/tcp"):
                until(lambda n=n: all(ask_both(made.client, n, CLOSED)), "the tasks")
        yield made


@contextmanager
def open_socket(space, address, kind):
    with namespaces.entered_at(Path(f"/proc/{space.holder.pid}/ns/net")):
        sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)
    with sock:
        yield sock


def ask(space, address, port, kind=socket.SOCK_STREAM, *, size=2, seconds=0.3):
    """Return the client's address as the task sees it, or "" if there is no response."""
    with open_socket(space, address, kind) as sock:
        sock.settimeout(seconds)
        sock.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, 0)  # routers may fragment
        try:
            sock.connect((address, port))
            if kind == socket.SOCK_DGRAM:
                sock.send(b"x" * size)
            return sock.recv(100).decode().split()[1]
        except OSError:
            return ""


def ask_both(space, n, port, kind=socket.SOCK_STREAM, **more):
    return [ask(space, address, port, kind, **more) for address in list_addresses(n)]


@contextmanager
def apply_rules(cluster, n, ufw, firewalld):
    """Add the host's kind of rules during the block."""
    space = cluster.hosts[n].space
    if n == UFW:
        for rule in ufw:
            space.run("ufw", *rule.split())
    else:
        for rule in firewalld:
            space.run("firewall-cmd", f"--add-{rule}")
    try:
        yield
    finally:
        if n == UFW:
            for rule in ufw:
                space.run("ufw", "delete", *rule.split())
        else:
            for rule in firewalld:
                space.run("firewall-cmd", f"--remove-{rule}")


def allow(cluster, n, *ports):
    return apply_rules(
        cluster, n, [f"allow {one.replace('-', ':')}" for one in ports], [f"port={one}" for one in ports]
    )


@on_each_host
def test_ports_are_closed_until_the_firewall_allows_them(cluster, n):
    assert ask_both(cluster.client, n, INGRESS) == ["", ""]
    assert ask_both(cluster.client, n, HOST_MODE, socket.SOCK_DGRAM) == ["", ""]
    with allow(cluster, n, f"{INGRESS}-{HOST_MODE}/tcp", f"{INGRESS}-{HOST_MODE}/udp"):
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            for port in (INGRESS, INGRESS, HOST_MODE):  # both backends
                assert ask_both(cluster.client, n, port, kind, seconds=5) == [CLIENT, CLIENT6]
            assert ask_both(cluster.client, n, CLOSED, kind) == ["", ""]
        for address in list_addresses(n):
            answers = probe(cluster.client.enter, "tcp", address, INGRESS, 20)
            assert [answer["retransmits"] for answer in answers] == [0] * 20
    assert ask_both(cluster.client, n, INGRESS) == ["", ""]


@on_each_host
def test_a_rule_for_one_source_admits_no_other(cluster, n):
    sources = {"ipv4": CLIENT, "ipv6": CLIENT6}
    ufw = [f"allow from {source} to any port {HOST_MODE}" for source in sources.values()]
    firewalld = [
        f"rich-rule=rule family={family} source address={source} port port={HOST_MODE} protocol=tcp accept"
        for family, source in sources.items()
    ]
    with apply_rules(cluster, n, ufw, firewalld):
        assert ask_both(cluster.client, n, HOST_MODE, seconds=5) == [CLIENT, CLIENT6]
        assert ask_both(cluster.router, n, HOST_MODE) == ["", ""]


def test_ufw_matches_the_real_interface_and_counts_each_connection_once(cluster):
    rules = [f"allow in on eth9 to any port {INGRESS}", f"limit in on eth0 to any port {HOST_MODE} proto tcp"]
    with apply_rules(cluster, UFW, rules, []):
        assert ask_both(cluster.client, UFW, INGRESS) == ["", ""]
        seen = [ask(cluster.client, "10.92.0.1", HOST_MODE, seconds=5) for _ in range(6)]
    assert seen == [CLIENT] * 5 + [""]


@on_each_host
def test_the_first_datagram_may_be_fragmented(cluster, n):
    ask_large = partial(ask, cluster.client, kind=socket.SOCK_DGRAM, size=5000)
    ipv4, ipv6 = list_addresses(n)
    with allow(cluster, n, f"{INGRESS}-{HOST_MODE}/udp"):
        assert [ask_large(ipv4, INGRESS, seconds=5) for _ in FIREWALLS] == [CLIENT] * 2
        # IPv6 routers do not fragment, so the client has to learn the path's MTU.
        with open_socket(cluster.client, ipv6, socket.SOCK_DGRAM) as sock:
            sock.settimeout(0.3)
            sock.connect((ipv6, HOST_MODE))
            until(lambda: sock.send(b"x" * 5000) and sock.recv(100), "a response")
        if n != FIREWALLD:  # its bridge loses the size of the fragments, so only later datagrams arrive
            assert ask_large(ipv6, HOST_MODE, seconds=5) == CLIENT6


@on_each_host
def test_a_burst_of_unanswered_datagrams_arrives_once(cluster, n):
    address = f"10.92.0.{n}"
    with (
        allow(cluster, n, f"{ONE_WAY}/udp"),
        closing(Listener(cluster.inside(f"t{n}"), "listen", "0.0.0.0", 7777)) as task,
        open_socket(cluster.client, address, socket.SOCK_DGRAM) as client,
        open_socket(cluster.router, address, socket.SOCK_DGRAM) as router,
    ):
        for _ in range(50):
            client.sendto(b"x", (address, ONE_WAY))
        assert [task.next() for _ in range(50)] == [CLIENT] * 50
        router.sendto(b"x", (address, ONE_WAY))
        assert task.next() == "10.92.0.254"


def test_sctp_obeys_the_firewall(cluster):
    with closing(Listener(cluster.inside("t2"), "associate", "t2", 7000)) as task:
        (closed,) = probe(
            [*cluster.client.enter, "env", "PROBE_TIMEOUT=0.3"], "sctp", "10.92.0.2", HOST_MODE, 1
        )
        assert "error" in closed
        with allow(cluster, FIREWALLD, f"{HOST_MODE}/sctp"):
            (opened,) = probe(cluster.client.enter, "sctp", "10.92.0.2", HOST_MODE, 1)
        assert (opened["port"], task.next()) == (HOST_MODE, CLIENT)


@on_each_host
def test_the_host_its_containers_and_other_nodes_bypass_the_firewall(cluster, n):
    host, other = cluster.hosts[n], 3 - n
    assert all(ask_both(host.space, n, CLOSED, seconds=5))
    assert ask(host.space, "127.0.0.1", CLOSED, seconds=5)
    assert ask(cluster.hosts[other].space, host.address, CLOSED, seconds=5)
    host.docker("run", "-d", "--name", "plain", IMAGE, "/task", "idle")
    for enter in (cluster.inside(f"t{n}"), cluster.inside(f"t{other}"), host.in_container("plain")):
        assert "name" in probe(enter, "tcp", host.address, CLOSED, 1)[0]


def test_forwarding_rules_still_apply_to_the_first_packet(cluster):
    space = cluster.hosts[UFW].space
    rule = f"DOCKER-USER -o swarm0 -p udp -m conntrack --ctorigdstport {INGRESS} -s {CLIENT} -j DROP".split()
    with allow(cluster, UFW, f"{INGRESS}/udp"):
        space.run("iptables", "-I", *rule)
        assert not ask(cluster.client, "10.92.0.1", INGRESS, socket.SOCK_DGRAM)
        space.run("iptables", "-D", *rule)
        assert ask(cluster.client, "10.92.0.1", INGRESS, socket.SOCK_DGRAM, seconds=5) == CLIENT


def test_another_programs_translation_does_not_take_the_port(cluster):
    """The engine has such a rule while a port is handed over from Docker Swarm."""
    space = cluster.hosts[UFW].space
    target = cluster.tasks["t1"].node_address
    rule = f"PREROUTING -t nat -p tcp --dport {CLOSED} -j DNAT --to {target}:7000".split()
    space.run("iptables", "-I", *rule)
    seen = ask(cluster.client, "10.92.0.1", CLOSED)
    space.run("iptables", "-D", *rule)
    assert not seen


@on_each_host
def test_a_restarted_agent_and_a_repair_keep_the_port_closed(cluster, n):
    host = cluster.hosts[n]
    host.kill_daemon()
    assert ask_both(cluster.client, n, CLOSED) == ["", ""]
    host.start_daemon()
    cluster.apply(n)
    assert ask_both(cluster.client, n, CLOSED) == ["", ""]
    assert "RULES_CHANGED" not in str(host.call("examine"))
    host.space.run("nft", "flush chain ip swarm gate_prerouting")
    until(lambda: "dnat" in host.space.run("nft", "list chain ip swarm gate_prerouting"), "the repair")
    assert ask_both(cluster.client, n, CLOSED) == ["", ""]


@on_each_host
def test_the_port_is_closed_right_after_a_reload(cluster, n):
    FIREWALLS[n].reload(cluster.hosts[n])
    assert ask_both(cluster.client, n, CLOSED) == ["", ""]


def test_a_shutdown_closes_allowed_ports_until_the_agent_starts(cluster):
    host = cluster.hosts[FIREWALLD]
    close = "from swarm_agent.core.network.host.firewall_gate import close_for_shutdown as close; close()"
    with allow(cluster, FIREWALLD, f"{INGRESS}/tcp"):
        # A reload of firewalld has removed the agent's rules, and only a running agent restores them.
        until(lambda: all(all(ask_both(cluster.client, FIREWALLD, INGRESS)) for _ in FIREWALLS), "both tasks")
        host.kill_daemon()
        assert all(ask_both(cluster.client, FIREWALLD, INGRESS, seconds=5))
        host.space.run("env", f"PYTHONPATH={ROOT}", sys.executable, "-c", close)
        assert ask_both(cluster.client, FIREWALLD, INGRESS) == ["", ""]
        host.start_daemon()
        cluster.apply(FIREWALLD)
        assert all(ask_both(cluster.client, FIREWALLD, INGRESS, seconds=5))


def test_disabling_and_enabling_take_effect_at_once(cluster):
    space = cluster.hosts[UFW].space
    space.run("ufw", "disable")
    assert ask_both(cluster.client, UFW, CLOSED, seconds=5) == [CLIENT, CLIENT6]
    space.run("ufw", "--force", "enable")
    assert ask_both(cluster.client, UFW, CLOSED) == ["", ""]


@pytest.mark.parametrize("legacy", [False, True], ids=["nft", "legacy"])
def test_a_firewall_that_is_enabled_later_closes_the_port(engine_needed, tmp_path, legacy):
    def install(host):
        if legacy:
            Legacy().begin(host)
        Ufw().install(host)

    with lab(tmp_path, (1,), prepare=install) as cluster:
        host = cluster.hosts[1]
        task = cluster.task("t1", 1, "web", 11)
        cluster.ports.append(("web", "tcp", INGRESS, 7000, "ingress"))
        cluster.apply()
        cluster.start(task)
        until(lambda: ask(cluster.client, host.address, INGRESS), "the task")
        assert "gate_" not in host.space.run("nft", "list table ip swarm")

        host.space.run("ufw", "--force", "enable")
        until(lambda: "gate_" in host.space.run("nft", "list table ip swarm"), "the gate")
        assert not ask(cluster.client, host.address, INGRESS)
        host.space.run("ufw", "allow", str(INGRESS))
        assert ask(cluster.client, host.address, INGRESS, seconds=5) == CLIENT
