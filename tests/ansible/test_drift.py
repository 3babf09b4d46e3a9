"""The comparison that lets a host skip the roles misses nothing that they would change."""

import hashlib
import json
import random

import pytest
from ansible.errors import AnsibleActionFail
from ansible_collections.swarm.cluster.plugins.action.swarm_program import Source, compute_version
from ansible_collections.swarm.cluster.plugins.module_utils import _drift, _firewalls
from ansible_collections.swarm.cluster.plugins.modules import swarm_drift_info
from ansible_collections.swarm.cluster.plugins.modules.swarm_engine_settings import SettingsModule

from tests.lib.loopback_sshd import write_script

LINE = "DOCKER_HOST=unix:///run/swarm-agent/docker.sock"
KEPT = "swarm-agent.proxy"


class Module:
    def __init__(self, params, *, check):
        self.params, self.check_mode, self.warnings = params, check, []
        self.warn = self.warnings.append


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
    assert _firewalls.is_any_active() == is_active


@pytest.mark.parametrize("fault", ["", "file", "label", "path", "unit"])
def test_any_difference_of_a_proxy_runs_its_tasks(tmp_path, monkeypatch, fault):
    unit = tmp_path / "unit"
    unit.write_text("edited" if fault == "file" else "text")
    unit.chmod(0o644)
    monkeypatch.setattr(swarm_drift_info, "PROXY_PATHS", [tmp_path / "missing" if fault == "path" else unit])
    state = {"state": "failed" if fault == "unit" else "active"}
    monkeypatch.setattr(swarm_drift_info._process, "units", lambda names: dict.fromkeys(names, state))
    node = {"Spec": {"Labels": {KEPT: "false" if fault == "label" else "true"}}}
    assert swarm_drift_info.is_proxy_as_desired([{"path": unit, "content": "text"}], node) == (not fault)


@pytest.mark.parametrize("seed", range(8))
def test_engine_differs_exactly_if_its_module_would_act(tmp_path, seed):
    rng, directory, record = random.Random(seed), tmp_path / "docker", tmp_path / "record.json"
    directory.mkdir()

    def draw():
        return {key: rng.randrange(2) for key in ("debug", "mtu", "data-root") if rng.random() < 0.6}

    def run(*, check):
        paths = {"directory": str(directory), "record": str(record)}
        options = {"settings": settings, "certificates": certificates, "state": "present", "purge": True}
        module = Module({**options, **paths, "keep": []}, check=check)
        return SettingsModule(module).run()["changed"] or bool(module.warnings)

    for _ in range(15):
        settings = draw()
        certificates = [{"name": name, "content": rng.choice("xy")} for name in "ab" if rng.random() < 0.5]
        assert _drift.compare_engine(settings, certificates, directory, record) or not run(check=True)
        run(check=False)
        assert bool(_drift.compare_engine(settings, certificates, directory, record)) == run(check=True)
        if rng.random() < 0.5:
            (directory / "daemon.json").write_text(json.dumps(draw()))
            assert _drift.compare_engine(settings, certificates, directory, record) or not run(check=True)


@pytest.mark.parametrize(
    ("content", "mode", "present", "differs"),
    [
        (None, 0, False, False),
        (None, 0, True, True),
        (f"A=b\n{LINE}\n", 0o644, True, False),
        (f"A=b\n{LINE}", 0o644, False, True),
        (f"# {LINE}\n", 0o644, True, True),
        ("", 0o600, False, False),
    ],
)
def test_environment_is_compared(tmp_path, content, mode, present, differs):
    path = tmp_path / "environment"
    if content is not None:
        path.write_text(content)
        path.chmod(mode)
    assert bool(_drift.compare_environment(LINE, present=present, path=path)) == differs


@pytest.mark.parametrize(
    ("spec", "desired", "same"),
    [
        ({}, {}, True),
        ({"Availability": "drain", "Labels": {"a": "1"}}, {}, True),
        ({}, {"role": "manager"}, False),
        ({"Role": "manager"}, {"role": "manager"}, False),  # its promotion is unfinished
        ({}, {"availability": "active"}, True),
        ({}, {"availability": "pause"}, False),
        ({"Availability": "drain"}, {"availability": "drain"}, False),
        ({"Labels": {"a": "1", KEPT: "true"}}, {"labels": {"a": 1}}, True),
        ({"Labels": {"a": "1", "b": ""}}, {"labels": {"a": 1}}, False),
        ({"Labels": {KEPT: "true"}}, {"labels": {KEPT: "false"}}, False),
        ({"Labels": {"a": "True"}}, {"labels": {"a": True}}, False),
        ({}, {"record": {}}, False),
        ({}, {"record": {"Status": {"State": "down"}}}, False),
    ],
)
def test_node_is_compared(spec, desired, same):
    record = {"Status": {"State": "ready"}, "Spec": {"Role": "worker", "Availability": "active", **spec}}
    usual = {"record": record, "role": "worker", "availability": None, "labels": None, "keep_labels": [KEPT]}
    assert _drift.is_node_as_desired(usual | desired) == same


@pytest.mark.parametrize(
    ("unit", "process", "differs"),
    [
        ({}, {}, False),
        ({"reload": True}, {}, True),
        ({"process": None}, {}, True),
        ({}, {"unit": "older"}, True),
        ({}, {"unit": ""}, True),
        ({}, {"configuration": "older"}, True),
    ],
)
def test_process_is_compared_with_the_desired_files(unit, process, differs):
    text = "Environment=SWARM_AGENT_UNIT=digest\n"
    files = [{"path": f"/etc/systemd/system/{name}", "content": text} for name in _drift.AGENT_UNITS]
    files.append({"path": "/etc/swarm-agent/agent.toml", "content": "settings"})
    usual = {"unit": "digest", "configuration": hashlib.sha256(b"settings").hexdigest()}
    units = {
        "swarm-agent-net.service": {"reload": False, "process": usual | {"configuration": ""}},
        "swarm-agent.service": {"reload": False, "process": usual | process} | unit,
    }
    assert _drift.compare_processes(files, units) == ["the process of swarm-agent.service"] * differs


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
