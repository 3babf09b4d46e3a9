"""Which undefined names are errors, which make a run gather facts, and which a later play defines."""

import pytest
from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar, trust_as_template
from ansible_collections.swarm.cluster.plugins.plugin_utils import variable_references

ERROR, FACT = False, True
LABELS, PORT = "swarm_node_labels", "swarm_agent_rpc_port"


def build_variables(setting, *expressions):
    return {
        "ansible_facts": {},
        "vault": {},
        "address": trust_as_template("{{ ansible_facts.eth1.ipv4.address }}"),
        setting: [trust_as_template("{{ " + one + " }}") for one in expressions],
    }


@pytest.mark.parametrize(
    ("setting", "expressions", "expected"),
    [
        (LABELS, ["typo", "vault.typo", "swarm_typo", "undef('create the vault')"], [ERROR] * 4),
        (LABELS, ["ansible_eth1.ipv4", "ansible_facts.distribution", "address"], [FACT] * 3),
        (LABELS, ["address", "typo"], [FACT, ERROR]),
        (LABELS, ["typo | default('')", "typo | default(omit)", "'a' if true else typo"], []),
        (LABELS, ["ansible_facts.cluster_host.hostname", "ansible_user", "ansible_play_hosts"], []),
        (PORT, ["swarm_agent_join_port + 1"], []),
        ("swarm_notification_urls", ["swarm_agent_join_port"], [ERROR]),
    ],
)
def test_undefined_names_are_classified(setting, expressions, expected):
    loader, variables = DataLoader(), build_variables(setting, *expressions)
    found = variable_references.list_undefined(Templar(loader), loader, variables, setting)
    assert [one.may_be_fact for one in found] == expected


def test_fact_with_a_fallback_is_noticed():
    variables = build_variables(LABELS, "ansible_eth1.ipv4.address | default(ansible_host)")
    assert variable_references.list_missing_facts(variables, LABELS) == ["ansible_eth1"]
    variables["ansible_facts"] = {"module_setup": True}
    assert variable_references.list_missing_facts(variables, LABELS) == []


@pytest.mark.parametrize(
    ("playbook", "tag", "is_manager", "expected"),
    [
        ("site", "all", True, {PORT, LABELS, "swarm_backup_targets", "swarm_services"}),
        ("site", "of_import", True, {PORT, LABELS, "swarm_backup_targets", "swarm_services"}),
        ("site", "all", False, {PORT, LABELS}),
        ("site", "workloads", True, {"swarm_services"}),
        ("site", "apps", True, set()),
        ("scale", "all", True, {PORT, LABELS, "swarm_backup_targets"}),
        ("upgrade", "all", True, {PORT}),
        ("reboot", "all", True, set()),
    ],
)
def test_only_the_settings_of_the_run_are_evaluated(playbook, tag, is_manager, expected):
    tags = {"ansible_run_tags": [tag], "ansible_skip_tags": []}
    roles = variable_references.select_roles(playbook, tags, ["of_import"])
    names = variable_references.select_settings(playbook, roles, is_manager=is_manager, is_first=True)
    assert names & {PORT, LABELS, "swarm_backup_targets", "swarm_services"} == expected
