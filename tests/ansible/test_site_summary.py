"""The last play of site.yml, after a play that stands in for the others."""

import json
import os
import subprocess
import sys
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
SUMMARY = yaml.safe_load((ROOT / "playbooks/site.yml").read_text())[-1]
HOSTS = """[managers]
one ansible_host=192.0.2.11 ansible_user=admin ansible_port=2222
[workers]
two
[all:vars]
ansible_connection=local
"""


def build_node(name, role, state="ready"):
    return {"ID": name, "Spec": {"Role": role}, "Status": {"State": state}, "Description": {"Hostname": name}}


def run_plays(folder, plays, *options):
    """Return the lines of the summaries."""
    (folder / "hosts.ini").write_text(HOSTS)
    (folder / "play.json").write_text(json.dumps(plays))
    output = subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), "-i", "hosts.ini", "play.json", *options],
        cwd=folder,
        env={
            **os.environ,
            "ANSIBLE_COLLECTIONS_PATH": str(ROOT / "collections"),
            "ANSIBLE_CALLBACK_RESULT_FORMAT": "json",
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    ).stdout
    print(output)
    assert "changed:" not in output
    return [line.strip(' ",') for line in output.splitlines() if line.startswith(8 * " " + '"')]


def test_check_mode_needs_no_swarm(tmp_path):
    lines = run_plays(tmp_path, [SUMMARY], "--check")
    assert lines == ["Nothing was changed. Next: run this playbook without --check."]


def test_check_mode_counts_the_nodes_that_would_leave(tmp_path):
    nodes = [build_node("one", "manager"), build_node("old", "manager")]
    facts = {"cluster_found": {"nodes": nodes}, "cluster_leaving": {"absent": ["old"]}}
    prepare = {"hosts": "all", "gather_facts": False, "tasks": [{"set_fact": facts}]}
    assert run_plays(tmp_path, [prepare, SUMMARY], "--check")[0].startswith("The swarm has 2 managers")


def test_summary_names_the_removed_hosts(tmp_path):
    facts = {"cluster_leaving": {"absent": ["id"], "hosts": ["old"]}, "cluster_removal": {"removed": ["id"]}}
    prepare = {"hosts": "all", "gather_facts": False, "tasks": [{"set_fact": facts}]}
    assert run_plays(tmp_path, [prepare, SUMMARY])[0].startswith("Delete old from the inventory.")


def test_summary_names_the_swarm_and_the_next_step(tmp_path):
    def prepare(*tasks):
        return {"hosts": "all", "gather_facts": False, "tasks": tasks}

    def find(*nodes):
        return {"set_fact": {"cluster_found": {"nodes": nodes}, "cluster_replaced": {"former": ["old"]}}}

    manager = build_node("one", "manager")
    plays = [
        prepare(find(manager, build_node("two", "worker"), build_node("old", "worker", "down"))),
        SUMMARY,
        {**SUMMARY, "vars": {"cluster_playbook": "scale"}},
        prepare({"set_fact": {"inventory_dir": str(tmp_path / "project")}}),
        SUMMARY,
        prepare({"set_fact": {"inventory_dir": str(tmp_path / "other")}}),
        SUMMARY,
        prepare(
            find(manager, build_node("two", "worker", "down")),
            {"fail": {}, "when": "inventory_hostname == 'two'"},
        ),
        SUMMARY,
    ]
    for folder, inventory in (("project", "hosts.ini"), ("other", "production/hosts.ini")):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "swarmctl.toml").write_text(f'inventory = "{inventory}"')
    size = "The swarm has 1 manager and 1 worker."
    assert run_plays(tmp_path, plays) == [
        f"{size} All nodes are ready.",
        "Next, in a Compose project: swarmctl use admin@192.0.2.11:2222 && swarmctl stack deploy",
        f"{size} All nodes are ready.",
        "Next: swarmctl stack deploy, or swarmctl doctor to check the swarm.",
        f"{size} All nodes are ready.",
        "Next: swarmctl -H ssh://admin@192.0.2.11:2222 stack deploy (swarmctl.toml may name another swarm)",
        f"{size} Not ready: two.",
        "The run did not finish on two. Next: correct the errors above, and run this playbook again.",
    ]
