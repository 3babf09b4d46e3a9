"""What the playbooks decide about encryption. ``tests/upgrade/test_encryption.py`` runs them on hosts."""

import json
import socket
import subprocess
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.action.swarm_encryption_plan import plan
from ansible_collections.swarm.cluster.plugins.module_utils import _encryption
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.modules import swarm_encryption_info
from ansible_collections.swarm.cluster.plugins.plugin_utils import port_plan, port_verdict

from swarm_agent.core.objects.labels.options import ENCRYPTED
from tests.ansible import test_port_plan
from tests.ansible.fake_hosts import run_playbook, write_members
from tests.ansible.test_site_summary import build_node

OLD = {"state": "unsupported", "level": 14, "reason": ""}
ON, OFF = ({"state": state, "level": 15, "reason": ""} for state in ("on", "off"))
PENDING = {"state": "pending", "level": 15, "reason": "waiting for w1"}
HOSTS = ["m1", "w1", "w2", "w3", "w4", "w5"]


def test_constants_are_the_daemons():
    assert _encryption.LABEL == ENCRYPTED


@pytest.mark.parametrize(
    ("swarm", "playbook", "stated", "expected", "warning"),
    [
        ({}, "site", None, "is_required", ""),
        ({}, "site", False, "", ""),
        (ON, "site", None, "is_required", ""),
        (ON, "site", True, "is_required", ""),
        (ON, "site", False, "opts_out", "turns the encryption between the nodes off"),
        (ON, "upgrade", None, "is_required verifies", ""),
        (OFF, "upgrade", None, "", "has opted out"),
        (OFF, "site", False, "", ""),
        (OFF, "site", True, "is_required checks_nodes opts_in verifies", ""),
        (OLD, "upgrade", None, "is_required checks_nodes verifies", ""),
        (OLD, "upgrade", False, "opts_out", ""),
        (PENDING, "upgrade", None, "is_required checks_nodes verifies", ""),
        (PENDING, "site", None, "is_required verifies", "waiting for w1"),
        (PENDING, "readdress", True, "is_required opts_in verifies", ""),
        (PENDING, "restore", None, "is_required verifies", "waiting for w1"),
    ],
)
def test_plan(swarm, playbook, stated, expected, warning):
    planned = plan(swarm, playbook, stated=stated)
    assert {key for key, value in planned.items() if value is True} == set(expected.split())
    assert [warning in text for text in planned["warnings"]] == [True] * bool(warning)


def check_nodes(*, dropped=(), failed=(), strangers=None, is_restore=False, removing=(), **results):
    """Return the refusal for six members. ``dropped``: pairs whose probe does not arrive."""
    present = [host for host in HOSTS if host not in failed]
    planned = test_port_plan.plan([], present[1:], playing=["w1"], tunnels=True)
    planned |= {"failed_hosts": list(failed), "is_restore": is_restore, "removing": removing}
    planned["hostnames"] = {host: host for host in present}
    observed = {
        host: test_port_plan.observe(f"10.0.0.{n}", node_id=host) for n, host in enumerate(present, 1)
    }
    observed["m1"]["host"]["node_states"] = {host: [host, "ready"] for host in HOSTS} | (strangers or {})
    observed["m1"]["host"]["nodes"] = {"n9": "10.0.0.2"}
    observed |= {
        host: observed[host] | more if "obstacle" in more else more for host, more in results.items()
    }
    sends = port_plan.assign(planned, observed, complete=True)["sends"]
    collected = {host: {"seen": []} for host in sends}
    for source, job in sends.items():
        assert [(one["target"], one["port"]) for one in job["probes"]] == [
            (host, 7947) for host in sorted(sends) if host != source
        ]
        for probe in job["probes"]:
            if (source, probe["target"]) not in dropped:
                collected[probe["target"]]["seen"].append(
                    ["accepted", "udp", 7947, job["source"], job["sender"]]
                )
    return port_verdict.judge(planned, observed, sends, collected, pending=set()).get("refusal", "")


