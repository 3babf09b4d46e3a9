"""An upgrade without any variable encrypts a swarm of 0.12, under steady requests."""

import contextlib
import dataclasses
import http.client
import json
import shlex
import socket
import ssl

import pytest

from devtools import released
from devtools.hosts import images
from devtools.hosts.calls import calling
from devtools.hosts.readme import REGISTRY
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import Swarm
from tests.upgrade.test_upgrade_playbooks import (
    list_versions,
    released_hosts,
    run_playbook,
    run_released_playbook,
)

pytestmark = [pytest.mark.part("upgrade"), pytest.mark.xdist_group("second")]

PROXY, SERVER, CLIENT = 1, 2, 3
PORT, ROUTE = 8080, "shop.internal"
SECRETS = {"planted-in-port", "planted-in-route", "planted-in-task"}
TIMEOUT_S = 20
UPGRADE = ("upgrade.yml", "-e", "cluster_engine=false")
STACK = f"""
services:
  app:
    image: {REGISTRY}/echo
    ports: ["{PORT}:8080"]
    deploy:
      placement: {{constraints: [node.labels.zone == zone-{SERVER}]}}
      labels: {{swarm-agent.http.hosts: {ROUTE}, swarm-agent.http.port: "8080"}}
  client:
    image: {REGISTRY}/echo
    deploy:
      placement: {{constraints: [node.labels.zone == zone-{CLIENT}]}}
"""
# Records the exit code of each request from the client's task.
TASK_REQUESTS = """
pid=$(docker inspect -f '{{.State.Pid}}' $(docker ps -qf name=shop_client))
while sleep 0.1; do
    nsenter -n -m -t $pid /server get app 8080 /planted-in-task >/dev/null
    echo $? >>/root/requests
done
"""
BLOCK = "table inet blocked { chain input { type filter hook input priority 0; udp dport 7947 drop; }; }"


@dataclasses.dataclass(frozen=True)
class Visitor(Swarm):
    def request(self, number, port):
        """Send a secret to the route if the port is 443, and otherwise to the published port."""
        with contextlib.closing(http.client.HTTPConnection(ROUTE, port)) as connection:
            connection.sock = socket.create_connection((self.hosts.address(number), port), TIMEOUT_S)
            if port == 443:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
                connection.sock = context.wrap_socket(connection.sock, server_hostname=ROUTE)
            secret = "planted-in-route" if port == 443 else "planted-in-port"
            connection.request("GET", "/", headers={"Host": ROUTE, "Cookie": secret})
            response = connection.getresponse()
            if response.status != 200:
                raise http.client.HTTPException(response.status)
            return response.read().decode()


def install(swarm):
    path = swarm.hosts.directory / "inventory" / "hosts.yml"
    inventory = json.loads(path.read_text())
    inventory["swarm_proxies"] = {"hosts": {swarm.hosts.name(PROXY): None}}
    path.write_text(json.dumps(inventory))
    run_released_playbook(swarm, "site.yml")
    swarm.hosts.ssh(1, f"printf %s {shlex.quote(STACK)} | swarmctl stack deploy -c - shop", timeout=400)
    visitor = Visitor(swarm.hosts)
    wait_for(
        "the route and the published port",
        lambda: visitor.answer(PROXY, 443) and all(visitor.answer(n, PORT) for n in swarm.numbers),
        timeout=120,
        every=1,
    )
    swarm.hosts.ssh(
        CLIENT, f"touch /root/requests; systemd-run sh -c {shlex.quote(TASK_REQUESTS.replace('$', '$$'))}"
    )


def list_task_results(swarm):
    return swarm.hosts.ssh(CLIENT, "cat /root/requests").split()


def list_containers(swarm):
    command = "docker inspect -f '{{.Id}} {{.State.StartedAt}}' $(docker ps -aqf name=shop_)"
    return [swarm.hosts.ssh(number, command) for number in (SERVER, CLIENT)]


