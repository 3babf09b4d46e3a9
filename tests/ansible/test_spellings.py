"""A number is refused if it would become another text than the one in its file."""

import sys

import pytest
import yaml
from ansible.parsing.vault import VaultLib, VaultSecret
from ansible_collections.swarm.cluster.plugins.plugin_utils.spellings import find_changed

from tests.ansible.fake_hosts import run_playbook


def list_changed(text):
    return list(find_changed(yaml.safe_load(text), [("play.yml", text)]))


@pytest.mark.parametrize("name", ["UMASK", "A"])
@pytest.mark.parametrize(
    ("typed", "is_changed"),
    [
        *((one, True) for one in ("022", "22:22", "0x10", "1_000", "1.10", ".5", "+5")),
        *((one, False) for one in ("18", "0", "-1", "1.5", "'022'", "089", "true")),
    ],
)
def test_number_is_compared_with_its_spelling(name, typed, is_changed):
    text = f"env: {{{name}: {typed}, B: '007', BB: 7}}"
    assert list_changed(text) == [f"env.{name}"] * is_changed


@pytest.mark.parametrize(
    ("text", "paths"),
    [
        ("{user: 33:33, args: [-n, 010, 9], data: 012}", ["user", "args[1]", "data"]),
        ("services: [{name: web, labels: {v: 1.10}}]", ["services[0].labels.v"]),
        ("compose: [{services: {ssh: {ports: [22:22, 443]}}}]", ["compose[0].services.ssh.ports[0]"]),
        ("{shared: &shared {A: 022}, env: {<<: *shared}}", ["env.A"]),
        ("{secrets: [{secret_name: a, mode: 0400}], limits: {cpus: 0.50}, replicas: 1_0}", []),
        ("compose: [{services: {user: {cpus: 0.50, secrets: [{source: a, mode: 0400}]}}}]", []),
        ("{env: {TIMEOUT: 420}, other: {mode: 0644}}", []),
    ],
)
def test_only_options_that_become_text_count(text, paths):
    assert list_changed(text) == paths


def test_variables_of_a_template_are_followed():
    files = {
        "hosts.ini": "[all:vars]\nA=[",
        "play.yml": "env: {A: '{{ app.mask | default(A) }}', B: '{{ other }}'}",
        "all.yml": "other: 18\napp: {mask: '{{ usual }}'}\nusual: 022",
    }
    assert find_changed({"env": {"A": 18, "B": 18}}, files.items()) == {"env.A": "all.yml:3"}


PLAYBOOK = """
- hosts: one
  gather_facts: false
  vars_files: [settings/app.yml]
  ignore_errors: true
  tasks:
    - swarm.cluster.swarm_service: {name: web, image: web, env: {A: "{{ mask }}", PORT: 8080}}
    - swarm.cluster.swarm_secret: {name: pin, data: "{{ pin }}"}
    - swarm.cluster.swarm_stack: {name: shop, compose: [compose.yml]}
      environment: {TAG: 1.10}
    - swarm.cluster.swarm_exec: {service: web, command: id, user: 33:33}
    - swarm.cluster.swarm_node: {hostname: one, labels: {rack: 07}}
    - swarm.cluster.swarm_workloads: {owner: lists, from_variables: true}
"""


@pytest.mark.slow
def test_tasks_are_refused_with_the_place_of_the_value(tmp_path):
    files = {
        "play.yml": PLAYBOOK,
        "password": "secret",
        "settings/app.yml": "mask: 022",
        "group_vars/all/lists.yml": "swarm_services: [{name: web, image: web, env: {SSH: 22:22}}]",
        "group_vars/all/vault.yml": VaultLib().encrypt("pin: 0123", VaultSecret(b"secret")).decode(),
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    inventory = f"one ansible_connection=local ansible_python_interpreter={sys.executable}"
    words = ("play.yml", "--vault-password-file=password")
    output = run_playbook(tmp_path, inventory, *words, SWARM_AGENT_SOCKET=str(tmp_path / "none"))[1]
    places = {
        "env.A": "settings/app.yml:1",
        "data": "group_vars/all/vault.yml:1",
        "environment[0].TAG": "play.yml:10",
        "user": "play.yml:11",
        "labels.rack": "play.yml:12",
        "services[0].env.SSH": "group_vars/all/lists.yml:1",
    }
    for path, place in places.items():
        assert f"{path}: put the value in quotes in {tmp_path / place}:" in output, output
    assert "0123" not in output
