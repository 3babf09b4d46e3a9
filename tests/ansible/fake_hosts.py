"""Run playbooks, without an ``ansible.cfg``, against the hosts of ``fake_ssh``."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from tests.ansible.test_playbooks import ROOT
from tests.lib.loopback_sshd import write_script


class FakeRun(NamedTuple):
    code: int
    output: str
    calls: list  # (host, module or event, some of the module's arguments)
    lines: list

    def list_calls(self):
        return [(host, what) for host, what, _arguments in self.calls]


def write_members(folder, nodes, services=1, **results):
    """Make the hosts that are named like these nodes' IDs members that need no change."""
    reachable = {"ManagerStatus": {"Reachability": "reachable"}}
    nodes = [reachable | node if node["Spec"]["Role"] == "manager" else node for node in nodes]
    results["swarm_info"] = {"nodes": nodes, "service_count": services, "managers": ["192.0.2.1:2377"]}
    for node in nodes:
        swarm = {"manager": node["Spec"]["Role"] == "manager", "state": "active", "reason": ""}
        results[f"{node['ID']} swarm_host_info"] = {"swarm": swarm | {"node_id": node["ID"]}}
    (folder / "results.json").write_text(json.dumps(results))


def run_playbook(folder, inventory, *words, config="", **environment):
    write_script(
        folder / "ssh",
        f'cd {folder}; exec "{sys.executable}" -IS "{Path(__file__).with_name("fake_ssh.py")}" "$@"',
    )
    (folder / "calls").write_text("")
    (folder / "hosts.ini").write_text(inventory)
    (folder / "test.cfg").write_text(config)
    settings = {
        "ANSIBLE_CONFIG": str(folder / "test.cfg"),
        "ANSIBLE_COLLECTIONS_PATH": str(ROOT / "collections"),
        "ANSIBLE_PYTHON_INTERPRETER": "/usr/bin/python3",
        "ANSIBLE_REMOTE_TMP": "/nonexistent",
        "ANSIBLE_SSH_EXECUTABLE": str(folder / "ssh"),
        "ANSIBLE_SFTP_EXECUTABLE": "/bin/true",
        "ANSIBLE_SSH_TRANSFER_METHOD": "sftp",
    }
    kept = {key: value for key, value in os.environ.items() if not key.startswith("ANSIBLE_")}
    done = subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), "--inventory=hosts.ini", *words],
        cwd=folder,
        env=kept | settings | environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    print(done.stdout)
    calls = list(map(json.loads, (folder / "calls").read_text().splitlines()))
    return FakeRun(done.returncode, " ".join(done.stdout.split()), calls, done.stdout.splitlines())