def capture_secrets(swarm, *calls):
    """Return the secrets in all packets between the hosts, while each kind of request is answered."""

    def count_answers():
        return [*(one.answered for one in calls), list_task_results(swarm).count("0")]

    def is_listening(number):
        return "listening on" in ssh(number, "cat /root/capture.log", check=False)

    ssh = swarm.hosts.ssh
    hosts = " or ".join(map(swarm.hosts.address, swarm.numbers))
    tcpdump = f'tcpdump -i eth0 -U -w - "src ({hosts}) and dst ({hosts})" >/root/capture 2>/root/capture.log'
    for number in swarm.numbers:
        ssh(number, f"rm -f /root/capture.log; systemd-run --unit=capture --collect sh -c '{tcpdump}'")
    wait_for("the captures", lambda: all(map(is_listening, swarm.numbers)), timeout=60, every=1)
    before = count_answers()
    wait_for(
        "requests of each kind",
        lambda: all(now > then + 30 for now, then in zip(count_answers(), before, strict=True)),
        timeout=120,
        every=1,
    )
    found = set()
    for number in swarm.numbers:
        assert int(ssh(number, "systemctl stop capture; wc -c </root/capture")) > 10_000
        found.update(ssh(number, "grep -aoE 'planted-in-(port|route|task)' /root/capture | sort -u").split())
    return found


def check_required_actions(swarm):
    """The check names the changes of 0.13.0, and changes nothing."""

    def read_state():
        paths = ("/swarm", "/services", "/swarm-agent/identities", "/swarm-agent/policies")
        return [swarm.get(1, path) for path in paths], list_versions(swarm), list_containers(swarm)

    before, output = read_state(), run_playbook(swarm, *UPGRADE, "--check")
    assert "changed: [" not in output.partition("Check that no reachable port closes")[0]
    assert "cannot list the" not in output
    assert read_state() == before
    assert "All traffic between nodes is encrypted" in output


def check_blocked_port_stops_the_upgrade(swarm):
    versions = list_versions(swarm)
    swarm.hosts.ssh(CLIENT, f"nft '{BLOCK}'")
    # The blocked host is also checked from outside the limit.
    for words in (["--check"], ["--limit", swarm.hosts.name(SERVER)]):
        output = run_playbook(swarm, *UPGRADE, *words, fails=True)
        assert (
            f"cannot reach {swarm.hosts.name(CLIENT)} ({swarm.hosts.address(CLIENT)}) on 7947/udp" in output
        )
        assert "swarm_encrypt_networks: false" in output
        assert "changed: [" not in output
    assert list_versions(swarm) == versions
    swarm.hosts.ssh(CLIENT, "nft delete table inet blocked")


def test_upgrade_encrypts_all_traffic_and_restarts_no_task():
    echo = [image for image in images.build() if image.name == "echo:latest"]
    with released_hosts(released.LAST_0_12, 3, echo) as swarm:
        install(swarm)
        check_required_actions(swarm)
        check_blocked_port_stops_the_upgrade(swarm)
        containers, visitor = list_containers(swarm), Visitor(swarm.hosts)
        with calling(visitor, [PROXY, CLIENT], PORT) as port, calling(visitor, [PROXY], 443) as route:
            assert capture_secrets(swarm, port, route) == SECRETS
            assert "All traffic between the nodes is encrypted" in run_playbook(swarm, *UPGRADE)
            readable = capture_secrets(swarm, port, route)
        results = list_task_results(swarm)
        lost = {"port": len(port.lost), "route": len(route.lost), "task": len(results) - results.count("0")}
        print(
            f"answered: {port.answered} port, {route.answered} route, {results.count('0')} task; lost: {lost}"
        )
        assert readable == set()
        assert list_containers(swarm) == containers
        assert swarm.get(1, "/swarm")["Spec"]["Labels"] == {}
        assert lost == {"port": 0, "route": 0, "task": 0}
