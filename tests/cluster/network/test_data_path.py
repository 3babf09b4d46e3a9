"""Packets through three hosts with real engines: who reaches whom, and as whom."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from typing import Any

import pytest

from swarm_agent.core.network.model.contract import VirtualIP
from swarm_agent.core.objects.underlay import Underlay
from tests.cluster.network.lab import CLIENT, Cluster, Held, Listener, Refused, probe, probe_command, run

pytestmark = pytest.mark.engine

VIP, IDLE, DB = "10.0.9.200", "10.0.9.201", "10.0.10.200"
STEADY, ONLY = "10.0.9.202", "10.0.9.203"
PORT, IDLE_PORT, LOCAL_PORT, SHUT_PORT, STEADY_PORT, BOUND_PORT, NEAR_PORT, ONLY_PORT = range(8080, 8088)
HOSTS = (1, 2, 3)
HASTY = ["env", "PROBE_TIMEOUT=0.7"]  # for answers that must not come
SERVERS = {f"web.t{n}" for n in HOSTS}


@pytest.fixture(scope="module")
def cluster(three: Cluster) -> Cluster:
    """Service web (t1..t3) and clients (c1..c3) on network app, db (d1, d2) on back, one of each a host. The underlay is not the default one, which
    the other modules use."""
    three.underlay = Underlay(node_network="172.20.0.0/16", vxlan_port=8472)
    three.overlay("app", 4096, "10.0.9.0/24")
    three.overlay("back", 4097, "10.0.10.0/24")
    three.overlay("inner", 4098, "10.0.11.0/24", internal=True)
    three.vips += [
        VirtualIP("app", "web", "web", VIP, ("www",)),
        VirtualIP("app", "idle", "idle", IDLE),
        VirtualIP("app", "web", "steady", STEADY, by_source=True),
        VirtualIP("app", "only", "only", ONLY),
        VirtualIP("back", "db", "db", DB),
    ]
    three.ports += [
        ("web", "tcp", PORT, 7000, "ingress"),
        ("web", "udp", PORT, 7000, "ingress"),
        ("idle", "tcp", IDLE_PORT, 7000, "ingress"),
        ("idle", "udp", IDLE_PORT, 7000, "ingress"),
        ("web", "tcp", LOCAL_PORT, 7000, "host"),
        ("shut", "tcp", SHUT_PORT, 7000, "ingress"),
        ("web", "tcp", STEADY_PORT, 7000, "ingress"),
        ("web", "tcp", BOUND_PORT, 7000, "ingress"),
        ("web", "tcp", NEAR_PORT, 7000, "ingress"),
        ("only", "sctp", ONLY_PORT, 7000, "ingress"),
    ]
    three.options = {
        STEADY_PORT: {"by_source": True},
        BOUND_PORT: {"addresses": ("10.92.0.2/32", "127.0.0.0/8")},
        NEAR_PORT: {"tasks": "prefer-local"},
    }
    three.apply()
    for n in HOSTS:
        three.task(f"t{n}", n, "web", 10 + n, app=f"10.0.9.1{n}")
        three.task(f"c{n}", n, "client", 20 + n, app=f"10.0.9.2{n}")
    for n in (1, 2):
        three.task(f"d{n}", n, "db", 30 + n, back=f"10.0.10.1{n}")
    for n in (1, 2):
        three.task(f"i{n}", n, "shut", 40 + n, inner=f"10.0.11.1{n}")
    three.task("s1", 1, "only", 50, app="10.0.9.51")
    three.task("b3", 3, "both", 43, inner="10.0.11.13", app="10.0.9.33")
    three.apply()
    for task in three.tasks.values():
        three.start(task)
    return three


def servers(answers: list[dict[str, Any]]) -> set[str]:
    assert not [answer for answer in answers if "error" in answer], answers
    return {answer["name"] for answer in answers}


def clients(answers: list[dict[str, Any]]) -> set[str]:
    return {answer["client"] for answer in answers}


# --- between services


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
@pytest.mark.parametrize("host", HOSTS)
def test_a_virtual_address_reaches_every_task_with_the_callers_address(
    cluster: Cluster, host: int, protocol: str
) -> None:
    answers = probe(cluster.inside(f"c{host}"), protocol, VIP, 7000, 9)
    assert Counter(answer["name"] for answer in answers) == dict.fromkeys(SERVERS, 3), answers
    assert clients(answers) == {f"10.0.9.2{host}"}
    assert not any(answer.get("error") or answer.get("retransmits") for answer in answers), answers


@pytest.mark.parametrize("host", HOSTS)
def test_a_task_can_pick_itself(cluster: Cluster, host: int) -> None:
    answers = probe(cluster.inside(f"t{host}"), "tcp", VIP, 7000, 9)
    assert servers(answers) == SERVERS
    own = [answer for answer in answers if answer["name"] == f"web.t{host}"]
    assert clients(own) == {"10.0.9.1"}, "only the self-pick shows the gateway"
    assert not any(answer.get("error") or answer.get("retransmits") for answer in answers), answers


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_a_service_without_tasks_refuses_at_once(cluster: Cluster, protocol: str) -> None:
    (answer,) = probe(cluster.inside("c1"), protocol, IDLE, 7000, 1)
    assert answer["error"] == "ConnectionRefusedError"


@pytest.mark.parametrize("size", [1400, 1500, 4000, 20000])
def test_large_datagrams_pass(cluster: Cluster, size: int) -> None:
    """Fragments too: between hosts, through the virtual address and through a published port."""
    for address in ("10.0.9.12", "10.0.9.13", *[VIP] * 3):
        (answer,) = probe(cluster.inside("c1"), "big", address, 7000, size)
        assert answer.get("client") == "10.0.9.21", (address, answer)
    for _ in range(3):
        (answer,) = probe(cluster.client.enter, "big", "10.92.0.1", PORT, size)
        assert answer.get("client") == CLIENT, answer


# --- names


@pytest.mark.parametrize(
    ("name", "found"),
    [
        ("web", {VIP}),
        ("www", {VIP}),
        ("web.app", {VIP}),
        ("tasks.web", {"10.0.9.11", "10.0.9.12", "10.0.9.13"}),
        ("web.t1", {"10.0.9.11"}),
        ("web.t2", {"10.0.9.12"}),
        ("idle", {IDLE}),
    ],
)
@pytest.mark.parametrize("host", [1, 2])
def test_a_program_in_a_container_finds_names(
    cluster: Cluster, host: int, name: str, found: set[str]
) -> None:
    client = cluster.tasks[f"c{host}"]
    assert set(cluster.hosts[host].resolve(client.name, name)) == found


def test_names_of_a_network_are_seen_by_its_tasks_only(cluster: Cluster) -> None:
    (inside,) = probe(cluster.inside("d2"), "dns", cluster.underlay.gateway(2), "db", 1)
    (outside,) = probe(cluster.inside("c2"), "dns", cluster.underlay.gateway(2), "db", 1)
    (other,) = probe(cluster.inside("d2"), "dns", cluster.underlay.gateway(2), "web", 1)
    assert inside["answers"] == [DB]
    assert outside["answers"] == other["answers"] == []
    assert 0 not in {outside["code"], other["code"]}


def test_names_over_tcp_pointers_and_no_ipv6(cluster: Cluster) -> None:
    server, inside = cluster.underlay.gateway(3), cluster.inside("c3")
    assert probe(inside, "dns", server, "web", 1, "tcp")[0]["answers"] == [VIP]
    assert probe(inside, "dns", server, "12.9.0.10.in-addr.arpa", 12)[0]["answers"] == ["web.t2.app"]
    assert probe(inside, "dns", server, "web", 28)[0] == {"code": 0, "truncated": False, "answers": []}


def test_other_names_are_asked_of_the_hosts_own_servers(cluster: Cluster) -> None:
    upstream = Listener(cluster.client.enter, "upstream", CLIENT)
    try:
        client = cluster.tasks["c2"]
        assert cluster.hosts[2].resolve(client.name, "example.org") == ["192.0.2.7"]
    finally:
        upstream.close()


# --- published ports


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
@pytest.mark.parametrize("host", HOSTS)
def test_every_host_serves_a_published_port_with_the_clients_own_address(
    cluster: Cluster, host: int, protocol: str
) -> None:
    # a source port the client used a moment ago may come again, and its flow would stay where it was
    enter = cluster.hosts[host].space.enter
    subprocess.run(
        [*enter, "conntrack", "-D", "-s", CLIENT], capture_output=True, check=False
    )  # 1: there were none
    answers = probe(cluster.client.enter, protocol, f"10.92.0.{host}", PORT, 9)
    assert Counter(answer["name"] for answer in answers) == dict.fromkeys(SERVERS, 3), answers
    assert clients(answers) == {CLIENT}
    assert not any(answer.get("error") or answer.get("retransmits") for answer in answers), answers


def test_sctp_passes_in_both_directions(cluster: Cluster) -> None:
    """Packets by hand: the beginning of an association and its answer."""
    task = Listener(cluster.inside("s1"), "associate", "s1", 7000)
    try:
        for host in HOSTS:
            address = f"10.92.0.{host}"
            (answer,) = probe(cluster.client.enter, "sctp", address, ONLY_PORT, 1)
            assert (answer.get("server"), answer.get("port")) == (address, ONLY_PORT), answer
            assert task.next() == CLIENT
        (answer,) = probe(cluster.inside("c2"), "sctp", ONLY, 7000, 1)
        assert answer.get("server") == ONLY, answer
        assert task.next() == "10.0.9.22"
    finally:
        task.close()


@pytest.mark.parametrize("host", HOSTS)
def test_a_host_reaches_published_ports(cluster: Cluster, host: int) -> None:
    enter, other = cluster.hosts[host].space.enter, host % 3 + 1
    for address, seen in (
        ("127.0.0.1", cluster.underlay.host_address(host)),
        (f"10.92.0.{host}", f"10.92.0.{host}"),
        (f"10.92.0.{other}", f"10.92.0.{host}"),
    ):
        for protocol in ("tcp", "udp"):
            answers = probe(enter, protocol, address, PORT, 6)
            assert servers(answers) == SERVERS
            assert clients(answers) == {seen}, f"{protocol} to {address}"


@pytest.mark.parametrize("host", HOSTS)
def test_a_task_reaches_published_ports(cluster: Cluster, host: int) -> None:
    inside, other = cluster.inside(f"t{host}"), host % 3 + 1
    own = probe(inside, "tcp", f"10.92.0.{host}", PORT, 6)
    through_other = probe(inside, "tcp", f"10.92.0.{other}", PORT, 6)
    assert servers(own) == servers(through_other) == SERVERS
    assert clients(own) == {cluster.underlay.host_address(host)}
    assert clients(through_other) == {f"10.92.0.{host}"}, "leaves as its host, as any egress"


def test_a_host_port_serves_local_tasks_only(cluster: Cluster) -> None:
    for host in HOSTS:
        assert servers(probe(cluster.client.enter, "tcp", f"10.92.0.{host}", LOCAL_PORT, 3)) == {
            f"web.t{host}"
        }


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_a_port_without_tasks_refuses_at_once(cluster: Cluster, protocol: str) -> None:
    (answer,) = probe(cluster.client.enter, protocol, "10.92.0.1", IDLE_PORT, 1)
    assert answer["error"] == "ConnectionRefusedError"


def test_a_client_keeps_its_task_through_every_host(cluster: Cluster) -> None:
    through = [probe(cluster.client.enter, "tcp", f"10.92.0.{host}", STEADY_PORT, 6) for host in HOSTS]
    assert len({answer["name"] for answers in through for answer in answers}) == 1, through
    inside = probe(cluster.inside("c1"), "tcp", STEADY, 7000, 6)
    assert len(servers(inside)) == 1
    assert clients(inside) == {cluster.tasks["c1"].addresses["app"]}


def test_a_port_is_served_at_the_chosen_addresses_alone(cluster: Cluster) -> None:
    assert servers(probe(cluster.client.enter, "tcp", "10.92.0.2", BOUND_PORT, 6)) == SERVERS
    (elsewhere,) = probe(cluster.client.enter, "tcp", "10.92.0.1", BOUND_PORT, 1)
    assert elsewhere["error"] == "ConnectionRefusedError"
    for host in (1, 2):
        assert servers(probe(cluster.hosts[host].space.enter, "tcp", "127.0.0.1", BOUND_PORT, 6)) == SERVERS


@pytest.mark.parametrize("host", HOSTS)
def test_connections_stay_on_the_host_where_that_is_preferred(cluster: Cluster, host: int) -> None:
    assert servers(probe(cluster.client.enter, "tcp", f"10.92.0.{host}", NEAR_PORT, 4)) == {f"web.t{host}"}


def test_the_users_firewall_filters_published_ports(cluster: Cluster) -> None:
    """Hosts may have such rules from before the label ``publish.allow``."""
    host = cluster.hosts[1].space
    match = ["-p", "tcp", "-m", "conntrack", "--ctorigdstport", str(PORT), "--ctdir", "ORIGINAL"]
    rule = ["DOCKER-USER", *match, "!", "-s", "192.0.2.0/24", "-j", "DROP"]
    host.run("iptables", "-I", *rule)
    try:
        (kept_out,) = probe([*cluster.client.enter, *HASTY], "tcp", "10.92.0.1", PORT, 1)
        assert kept_out["error"] == "TimeoutError"
        assert servers(probe(cluster.client.enter, "tcp", "10.92.0.1", STEADY_PORT, 1)) < SERVERS
        assert servers(probe(cluster.client.enter, "tcp", "10.92.0.2", PORT, 3)) == SERVERS
    finally:
        host.run("iptables", "-D", *rule)


def test_a_client_may_use_its_port_again_towards_another_host(cluster: Cluster) -> None:
    """The stale mark of the first host must not lead the second host's answers astray."""
    answers = [
        answer
        for turn in range(12)
        for answer in probe(cluster.client.enter, "tcp", f"10.92.0.{turn % 3 + 1}", PORT, 1, 40000)
    ]
    assert servers(answers) == SERVERS
    assert not any(answer.get("error") or answer.get("retransmits") for answer in answers), answers


