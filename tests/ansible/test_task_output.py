"""The output of swarm_job, and the options of swarm_exec. tests/cluster has both with real tasks."""

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _job_output
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client, Unreachable

from swarm_agent.cli import tasks
from tests.ansible.test_outcomes import JOB, swarm  # noqa: F401 - a fixture
from tests.lib.ansible_modules import run_module

MANUAL = {**JOB, "labels": {"swarm-agent.schedule": "@manual"}}


def _frame(stream, payload):
    return bytes((stream, 0, 0, 0)) + len(payload).to_bytes(4, "big") + payload


@pytest.mark.parametrize(("image", "code", "state"), [("brief:1", 0, "complete"), ("fails:1", 3, "failed")])
def test_job_returns_only_the_tasks_of_its_run(swarm, image, code, state):  # noqa: F811
    swarm.declare(image, **MANUAL)
    ids = set()
    for _ in range(2):
        result = swarm.run("swarm_job", name="job")
        (task,) = result["tasks"]
        assert (result["rc"], task["rc"], task["state"], task["node"]) == (code, code, state, "m1")
        assert task["id"] in result["stdout"] == task["stdout"]
        ids.add(task["id"])
    assert len(ids) == 2
    assert "stdout" not in swarm.run("swarm_job", name="job", output=False)


def test_job_that_times_out_has_output_but_no_exit_code(swarm):  # noqa: F811
    swarm.declare("web:1", **MANUAL)
    result = swarm.run("swarm_job", name="job", wait_timeout=5)
    assert (result["failed"], "rc" in result, result["tasks"][0]["rc"]) == (True, False, None)
    assert result["tasks"][0]["id"] in result["stdout"]


def test_unreadable_log_does_not_fail_a_completed_job(swarm, monkeypatch):  # noqa: F811
    def exchange(_client, method, url, *rest):
        if "/logs" in url:
            raise Unreachable("timed out")
        return swarm.exchange(method, url, *rest)

    swarm.declare("brief:1", **MANUAL)
    monkeypatch.setattr(Client, "exchange", exchange)
    monkeypatch.setattr(Client.__init__, "__defaults__", (60, 0, False))  # no retries
    result = swarm.run("swarm_job", name="job")
    assert (result["rc"], result["truncated"], "timed out" in result["warnings"][0]) == (0, True, True)


def test_tasks_that_explain_the_outcome_come_first():
    states = ["failed", "complete", "failed", *["shutdown"] * 20]
    tasks = [{"Status": {"State": state}, "Version": {"Index": n}} for n, state in enumerate(states)]
    for succeeded, first in ((True, [1, 22, 21]), (False, [2, 0, 22])):
        selected = _job_output.select_tasks(tasks, succeeded=succeeded)
        assert ([task["Version"]["Index"] for task in selected[:3]], len(selected)) == (first, 10)


@pytest.mark.parametrize(
    ("data", "stdout", "stderr", "truncated", "problem"),
    [
        (b"", "", "", False, ""),
        (_frame(1, b"a\xff\n") + _frame(2, b"b\n"), "a\ufffd\n", "b\n", False, ""),
        (_frame(1, b"a\n") * 10_000, "a\n" * 10_000, "", False, ""),
        (_frame(2, b"b\n") + _frame(1, b"a\n") * 10_000, "a\n" * 10_000, "", True, ""),
        (_frame(1, b"b" + b"a" * 2**20), "a" * 2**20, "", True, ""),
        (_frame(1, b"a\n") + _frame(3, b"lost\n"), "a\n", "", True, "lost"),
        (_frame(1, b"a\n")[:-1], "a", "", True, "the log ends within a line"),
    ],
    ids=["empty", "streams", "at-limit", "lines", "bytes", "gap", "cut"],
)
def test_missing_output_is_marked(data, stdout, stderr, truncated, problem):
    expected = {"stdout": stdout, "stderr": stderr, "truncated": truncated}
    assert _job_output.parse_log(data, has_tty=False) == (expected, problem)


@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"one_off": True, "argv": []}, "argv"),
        ({"entrypoint": []}, "entrypoint"),
        ({"task": "--force"}, "task"),
        ({"wait_timeout": 0}, "wait_timeout"),
    ],
)
def test_invalid_exec_option_is_rejected_by_name(capsys, tmp_path, options, path):
    options = {"task": "web", "argv": ["true"], **options}
    assert run_module(capsys, str(tmp_path / "unused"), "swarm_exec", **options)["path"] == path


@pytest.mark.parametrize(
    ("options", "is_expanded"),
    [
        ({}, True),
        ({"expand_argument_vars": False}, False),
        ({"one_off": True}, False),
        ({"one_off": True, "expand_argument_vars": True}, True),
    ],
)
def test_exec_expands_variables_unless_they_are_literal(capsys, tmp_path, monkeypatch, options, is_expanded):
    (tmp_path / "swarmctl").write_text('#!/bin/sh\necho "$@"\n')
    (tmp_path / "swarmctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("HOME", "/home/jo")
    options = {"task": "web", "argv": ["ls", "~", "$HOME"], "env": {"A": "a$HOME"}, **options}
    result = run_module(capsys, str(tmp_path / "unused"), "swarm_exec", **options)
    expected = "A=a/home/jo web -- ls /home/jo /home/jo" if is_expanded else "A=a$HOME web -- ls ~ $HOME"
    assert result["stdout"].endswith(f"{expected}\n")


@pytest.mark.parametrize(
    ("error", "changed"), [(f"swarmctl: {tasks.NOT_STARTED}not allowed", False), ("ls: no such file", True)]
)
def test_refused_exec_changes_nothing(capsys, tmp_path, monkeypatch, error, changed):
    (tmp_path / "swarmctl").write_text(f"#!/bin/sh\necho '{error}' >&2\nexit 2\n")
    (tmp_path / "swarmctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    result = run_module(capsys, str(tmp_path / "unused"), "swarm_exec", task="web", argv=["ls"])
    assert (result["failed"], result["changed"], "exited with" in result["msg"]) == (True, changed, changed)