@pytest.mark.parametrize(
    ("fault", "text"),
    [
        ({"dropped": [("w5", "w2")]}, "w5 (10.0.0.6) cannot reach w2 (10.0.0.3) on 7947/udp"),
        ({"w3": {"obstacle": "no module"}}, "w3 cannot run WireGuard: no module."),
        ({"w3": {"error": "unreachable"}}, "w3 could not be checked"),
        ({"failed": ["w4"]}, "w4 could not be checked"),
        ({"strangers": {"n9": ["old", "down"]}}, "The node old has no present host"),
        ({"strangers": {"n9": ["old", "ready"]}, "is_restore": True}, "The node old has no present host"),
        ({"strangers": {"n9": ["w2", "down"]}}, "The node w2 has no present host"),
    ],
)
def test_any_node_without_evidence_stops_the_run(fault, text):
    refusal = check_nodes(**fault)
    assert text in refusal
    assert refusal.endswith("swarm_encrypt_networks: false")


def test_fit_nodes_pass_and_so_do_the_former_nodes_of_a_backup_or_a_rebuilt_host():
    assert check_nodes() == ""
    assert check_nodes(strangers={"n9": ["old", "down"]}, is_restore=True) == ""
    assert check_nodes(strangers={"n9": ["w1", "down"]}) == ""


@pytest.mark.parametrize("name", ["old", "n9"])
def test_advised_removal_of_an_unlisted_node_is_not_refused(name):
    run = {"strangers": {"n9": ["old", "ready"]}}
    assert "swarm.cluster.scale with --extra-vars cluster_remove=old." in check_nodes(**run)
    assert check_nodes(**run, removing=[name]) == ""


def test_new_host_needs_the_tunnel_port_unless_the_swarm_has_opted_out():
    def list_optional(ports):
        return [port["default"] for port in ports if "optional_for" in port]

    assert 7947 not in list_optional(test_port_plan.PORTS)
    assert 7947 in list_optional(port_plan.relax_wireguard(test_port_plan.PORTS))
    probe = {"protocol": "udp", "port": 7947, "encrypted": True}
    assert "swarm_encrypt_networks: false" in test_port_plan.judge({"seen": []}, **probe)["problems"]["w1"]


@pytest.mark.parametrize(
    ("name", "text"), [("other", "uses its UDP port"), ("swarm-wg", "PROGRAM is missing")]
)
def test_obstacles_of_a_host(tmp_path, monkeypatch, name, text):
    """The port's holder has this name. wireguard-go keeps the port after encryption is turned off."""
    kernel = SimpleNamespace(returncode=1)
    monkeypatch.setattr(_encryption._commands, "run", lambda *_arguments: kernel)
    for constant in ("PROGRAM", "TUN", "FIPS"):
        monkeypatch.setattr(_encryption, constant, tmp_path / constant)
    with socket.socket(type=socket.SOCK_DGRAM) as held:
        held.bind(("127.0.0.1", 0))
        port = held.getsockname()[1]
        holder = subprocess.Popen([name], executable="cat", stdin=subprocess.PIPE, pass_fds=[held.fileno()])
    with holder:
        assert text in _encryption.find_obstacle(port)
    for mode in "01":
        _encryption.FIPS.write_text(f"{mode}\n")
        obstacle = _encryption.find_obstacle(port)
        assert ("FIPS" in obstacle, "kernel module" in obstacle) == (mode == "1", mode == "0")
    _encryption.PROGRAM.touch(0o755)
    assert "cannot open" in _encryption.find_obstacle(port)
    _encryption.TUN.touch()
    assert _encryption.find_obstacle(port) == ""
    _encryption.PROGRAM.unlink()
    kernel.returncode = 0
    assert _encryption.find_obstacle(port) == ""


def wait_for_tunnels(state, versions=("new", "new"), latency=0.2, examined=2, is_partial=False, down=""):
    nodes = [
        {
            "Status": {"State": "down" if name == down else "ready"},
            "Description": {"Hostname": name, "AgentVersion": version},
        }
        for name, version in zip("ab", versions, strict=True)
    ]
    paths = [{"From": "a", "To": "b", "LatencyMs": latency}, {"From": "a", "To": "down", "LatencyMs": None}]
    responses = {
        "/nodes": nodes,
        "/swarm-agent/encryption": {"State": state, "Reason": "no handshake"},
        "/swarm-agent/doctor": {"Paths": paths, "Examined": examined, "Measured": 2},
    }
    client = SimpleNamespace(manager_info={"Swarm": {"ControlAvailable": True}}, get=responses.get)
    return swarm_encryption_info.inspect(client, 1e-9, is_partial=is_partial)["summary"]


