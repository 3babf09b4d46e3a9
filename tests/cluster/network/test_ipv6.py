"""IPv6 beside IPv4, through three hosts with real engines: on overlays that have it, and at published ports."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.core.network.dns.dnswire import AAAA, PTR
from swarm_agent.core.network.model.contract import Overlay, VirtualIP
from swarm_agent.core.objects.ipv6 import NODE_SUBNET, ipv6_of
from tests.cluster.network.lab import Cluster, Listener, Space, lab, probe, run, until
from tests.cluster.network.test_data_path import HASTY, clients, servers
from tests.lib.subnets import a_subnet

pytestmark = pytest.mark.engine

SUBNET = "2001:db8:9::/64"
VIP, IDLE = ipv6_of(SUBNET, "10.0.9.200"), ipv6_of(SUBNET, "10.0.9.201")
PORT, IDLE_PORT, BOUND_PORT = 8080, 8081, 8082
HOSTS = (1, 2, 3)
# Hosts and addresses of service far, on a network of two subnets.
WIDE = ((1, "10.0.11.2"), (1, "10.0.12.2"), (2, "10.0.11.3"), (2, "10.0.12.3"))
WIDE_VIP = "10.0.12.6"
CLIENT = "2001:db8:93::64"
SERVERS = {f"web.t{n}" for n in HOSTS}


def host_address(number: int) -> str:
    return f"2001:db8:92::{number}"


@pytest.fixture(scope="module")
def cluster(engine_needed: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Service web (t1..t3) and clients (c1..c3) on network app, one of each a host. Network old has no IPv6."""
    with lab(tmp_path_factory.mktemp("ipv6")) as three:
        three.router.run("sysctl", "-qw", "net.ipv6.conf.all.forwarding=1")
        three.router.run("ip", "addr", "add", "2001:db8:92::fe/64", "dev", "lan", "nodad")
        three.router.run("ip", "addr", "add", "2001:db8:93::1/64", "dev", "toclient", "nodad")
        three.client.run("ip", "addr", "add", f"{CLIENT}/64", "dev", "eth0", "nodad")
        three.client.run("ip", "route", "add", "default", "via", "2001:db8:93::1")
        for n in HOSTS:
            space = three.hosts[n].space
            space.run("ip", "addr", "add", f"{host_address(n)}/64", "dev", "eth0", "nodad")
            space.run("ip", "route", "add", "default", "via", "2001:db8:92::fe")
        three.overlay("app", 4096, "10.0.9.0/24", subnet6=SUBNET)
        three.overlay("old", 4097, "10.0.10.0/24")
        several = (a_subnet("10.0.11.0/29", "2001:db8:11::/64"), a_subnet("10.0.12.0/29", "2001:db8:12::/64"))
        three.overlays["wide"] = Overlay("wide", "wide", 4098, several)
        three.vips += [
            VirtualIP("app", "web", "web", "10.0.9.200", ("www",)),
            VirtualIP("app", "idle", "idle", "10.0.9.201"),
            VirtualIP("wide", "far", "far", WIDE_VIP),
        ]
        three.ports += [
            ("web", "tcp", PORT, 7000, "ingress"),
            ("web", "udp", PORT, 7000, "ingress"),
            ("idle", "tcp", IDLE_PORT, 7000, "ingress"),
            ("web", "tcp", BOUND_PORT, 7000, "ingress"),
        ]
        three.options = {BOUND_PORT: {"addresses": ("10.92.0.0/24",)}}
        three.apply()
        for n in HOSTS:
            three.task(f"t{n}", n, "web", 10 + n, app=f"10.0.9.1{n}")
            three.task(f"c{n}", n, "client", 20 + n, app=f"10.0.9.2{n}")
        three.task("o1", 1, "other", 30, old="10.0.10.11")
        for number, (n, address) in enumerate(WIDE):
            three.task(f"w{number}", n, "far", 40 + number, wide=address)
        three.apply()
        for task in three.tasks.values():
            three.start(task)
        yield three


def ask(enter: list[str], protocol: str, host: str, port: int, count: int = 9) -> list[dict[str, Any]]:
    return probe(enter, protocol, host, port, count)


