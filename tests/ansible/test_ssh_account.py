"""The SSH account's name, and the reading of ``sshd -T`` with the output of OpenSSH 9.2 and 10.5."""

import os
import subprocess

import pytest
import yaml
from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar, trust_as_template
from ansible_collections.swarm.cluster.plugins.filter.swarm_is_free_account import is_free_account

from tests.ansible.test_playbooks import COLLECTION, tasks

KEYS = "/run/swarm-agent/ssh/authorized_keys"
MIXED_CASE = ["DisableForwarding yes", f"AuthorizedKeysFile {KEYS}", "AuthenticationMethods publickey"]


@pytest.mark.parametrize(
    ("lines", "fails"),
    [
        (MIXED_CASE, False),
        ([line.lower() for line in MIXED_CASE], False),
        (["DisableForwarding no", *MIXED_CASE[1:]], True),
    ],
)
def test_restrictions_are_recognised_in_any_case(lines, fails):
    content = yaml.safe_load((COLLECTION / "roles/swarm_agent/tasks/ssh_account.yml").read_text())
    (check,) = (task for task in tasks(content) if task.get("register") == "swarm_agent_sshd_settings")
    variables = {"swarm_agent_ssh_keys": KEYS, "swarm_agent_sshd_settings": {"stdout_lines": lines}}
    templar = Templar(DataLoader(), variables)
    assert templar.evaluate_conditional(trust_as_template(check["failed_when"])) == fails


@pytest.mark.parametrize(
    ("name", "account", "group", "is_free"),
    [
        ("deploy", None, None, True),
        ("deploy", None, ["x", "998", ""], True),
        ("deploy", None, ["x", "998", "ci"], False),
        ("deploy", ["x", "998", "998"], None, False),
        ("Deploy", None, None, False),
        ("d" * 32, None, None, False),
    ],
)
def test_account_needs_a_valid_and_unused_name(name, account, group, is_free):
    local = {"getent_passwd": {"ci": ["x", "1000", "1001"], "+": []}}
    entries = [{"getent_passwd": {name: account}}, {"getent_group": {name: group}}, local]
    assert is_free_account(name, entries) == is_free


@pytest.mark.parametrize(("field", "output"), [("*", ""), ("!", "--password * deploy\nchanged\n")])
def test_account_is_unlocked_without_an_option_that_ansible_masks(tmp_path, field, output):
    content = list(
        tasks(yaml.safe_load((COLLECTION / "roles/swarm_agent/tasks/ssh_account.yml").read_text()))
    )
    assert not any("password" in task.get("ansible.builtin.user", ()) for task in content)
    (task,) = (task for task in content if task.get("register") == "swarm_agent_ssh_password")
    for name, script in (("getent", f"echo 'deploy:{field}:20000::::::'"), ("usermod", 'echo "$@"')):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    words = [*task["ansible.builtin.command"]["argv"][:-1], "deploy"]
    environment = {"PATH": f"{tmp_path}:{os.defpath}"}
    assert subprocess.check_output(words, env=environment, text=True) == output
