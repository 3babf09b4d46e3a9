"""A backup target implies the volume tools, and an identity with SSH keys implies the account."""

import json
import tomllib

import pytest
from ansible_collections.swarm.cluster.plugins.filter.swarm_implied import derive_implied

from tests.ansible.fake_hosts import run_playbook, write_members
from tests.ansible.test_keep_settings import CONFIG, derive, render_files
from tests.ansible.test_site_summary import build_node

LONG = pytest.mark.slow
TARGETS = {"offsite": {"repository": "/backups", "secret": "password"}}
IDENTITIES = {"ci": {"role": "viewer", "ssh_keys": ["ssh-ed25519 AAAA"]}}
DECLARED = {"swarm_backup_targets": TARGETS, "swarm_identities": IDENTITIES}


@pytest.mark.parametrize(
    ("targets", "identities", "expected"),
    [
        (None, None, [False, ""]),
        ("{}", {"ci": {"ssh_keys": []}, "old": IDENTITIES["ci"] | {"state": "absent"}}, [False, ""]),
        (TARGETS, {"ci": {"role": "viewer"}}, [True, ""]),
        ({}, json.dumps(IDENTITIES), [False, "swarm"]),
    ],
)
def test_only_what_is_declared_implies_a_setting(targets, identities, expected):
    assert list(derive_implied(targets, identities).values()) == expected


def test_kept_settings_do_not_turn_off_what_a_declaration_needs(tmp_path):
    kept = derive(tmp_path, {CONFIG: "rpc_port = 4"})["variables"]
    assert kept.keys().isdisjoint(derive_implied(None, None))


def read_settings(files):
    (config,) = (tomllib.loads(one["content"]) for one in files if one["path"] == CONFIG)
    return "volume_port" in config, config.get("ssh_account")


def run_site(folder, inventory, *words):
    """The declarations are only the managers'."""
    (folder / "group_vars").mkdir()
    (folder / "group_vars/managers.yml").write_text(json.dumps(DECLARED))
    nodes = [build_node("m1", "manager"), build_node("w1", "worker"), build_node("w2", "worker")]
    write_members(folder, nodes, **{"record arguments": ["swarm_host_plan"]})
    return run_playbook(folder, inventory, "swarm.cluster.site", *words)


@LONG
def test_hosts_get_what_the_managers_declare_unless_they_state_otherwise(tmp_path):
    inventory = "[managers]\nm1\n[workers]\nw1\nw2 swarm_agent_volumes=false swarm_agent_ssh_account=ci"
    run = run_site(tmp_path, inventory, "--limit=workers", "--tags=smoke_test")
    sent = {host: read_settings(one["files"]) for host, what, one in run.calls if what == "swarm_host_plan"}
    assert (run.code, sent) == (0, {"w1": (True, "swarm"), "w2": (False, "ci")})


@LONG
def test_contradiction_stops_the_run_before_it_connects(tmp_path):
    inventory = "[managers]\nm1 swarm_agent_ssh_account=''\n[workers]\nw1\n[all:vars]\nswarm_agent_volumes=no"
    run = run_site(tmp_path, inventory)
    assert "swarm_backup_targets needs swarm_agent_volumes, which is false on all hosts" in run.output
    assert "swarm_identities need swarm_agent_ssh_account, which is empty on all managers" in run.output
    assert (run.code, run.calls) == (2, [])


@LONG
def test_taking_the_data_along_implies_the_volume_tools(tmp_path):
    inventory = "[managers]\nm1 swarm_agent_volumes=no"
    run = run_playbook(tmp_path, inventory, "swarm.cluster.site", "-e", "cluster_move_data=true")
    assert (run.code, run.calls, "and so does cluster_move_data" in run.output) == (2, [], True)


@LONG
def test_role_derives_them_without_the_playbooks(tmp_path):
    files = render_files(tmp_path, {"declaring": DECLARED, "plain": {}})
    assert [read_settings(files[host]) for host in ("declaring", "plain")] == [(True, "swarm"), (False, None)]