def test_success_needs_working_tunnels_or_an_unfinished_upgrade():
    assert wait_for_tunnels("on") == "All traffic between the nodes is encrypted."
    assert "when all nodes are upgraded" in wait_for_tunnels("pending", ("old", "new"), is_partial=True)
    assert "when all nodes" in wait_for_tunnels("pending", ("old", "new"), is_partial=True, down="a")
    with pytest.raises(ApiError, match="has not begun"):
        wait_for_tunnels("pending", ("old", "new"))
    with pytest.raises(ApiError, match=r"has not begun: no handshake.*swarm_encrypt_networks: false"):
        wait_for_tunnels("pending")
    with pytest.raises(ApiError, match="lost in the encrypted tunnels from a to b"):
        wait_for_tunnels("on", latency=None)
    with pytest.raises(ApiError, match="not all nodes have tested"):
        wait_for_tunnels("on", examined=1)


@pytest.mark.slow
@pytest.mark.parametrize(("variable", "code"), [("", 2), ("swarm_encrypt_networks=false", 0)])
def test_host_without_wireguard_is_refused_unless_the_inventory_opts_out(tmp_path, variable, code):
    (tmp_path / "results.json").write_text('{"swarm_packages": {"failed": true, "msg": "no mirror"}}')
    (tmp_path / "play.yml").write_text(
        """
- hosts: m1
  gather_facts: false
  vars: {ansible_pipelining: true}
  tasks:
    - ansible.builtin.set_fact: {ansible_facts: {cluster_host: {fips: false, platform: {wireguard: {}}}}}
    - ansible.builtin.include_role: {name: swarm.cluster.swarm_agent, tasks_from: wireguard.yml}
"""
    )
    run = run_playbook(tmp_path, f"m1 {variable}", "play.yml")
    assert (run.code, "set swarm_encrypt_networks: false" in run.output) == (code, bool(code))
    assert "no mirror" in run.output


def run_unencrypted(folder, state, playbook, *words, workers="", **results):
    """Run a playbook on the manager m1, whose swarm has the node old, which is down and not listed."""
    host = test_port_plan.observe("10.0.0.1", node_id="m1")
    host["host"]["node_states"] = {"m1": ["m1", "ready"], "old": ["old", "down"]}
    nodes = [build_node("m1", "manager"), build_node("old", State="down")]
    write_members(folder, nodes, swarm_port_probe=host, **results)
    written = json.loads((folder / "results.json").read_text())
    written["m1 swarm_host_info"]["swarm"]["encryption"] = written["swarm_info"]["encryption"] = state
    (folder / "results.json").write_text(json.dumps(written))
    return run_playbook(folder, f"[managers]\nm1\n[workers]\n{workers}", f"swarm.cluster.{playbook}", *words)


@pytest.mark.slow
def test_upgrade_stops_for_an_unlisted_node_that_is_down(tmp_path):
    run = run_unencrypted(tmp_path, OLD, "upgrade")
    assert (run.code, "cluster_remove=old." in run.output) == (2, True)
    assert run.list_calls()[-1] == ("m1", "swarm_port_probe")


@pytest.mark.slow
def test_upgrade_names_the_unreachable_host_that_it_cannot_check(tmp_path):
    run = run_unencrypted(tmp_path, OLD, "upgrade", workers="dead-1")
    assert "dead-1 could not be checked" in run.output
    assert run.list_calls()[-1] == ("m1", "swarm_port_probe")


@pytest.mark.slow
@pytest.mark.parametrize("playbook", ["site", "scale"])
def test_run_fails_while_encryption_is_pending(tmp_path, playbook):
    run = run_unencrypted(
        tmp_path, PENDING, playbook, swarm_encryption_info={"failed": True, "msg": "not begun"}
    )
    assert (run.code, "not begun" in run.output) == (2, True)
