"""swarmctl finds the same managers in an INI inventory as Ansible does."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from swarm_agent.cli import main
from swarm_agent.cli.client import Failed
from swarm_agent.cli.links.ssh_options import parse_destination
from swarm_agent.cli.projects.ini_managers import list_managers

FORMS = r"""
# café
[managers:hosts]  # comment
s-[a:c]
rack[1:2]-[08:12:2].test:2200
[a:b].test ansible_user='CORP\jo'
z[:1] ansible_user="'quoted'"
[2001:db8::1]:22
2001:db8::2
[bracketed]:2201
[managers:children]
east  # comment
first
west
[east]
e ansible_host=192.0.2.1
tied
[first]
tied
[west]
tied
[first:vars]
ansible_host=first.test
ansible_group_priority=5
[west:vars]
ansible_host=west.test
[managers:vars]
ansible_user=jo@corp.example
[east:vars]
ansible_user = "deep" # comment
[all:vars]
ansible_user=root
ansible_port=2222 # ssh
"""
TWO_GROUPS = "[managers]\nunrelated\n[own_managers]\none\n"
RENAMED = "swarm_managers_group: own_managers"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read(text, files=()):
    for name, content in {"inventory/hosts.ini": text, **{f"inventory/{n}": c for n, c in files}}.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(content, encoding="utf-8")
    return list_managers("inventory/hosts.ini")


def test_logins_are_those_of_ansible():
    urls = read(FORMS.replace("\n", "\r\n"))
    command = [Path(sys.executable).with_name("ansible-inventory"), "-i", "inventory/hosts.ini", "--list"]
    listed = json.loads(subprocess.check_output(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE))
    expected = []
    for host in (*listed["managers"]["hosts"], *listed["east"]["hosts"]):
        given = listed["_meta"]["hostvars"][host]
        address = given.get("ansible_host", host)
        expected.append(["-l", given["ansible_user"], "-p", str(given["ansible_port"]), "--", address])
    assert list(map(parse_destination, urls)) == expected
    assert len(urls) == 18


@pytest.mark.parametrize(
    ("more", "files"),
    [
        ("[all:vars]\nswarm_managers_group=own_managers", []),
        ("", [("group_vars/all.yml", RENAMED)]),
        ("", [("group_vars/all/main.yml", RENAMED), ("group_vars/all/vault", "$ANSIBLE_VAULT;1.1\n00")]),
        ("[all:vars]\nswarm_managers_group=managers", [("group_vars/all", f"key: !vault x\n{RENAMED}")]),
        ("[all:vars]\nenv=own", [("group_vars/all.yml", 'swarm_managers_group: "{{ env }}_managers"')]),
        ("", [("host_vars/one.yml", RENAMED), ("group_vars/managers.yaml", RENAMED)]),
    ],
)
def test_variable_names_the_group(more, files):
    assert read(TWO_GROUPS + more, files) == ("ssh://one",)


def test_default_group_stays_chosen_beside_a_second_swarm():
    assert read(TWO_GROUPS, [("group_vars/own_managers.yml", RENAMED)]) == ("ssh://unrelated",)


def test_template_that_needs_jinja_causes_a_warning(capsys):
    files = [("group_vars/all.yml", "---\nswarm_managers_group: \"{{ name | default('managers') }}\"")]
    assert read(TWO_GROUPS, files) == ("ssh://unrelated",)
    assert "warning: inventory/group_vars/all.yml:2: swarmctl cannot evaluate" in capsys.readouterr().err


@pytest.mark.parametrize("other", ["[web]\na", "[web:children]\nmanagers"])
def test_other_group_does_not_change_the_login(other):
    assert read(f"[managers]\na\n{other}\n[web:vars]\nansible_user=ansible") == ("ssh://a",)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("[managers]\n\na ansible_password='hunter2", "hosts.ini:3: No closing quotation"),
        ("[managers]\na[1:z]", "hosts.ini:2: a range must have the form"),
        ("[managers]\na[0:999][0:999]", "hosts.ini:2: there are more than 100000 hosts"),
        ("[managers]\na\n[all:vars]\nansible_user=root:hunter2", "hosts.ini:4: .*ansible_user"),
        ("[managers]\na\n[all:vars]\nansible_port=ssh", "hosts.ini:4: .*port"),
        ("[managers]\na\n[all:vars]\nswarm_managers_group=b", r"no host under \[b\].*hosts.ini:4"),
        ("[a]\na swarm_managers_group=a\n[b]\nb swarm_managers_group=b", "several swarms, in a and b"),
        ("[managers:children]\na\n[a:children]\nmanagers\nb\n[b]\n-v", "hosts.ini:7: the address"),
    ],
)
def test_error_names_its_line_or_its_groups(text, cause):
    with pytest.raises(Failed, match=cause) as failed:
        read(text)
    assert "hunter2" not in str(failed.value)


def test_init_accepts_a_user_with_a_domain():
    main(["init", "jo@corp.example@server"])
    assert list_managers("hosts.ini") == ("ssh://jo@corp.example@server",)


def test_absent_and_lost_managers_are_left_out(tmp_path):
    inventory = tmp_path / "hosts.ini"
    inventory.write_text("[managers]\none swarm_node_state=lost\ntwo\nthree swarm_node_state=present\n")
    (tmp_path / "host_vars").mkdir()
    (tmp_path / "host_vars/two.yml").write_text("swarm_node_state: absent")
    assert list_managers(str(inventory)) == ("ssh://three",)
    inventory.write_text("[managers]\ntwo\n")
    with pytest.raises(Failed, match="only managers whose swarm_node_state is absent or lost"):
        list_managers(str(inventory))
