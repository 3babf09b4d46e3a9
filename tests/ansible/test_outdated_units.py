"""The role restarts the processes that are older than their program or files."""

import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.lib.distribution import COLLECTION, ROOT

AGENT, NET = "swarm-agent.service", "swarm-agent-net.service"
# By name: changes of the agent's unit and process, the written files, and the units to restart.
CASES = {
    "current": ({}, {}, [], []),
    "stopped": ({"process": None}, {}, [f"/etc/systemd/system/{AGENT}"], []),
    "reload": ({"reload": True}, {}, [], [AGENT]),
    "version": ({}, {"version": "old"}, [], [AGENT]),
    "unit": ({}, {"unit": "old"}, [], [AGENT]),
    "unmarked": ({}, {"unit": ""}, [], [AGENT]),
    "configuration": ({}, {"configuration": "old"}, [], [AGENT]),
    "only a mode": ({}, {}, ["/etc/swarm-agent/agent.toml"], []),
    "plugin first": ({}, {"version": "old"}, [f"/etc/systemd/system/{NET}"], [NET, AGENT]),
}


def build_units(unit, process):
    def build(name):
        digest = f"{{{{ swarm_agent_unmarked['{name}'] | hash('sha256') }}}}"
        return {"version": "new", "unit": digest, "configuration": ""}

    agent = build(AGENT) | {"configuration": hashlib.sha256(b"settings\n").hexdigest()} | process
    return {AGENT: {"reload": False, "process": agent} | unit, NET: {"reload": False, "process": build(NET)}}


def build_task(name, units, written, expected):
    return {
        "name": name,
        "assert": {"that": f"swarm_agent_stale == {expected}", "quiet": True},
        "vars": {"units": units, "swarm_agent_written": {"paths": written}},
    }


@pytest.mark.slow
def test_role_selects_the_outdated_units(tmp_path):
    """Runs in Ansible, with the role's variables and unit templates."""
    role = ROOT / COLLECTION / "roles/swarm_agent"
    (tmp_path / "templates").symlink_to(role / "templates")
    absent = {name: {"reload": False, "process": None} for name in (AGENT, NET)}
    tasks = [build_task(name, build_units(*case[:2]), *case[2:]) for name, case in CASES.items()]
    tasks.append(build_task("first install", absent, [f"/etc/systemd/system/{name}" for name in absent], []))
    play = {
        "hosts": "localhost",
        "gather_facts": False,
        "vars_files": [str(role / "defaults/main.yml"), str(role / "vars/main.yml")],
        "tasks": tasks,
    }
    variables = {
        "ansible_facts": {"cluster_host": {"units": "{{ units }}", "selinux": False}},
        "swarm_agent_program": {"wanted": "new"},
        "swarm_agent_toml": "settings\n",
    }
    (tmp_path / "play.yml").write_text(json.dumps([play]))
    (tmp_path / "variables.yml").write_text(json.dumps(variables))
    done = subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), "play.yml", "-e", "@variables.yml"],
        cwd=tmp_path,
        env={**os.environ, "ANSIBLE_COLLECTIONS_PATH": str(ROOT / "collections")},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"ok={len(tasks)} " in done.stdout
