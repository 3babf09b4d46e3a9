"""The roles' steps through the real launcher, and the parts of the comparison that need no host."""

import hashlib
import json

import pytest
from ansible.errors import AnsibleActionFail
from ansible_collections.swarm.cluster.plugins.action.swarm_host_plan import list_reasons
from ansible_collections.swarm.cluster.plugins.action.swarm_program import Source, compute_version
from ansible_collections.swarm.cluster.plugins.module_utils import _firewalls
from ansible_collections.swarm.cluster.plugins.plugin_utils import host_sources
from ansible_collections.swarm.cluster.plugins.plugin_utils.launching import ModuleCall

from tests.ansible.fake_hosts import run_playbook, write_members
from tests.ansible.test_playbooks import COLLECTION
from tests.ansible.test_site_summary import build_node
from tests.lib.ansible_modules import run_module
from tests.lib.loopback_sshd import write_script

LINE = "DOCKER_HOST=unix:///run/swarm-agent/docker.sock"
AGENT = "swarm-agent.service"


@pytest.mark.parametrize(
    ("script", "name", "is_active"),
    [
        ("echo Status: active", "ufw", True),
        ("echo Status: inactive", "ufw", False),
        ("exit 1", "ufw", True),
        ("echo running", "firewall-cmd", True),
        ("echo not running; exit 252", "firewall-cmd", False),
        ("", "other", False),
    ],
)
def test_only_an_active_firewall_is_work(tmp_path, monkeypatch, script, name, is_active):
    write_script(tmp_path / name, script)
    monkeypatch.setattr(
        _firewalls.shutil, "which", lambda one, **_: str(tmp_path / one) if one == name else None
    )
    assert bool(_firewalls.list_active()) == is_active


@pytest.mark.parametrize(
    ("before", "state", "after"),
    [
        (None, "no_line", None),
        (None, "line", f"{LINE}\n"),
        (f"A=secret\r\n{LINE}\r\n", "line", f"A=secret\r\n{LINE}\r\n"),
        (f"{LINE}\nA=secret\n{LINE}", "no_line", "A=secret\n"),
        (f"A=secret\n# {LINE}", "line", f"A=secret\n# {LINE}\n{LINE}\n"),
    ],
)
def test_line_leaves_the_rest_of_a_file_alone(tmp_path, capsys, before, state, after):
    link, path = tmp_path / "link", tmp_path / "environment"
    link.symlink_to(path)
    if before is not None:
        path.write_bytes(before.encode())
        path.chmod(0o640)
    for is_check in (True, False):
        files = [{"path": str(link), "state": state, "content": LINE}]
        result = run_module(capsys, None, "swarm_files", check=is_check, files=files)
        assert (result["changed"], "secret" in str(result)) == (before != after, False)
    assert (path.read_bytes().decode() if path.exists() else None, link.is_symlink()) == (after, True)
    assert before is None or path.stat().st_mode & 0o777 == 0o640


def test_command_runs_only_after_its_file_has_changed(tmp_path, capsys):
    files = [{"path": str(tmp_path / "rules"), "content": "", "apply": ["mkdir", str(tmp_path / "applied")]}]
    results = [
        run_module(capsys, None, "swarm_files", check=check, files=files) for check in (True, False, False)
    ]
    assert [(one["changed"], one.get("failed")) for one in results] == [
        (True, None),
        (True, None),
        (False, None),
    ]
    files[0]["content"] = "new"
    assert "mkdir failed" in run_module(capsys, None, "swarm_files", files=files)["msg"]