def test_a_client_may_use_one_port_for_connections_to_two_hosts(cluster: Cluster) -> None:
    """Both reach the same task, which sees the client's own address and must be able to tell them apart."""
    through_1 = Held(cluster.client.enter, "10.92.0.1", STEADY_PORT, 1, 41000)
    through_2 = Held(cluster.client.enter, "10.92.0.2", STEADY_PORT, 1, 41000)
    try:
        (one,), (other,) = through_1.first, through_2.first
        assert (one["name"], one["client"]) == (other["name"], other["client"])
        assert one["port"] != other["port"]
        for held in (through_1, through_2):
            assert "error" not in held.again()[0]
    finally:
        through_1.close()
        through_2.close()


def test_tasks_reach_the_outside_as_their_host(cluster: Cluster) -> None:
    listener = Listener(cluster.client.enter, "listen", CLIENT, 7777)
    try:
        probe([*cluster.inside("c2"), *HASTY], "udp", CLIENT, 7777, 1)
        assert listener.next() == "10.92.0.2"
    finally:
        listener.close()


# --- doors that must stay shut


def test_tasks_of_different_networks_are_strangers(cluster: Cluster) -> None:
    for source, target in (("d1", "t1"), ("d1", "t2"), ("d2", "t1")):
        (answer,) = probe(
            [*cluster.inside(source), *HASTY], "tcp", cluster.tasks[target].node_address, 7000, 1
        )
        assert "error" in answer, f"{source} reached {target} over the node network"
        (answer,) = probe([*cluster.inside(source), *HASTY], "tcp", VIP, 7000, 1)
        assert "error" in answer


