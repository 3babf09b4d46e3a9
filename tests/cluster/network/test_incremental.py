"""Incremental updates against the real kernel and netd, without an engine."""

import contextlib
import random
import sys

import pytest

from tests.cluster.network.lab import Host, until
from tests.lib.random_views import generate_views
from tests.lib.service_feed import ServiceFeed


@pytest.fixture
def host(tmp_path):
    with contextlib.closing(Host(1, tmp_path / "host")) as host:
        host.space.run("ip", "addr", "add", "10.92.0.1/32", "dev", "lo")
        host.start_netd()
        host.start_daemon()
        yield host


@pytest.mark.parametrize("seed", range(3))
def test_full_reload_finds_no_difference(host, seed):
    for step, view in enumerate(generate_views(random.Random(seed), 100, encrypted=False)):
        host.call("apply", view)
        if step % 10 == 9:
            assert [found for found in host.call("examine") if found["code"] != "NAMES_AWAY"] == []
    assert "through netlink" not in (host.folder / "daemon.log").read_text()


@pytest.mark.parametrize(
    ("damage", "listing", "entry"),
    [
        ("ip -n ov-app addr del 10.50.1.2/32 dev br0", "ip -n ov-app addr", "10.50.1.2/32"),
        ("ip -n ov-app link set br0 down", "ip -n ov-app link show up", "br0:"),
        ("ip -n ov-app link set br0 mtu 1300", "ip -n ov-app link show br0", "mtu 1450"),
        ("ip -n ov-app neigh del 10.50.101.2 dev vx0", "ip -n ov-app neigh", "02:42:0a:32:65:02"),
        ("bridge -n ov-app fdb del 02:42:0a:32:65:02 dev vx0 self", "bridge -n ov-app fdb", "0a:32:65:02"),
    ],
)
def test_damage_after_an_update_is_repaired(host, damage, listing, entry):
    host.call("apply", ServiceFeed(1).receive())
    host.call("examine")
    host.call("apply", ServiceFeed(2).receive())
    host.space.run(*damage.split())
    until(lambda: entry in host.space.run(*listing.split()), "the repair")


def test_first_backend_ends_udp_flows_that_missed_it(host):
    def run(command):
        return host.space.run("bash", "-ec", command)

    feed = ServiceFeed(1)
    feed.put_service(1)
    host.call("apply", feed.receive())
    run(
        "ip link add client type veth peer name port netns ov-app; ip -n ov-app link set port master br0 up;"
        "ip addr add 10.50.200.1/16 dev client; ip link set client up"
    )
    flows = "ip netns exec ov-app conntrack -L -p udp -d 10.50.1.2"
    until(lambda: run(f"echo >/dev/udp/10.50.1.2/53; {flows}"), "a tracked flow")
    feed.put_task(1)
    host.call("apply", feed.receive())
    assert run(flows) == ""


def test_netd_holds_logged_ports(host):
    def is_free():
        script = "import socket; socket.socket().bind(('', 20001)); print('free')"
        return bool(host.space.run(sys.executable, "-Sc", script, check=False))

    for services in (1, 2):
        host.call("apply", ServiceFeed(services).receive())
    assert "20001" in (host.state / "ports.log").read_text()
    until(lambda: not is_free(), "netd to hold the port")
    host.kill_netd()
    host.start_netd()
    assert not is_free()
    host.call("apply", ServiceFeed(1).receive())
    until(is_free, "netd to release the port")


def test_new_holder_of_a_port_is_reported_once(host):
    host.kill_netd()
    host.call("apply", ServiceFeed(1).receive())
    assert not host.call("ports_changed")
    server = "import socket; s = socket.create_server(('', 20000)); print('up', flush=True); s.accept()"
    with host.serving(server):
        assert [host.call("ports_changed") for _ in range(2)] == [True, False]


def test_periodic_recheck_restores_names_and_reloads_no_rules(host):
    view = ServiceFeed(2).receive()
    host.call("apply", view)
    before = host.space.run("nft", "--handle", "list", "table", "ip", "swarm")
    (host.state / "records/app.json").unlink()
    host.call("recheck", False)
    host.call("apply", view)
    assert "tasks.s1" in (host.state / "records/app.json").read_text()
    assert host.space.run("nft", "--handle", "list", "table", "ip", "swarm") == before