# --- between services


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
@pytest.mark.parametrize("host", HOSTS)
def test_a_virtual_address_reaches_every_task_with_the_callers_address(
    cluster: Cluster, host: int, protocol: str
) -> None:
    answers = ask(cluster.inside(f"c{host}"), protocol, VIP, 7000)
    assert servers(answers) == SERVERS
    assert clients(answers) == {ipv6_of(SUBNET, f"10.0.9.2{host}")}


def test_a_task_can_pick_itself(cluster: Cluster) -> None:
    answers = ask(cluster.inside("t1"), "tcp", VIP, 7000)
    assert servers(answers) == SERVERS
    assert clients(answers) == {ipv6_of(SUBNET, a) for a in ("10.0.9.11", "10.0.9.1")}


def test_a_service_without_tasks_refuses_at_once(cluster: Cluster) -> None:
    (answer,) = ask(cluster.inside("c1"), "tcp", IDLE, 7000, 1)
    assert answer["error"] == "ConnectionRefusedError"


def test_large_datagrams_pass(cluster: Cluster) -> None:
    (answer,) = ask(cluster.inside("c1"), "big", ipv6_of(SUBNET, "10.0.9.12"), 7000, 1400)
    assert answer["name"] == "web.t2"


def test_names_lead_to_both_kinds_of_addresses(cluster: Cluster) -> None:
    assert set(cluster.hosts[1].resolve("client.c1", "web")) == {"10.0.9.200", VIP}
    assert set(cluster.hosts[1].resolve("client.c1", "tasks.web")) == {
        own for n in HOSTS for own in (f"10.0.9.1{n}", ipv6_of(SUBNET, f"10.0.9.1{n}"))
    }
    inside, server = cluster.inside("c1"), cluster.underlay.gateway(1)
    (found,) = probe(inside, "dns", server, "idle", AAAA)
    assert found["answers"] == [IDLE]
    (pointer,) = probe(inside, "dns", server, ipaddress.IPv6Address(VIP).reverse_pointer, PTR)
    assert pointer["answers"] == ["web.app"]


def test_a_network_without_it_is_as_before(cluster: Cluster) -> None:
    (found,) = probe(cluster.inside("o1"), "dns", cluster.underlay.gateway(1), "other.o1", AAAA)
    assert (found["code"], found["answers"]) == (0, [])


# --- several subnets


def both(address: str) -> tuple[str, str]:
    """An address on network wide, and the IPv6 address that belongs to it."""
    return address, ipv6_of(f"2001:db8:{address.split('.')[2]}::/64", address)


@pytest.mark.parametrize("number", range(len(WIDE)))
def test_tasks_in_different_subnets_reach_each_other(cluster: Cluster, number: int) -> None:
    inside, own = cluster.inside(f"w{number}"), both(WIDE[number][1])
    for other, (_, address) in enumerate(WIDE):
        for one, known in zip(own, both(address), strict=True):
            (answer,) = ask(inside, "tcp", known, 7000, 1)
            assert (answer.get("name"), answer.get("client")) == (f"far.w{other}", one), known


@pytest.mark.parametrize("number", range(len(WIDE)))
def test_a_virtual_address_leads_to_all_subnets(cluster: Cluster, number: int) -> None:
    """Also a task that picks itself, which then sees the first subnet's gateway."""
    gateway = both("10.0.11.1")
    for i, vip in enumerate(both(WIDE_VIP)):
        answers = ask(cluster.inside(f"w{number}"), "tcp", vip, 7000, 8)
        assert servers(answers) == {f"far.w{other}" for other in range(len(WIDE))}
        itself = [answer for answer in answers if answer["name"] == f"far.w{number}"]
        assert clients(itself) == {gateway[i]}
        assert clients(answers) == {gateway[i], both(WIDE[number][1])[i]}


def test_large_datagrams_pass_between_subnets(cluster: Cluster) -> None:
    for known in (*both("10.0.12.2"), *both("10.0.12.3"), WIDE_VIP):
        (answer,) = ask(cluster.inside("w0"), "big", known, 7000, 4000)
        assert "error" not in answer, (known, answer)


