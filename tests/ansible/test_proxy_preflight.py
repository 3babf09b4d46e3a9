"""Which hosts can be in the group swarm_proxies."""

import pytest
from ansible_collections.swarm.cluster.plugins.action.swarm_inventory import group_problems
from ansible_collections.swarm.cluster.plugins.module_utils import _haproxy


@pytest.mark.parametrize(
    ("output", "refused"),
    [
        ("HAProxy version 2.6.12-1+deb12u4 2026/10/17 - https://haproxy.org/", ""),
        ("HA-Proxy version 2.2.9-2 2021/03/01", "2.2"),
        ("haproxy:\n  Installed: (none)\n  Candidate: 2.4.24-0ubuntu0.22.04.1\n", "2.4"),
        ("Candidate:2.4.22", "2.4"),
        ("Candidate:3.0.5", ""),
        ("haproxy:\n  Candidate: (none)\n", ""),
    ],
)
def test_release_before_2_6_is_refused(output, refused):
    proxy = {"present": True, "version": _haproxy.parse_version(output), "users": []}
    expected = [f"HAProxy {refused} is too old"] if refused else []
    assert [problem.partition(":")[0] for problem in _haproxy.list_problems(proxy)] == expected


def test_taken_port_names_its_holder():
    users = [
        {"port": 80, "pid": 7, "command": "nginx", "own": False},
        {"port": 443, "pid": 8, "command": "swarm-agent-net", "own": True},
    ]
    first, second = _haproxy.list_problems({"present": False, "version": [], "users": users})
    assert "80/tcp, but process 7 (nginx) uses it" in first
    assert "443/tcp, but a service publishes it" in second


def test_proxy_host_must_be_a_member():
    groups = {"managers": ["a"], "swarm_proxies": ["a", "b"]}
    (problem,) = group_problems(groups, "managers", "workers", {"a": "192.0.2.1"})
    assert problem == "b in swarm_proxies must also be in managers or workers"
