"""The swarm that the manual's commands leave behind."""

import json
import re

from devtools.hosts.controller import extract_commands
from devtools.hosts.hosts import ROOT
from devtools.hosts.readme import HOSTS, open_recorder, run_recorded
from devtools.hosts.releases import find_own_engine, read_major_version

SITE = extract_commands(ROOT / "docs/install.md", "From a clone")[-1].splitlines()[-1]
# Ansible's own defaults for what the clone's ansible.cfg shortens, and with the warnings.
PLAIN_SITE = f"ANSIBLE_DISPLAY_SKIPPED_HOSTS=true ANSIBLE_CALLBACK_RESULT_FORMAT=json {SITE} 2>&1"


def test_three_engine_releases_form_one_swarm(docker):
    listed = docker("node", "ls", "--format={{.EngineVersion}} {{.Status}} {{.Availability}}")
    nodes = sorted(re.sub(r"\.\S+", "", line) for line in listed.splitlines())
    own = find_own_engine()  # replaces the engine of every host
    releases = [read_major_version(str(own))] * 3 if own else [20, 26, 28]
    assert nodes == [f"{release} Ready Active" for release in releases]


def test_host_variants_are_in_effect(hosts):
    assert hosts.ssh(2, "python3 --version").startswith("Python 3.12.")
    assert "Status: active" in hosts.ssh(2, "ufw status")
    assert "nameserver 127.0.0.53" in hosts.ssh(2, "cat /etc/resolv.conf")
    assert "io.containerd.snapshotter" in hosts.ssh(3, "docker --context engine info")
    assert "minimum version 1.44" in hosts.ssh(3, "docker --context engine version")


def test_first_run_makes_few_ssh_calls(hosts):
    """The limit is 70 as root. sudo adds the probe for pipelining, and three calls for the upload."""
    assert 0 < len(open_recorder(hosts, "first").list_calls()) <= 70 + 4 * len(HOSTS)


def test_hosts_fetch_what_they_can(hosts):
    """The stand-in index lacks the compiled wheels for the second host's Python. The third reaches none."""
    output = (hosts.directory / "first-run.log").read_text()
    lines = re.findall(r"upload: \[(\S+)\] could not fetch (\d+) of (\d+) ", output)
    shares = {name: int(lacking) / int(total) for name, lacking, total in lines}
    assert shares.get(hosts.name(1), 0) < 1
    assert 0 < shares[hosts.name(2)] < 1
    assert shares.get(hosts.name(3), 1) == 1  # no line if this machine's index is not passed on


def test_first_run_ends_with_the_joins_and_the_next_step(hosts):
    summary = (hosts.directory / "first-run.log").read_text().rpartition("TASK [")[2]
    assert f"Changed: create the swarm on {hosts.name(1)}" in summary
    assert re.findall(r"Changed: join (\S+) as a manager", summary) == [hosts.name(2), hosts.name(3)]
    assert "Next, in a Compose project" in summary


def test_second_run_changes_nothing(hosts):
    assert "--check" not in SITE
    output = run_recorded(hosts, "second", PLAIN_SITE)
    print(output)
    assert "No changes to membership or to the workload lists." in output
    assert re.findall(r" changed=(\d+) ", output) == ["0"] * len(HOSTS), output
    # Facts and drift for each host, two lists of the nodes, and the swarm's defaults.
    assert sum(call.runs_module for call in open_recorder(hosts, "second").list_calls()) <= 2 * len(HOSTS) + 3


def test_release_runs_two_modules_on_one_manager(hosts):
    lists = json.dumps({"swarm_configs": [{"name": "release", "data": "1"}]})
    output = run_recorded(hosts, "release", f"{PLAIN_SITE} --tags workloads --extra-vars '{lists}'")
    print(output)
    assert "Changed: create config release" in output
    assert "The swarm has 3 managers" in output
    calls = open_recorder(hosts, "release").list_calls()
    assert ({call.host for call in calls}, sum(call.runs_module for call in calls)) == ({hosts.address(1)}, 2)


def test_inventory_plugin_lists_nodes_over_ssh(terminal, hosts):
    source = {"plugin": "swarm.cluster.swarm", "managers": [f"ssh://root@{hosts.address(3)}"]}
    (terminal.home / "swarm.yml").write_text(json.dumps(source))
    listed = json.loads(
        terminal.run("ANSIBLE_INVENTORY_UNPARSED_FAILED=1 ansible-inventory -i ~/swarm.yml --list")
    )
    assert sorted(listed["managers"]["hosts"]) == [hosts.name(n) for n in HOSTS]
    assert listed["label_db_true"]["hosts"] == [hosts.name(3)]
