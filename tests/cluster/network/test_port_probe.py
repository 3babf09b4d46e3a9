"""The role's probe and firewall rules, run by Ansible in network namespaces with real firewalls.

Host 1 is the manager. A member has the agent's own nftables rules, its listeners and a VXLAN device.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarm_agent.core.network.kernel import guards
from swarm_agent.core.network.model.plan import Guards
from tests.cluster.network.firewalls import Firewalld, Ufw
from tests.cluster.network.lab import ROOT, Space, until

PLAYBOOK = """
- hosts: managers:workers
  gather_facts: false
  tasks:
    - ansible.builtin.set_fact:
        ansible_facts: {cluster_host: "{{ facts }}"}
    - ansible.builtin.include_role: {name: swarm.cluster.swarm_agent, tasks_from: ports.yml}
"""
RESET = """
- hosts: managers:workers
  gather_facts: false
  tasks:
    - swarm.cluster.swarm_firewall: {state: absent}
"""
# The chain of ``rules.host_table`` that admits VXLAN packets.
PEERS = """table ip swarm {
  chain input { type filter hook input priority -10; udp dport 4789 ip saddr != 10.92.0.1 drop; }
}"""
LISTEN = """import socket, time
held = [socket.create_server(("", port)) for port in (2377, 2378, 7946)]
time.sleep(600)"""


class Network:
    def __init__(self, folder):
        self.folder, self.lan, self.hosts, self.members, self.processes = folder, Space("lan"), {}, set(), []
        self.lan.run("sh", "-ec", "ip link add lan type bridge; ip link set lan up")
        for number in (1, 2, 3):
            host = self.hosts[number] = Space(f"h{number}", mounts=True)
            self.lan.run(
                "sh",
                "-ec",
                f"ip link add h{number} master lan up type veth peer name eth0 netns {host.holder.pid}",
            )
            host.run("sh", "-ec", f"ip address add 10.92.0.{number}/24 dev eth0; ip link set eth0 up")
            host.run("mount", "-t", "tmpfs", "tmpfs", "/var/lib")
            python = folder / f"python{number}"
            python.write_text(f'#!/bin/sh\nexec {" ".join(host.enter)} "{sys.executable}" "$@"\n')
            python.chmod(0o755)

    def spawn(self, number, *command):
        command = [*self.hosts[number].enter, *command]
        self.processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))

    def join(self, number):
        host, address = self.hosts[number], f"10.92.0.{number}"
        stored = {"node_id": f"n{number}", "role": "worker", "advertise_host": address, "data_addr": address}
        write = "mkdir /var/lib/swarm-agent; cat >/var/lib/swarm-agent/membership.json"
        host.run("sh", "-ec", write, input=json.dumps(stored))
        rules = guards.table(Guards(inner=("swarm0",), members=("10.92.0.1",), ports=(2377,), nflog=False))
        host.run("nft", "-f", "-", input=rules + PEERS)
        host.run(
            "sh", "-ec", f"ip link add node up type vxlan id 4095 local {address} dstport 4789 nolearning"
        )
        if number == 1:
            self.spawn(1, sys.executable, "-c", LISTEN)
            until(lambda: "7946" in host.run("ss", "-ltn"), "the manager's ports")
        self.members.add(number)

    def start_firewall(self, number, firewall):
        def spawn(*command, log):
            self.spawn(number, *command)

        firewall.begin(SimpleNamespace(space=self.hosts[number], spawn=spawn, helpers=[]))

    def play(self, *arguments, playbook=PLAYBOOK, **variables):
        """Returns the output on one line, the failed hosts and the changed hosts."""
        groups = {"managers": {"hosts": {}}, "workers": {"hosts": {}}}
        for number in self.hosts:
            state = "active" if number in self.members else "absent"
            groups["workers" if number > 1 else "managers"]["hosts"][f"h{number}"] = {
                "ansible_connection": "local",
                "ansible_python_interpreter": str(self.folder / f"python{number}"),
                "facts": {
                    "address": f"10.92.0.{number}",
                    "swarm": {"state": state},
                    "stored": {"node_id": ""},
                },
            }
        (self.folder / "hosts.json").write_text(json.dumps(groups))
        (self.folder / "play.yml").write_text(playbook)
        program = Path(sys.executable).with_name("ansible-playbook")
        files = ["-i", self.folder / "hosts.json", self.folder / "play.yml"]
        done = subprocess.run(
            [program, *files, "-e", json.dumps(variables), *arguments],
            cwd=ROOT,
            env={**os.environ, "ANSIBLE_CONFIG": str(ROOT / "ansible.cfg")},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=240,
            check=False,
        )
        print(done.stdout)
        recap = [line for line in done.stdout.partition("PLAY RECAP")[2].splitlines() if "failed=" in line]
        assert recap
        for host in self.hosts.values():
            assert "swarm-probe" not in host.run("ss", "-lx")
        failed, changed = (
            {line.split()[0] for line in recap if f"{word}=0" not in line} for word in ("failed", "changed")
        )
        return SimpleNamespace(text=" ".join(done.stdout.split()), failed=failed, changed=changed)

    def close(self):
        for process in self.processes:
            process.kill()
            process.wait()
        for space in (self.lan, *self.hosts.values()):
            space.close()


@pytest.fixture
def network(tmp_path):
    made = Network(tmp_path)
    yield made
    made.close()


def apply_advice(network, number, text):
    """Run the commands that the messages name for a host."""
    parts = text.split(f"the firewall of h{number} blocks them. Run `")[1:]
    assert parts
    for commands in {part.partition("`")[0] for part in parts}:
        network.hosts[number].run("sh", "-ec", commands.replace("''", "'"))


def test_first_installation_is_refused_until_the_named_rules_are_added(network):
    network.hosts[1].run("iptables", "-A", "INPUT", "-m", "state", "--state", "ESTABLISHED", "-j", "ACCEPT")
    network.hosts[1].run("iptables", "-A", "INPUT", "-j", "REJECT")
    closed = "chain input { type filter hook input priority 0; udp dport 4789 drop; }"
    network.hosts[3].run("nft", "-f", "-", input=f"table inet filter {{ {closed}; }}")
    result = network.play("--check")
    assert result.failed == {"h1", "h2", "h3"}
    assert (
        "h2 (10.92.0.2) cannot reach h1 (10.92.0.1) on 2377/tcp, 2378/tcp, 4789/udp, 7947/udp: the firewall"
        in result.text
    )
    assert "cannot reach h2" not in result.text
    assert not network.play(swarm_agent_probe_ports="false").failed

    apply_advice(network, 1, result.text)
    apply_advice(network, 3, result.text)
    result = network.play()
    assert (result.failed, result.changed) == (set(), set())
    assert "WARNING" not in result.text


def test_new_host_is_probed_with_members_outside_the_limit(network):
    network.join(1)
    network.join(2)
    result = network.play("--limit", "h3")
    assert not result.failed
    assert "WARNING" not in result.text

    network.hosts[3].run(
        "iptables", "-A", "INPUT", "-s", "10.92.0.1", "-p", "udp", "--dport", "4789", "-j", "DROP"
    )
    cloud = "chain ingress { type filter hook egress device h2 priority 0; udp dport 4789 drop; }"
    network.lan.run("nft", "-f", "-", input=f"table netdev cloud {{ {cloud}; }}")
    result = network.play()
    assert result.failed == {"h3"}
    assert "h1 (10.92.0.1) cannot reach h3 (10.92.0.3) on 4789/udp: the firewall of h3" in result.text
    assert "h3 (10.92.0.3) cannot reach h2 (10.92.0.2) on 4789/udp: the packets do not arrive" in result.text
    assert result.text.count("h2 (10.92.0.2) cannot reach") == 0

    network.join(3)
    assert "(item=" not in network.play().text


def test_other_swarms_ports_are_not_probed(network):
    for host in network.hosts.values():
        host.run("iptables", "-A", "INPUT", "-p", "udp", "--dport", "4789", "-j", "DROP")
        host.run(
            "iptables", "-A", "INPUT", "-p", "tcp", "-m", "multiport", "--dports", "2377,7946", "-j", "DROP"
        )
    ports = {"swarm_agent_join_port": "2387", "swarm_agent_raft_port": 7956, "swarm_data_path_port": 4790}
    result = network.play(swarm_advertise_addr="eth0", swarm_agent_volumes=True, **ports)
    assert not result.failed
    assert "WARNING" not in result.text


def test_ports_are_opened_in_ufw_and_firewalld_and_closed_again(network):
    network.start_firewall(1, Ufw())
    network.start_firewall(2, Firewalld())
    network.start_firewall(3, Ufw())
    network.hosts[3].run("ufw", "disable")
    network.hosts[1].run("sh", "-c", "ufw allow from 10.92.0.2 to any port 4789,7947 proto udp")
    network.hosts[2].run("firewall-cmd", "--zone=internal", "--add-source=10.92.0.3/32")
    network.join(1)

    def list_rules():
        ufw = [network.hosts[n].run("sh", "-c", "ufw status; ufw show added") for n in (1, 3)]
        zones = "firewall-cmd --list-all-zones; firewall-cmd --permanent --list-all-zones"
        return [*ufw, network.hosts[2].run("sh", "-c", zones)]

    before = list_rules()
    result = network.play("--limit", "workers")
    assert result.failed == {"h2", "h3"}
    assert "ufw allow from 10.92.0.3 to any port 2377,2378 proto tcp" in result.text
    assert "firewall-cmd --permanent --add-rich-rule" in result.text

    result = network.play("--limit", "workers", "--check", swarm_agent_open_ports=True)
    assert (result.failed, result.changed, list_rules()) == (set(), {"h2"}, before)
    result = network.play("--limit", "workers", swarm_agent_open_ports=True)
    assert not result.failed
    assert "WARNING" not in result.text
    assert list_rules()[1] == before[1]
    assert not network.play(swarm_agent_open_ports=True).changed

    private, public = list_rules(), RESET.replace("state: absent", "public_ports: '{{ public }}'")
    assert network.play(playbook=public, public=["80/tcp", "443/tcp"]).changed == {"h1", "h2"}
    assert "ufw allow 80,443/tcp comment 'swarm-agent'" in list_rules()[0]
    assert list_rules()[2].count('rule priority="2377" port port="443" protocol="tcp" accept') == 2
    assert not network.play(playbook=public, public=["80/tcp", "443/tcp"]).changed
    assert not network.play(swarm_agent_open_ports=True).changed
    network.play(playbook=public, public=[])
    assert list_rules() == private
    network.play(playbook=public, public=["80/tcp"])

    assert network.play(playbook=RESET).changed == {"h1", "h2"}
    assert list_rules() == before


def test_address_that_a_host_lacks_is_named_unless_nat_leads_it_there(network):
    address = "10.92.0.{{ 9 if inventory_hostname == 'h3' else inventory_hostname[1] }}"
    result = network.play(swarm_advertise_addr=address)
    assert "h3" in result.failed
    assert "h3 does not have the address 10.92.0.9 (it has 10.92.0.3)" in result.text
    assert "cloud firewall" not in result.text

    translate = """table ip provider {
      chain in { type filter hook prerouting priority -300; ip daddr 10.92.0.9 ip daddr set 10.92.0.3; }
      chain out { type filter hook postrouting priority 300; ip saddr 10.92.0.3 ip saddr set 10.92.0.9; }
    }"""
    network.hosts[3].run("nft", "-f", "-", input=translate)
    for number in (1, 2):
        network.hosts[number].run("ip", "route", "add", "10.92.0.9", "via", "10.92.0.3")
    assert not network.play(swarm_advertise_addr=address).failed
