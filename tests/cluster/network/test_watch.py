"""Which of the real kernel's notifications cause a check."""

import contextlib
import subprocess

import pytest

from swarm_agent.network.kernel import namespaces
from swarm_agent.network.kernel.watch import Watch


@pytest.mark.parametrize("links", [None, frozenset({"swarm0"})], ids=["own namespace", "host"])
@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("sysctl -qw net.ipv4.ip_forward=0", True),
        ("sysctl -qw net.ipv6.conf.all.forwarding=0", True),
        ("ip link add vp1 type veth peer name vp2 && ip link delete vp1", False),
    ],
)
def test_forwarding_change_triggers_a_check_but_container_links_do_not(links, command, expected):
    with namespaces.entered_new():
        namespaces.set_sysctls({"net/ipv4/ip_forward": "1", "net/ipv6/conf/all/forwarding": "1"})
        with contextlib.closing(Watch(links)) as watch:
            subprocess.run(["sh", "-c", command], check=True, timeout=30)
            watch.read()
            assert watch.stirred == expected