# --- published ports


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
@pytest.mark.parametrize("host", HOSTS)
def test_every_host_serves_a_published_port_with_the_clients_own_address(
    cluster: Cluster, host: int, protocol: str
) -> None:
    answers = ask(cluster.client.enter, protocol, host_address(host), PORT)
    assert servers(answers) == SERVERS
    assert clients(answers) == {CLIENT}


@pytest.mark.parametrize("address", ["::1", "its own", "another host's"])
def test_a_host_reaches_published_ports(cluster: Cluster, address: str) -> None:
    known = {"::1": "::1", "its own": host_address(2), "another host's": host_address(3)}[address]
    answers = ask(cluster.hosts[2].space.enter, "tcp", known, PORT)
    assert servers(answers) == SERVERS
    assert clients(answers) <= {
        ipv6_of(NODE_SUBNET, cluster.underlay.host_address(2)),
        host_address(2),
    }


def test_a_task_reaches_published_ports(cluster: Cluster) -> None:
    for host in HOSTS:
        assert servers(ask(cluster.inside("o1"), "tcp", host_address(host), PORT)) == SERVERS


def test_a_port_without_tasks_or_for_chosen_addresses_refuses_at_once(cluster: Cluster) -> None:
    for port in (IDLE_PORT, BOUND_PORT):
        (answer,) = ask(cluster.client.enter, "tcp", host_address(1), port, 1)
        assert answer["error"] == "ConnectionRefusedError", port
    assert servers(ask(cluster.client.enter, "tcp", "10.92.0.1", BOUND_PORT)) == SERVERS


def test_a_users_own_rule_closes_a_published_port(cluster: Cluster) -> None:
    host = cluster.hosts[1]
    rule = ("FORWARD", "-p", "tcp", "-m", "conntrack", "--ctorigdstport", str(PORT), "--ctdir", "ORIGINAL", "-j", "DROP")  # fmt: skip
    host.space.run("ip6tables", "-P", "FORWARD", "DROP")
    try:
        host.space.run("ip6tables", "-I", *rule)
        host.call("recheck")
        cluster.apply(1)
        (answer,) = ask([*cluster.client.enter, *HASTY], "tcp", host_address(1), PORT, 1)
        assert answer["error"] == "TimeoutError"
        host.space.run("ip6tables", "-D", *rule)
        assert servers(ask(cluster.client.enter, "tcp", host_address(1), PORT)) == SERVERS
    finally:
        host.space.run("ip6tables", "-P", "FORWARD", "ACCEPT")


# --- the way out, and what is closed


def test_tasks_reach_the_outside_as_their_host(cluster: Cluster) -> None:
    listener = Listener(cluster.client.enter, "listen", CLIENT, 7777)
    try:
        ask([*cluster.inside("o1"), *HASTY], "udp", CLIENT, 7777, 1)
        assert listener.next() == host_address(1)
    finally:
        listener.close()


def test_nobody_outside_walks_into_the_node_network(cluster: Cluster) -> None:
    inside = ipv6_of(NODE_SUBNET, cluster.tasks["t1"].node_address)
    cluster.router.run("ip", "route", "add", NODE_SUBNET, "via", host_address(1))
    (answer,) = ask([*cluster.client.enter, *HASTY], "tcp", inside, 7000, 1)
    assert answer["error"] == "TimeoutError"


def test_tasks_without_a_common_network_are_strangers(cluster: Cluster) -> None:
    for task in ("t1", "t2"):
        address = ipv6_of(NODE_SUBNET, cluster.tasks[task].node_address)
        (answer,) = ask([*cluster.inside("o1"), *HASTY], "tcp", address, 7000, 1)
        assert "error" in answer


