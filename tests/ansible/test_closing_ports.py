"""No playbook closes a reachable port unasked, and an agent that is upgraded otherwise closes none."""

import json
import sys
from types import SimpleNamespace

import msgspec
import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import (
    _commands,
    _confinement,
    _firewalls,
    _platforms,
)
from ansible_collections.swarm.cluster.plugins.module_utils._shared.firewall_rules import (
    DENIED,
    LIMITED,
    OPEN,
    Firewall,
    InputRule,
)
from ansible_collections.swarm.cluster.plugins.modules import swarm_firewall_info, swarm_host_info

from swarm_agent.core.node.membership import MembershipRecord
from swarm_agent.daemon import keep_firewall_bypass
from tests.ansible.fake_hosts import run_playbook
from tests.lib.stored_forms import parse_config

UFW = Firewall(
    "ufw",
    (InputRule(OPEN, "tcp", 80, 80), InputRule(LIMITED, "tcp", 5432, 5432), InputRule(DENIED, "tcp", 81, 81)),
)
VARIABLE = "SWARM_AGENT_OBEY_FIREWALL"


@pytest.mark.parametrize(
    ("key", "variable", "member", "obeys"),
    [
        ("", "", None, True),
        ("", "", {"obeys_firewall": True}, True),
        ("", "", {}, False),
        ("", "true", {}, True),
        ("", "false", {"obeys_firewall": True}, False),
        ("true", "false", {}, True),
    ],
)
def test_agent_and_playbooks_agree_on_the_bypass(tmp_path, monkeypatch, key, variable, member, obeys):
    text = f'state_dir = "{tmp_path}"\n' + (f"obey_firewall = {key}\n" if key else "")
    monkeypatch.setenv(VARIABLE, variable)
    stored = ""
    if member is not None:
        fields = dict.fromkeys(("cluster_id", "node_id", "role", "advertise_host", "data_addr"), "x")
        stored = msgspec.json.encode(MembershipRecord(**fields, **member)).decode()
        (tmp_path / "membership.json").write_text(stored)
    assert keep_firewall_bypass(parse_config(tmp_path, text), text).obey_firewall is obeys
    assert _firewalls.is_bypassed(text, f"Environment={VARIABLE}={variable}\n", stored) is not obeys


def test_ports_close_unless_they_are_open_to_all_or_accepted():
    def list_closing(*accepted):
        ports = ((80, ""), (81, ""), (5432, ""), (8000, "here"), (8001, "here"), (9000, "elsewhere"))
        published = [{"service": "s", "protocol": "tcp", "port": n, "node": node} for n, node in ports]
        params = {"published": published, "node_ids": ["here"], "accepted": accepted, "ipv6": True}
        return swarm_firewall_info.find_closing(params, [UFW])["ports"]

    assert list_closing() == list_closing("5432/udp") == ["81/tcp", "5432/tcp", "8000-8001/tcp"]
    assert list_closing("81", "5432/tcp", "8000-8001/tcp") == []
    with pytest.raises(ValueError, match="'all' is not a port"):
        list_closing("all")


@pytest.mark.parametrize(
    ("labels", "is_local"),
    [
        ({}, False),
        ({"addresses": "127.0.0.1, ::1"}, True),
        ({"addresses": "127.0.0.1, 10.0.0.0/8"}, False),
        ({"port-addresses": "127.0.0.1:8000-8080/tcp, [::1]:8080"}, True),
        ({"port-addresses": "127.0.0.1::80"}, True),
        ({"port-addresses": "127.0.0.1:8080/udp"}, False),
        ({"port-addresses": "0.0.0.0:8080", "addresses": "127.0.0.1"}, False),
    ],
)
def test_loopback_ports_cannot_close(labels, is_local):
    labels = {f"swarm-agent.publish.{key}": value for key, value in labels.items()}
    assert swarm_firewall_info.is_local(labels, "tcp", {"PublishedPort": 8080, "TargetPort": 80}) is is_local


@pytest.mark.slow
def test_upgrade_of_workers_stops_all_hosts_before_any_change(tmp_path):
    results = {
        "worker-2 swarm_host_info": {"firewall": {"is_bypassed": True, "active": ["ufw"], "node_ids": []}},
        "m1 swarm_firewall_info": {"published": []},
        "worker-2 swarm_firewall_info": {"ports": ["81/tcp"], "lines": ["ufw allow 81/tcp"]},
    }
    (tmp_path / "results.json").write_text(json.dumps(results))
    inventory = "[managers]\ndead-1\nm1\n[workers]\nworker-1\nworker-2\n"
    run = run_playbook(tmp_path, inventory, "swarm.cluster.upgrade", "--limit=workers")
    assert run.code
    assert "On worker-2: ufw allow 81/tcp Open each port" in run.output, run.output
    calls = [call for call in run.list_calls() if call[1] not in ("probe", "refused", "swarm_host_info")]
    assert calls == [("m1", "swarm_firewall_info"), ("worker-2", "swarm_firewall_info")]