@pytest.mark.parametrize(
    ("unit", "process", "result", "reasons"),
    [
        ({}, {}, {}, []),
        ({"reload": True}, {}, {}, [f"restart {AGENT}"]),
        ({}, {"unit": "older"}, {}, [f"restart {AGENT}"]),
        ({}, {"unit": ""}, {}, [f"restart {AGENT}"]),
        ({}, {"version": "older"}, {}, [f"restart {AGENT}"]),
        ({}, {"configuration": "older"}, {}, [f"restart {AGENT}"]),
        ({}, {}, {"paths": ["/etc/environment"]}, ["update /etc/environment"]),
        ({"process": None}, {}, {"done": [f"start {AGENT}"]}, [f"start {AGENT}"]),
        ({}, {}, {"is_unproven": True}, ["record that the installed version works"]),
        ({}, {}, {"failed": True, "msg": "damaged"}, ["cannot compare: damaged"]),
    ],
)
def test_each_difference_is_a_reason(unit, process, result, reasons):
    files = [
        {"path": f"/etc/systemd/system/{AGENT}", "content": "Environment=SWARM_AGENT_UNIT=digest\n"},
        {"path": "/etc/swarm-agent/agent.toml", "content": "settings"},
    ]
    usual = {"version": "new", "unit": "digest", "configuration": hashlib.sha256(b"settings").hexdigest()}
    units = {AGENT: {"reload": False, "process": usual | process} | unit}
    calls = [ModuleCall("swarm_program", {}), ModuleCall("swarm_files", {"files": files})]
    assert list(list_reasons(calls, [{"wanted": "new"}, result], units)) == reasons


@pytest.mark.slow
def test_unchanged_host_shows_the_warnings_of_its_comparison(tmp_path):
    warning = "data-root is no longer in swarm_engine_settings"
    write_members(tmp_path, [build_node("m1", "manager")], swarm_host_plan={"warnings": [warning]})
    run = run_playbook(tmp_path, "[managers]\nm1\n[workers]", "swarm.cluster.site", "--tags=engine")
    assert (run.code, warning in run.output) == (0, True)
    assert ("m1", "swarm_engine_settings") not in run.list_calls()


def test_launched_modules_need_nothing_of_ansibles_library():
    actions = (
        path for path in COLLECTION.glob("plugins/action/*.py") if "LaunchingAction" in path.read_text()
    )
    names = {"swarm_engine_settings", "swarm_files", *(path.stem for path in actions)}
    sources = host_sources.collect("module_utils._launched", *(f"modules.{name}" for name in names))
    users = [name.rpartition(".")[2] for name, text in sources.items() if "from ansible.module_utils" in text]
    assert users == ["_private_options"]  # the launcher replaces it


@pytest.mark.slow
@pytest.mark.parametrize("is_check", [False, True])
def test_steps_run_in_order_until_one_fails(tmp_path, is_check):
    def write(name, **more):
        return {"swarm_files": {"files": [{"path": str(tmp_path / name), "content": name}]}, **more}

    steps = [write("a"), write("b", when=False), write("c"), write("a/d"), write("e")]
    task = {"swarm.cluster.swarm_converge": {"steps": steps}, "check_mode": is_check}
    (tmp_path / "play.json").write_text(
        json.dumps([{"hosts": "all", "gather_facts": False, "tasks": [task]}])
    )
    run = run_playbook(tmp_path, f"h ansible_connection=local ansible_remote_tmp={tmp_path}", "play.json")
    assert [name for name in "abce" if (tmp_path / name).exists()] == ([] if is_check else ["a", "c"])
    assert run.code == (0 if is_check else 2)
    assert f"change: [h] update {tmp_path}/a; update {tmp_path}/c" in run.output


def test_version_is_computed_once_for_each_source_and_run(tmp_path):
    def write_source(name, code):
        (tmp_path / name / "swarm_agent").mkdir(parents=True, exist_ok=True)
        files = {"pyproject.toml": 'version = "1.0"', "requirements.lock": "", "swarm_agent/main.py": code}
        for path, text in files.items():
            (tmp_path / name / path).write_text(text)
        return Source(tmp_path / name).name

    def compute(name, run):
        (tmp_path / run).mkdir(exist_ok=True)
        return compute_version(str(tmp_path / name), tmp_path / run)

    with pytest.raises(AnsibleActionFail):
        compute("a", "first")
    old, other = write_source("a", "1"), write_source("b", "2")
    assert (compute("a", "first"), compute("b", "first")) == (old, other)
    new = write_source("a", "3")
    assert len({old, other, new}) == 3
    assert (compute("a", "first"), compute("a", "second")) == (old, new)
