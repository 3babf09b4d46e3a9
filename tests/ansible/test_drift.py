"""The comparison that lets a host skip the roles misses nothing that they would change."""

import hashlib
import json
import random

import pytest
import yaml
from ansible.errors import AnsibleActionFail
from ansible_collections.swarm.cluster.plugins.action.swarm_program import Source, compute_version
from ansible_collections.swarm.cluster.plugins.module_utils import _drift
from ansible_collections.swarm.cluster.plugins.modules import swarm_drift_info
from ansible_collections.swarm.cluster.plugins.modules.swarm_engine_settings import SettingsModule

from tests.ansible.test_playbooks import COLLECTION, tasks

LINE = "DOCKER_HOST=unix:///run/swarm-agent/docker.sock"
KEPT = "swarm-agent.proxy"
# The tasks that a host without drift skips, and what makes it run them.
COVERED = {
    "swarm_agent/tasks/main.yml": {
        "Run preflight checks": "check.yml",
        "Install the agent": "below",
        "Start stopped services": "units, own_files",
        "Restart outdated services": "source, files",
        "Start the remaining services": "units",
        "Move the engine's socket": "below",
    },
    "swarm_agent/tasks/install.yml": {
        "Install the agent's Python": "swarm_agent_due",
        "Install the program": "source",
        "Set up optional features": "extras.yml",
        "Write the configuration and unit files": "files",
        "Configure DOCKER_HOST": "environment_line",
        "Link the engine's future socket to its present one": "swarm_agent_due",
    },
    "swarm_agent/tasks/move_socket.yml": {
        "Move the engine's socket": "swarm_agent_due",
        "Update the Docker socket link": "files",
    },
    "swarm_agent/tasks/proxy_install.yml": {
        "Install HAProxy without starting its own unit": "PROXY_PATHS",
        "Mask the unit of the HAProxy package": "PROXY_PATHS",
        "Install HAProxy": "PROXY_PATHS",
        "Leave the unit of the HAProxy package disabled": "PROXY_PATHS",
        "Check that the host can run the reverse proxy": "facts.yml",
        "Write the reverse proxy's unit": "proxy_files",
        "Load the reverse proxy's SELinux module": "swarm_agent_compares_proxy",
        "Create the reverse proxy's user and directories": "PROXY_PATHS",
        "Open ports 80 and 443": "swarm_agent_compares_proxy",
    },
    "swarm_agent/tasks/requirements.yml": dict.fromkeys(
        (
            *("Keep the host's settings", "Check that two swarms can share the engine"),
            *("Check the volume pool's variables", "Check the host", "Check that the API has certificates"),
            "Check that the engine's socket can be moved",
        ),
        "inspect.yml",
    ),
    "swarm_manager/tasks/main.yml": dict.fromkeys(
        (
            *("Preflight", "Find the swarm", "Create the swarm if there is none"),
            *("Join the swarm", "Configure the node", "Record the host as a manager"),
        ),
        "node",
    )
    | {"Declare the swarm's settings": "site.yml"},
    "swarm_worker/tasks/main.yml": dict.fromkeys(
        (
            *("Preflight", "Find the swarm", "Check that there is a swarm to join"),
            *("Join the swarm", "Configure the node"),
        ),
        "node",
    ),
}


class Module:
    def __init__(self, params, *, check):
        self.params, self.check_mode, self.warnings = params, check, []
        self.warn = self.warnings.append


@pytest.mark.parametrize("path", COVERED)
def test_each_task_has_a_comparison(path):
    """A new task needs one in swarm_agent's drift.yml, or it would never run on existing hosts."""
    names = [task["name"] for task in tasks(yaml.safe_load((COLLECTION / "roles" / path).read_text()))]
    assert names == list(COVERED[path])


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