def test_an_internal_network_has_no_way_out(cluster: Cluster) -> None:
    """Its tasks reach each other, and answer clients of their published port; one that is on another network, too, may leave by that."""
    listener = Listener(cluster.client.enter, "listen", CLIENT, 7777)
    try:
        for target in (CLIENT, "10.92.0.1", "10.92.0.2"):
            (answer,) = probe(cluster.inside("i1"), "tcp", target, PORT, 1)
            assert "error" in answer, f"i1 reached {target}"
            assert answer["error"] != "TimeoutError", "it is rejected, not dropped"
        probe([*cluster.inside("i1"), *HASTY], "udp", CLIENT, 7777, 1)
        probe([*cluster.inside("b3"), *HASTY], "udp", CLIENT, 7777, 1)
        assert listener.next() == "10.92.0.3", "the second left, the first did not"
    finally:
        listener.close()
    (answer,) = probe(cluster.inside("i1"), "tcp", "10.0.11.12", 7000, 1)
    assert answer["name"] == "shut.i2"
    answers = probe(cluster.client.enter, "tcp", "10.92.0.3", SHUT_PORT, 2)
    assert (servers(answers), clients(answers)) == ({"shut.i1", "shut.i2"}, {CLIENT})


def test_an_internal_network_has_no_way_out_by_its_own_addresses(cluster: Cluster) -> None:
    """A program may send from any address of its container, also from one that its default route is not meant for."""
    send = "import socket, sys; s = socket.socket(type=socket.SOCK_DGRAM); s.bind((sys.argv[1], 0)); s.sendto(b'x', (sys.argv[2], 7777))"
    listener = Listener(cluster.client.enter, "listen", CLIENT, 7777)
    try:
        run(*cluster.inside("i2"), sys.executable, "-c", send, "10.0.11.12", CLIENT)
        probe([*cluster.inside("c1"), *HASTY], "udp", CLIENT, 7777, 1)
        assert listener.next() == "10.92.0.1", "the first that came"
    finally:
        listener.close()


