"""The playbooks on two fresh hosts: a manager behind ufw, and a worker behind plain iptables."""

import json

import pytest

from devtools.hosts.image import Kind
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import play, tasks

MANAGER, WORKER, UNUSED = 7, 8, 29


@pytest.fixture
def echo():
    """Replaces the scenario's service, which this test does not need."""


@pytest.fixture
def run(hosts):
    hosts.up([MANAGER, WORKER], kinds={MANAGER: Kind.parse("engine28-ubuntu")}, with_registry=False)
    inventory = hosts.write_inventory([MANAGER], [WORKER])

    def run_playbook(name, *arguments, code=0, **variables):
        extra = json.dumps({"swarm_engine_registries": [], "swarm_agent_smoke_test": False, **variables})
        result = play(inventory, *arguments, "-e", extra, playbook=f"playbooks/{name}.yml")
        assert result.code == code, result.said
        return result

    yield run_playbook
    for number in (MANAGER, WORKER):
        hosts.remove(number)


def test_blocked_host_joins_once_the_ports_are_open(hosts, run):
    manager, worker = (f"{hosts.name(n)} ({hosts.address(n)})" for n in (MANAGER, WORKER))
    only_worker = ("--limit", hosts.name(WORKER))
    rules = hosts.ssh(MANAGER, "ufw show added")
    hosts.ssh(WORKER, "iptables -A INPUT -p udp --dport 4789 -j DROP")
    run("site", "--limit", hosts.name(MANAGER))

    refused = run("site", *only_worker, code=2)
    text = " ".join(refused.said.split())
    assert not refused.changed
    assert f"{worker} cannot reach {manager} on 2377/tcp, 2378/tcp, 7947/udp: the firewall" in text
    assert f"{manager} cannot reach {worker} on 4789/udp: the firewall" in text
    rule = f"iptables -I INPUT -s {hosts.address(MANAGER)} -p udp -m multiport --dports 4789 -j ACCEPT"
    assert rule in text

    hosts.ssh(WORKER, rule)
    assert "WARNING" not in run("site", *only_worker, swarm_agent_open_ports=True).said
    states = hosts.ssh(MANAGER, "docker node ls --format '{{.Status}}'")
    assert states.split() == ["Ready", "Ready"]
    assert "swarm-probe" not in hosts.ssh(MANAGER, "ss -lx") + hosts.ssh(WORKER, "ss -lx")

    again = run("site", swarm_agent_open_ports=True)
    assert not again.changed
    assert "Send the probes" not in tasks(again.said)

    # The manager is outside the limit, and must admit the worker's new address.
    new = hosts.address(UNUSED)
    route = f"ip route add {hosts.address(MANAGER)} dev eth0 src {new}"
    hosts.ssh(WORKER, f"ip address add {new}/24 dev eth0 && {route}")
    run("readdress", *only_worker, swarm_agent_open_ports=True, swarm_advertise_addr=new)
    assert f"from {new} " in hosts.ssh(MANAGER, "ufw show added")
    inspect = (
        f"docker node inspect --format '{{{{.Status.State}}}} {{{{.Status.Addr}}}}' {hosts.name(WORKER)}"
    )
    wait_for("the new address", lambda: hosts.ssh(MANAGER, inspect).split() == ["ready", new], timeout=60)

    run("reset")
    assert hosts.ssh(MANAGER, "ufw show added") == rules
