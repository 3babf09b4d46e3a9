"""A swarm whose hosts have firewalls of their own: published ports, overlays and the way out work on each, and go on working when it is reloaded."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from swarm_agent.core.network.model.contract import VirtualIP
from tests.cluster.network.firewalls import ClosingReject, Firewall, Firewalld, Legacy, Nftables, Ufw
from tests.cluster.network.lab import CLIENT, Cluster, Host, Listener, lab, probe, until

pytestmark = pytest.mark.engine

FIREWALLS: dict[int, Firewall] = {1: Ufw(), 2: Nftables(), 3: Firewalld(), 4: ClosingReject(), 5: Legacy()}
VIP, PORT = "10.0.9.200", 8080
CLIENT6 = "2001:db8:93::64"
SERVERS = {f"web.t{n}" for n in FIREWALLS}
HASTY = ["env", "PROBE_TIMEOUT=0.7"]
ONE_WAY = ["env", "PROBE_TIMEOUT=0.1"]  # nobody answers
WITHIN = 30.0  # seconds
on_each_host = pytest.mark.parametrize(
    "n", FIREWALLS, ids=[type(wall).__name__ for wall in FIREWALLS.values()]
)


def host_address(n: int) -> str:
    return f"2001:db8:92::{n}"


def prepare(host: Host) -> None:
    host.space.run("ip", "addr", "add", f"{host_address(host.number)}/64", "dev", "eth0", "nodad")
    host.space.run("ip", "route", "add", "default", "via", "2001:db8:92::fe")
    FIREWALLS[host.number].begin(host)


@contextlib.contextmanager
def start_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Service web with a task on each host."""
    with lab(tmp_path_factory.mktemp("walls"), tuple(FIREWALLS), prepare=prepare) as made:
        made.router.run("sysctl", "-qw", "net.ipv6.conf.all.forwarding=1")
        made.router.run("ip", "addr", "add", "2001:db8:92::fe/64", "dev", "lan", "nodad")
        made.router.run("ip", "addr", "add", "2001:db8:93::1/64", "dev", "toclient", "nodad")
        made.client.run("ip", "addr", "add", f"{CLIENT6}/64", "dev", "eth0", "nodad")
        made.client.run("ip", "route", "add", "default", "via", "2001:db8:93::1")
        for n, firewall in FIREWALLS.items():
            firewall.complete(made.hosts[n])
        made.overlay("app", 4096, "10.0.9.0/24")
        made.vips.append(VirtualIP("app", "web", "web", VIP))
        made.ports.append(("web", "tcp", PORT, 7000, "ingress"))
        for n in FIREWALLS:
            made.task(f"t{n}", n, "web", 10 + n, app=f"10.0.9.1{n}")
        made.apply()
        for task in made.tasks.values():
            made.start(task)
        yield made


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with start_cluster(tmp_path_factory) as made:
        for n, firewall in FIREWALLS.items():
            firewall.open_ports(made.hosts[n])
        for n in FIREWALLS:
            hasty = [*made.inside(f"t{n}"), *HASTY]
            until(lambda hasty=hasty: servers(hasty, VIP, 7000) == SERVERS, "open tunnels", WITHIN)
        yield made


def servers(enter: list[str], address: str, port: int = PORT) -> set[Any]:
    answers = probe(enter, "tcp", address, port, len(FIREWALLS))
    return {answer.get("name", answer.get("error")) for answer in answers}


@on_each_host
def test_an_overlay_reaches_every_host(cluster: Cluster, n: int) -> None:
    assert servers(cluster.inside(f"t{n}"), VIP, 7000) == SERVERS


@on_each_host
@pytest.mark.parametrize("address", ["10.92.0.{}", "2001:db8:92::{}"], ids=["IPv4", "IPv6"])
def test_published_ports_are_open(cluster: Cluster, n: int, address: str) -> None:
    hasty = [*cluster.client.enter, *HASTY]
    until(
        lambda: servers(hasty, address.format(n)) == SERVERS, "all tasks, after the port was opened", WITHIN
    )


