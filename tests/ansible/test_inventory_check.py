"""site.yml rejects invalid variables of any role before it connects to a host."""

import json
import re

import pytest

from devtools.hosts.swarm import play, tasks

pytestmark = pytest.mark.slow


def test_variables_are_validated_first(tmp_path):
    variables = {
        "swarm_node_availability": "drained",
        "swarm_subnet_size": "{{ 'large' }}",
        "swarm_advertise_addr": "{{ ansible_facts.cluster_host.later }}",
        "swarm_node_labels": {"zone": "{{ ansible_facts.cluster_host.later }}"},
        "swarm_agent_front_door_port": 2400,
        "swarm_stack_name": "shop",
        "swarm_allowed_variables": ["swarm_stack_name"],
    }
    # Should the check pass, the run still reaches no host.
    variables["ansible_ssh_executable"] = "/bin/false"
    inventory = tmp_path / "hosts.json"
    inventory.write_text(json.dumps({"managers": {"hosts": {"one": variables}}, "workers": {"hosts": {}}}))
    result = play(inventory)
    output = " ".join(result.said.split())
    assert (result.code, tasks(result.said)[-1]) == (2, "Check the options"), result.said
    assert "swarm_node_availability must be one of" in output, result.said
    assert "swarm_subnet_size" in output
    assert "swarm_agent_front_door_port is deprecated; use swarm_agent_join_port" in output
    for accepted in ("swarm_stack_name", "swarm_advertise_addr", "swarm_node_labels"):
        assert accepted not in output


def test_labels_that_lose_their_spelling_are_reported_first(tmp_path):
    labels = {"version": 1.10, "ssd": True, "rack": 7, "zone": "1.10"}
    variables = {
        "swarm_node_labels": labels,
        "swarm_subnet_size": "large",
        "ansible_ssh_executable": "/bin/false",
    }
    inventory = tmp_path / "hosts.json"
    inventory.write_text(json.dumps({"managers": {"hosts": {"one": variables}}, "workers": {"hosts": {}}}))
    output = " ".join(play(inventory).said.split())
    assert set(re.findall(r"swarm_node_labels\.(\w+) is read as (\S+): put", output)) == {
        ("version", "1.1"),
        ("ssd", "true"),
    }
    assert re.findall(r"invalid inventory: .*?swarm_node_labels\.(\w+)", output)[0] == "ssd"


def test_variable_files_without_their_group_or_host_are_reported(tmp_path):
    (tmp_path / "hosts.ini").write_text("[managers]\none.test ansible_ssh_executable=/bin/false\n")
    files = {
        "group_vars/all.yml": "swarm_subnet_size: large\n",
        "group_vars/swarm.yml": "swarm_acme_email: secret@example.com\n# swarm_keep_images: true\n",
        "group_vars/proxies/main.json": '{"swarm_agent_volumes": true}',
        "group_vars/staging.yml": "swarm_subnet_size: 25\n",
        "group_vars/mail.yml": "relay: true\n",
        "host_vars/one.yml": "swarm_node_labels: {a: b}\n",
        "host_vars/one.test": "swarm_node_availability: active\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    output = " ".join(play(tmp_path / "hosts.ini").said.split())
    assert set(
        re.findall(r"the inventory has no (\w+ \w+)\. These variables have no effect: (.*?);", output)
    ) == {
        ("group swarm", "swarm_acme_email"),
        ("group proxies", "swarm_agent_volumes"),
        ("host one", "swarm_node_labels"),
    }
    assert "secret@" not in output