def test_a_host_forwards_for_the_swarm_alone(cluster: Cluster) -> None:
    """It did not forward IPv6 before, so strangers must not find a router in it now."""
    conf = "/proc/sys/net/ipv6/conf"
    host = cluster.hosts[1].space
    assert host.run("cat", f"{conf}/all/forwarding").strip() == "2"
    assert host.run("cat", f"{conf}/eth0/accept_ra").strip() == "2"
    cluster.router.run("ip", "route", "add", "2001:db8:77::/64", "via", host_address(1))
    host.run("ip", "route", "add", "2001:db8:77::/64", "via", host_address(2))
    host2 = cluster.hosts[2].space
    host2.run("ip", "addr", "add", "2001:db8:77::1/64", "dev", "lo", "nodad")
    try:
        (answer,) = ask([*cluster.client.enter, *HASTY], "tcp", "2001:db8:77::1", PORT, 1)
        assert answer["error"] == "TimeoutError"
        host.run("sysctl", "-qw", "net.ipv6.conf.all.forwarding=1")  # somebody wants a router
        cluster.hosts[1].call("recheck")
        cluster.apply(1)
        assert servers(ask(cluster.client.enter, "tcp", "2001:db8:77::1", PORT)) == SERVERS
    finally:
        host2.run("ip", "addr", "del", "2001:db8:77::1/64", "dev", "lo")


def test_machines_on_a_bridge_of_the_host_go_on_reaching_each_other(cluster: Cluster) -> None:
    """The kernel shows frames between them to the rules for forwarded packets, too."""
    host, machines = cluster.hosts[1].space, [Space(f"machine{n}") for n in (1, 2)]
    try:
        host.run("ip", "link", "add", "vms", "type", "bridge")
        host.run("ip", "link", "set", "vms", "up")
        for n, machine in enumerate(machines, 1):
            link = ("link", "add", f"tap{n}", "type", "veth", "peer", "name", "eth0")
            host.run("ip", *link, "netns", str(machine.holder.pid))
            host.run("ip", "link", "set", f"tap{n}", "master", "vms", "up")
            machine.run("ip", "addr", "add", f"2001:db8:55::{n}/64", "dev", "eth0", "nodad")
            machine.run("ip", "link", "set", "eth0", "up")
        (answer,) = ask(machines[0].enter, "tcp", "2001:db8:55::2", 99, 1)
        assert answer["error"] == "ConnectionRefusedError"
    finally:
        host.run("ip", "link", "del", "vms")
        for machine in machines:
            machine.close()


def test_what_others_remove_comes_back(cluster: Cluster) -> None:
    host = cluster.hosts[1]
    table = ("nft", "delete", "table", "ip6", "swarm")
    host.space.run(*table)
    host.space.run("ip", "-6", "addr", "flush", "dev", "swarm0")
    host.space.run("ip", "-6", "neigh", "flush", "dev", "swarm0")  # earlier traffic must not help
    run(*host.in_netns("ov-app"), *table)

    def answers(enter: list[str], address: str, port: int) -> bool:
        return {answer.get("name") for answer in ask(enter, "tcp", address, port)} == SERVERS

    until(partial(answers, cluster.client.enter, host_address(1), PORT), "published ports")
    until(partial(answers, cluster.inside("c1"), VIP, 7000), "the virtual address")


def test_nothing_is_left_of_it(cluster: Cluster, request) -> None:
    host = cluster.hosts[3]
    tasks = {key: task for key, task in cluster.tasks.items() if task.host == 3}

    def rejoin():
        cluster.tasks.update(tasks)
        host.kill_daemon()
        host.start_daemon()
        cluster.apply()
        for task in tasks.values():
            cluster.start(task)

    request.addfinalizer(rejoin)
    for task in tasks.values():
        cluster.remove(task)
    host.call("leave")
    assert host.space.run("cat", "/proc/sys/net/ipv6/conf/all/forwarding").strip() == "0"
    assert "swarm" not in host.space.run("nft", "list", "tables")


def test_a_host_that_has_it_switched_off(tmp_path: Path) -> None:
    """Everything else works, and what tries localhost by IPv6 first is refused at once, as before."""
    with lab(tmp_path, (1,), engines=False) as one:
        host = one.hosts[1]
        off = [f"net.ipv6.conf.{links}.disable_ipv6=1" for links in ("all", "default")]
        host.space.run("sysctl", "-qw", *off)
        host.start_netd()
        host.start_daemon()
        one.overlay("app", 4096, "10.0.9.0/24", subnet6=SUBNET)
        one.ports.append(("web", "tcp", PORT, 7000, "ingress"))
        one.apply()
        for address in ("::1", "127.0.0.1"):
            (answer,) = ask(host.space.enter, "tcp", address, PORT, 1)
            assert answer["error"] in ("OSError", "ConnectionRefusedError"), answer