@pytest.mark.parametrize(
    ("ufw", "firewalld", "active", "expected"),
    [
        ("ENABLED=yes", "", [], ["is_ufw_unloaded"]),
        ("ENABLED=yes", "StrictForwardPorts=yes", ["ufw"], []),
        ("ENABLED=no", "# StrictForwardPorts=yes\nStrictForwardPorts=no", ["firewalld"], []),
        ("", "StrictForwardPorts = Yes", ["firewalld"], ["is_firewalld_strict"]),
    ],
)
def test_states_that_close_published_ports(monkeypatch, ufw, firewalld, active, expected):
    monkeypatch.setattr(_firewalls, "list_active", lambda: active)
    monkeypatch.setattr(_firewalls, "_find_program", str)
    monkeypatch.setattr(_firewalls, "_is_firewalld_unloaded", bool)
    assert [name for name, found in _firewalls.find_obstacles(ufw, firewalld).items() if found] == expected


@pytest.mark.host
@pytest.mark.parametrize(
    ("unknown", "active", "missing"),
    [
        ("", ["ufw"], []),
        *((name, ["ufw"], _firewalls._FILTER_MODULES) for name in ("clsact", "bpf", "mirred")),
        ("mirred", [], []),
    ],
)
def test_the_kernel_is_asked_for_each_part_of_the_gates_filter(monkeypatch, unknown, active, missing):
    monkeypatch.setattr(_firewalls, "list_active", lambda: active)
    monkeypatch.setattr(_firewalls, "_find_program", str)
    if unknown:
        monkeypatch.setattr(_firewalls, "_FILTER_TEST", _firewalls._FILTER_TEST.replace(unknown, "absent"))
    assert _firewalls.list_missing_modules() == missing


@pytest.mark.host
@pytest.mark.parametrize("script", ["raise SystemExit(1)", "import time; time.sleep(600)"])
def test_a_broken_test_of_the_kernel_fails_the_inspection(monkeypatch, script):
    monkeypatch.setattr(_firewalls, "_find_program", str)
    monkeypatch.setattr(_firewalls, "_FILTER_TEST", script)
    monkeypatch.setattr(_commands, "TIMEOUT_S", 0.3)
    module = SimpleNamespace(fail_json=lambda **result: sys.exit(result["msg"]))
    with pytest.raises(SystemExit, match="cannot inspect this host"):
        swarm_host_info.inspect_gate(module, _platforms.Platform())


@pytest.mark.parametrize(
    ("system", "is_container", "remedy"),
    [
        ("debian", False, "(linux-image-$(uname -r))"),
        ("ubuntu", False, "(linux-modules-$(uname -r))"),
        ("rocky", False, "(kernel-modules-core-$(uname -r))"),
        ("debian", True, "`modprobe -a cls_bpf` on the machine that runs it"),
    ],
)
def test_missing_modules_get_the_remedy_of_their_host(monkeypatch, system, is_container, remedy):
    monkeypatch.setattr(_firewalls, "list_missing_modules", lambda: ["cls_bpf"])
    monkeypatch.setattr(_confinement, "inspect", lambda: {"namespaces": True, "container": is_container})
    assert remedy in swarm_host_info.inspect_gate(None, _platforms.PLATFORMS[system])["kernel_advice"]


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--check",)], ids=["run", "check"])
@pytest.mark.parametrize("playbook", ["site", "upgrade"])
def test_playbooks_stop_with_the_remedy_for_each_such_state(tmp_path, playbook, options):
    states = {
        "StrictForwardPorts": {"is_firewalld_strict": True},
        "ufw reload": {"is_ufw_unloaded": True},
        "restart firewalld": {"is_firewalld_unloaded": True},
        "lacks cls_bpf": {"kernel_advice": "the kernel lacks cls_bpf"},
    }
    results = {f"worker-{n} swarm_host_info": {"firewall": one} for n, one in enumerate(states.values())}
    results["swarm_host_plan"] = {"changed": True}
    results["exempt swarm_host_info"] = {"firewall": states["lacks cls_bpf"]}
    (tmp_path / "results.json").write_text(json.dumps(results))
    inventory = "[managers]\nm1\n[workers]\nworker-[0:3]\nexempt swarm_agent_obey_firewall=false\n"
    run = run_playbook(tmp_path, inventory, f"swarm.cluster.{playbook}", *options)
    assert run.code
    assert [remedy for remedy in states if remedy not in run.output] == [], run.output
    assert "On exempt" not in run.output
    looks = {"probe", "swarm_host_info", "swarm_upgrade_info", "swarm_host_plan", "swarm_info"}
    assert {call[1] for call in run.list_calls()} <= looks
