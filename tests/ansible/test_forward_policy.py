"""Where the role turns on IP forwarding for the nftables backend, the host forwards only for containers."""

import contextlib
import subprocess

import pytest
from ansible.template import trust_as_template
from ansible_collections.swarm.cluster.plugins.module_utils import _forwarding

from swarm_agent.core.network.kernel import host_firewalls, namespaces
from swarm_agent.core.network.kernel.nft import Nft
from tests.ansible.test_engine_storage import NFTABLES, build_templar
from tests.cluster.network.lab import Space, until

IPV4, IPV6 = "proc/sys/net/ipv4/conf/all/forwarding", "proc/sys/net/ipv6/conf/all/forwarding"
RELEASED_DROP_IN = "[Service]\nExecStartPre=/bin/sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'\n"


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def run_role(root, policy="auto"):
    """Write the role's two files below ``root``, and return the families whose packets are dropped."""
    templar = build_templar({"taken_up": None}, {}, NFTABLES | {"ipv6": True})
    variables = templar.available_variables
    variables["ansible_facts"]["cluster_host"]["unrouted"] = _forwarding.list_unrouted(root)
    variables["swarm_engine_forward_policy"] = policy
    for file in templar.template(trust_as_template("{{ swarm_engine_files[:2] }}")):
        write(root, {file["path"][1:]: file["content"] if file["state"] == "file" else ""})
    rules = (root / _forwarding.RULES).read_text()
    return [family for family in ("ipv4", "ipv6") if f"{family} counter drop" in rules]


@pytest.mark.parametrize(
    ("files", "policy", "dropped"),
    [
        ({}, "auto", ["ipv4", "ipv6"]),
        ({IPV4: "1"}, "auto", ["ipv6"]),
        ({"proc/sys/net/ipv4/conf/eth1/forwarding": "1", IPV6: "1"}, "auto", []),
        ({IPV4: "1", IPV6: "2"}, "auto", ["ipv6"]),
        ({_forwarding.DROP_IN: RELEASED_DROP_IN}, "auto", ["ipv6"]),
        ({IPV4: "1", IPV6: "1"}, "drop", ["ipv4", "ipv6"]),
        ({}, "accept", []),
    ],
    ids=["new", "router", "single-link", "agents-ipv6", "former-release", "drop", "accept"],
)
def test_only_new_forwarding_is_restricted(tmp_path, files, policy, dropped):
    write(tmp_path, {IPV4: "0", IPV6: "0"} | files)
    assert run_role(tmp_path, policy) == dropped
    write(tmp_path, {IPV4: "1", IPV6: "1"})
    assert run_role(tmp_path) == dropped
    commands = (tmp_path / _forwarding.DROP_IN).read_text().splitlines()[2:]
    assert (f"nft -f {host_firewalls.FORWARD_POLICY}" in commands[0]) == bool(dropped)


def connect(space, link, number, *, has_bridge=False):
    """Give the present namespace the address 1 in a network, and ``space`` the address 2."""
    port = f"port{number}" if has_bridge else link
    commands = [f"link add {port} up type veth peer name eth0 netns {space.holder.pid}"]
    commands += [f"link add {link} up type bridge", f"link set {port} master {link}"] * has_bridge
    commands += [f"addr add 10.9.{number}.1/24 dev {link}", f"addr add fd09:{number}::1/64 dev {link} nodad"]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True, timeout=30)
    commands = ["link set eth0 up", f"addr add 10.9.{number}.2/24 dev eth0"]
    commands += [f"addr add fd09:{number}::2/64 dev eth0 nodad", f"route add default via 10.9.{number}.1"]
    space.run("ip", "-batch", "-", input="\n".join([*commands, f"route add default via fd09:{number}::1"]))


@pytest.mark.host
def test_host_forwards_only_for_containers_also_after_a_reload(tmp_path, monkeypatch):
    def reaches(source, number):
        """A closed port refuses the connection, unless packets are dropped."""
        script = 'for to; do timeout 0.5 bash -c "</dev/tcp/$to/9" 2>/dev/null; echo $?; done'
        codes = source.run("sh", "-c", script, "-", f"10.9.{number}.2", f"fd09:{number}::2").split()
        return [code == "1" for code in codes]

    run_role(tmp_path)
    monkeypatch.setattr(host_firewalls, "FORWARD_POLICY", tmp_path / _forwarding.RULES)
    with namespaces.entered_new(), contextlib.ExitStack() as stack:
        outside, lan, container, task = (stack.enter_context(contextlib.closing(Space(n))) for n in "abcd")
        namespaces.set_sysctls({"net/ipv6/conf/default/accept_dad": "0"})
        for number, (space, link) in enumerate(
            ((outside, "eth0"), (lan, "eth1"), (container, "any-name"), (task, "swarm0")), 1
        ):
            connect(space, link, number, has_bridge=space is container)
        namespaces.set_sysctls({"net/ipv4/ip_forward": "1", "net/ipv6/conf/all/forwarding": "1"})
        until(lambda: all(all(reaches(outside, number)) for number in (2, 3, 4)), "routing")

        subprocess.run(["nft", "-f", host_firewalls.FORWARD_POLICY], check=True, timeout=30)
        assert not any(reaches(outside, 2))
        Nft().run("flush ruleset")
        for _ in range(2):
            assert host_firewalls.open_forwarding(Nft(), ipv6=True) == []
        assert not any(reaches(outside, 2))
        for source, number in ((outside, 3), (outside, 4), (container, 2), (task, 2), (task, 3)):
            until(lambda s=source, n=number: all(reaches(s, n)), "a container's packets")
