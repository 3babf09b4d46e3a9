"""Modules and roles keep the files and settings that a host had before."""

import json

import pytest
import yaml
from ansible.template import trust_as_template
from ansible_collections.swarm.cluster.plugins.module_utils import _engine_flags, _haproxy, _platforms
from ansible_collections.swarm.cluster.plugins.modules import swarm_firewall

from tests.ansible.test_checks import FIT, problems
from tests.ansible.test_engine_storage import CLASSIC, STORE, build_templar
from tests.ansible.test_playbooks import COLLECTION, tasks
from tests.lib.ansible_filters import create_templar
from tests.lib.ansible_modules import run_module

LEAVE = "playbooks/tasks/leave.yml"


def read_tasks(path):
    return {task["name"]: task for task in tasks(yaml.safe_load((COLLECTION / path).read_text()))}


@pytest.mark.parametrize("storage", [{"data-root": "/srv/docker"}, {"userns-remap": "default"}, STORE])
def test_reset_keeps_the_engines_storage(tmp_path, capsys, storage):
    paths = {"directory": str(tmp_path), "record": str(tmp_path / "record")}
    for options in (
        {"settings": {"live-restore": True, "debug": True, **storage}},
        {"state": "absent", "keep": ["live-restore"]},
        {"state": "absent"},
    ):
        run_module(capsys, None, "swarm_engine_settings", **paths, **options)
    assert {path.name: json.loads(path.read_text()) for path in tmp_path.iterdir()} == {
        "daemon.json": storage
    }


@pytest.mark.parametrize(
    ("path", "first", "second"),
    [
        (
            LEAVE,
            "Restore the default Docker socket",
            "Turn off live-restore if it was turned on for the agent",
        ),
        ("roles/swarm_engine/tasks/converge.yml", "Configure the engine", "Install or restart the engine"),
    ],
)
def test_engine_restarts_only_while_live_restore_is_in_force(path, first, second):
    assert [name for name in read_tasks(path) if name in (first, second)] == [first, second]


@pytest.mark.parametrize("users", [[], ["opt/swarm-agent/backups/swarm.key", "usr/local/bin/swarmctl"]])
def test_reset_removes_only_the_agents_files(tmp_path, capsys, users):
    ours = ["0.8.0+3f2a.9c41-cp311/bin/swarmctl", "current", "last-good.json", "swarm_agent.cil"]
    for name in [*users, *(f"opt/swarm-agent/{name}" for name in ours)]:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    listed = read_tasks(LEAVE)["Remove the agent's files and state"]["swarm.cluster.swarm_files"]["files"]
    files = [{**item, "path": f"{tmp_path}{item['path']}"} for item in listed]
    assert [run_module(capsys, None, "swarm_files", files=files)["changed"] for _ in range(2)] == [
        True,
        False,
    ]
    assert sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()) == users
    assert (tmp_path / "opt/swarm-agent").exists() == bool(users)


@pytest.mark.parametrize(("before", "after", "warnings"), [("mine", "mine", 1), ("ours 1", "ours 2", 0)])
def test_only_a_file_with_the_marker_is_replaced(tmp_path, capsys, before, after, warnings):
    path = tmp_path / "meta.json"
    path.write_text(before)
    files = [{"path": str(path), "content": "ours 2", "marker": "ours"}]
    result = run_module(capsys, None, "swarm_files", files=files)
    assert (path.read_text(), len(result["warnings"])) == (after, warnings)


@pytest.mark.parametrize(("flag", "wanted"), [("--live-restore", {}), ("--debug", {"live-restore": True})])
def test_live_restore_flag_is_not_repeated_in_the_file(flag, wanted):
    facts = _engine_flags.inspect(["dockerd", flag], {"live_restore": True}, {"live-restore": True}, {})
    assert facts["conflicts"] == []
    assert (
        build_templar(facts, {}, {}).evaluate_expression(trust_as_template("swarm_engine_wanted")) == wanted
    )


