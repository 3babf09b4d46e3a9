"""The names of the swarm's groups can be set anywhere, and a run never mixes two swarms."""

import json
import re

import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.action.swarm_inventory import option_problems

from devtools.hosts.swarm import play
from tests.ansible.test_playbooks import COLLECTION, FILES, ROOT

pytestmark = pytest.mark.slow

HOSTS = """
[managers]
pm
[workers]
pw
[s_managers]
sm
[s_workers]
sw
[staging:children]
s_managers
s_workers
[mail]
mx
[all:vars]
ansible_ssh_executable=/bin/false
"""
NO_SSH = "[all:vars]\nansible_ssh_executable=/bin/false\n"
MANAGERS = {"swarm_managers_group": "s_managers"}
STAGING = {**MANAGERS, "swarm_workers_group": "s_workers"}
PROBE = f"""
- import_playbook: {COLLECTION}/playbooks/internal/check.yml
  vars:
    cluster_checked_playbook: reset
- hosts: "{{{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}}}"
  gather_facts: false
  tasks:
    - debug:
        msg: "<{{{{ inventory_hostname }}}} of {{{{ q('swarm.cluster.swarm_hosts', 'managers') | join }}}}>"
"""


def run(folder, group_vars, *words, playbook="playbooks/reset.yml", hosts=HOSTS):
    """Return the hosts that Ansible tried to connect to, and the output."""
    (folder / "group_vars").mkdir()
    (folder / "hosts.ini").write_text(hosts)
    for group, variables in group_vars.items():
        (folder / f"group_vars/{group}.yml").write_text(json.dumps(variables))
    output = " ".join(play(folder / "hosts.ini", *words, playbook=str(playbook)).said.split())
    return set(re.findall(r"fatal: \[(\w+)\]", output.partition("PLAY [Inspect the hosts]")[2])), output


@pytest.mark.parametrize(
    ("group_vars", "words"),
    [
        ({"all": STAGING}, ["-e", "cluster_name=prod"]),
        ({"staging": {**STAGING, "swarm_workers_group": "{{ env }}_workers", "env": "s"}}, ["-l", "staging"]),
        ({}, ["-e", json.dumps(STAGING)]),
    ],
)
def test_only_the_named_groups_are_contacted(tmp_path, group_vars, words):
    contacted, output = run(tmp_path, group_vars, *words)
    assert contacted == {"sm", "sw"}, output


def test_each_import_has_its_own_swarm(tmp_path):
    (tmp_path / "probe.yml").write_text(PROBE)
    own = {**MANAGERS, "swarm_allowed_variables": list(MANAGERS)}
    imports = [{"import_playbook": "probe.yml", "vars": names} for names in (STAGING, own)]
    (tmp_path / "both.yml").write_text(yaml.safe_dump(imports))
    _, output = run(tmp_path, {}, "--forks=1", playbook=tmp_path / "both.yml")
    assert re.findall(r"<(\w+ of \w+)>", output) == ["sm of sm", "sw of sm", "pm of pm", "pw of pm"], output


@pytest.mark.parametrize(
    ("group_vars", "words", "cause"),
    [
        ({"staging": STAGING}, [], "Select one swarm with --limit"),
        ({"staging": MANAGERS}, ["-l", "staging"], "other group names apply to pw"),
        ({}, ["-e", json.dumps(MANAGERS)], "the group workers may not belong to the swarm of s_managers"),
        ({}, ["-e", "swarm_manager_group=s_managers"], "write swarm_managers_group"),
        ({}, ["-l", "mail"], "swarm.cluster.reset does nothing"),
    ],
)
def test_doubtful_run_contacts_no_host(tmp_path, group_vars, words, cause):
    contacted, output = run(tmp_path, group_vars, *words)
    assert (contacted, cause in output) == (set(), True), output


@pytest.mark.parametrize("unrelated", ["", "[workers]\nw\n"])
def test_similar_group_is_suggested(tmp_path, unrelated):
    contacted, output = run(tmp_path, {}, hosts=f"[swarm_managers]\nm\n{unrelated}{NO_SSH}")
    assert "set swarm_managers_group and swarm_workers_group (the inventory has swarm_managers)" in output
    assert not contacted


def test_workers_can_be_reset_without_managers_and_other_letter_case_only_warns(tmp_path):
    hosts = f"[managers]\n[workers]\nw\n{NO_SSH}"
    contacted, output = run(tmp_path, {"workers": {"SWARM_AGENT_SOCKET": "/run/x"}}, hosts=hosts)
    assert (contacted, "write swarm_agent_socket" in output) == ({"w"}, True), output


def test_example_of_the_manual_selects_one_environment(tmp_path):
    text = (ROOT / "docs/ansible.md").read_text().partition("### Staging and production")[2]
    hosts, variables = re.findall(r"(?s)```(?:ini|yaml)\n(.*?)```", text)[:2]
    group_vars = {"all": yaml.safe_load(variables)}
    _, output = run(tmp_path, group_vars, "--limit=staging", playbook="site.yml", hosts=hosts + NO_SSH)
    assert set(re.findall(r"fatal: \[([\w-]+)\]", output)) == {"stage-1", "stage-2"}, output


def test_own_extra_variable_is_allowed_unless_the_playbooks_use_it():
    given = {"cluster_region": "eu", "cluster_remaining": "1"}
    (problem,) = option_problems("reset", given, {"reset": {}}, allowed=given)
    assert "use cluster_remaining themselves" in problem


def test_no_group_is_named_literally():
    name = "(managers|workers|swarm_proxies)"
    literal = rf"""groups("\])?(\.|\.get\(['"]|\[['"]){name}\b|{name}['"] (not )?in group|hosts: \S*{name}"""
    # The port probe keeps its hosts in a mapping by role.
    plugins = [path for path in COLLECTION.glob("plugins/*/*.py") if "port_p" not in path.name]
    for path in [*FILES, *COLLECTION.glob("roles/*/templates/*"), *plugins]:
        text = re.sub(r'(?s)EXAMPLES = r""".*?"""', "", path.read_text())
        assert not re.search(literal, text), path
        assert not re.search(r"swarm_(managers|workers|proxies)_group \|", text), path
