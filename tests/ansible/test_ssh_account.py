"""The role's reading of ``sshd -T``, with the output of OpenSSH 9.2 and 10.5."""

import pytest
import yaml
from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar, trust_as_template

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
