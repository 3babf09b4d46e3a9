"""The playbook upgrade lists the required actions that concern the swarm, before it changes a host."""

import json

import msgspec
import pytest

from swarm_agent.diagnostics.upgrade.observed import ObservedHost
from tests.ansible.fake_hosts import run_playbook

INVENTORY = """
[managers]
stopped-1
m1 swarm_source_guard=false swarm_agent_feature_level=14
m2 swarm_agent_volumes=false swarm_agent_obey_firewall=false
[workers]
worker-1
[managers:vars]
swarm_encrypt_networks=no
"""
VARIABLES = {"swarm_backup_targets": {"s3": {"repository": "/backups", "password": "not a real one"}}}
UFW = {"active": ["ufw"], "is_bypassed": True, "node_ids": []}


@pytest.mark.parametrize("mode", [["--check"], []], ids=["check", "real"])
def test_one_working_manager_is_asked_with_the_new_rules(tmp_path, mode):
    results = {
        "record arguments": ["swarm_upgrade_info"],
        "m1 swarm_host_info": {"daemon_json": {"error": "", "settings": {"log-opts": {"max-size": "1g"}}}},
        "m2 swarm_host_info": {"firewall": UFW},
        "worker-1 swarm_host_info": {"firewall": UFW, "proxy": {"installed": True}},
        "worker-1 command": {"stdout": "HAProxy version 2.6.12\nStatus: long-term supported branch"},
        "m1 swarm_upgrade_info 1": {"needs_program": True, "lines": []},
        "m1 swarm_upgrade_info 2": {"lines": ["  db: host path /srv/db"]},
        "swarm_firewall_info": {"published": [], "failed": True, "msg": "the end of this test"},
    }
    (tmp_path / "results.json").write_text(json.dumps(results))
    run = run_playbook(tmp_path, INVENTORY, "swarm.cluster.upgrade", "-e", json.dumps(VARIABLES), *mode)
    assert run.output.count("db: host path /srv/db") == 1, run.output
    calls = [call for call in run.calls if call[1] not in ("probe", "swarm_host_info")]
    assert [call[:2] for call in calls[:3]] == [["worker-1", "command"], *[["m1", "swarm_upgrade_info"]] * 2]
    assert {call[1] for call in calls[3:]} == {"swarm_firewall_info"}, run.output

    implied = ("swarm_agent_volumes",)
    assert msgspec.convert(calls[2][2]["hosts"], dict[str, ObservedHost]) == {
        "stopped-1": ObservedHost(is_manager=True, encrypts=False, implied=implied),
        "m1": ObservedHost(
            is_manager=True,
            encrypts=False,
            states_source_guard=True,
            feature_level=14,
            implied=implied,
            has_log_setting=True,
        ),
        "m2": ObservedHost(is_manager=True, encrypts=False),
        "worker-1": ObservedHost(firewalls=("ufw",), implied=implied, haproxy="HAProxy version 2.6.12"),
    }
