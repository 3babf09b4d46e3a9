"""The swarm that the manual's commands leave behind."""

import json
import re

from devtools.hosts.controller import extract_commands
from devtools.hosts.hosts import ROOT
from devtools.hosts.readme import HOSTS


def test_three_engine_releases_form_one_swarm(docker):
    listed = docker("node", "ls", "--format={{.EngineVersion}} {{.Status}} {{.Availability}}")
    nodes = sorted(re.sub(r"\.\S+", "", line) for line in listed.splitlines())
    assert nodes == ["20 Ready Active", "26 Ready Active", "28 Ready Active"]


def test_host_variants_are_in_effect(hosts):
    assert hosts.ssh(2, "python3 --version").startswith("Python 3.12.")
    assert "Status: active" in hosts.ssh(2, "ufw status")
    assert "nameserver 127.0.0.53" in hosts.ssh(2, "cat /etc/resolv.conf")
    assert "io.containerd.snapshotter" in hosts.ssh(3, "docker --context engine info")
    assert "minimum version 1.44" in hosts.ssh(3, "docker --context engine version")


def test_second_run_changes_nothing(terminal):
    command = extract_commands(ROOT / "docs/install.md", "From a clone")[-1].splitlines()[-1]
    assert "--check" not in command
    output = terminal.run(command)
    assert re.findall(r" changed=(\d+) ", output) == ["0"] * len(HOSTS), output


def test_inventory_plugin_lists_nodes_over_ssh(terminal, hosts):
    source = {"plugin": "swarm.cluster.swarm", "managers": [f"ssh://root@{hosts.address(3)}"]}
    (terminal.home / "swarm.yml").write_text(json.dumps(source))
    listed = json.loads(
        terminal.run("ANSIBLE_INVENTORY_UNPARSED_FAILED=1 ansible-inventory -i ~/swarm.yml --list")
    )
    assert sorted(listed["managers"]["hosts"]) == [hosts.name(n) for n in HOSTS]
    assert listed["label_db_true"]["hosts"] == [hosts.name(3)]