@on_each_host
@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test_a_host_reaches_published_ports_itself(cluster: Cluster, n: int, address: str) -> None:
    assert servers(cluster.hosts[n].space.enter, address) == SERVERS


def gets_out(cluster: Cluster, n: int) -> bool:
    for client, host in ((CLIENT, f"10.92.0.{n}"), (CLIENT6, host_address(n))):
        listener = Listener(cluster.client.enter, "listen", client, 7777)
        try:
            probe([*cluster.inside(f"t{n}"), *ONE_WAY], "udp", client, 7777, 1)
            probe([*cluster.client.enter, *ONE_WAY], "udp", client, 7777, 1)
            if listener.next() != host:  # else the client's own is the first to come
                return False
        finally:
            listener.close()
    return True


@on_each_host
def test_tasks_get_out(cluster: Cluster, n: int) -> None:
    assert gets_out(cluster, n)


@on_each_host
def test_a_reload_closes_nothing_for_long(cluster: Cluster, n: int) -> None:
    FIREWALLS[n].reload(cluster.hosts[n])

    def works() -> bool:
        hasty = [*cluster.client.enter, *HASTY]
        found = [servers(hasty, at) for at in (f"10.92.0.{n}", host_address(n))]
        return found == [SERVERS, SERVERS] and gets_out(cluster, n)

    until(works, "all as before", WITHIN)


def test_a_users_own_rule_takes_precedence(cluster: Cluster) -> None:
    host = cluster.hosts[2]
    rule = (
        f"meta l4proto tcp ct original proto-dst {PORT} ct direction original ip saddr != 192.0.2.0/24 drop"
    )
    host.space.run("nft", f"insert rule inet filter forward {rule}")
    host.call("recheck")
    cluster.apply(2)
    assert servers([*cluster.client.enter, *HASTY], "10.92.0.2") == {"TimeoutError"}
    FIREWALLS[2].reload(host)
    hasty = [*cluster.client.enter, *HASTY]
    until(lambda: servers(hasty, "10.92.0.2") == SERVERS, "all as before", WITHIN)


def test_a_firewall_that_cannot_be_opened_is_told(cluster: Cluster) -> None:
    """A program may own a table, so that nobody else can change it."""
    host = cluster.hosts[1]
    table = (
        "table inet owned { flags owner; chain out { type filter hook forward priority 0; policy drop; }; }"
    )
    owner = host.spawn("nft", "-i", log="owner.log", stdin=subprocess.PIPE)
    try:
        assert owner.stdin is not None
        owner.stdin.write(f"{table}\n")
        owner.stdin.flush()
        until(lambda: "inet owned out" in str(host.call("examine")), "word of it", WITHIN)
    finally:
        owner.kill()
        owner.communicate()
    host.call("recheck", False)  # as every minute: the kernel does not report this end of a table
    cluster.apply(1)
    assert "inet owned out" not in str(host.call("examine"))


def test_tunnels_need_an_open_port_and_leaving_leaves_nothing(tmp_path_factory):
    """Only the user may open the port."""
    with start_cluster(tmp_path_factory) as cluster:
        for n, firewall in FIREWALLS.items():
            other = next(other for other in FIREWALLS if other != n)
            (answer,) = probe([*cluster.inside(f"t{other}"), *HASTY], "tcp", f"10.0.9.1{n}", 7000, 1)
            assert "error" in answer, firewall
            firewall.open_ports(cluster.hosts[n])
        for n, firewall in FIREWALLS.items():
            host = cluster.hosts[n]
            cluster.remove(cluster.tasks[f"t{n}"])
            assert "swarm" in firewall.traces(host), firewall
            host.call("leave")
            assert "swarm" not in firewall.traces(host), firewall
