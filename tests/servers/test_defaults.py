"""Without any setting or label, PostgreSQL keeps every acknowledged row, whichever client has created it."""

import pytest

from tests.faults.fault_lab import wait_until
from tests.servers.plain_databases import HOSTS, MANAGER, OWNER, SERVICES, SPARE, PlainDatabases

pytestmark = [pytest.mark.host, pytest.mark.engine]


@pytest.fixture(scope="module")
def site():
    with PlainDatabases().open() as opened:
        assert "swarm_" not in opened.inventory.read_text()
        for number in (MANAGER, SPARE):
            opened.set_availability(number, "pause")
        opened.deploy()
        with opened.writing():
            for number in (MANAGER, SPARE):
                opened.set_availability(number, "active")
            check_rows(opened)
            yield opened


def check_rows(site):
    assert site.count_missing() == dict.fromkeys(SERVICES, 0)
    assert (site.empty, site.sharing) == (set(), set())


def await_states(site, *allowed):
    def is_decided():
        return all(site.list_states(service) in allowed for service in SERVICES)

    wait_until(is_decided, f"the tasks of each service to be one of {allowed}", 120)


def test_unchanged_deployment_keeps_the_servers(site):
    servers = site.await_servers()
    site.deploy()
    check_rows(site)
    assert set(site.await_servers()) == set(servers)


def test_killed_server_returns_with_its_rows(site):
    killed = site.await_servers()
    site.machines.run(OWNER, f"kill -KILL {' '.join(str(one.pid) for one in killed)}")
    wait_until(lambda: set(killed).isdisjoint(site.list_servers()), "the servers to end")
    check_rows(site)


def test_server_waits_for_its_drained_host(site):
    site.set_availability(OWNER, "drain")
    try:
        await_states(site, ["pending"])
        wait_until(lambda: not site.list_servers(), "the servers to stop")
    finally:
        site.set_availability(OWNER, "active")
    check_rows(site)


def test_scaling_to_two_and_back_keeps_the_first_server(site):
    first = set(site.await_servers())
    site.scale(2)
    try:
        await_states(site, ["pending", "running"])
        assert set(site.list_servers()) == first
    finally:
        site.scale(1)
    check_rows(site)
    assert set(site.await_servers()) == first


def test_scaling_to_zero_and_back_keeps_the_rows(site):
    site.scale(0)
    try:
        wait_until(lambda: not site.list_servers(), "the servers to stop")
    finally:
        site.scale(1)
    check_rows(site)


def test_server_waits_out_a_power_cut(site):
    site.power_off(OWNER)
    try:
        await_states(site, ["pending"])
        assert site.list_servers() == []
    finally:
        site.hosts.start(OWNER)
    check_rows(site)


def test_drain_takes_the_data_along(site):
    def list_equipped():
        return [n for n in HOSTS if "volume_port" in site.hosts.ssh(n, "cat /etc/swarm-agent/agent.toml")]

    services, move = (*SERVICES, "redis", "prometheus"), "--extra-vars=cluster_move_data=true"
    for number in (MANAGER, SPARE):
        site.set_availability(number, "pause")
    site.deploy_role()
    for number in (MANAGER, SPARE):
        site.set_availability(number, "active")
    assert site.call_redis("set", "cart", "3 books") == "OK"
    samples = wait_until(site.list_samples, "a sample in Prometheus", 120)
    tasks = [site.swarm.running(MANAGER, service) for service in services]

    refused = site.drain(code=2)
    assert all(f"{service}.1 would wait" in refused.said for service in services)
    assert "cluster_accept_outage=true" in refused.said
    site.drain(move, "--check")
    assert ([site.swarm.running(MANAGER, service) for service in services], list_equipped()) == (tasks, [])

    site.drain(move)
    assert OWNER not in map(site.find_host, services)
    assert site.swarm.nodes(MANAGER)[site.hosts.name(OWNER)]["Spec"]["Availability"] == "drain"
    assert not site.drain(move).changed
    site.play("site.yml")
    assert list_equipped() == []
    check_rows(site)
    assert site.call_redis("get", "cart") == "3 books"
    assert wait_until(site.list_samples, "a response of Prometheus", 120) >= samples