def test_names_of_the_world_are_unknown_on_internal_networks(cluster: Cluster) -> None:
    """A query could carry data out."""
    (known,) = probe(cluster.inside("i1"), "dns", cluster.underlay.gateway(1), "shut.i2", 1)
    assert known["answers"] == ["10.0.11.12"]
    (other,) = probe(cluster.inside("i1"), "dns", cluster.underlay.gateway(1), "example.org", 1)
    assert (other["answers"], other["code"]) == ([], 3)


def test_nobody_outside_walks_into_the_node_network(cluster: Cluster) -> None:
    """Even where the routes of the outside lead to a host: only published ports are doors."""
    cluster.router.run("ip", "route", "add", cluster.underlay.node_network, "via", "10.92.0.1")
    try:
        (answer,) = probe([*cluster.client.enter, *HASTY], "tcp", cluster.tasks["t1"].node_address, 7000, 1)
        assert "error" in answer
        cluster.hosts[1].call("watch", False)
        cluster.hosts[1].space.run("nft", "insert", "rule", "ip", "swarm", "forward", "accept")
        (answer,) = probe(cluster.client.enter, "tcp", cluster.tasks["t1"].node_address, 7000, 1)
        assert answer["client"] == CLIENT, "without our rule the way is open: the test means something"
    finally:
        cluster.router.run("ip", "route", "del", cluster.underlay.node_network)
        cluster.hosts[1].call("watch", True)