@pytest.mark.parametrize(
    ("command", "stated", "key"),
    [
        ("dockerd -H fd://", {"hosts": ["unix:///run/docker.sock"], "mtu": 1400}, "hosts"),
        ("dockerd --label=a=b", {"labels": ["c=d"]}, "labels"),
        ("dockerd --live-restore=false", {}, "live-restore"),
        ("dockerd -Hfd://", {"hosts": []}, "hosts"),
        ("dockerd --default-ulimit nofile=5:5", {"default-ulimits": {}}, "default-ulimits"),
        ("dockerd --default-address-pool=size=24", {"default-address-pools": []}, "default-address-pools"),
        ("dockerd --no-proxy a", {"proxies": {"no-proxy": "b"}}, "no-proxy"),
    ],
)
def test_setting_that_repeats_a_flag_is_rejected(command, stated, key):
    (problem,) = problems(engine=FIT["engine"] | _engine_flags.inspect(command.split(), {}, {}, stated))
    assert f"dockerd has flags for {key}, and" in problem


def test_runtimes_can_come_from_flags_and_settings():
    assert _engine_flags.inspect(["--add-runtime", "a=/a"], {}, {}, {"runtimes": {}})["conflicts"] == []


@pytest.mark.parametrize(("flag", "conflicts"), [("--debug", ["hosts"]), ("--config-file=/a.json", [])])
def test_unapplied_key_in_daemon_json_is_compared_with_the_flags(flag, conflicts):
    assert _engine_flags.inspect(["-H", "fd://", flag], {}, {"hosts": []}, {})["conflicts"] == conflicts


@pytest.mark.parametrize(("name", "switching"), [("new", ["data-root"]), ("old", []), ("link", [])])
def test_data_root_that_the_user_has_not_applied_yet_is_a_switch(tmp_path, name, switching):
    (tmp_path / "link").symlink_to("old")
    stored = {"data-root": str(tmp_path / name)}
    engine = {**CLASSIC, "root": str(tmp_path / "old"), "taken_up": {"settings": None}}
    templar = build_templar(engine | _engine_flags.inspect([], engine, stored, {}), stored, {})
    assert templar.evaluate_expression(trust_as_template("swarm_engine_plan.switching")) == switching


def test_unit_of_a_self_built_haproxy_is_not_replaced(tmp_path, monkeypatch):
    monkeypatch.setattr(_haproxy, "PROGRAM", tmp_path / "haproxy")
    monkeypatch.setattr(_haproxy, "PACKAGE_UNIT", tmp_path / "haproxy.service")
    assert _haproxy.list_problems(_haproxy.inspect(_platforms.Platform(), [])) == []
    (tmp_path / "haproxy.service").touch()
    (problem,) = _haproxy.list_problems(_haproxy.inspect(_platforms.Platform(), []))
    assert f"would overwrite {tmp_path}/haproxy.service" in problem


@pytest.mark.parametrize("action", ["deny", "limit", "allow log"])
def test_users_ufw_rule_for_the_same_ports_is_not_replaced(monkeypatch, action):
    monkeypatch.setattr(swarm_firewall.shutil, "which", str)
    monkeypatch.setattr(swarm_firewall, "run", lambda *_, **__: f"Status: active\nufw {action} 80,443/tcp\n")
    params = {"sources": [], "ports": [], "public_ports": ["80/tcp", "443/tcp"], "exclusive": False}
    for state in ("present", "absent"):
        assert list(swarm_firewall.plan_ufw({**params, "state": state})) == []


@pytest.mark.parametrize(
    ("group", "refused"), [(None, False), (["x", "998", ""], False), (["x", "1001", ""], True)]
)
def test_ssh_account_does_not_share_another_accounts_primary_group(group, refused):
    entries = [
        {"getent_passwd": {"deploy": None}},
        {"getent_group": {"deploy": group}},
        {"getent_passwd": {"ci": ["x", "1000", "1001", "", "/home/ci", "/bin/sh"]}},
    ]
    results = {"results": [{"ansible_facts": entry} for entry in entries]}
    variables = {"swarm_agent_ssh_account": "deploy", "swarm_agent_entries": results}
    templar = create_templar(variables, "swarm_is_free_account")
    check = read_tasks("roles/swarm_agent/tasks/ssh_account.yml")["Check the SSH account's name"]
    assert templar.evaluate_conditional(trust_as_template(check["when"][-1])) == refused
