"""The verdicts about ports agree with real firewalls, and the advised commands open the ports."""

import functools
import sys

import pytest

from swarm_agent.shared import firewall_rules
from swarm_agent.shared.firewall_rules import CLOSED, DENIED, LIMITED
from tests.cluster.network.firewalls import Firewalld, Ufw
from tests.cluster.network.lab import until
from tests.cluster.network.test_port_probe import Network

EXPECTED = {5432: LIMITED, 7000: CLOSED, 7001: CLOSED, 9201: DENIED, 9202: DENIED, 9203: DENIED}
PORTS = (80, 9000, *EXPECTED)
RICH = "firewall-cmd --add-rich-rule='rule {}'".format
RULES = {
    "ufw": (
        *("ufw deny from 203.0.113.9", "ufw allow http", "ufw allow from 192.0.2.11", "ufw deny 9201/tcp"),
        *("ufw reject 9202", "ufw allow 9202/tcp", "ufw deny 9203:9210/tcp", "ufw deny 9203/tcp"),
        *("ufw allow 9000:9300/tcp", "ufw allow from 10.92.0.3 to any port 5432 proto tcp"),
    ),
    "firewalld": (
        "firewall-cmd --permanent --new-policy=wall",
        "firewall-cmd --permanent --policy=wall --add-ingress-zone=ANY",
        "firewall-cmd --permanent --policy=wall --add-egress-zone=HOST",
        RICH("port port=9203 protocol=tcp drop") + " --permanent --policy=wall",
        "firewall-cmd --permanent --zone=work --add-interface=eth0",
        "firewall-cmd --reload",
        "firewall-cmd --zone=work --add-service=http",
        "firewall-cmd --zone=work --add-port=9000-9300/tcp",
        "firewall-cmd --zone=public --add-port=7000/tcp",
        "firewall-cmd --zone=trusted --add-source=192.0.2.11",
        RICH("port port=9201 protocol=tcp reject") + " --zone=work",
        RICH("priority=-5 port port=9202 protocol=tcp log prefix=accept drop") + " --zone=work",
        RICH("family=ipv4 source address=10.92.0.3 port port=5432 protocol=tcp accept") + " --zone=work",
    ),
}
LISTEN = f"import socket, time; held = [socket.create_server(('', n)) for n in {PORTS}]; time.sleep(600)"
CONNECT = f"""import socket
for port in {PORTS}:
    with socket.socket() as client:
        client.settimeout(1)
        if client.connect_ex(("10.92.0.1", port)) == 0:
            print(port)"""


@pytest.fixture
def network(tmp_path):
    made = Network(tmp_path)
    yield made
    made.close()


@pytest.mark.parametrize(("name", "firewall"), [("ufw", Ufw), ("firewalld", Firewalld)])
def test_verdicts_match_connections_and_commands_open_ports(network, name, firewall):
    host = network.hosts[1]
    host.run("ip", "route", "add", "default", "via", "10.92.0.2")
    network.start_firewall(1, firewall())
    host.run("sh", "-ec", "\n".join(RULES[name]))
    network.spawn(1, sys.executable, "-c", LISTEN)
    until(lambda: "9203" in host.run("ss", "-ltn"), "the listeners")

    def list_reached(client):
        return set(map(int, network.hosts[client].run(sys.executable, "-c", CONNECT).split()))

    def find_closed():
        read = firewall_rules.read_firewall(name, functools.cache(lambda line: host.run(*line.split())))
        return {n: one for n in PORTS for one in firewall_rules.find_closed(read, [("tcp", n)])}

    closed = find_closed()
    assert {number: one.access for number, one in closed.items()} == EXPECTED
    assert list_reached(2) == {80, 9000}

    for number in (7001, 9202):
        host.run("sh", "-ec", closed[number].narrow_command.replace("CLIENT", "10.92.0.3"))
    assert (list_reached(2), list_reached(3)) == ({80, 9000}, {80, 9000, 5432, 7001, 9202})

    host.run("sh", "-ec", "\n".join(one.command for one in closed.values()))
    assert (list_reached(2), find_closed()) == (set(PORTS), {})
    host.run(*(("ufw", "reload") if name == "ufw" else ("firewall-cmd", "--reload")))
    assert list_reached(2) >= EXPECTED.keys()