def test_tunnels_from_others_than_peers_are_dropped(cluster: Cluster) -> None:
    listener = Listener(cluster.inside("c1"), "listen", "0.0.0.0", 7777)
    tunnelled = [
        "env",
        f"PROBE_VXLAN_PORT={cluster.underlay.vxlan_port}",
        *probe_command("vxlan", "10.92.0.1", 4096),
    ]
    try:
        cluster.client.run(*tunnelled, "10.0.9.99", "10.0.9.21")
        cluster.hosts[2].call("watch", False)  # a program may not, a host's kernel may
        cluster.hosts[2].space.run("nft", "flush", "chain", "inet", "swarm_guard", "output")
        cluster.hosts[2].space.run(*tunnelled, "10.0.9.98", "10.0.9.21")
        assert listener.next() == "10.0.9.98", "the peer's came, the stranger's did not"
    finally:
        listener.close()
        cluster.hosts[2].call("watch", True)


# --- leaving backends


def test_a_backend_that_leaves_takes_only_its_own_connections(cluster: Cluster) -> None:
    held = Held(cluster.inside("c1"), VIP, 7000, 9)
    outside = Held(cluster.client.enter, "10.92.0.1", PORT, 6)
    try:
        assert servers(held.first) == servers(outside.first) == SERVERS
        leaving = cluster.tasks["t2"]
        leaving.ready = False  # stopping: no new connections, the old ones stay
        cluster.apply()
        assert servers(held.again()) == SERVERS
        assert servers(probe(cluster.inside("c1"), "tcp", VIP, 7000, 6)) == SERVERS - {"web.t2"}
        assert servers(probe(cluster.client.enter, "tcp", "10.92.0.3", PORT, 6)) == SERVERS - {"web.t2"}

        del cluster.tasks["t2"]  # gone
        cluster.apply()
        for connections in (held, outside):
            after = connections.again()
            lost = {
                first["name"] for first, now in zip(connections.first, after, strict=True) if "error" in now
            }
            assert lost == {"web.t2"}, after
            assert "TimeoutError" not in {now.get("error") for now in after}, "a lost connection is reset"
    finally:
        held.close()
        outside.close()
        leaving.ready = True
        cluster.tasks["t2"] = leaving
        cluster.apply()
    assert servers(probe(cluster.inside("c1"), "tcp", VIP, 7000, 6)) == SERVERS


def test_datagrams_move_away_from_a_stopping_backend(cluster: Cluster) -> None:
    def ask() -> str:
        (answer,) = probe(cluster.inside("c3"), "udp", VIP, 7000, 1, 41000)
        return str(answer["name"])

    first = ask()
    assert ask() == first, "a flow sticks"
    task = cluster.tasks[first.removeprefix("web.")]
    task.ready = False
    try:
        cluster.apply()
        assert ask() in SERVERS - {first}
    finally:
        task.ready = True
        cluster.apply()


def test_attaching_to_an_unknown_network_is_refused(cluster: Cluster) -> None:
    with pytest.raises(Refused, match="network nowhere is not on this node yet"):
        cluster.hosts[1].call(
            "attach",
            {
                "task_id": "x",
                "node_address": str(cluster.underlay.subnet(1)[99]),
                "overlays": [("nowhere", "10.9.9.9", [])],
            },
        )
