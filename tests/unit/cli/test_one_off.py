"""The arguments and exit codes of ``swarmctl run SERVICE -- COMMAND``."""

import contextlib
import socket

import pytest

from swarm_agent import cli
from swarm_agent.cli import one_off, tasks
from swarm_agent.cli.client import AgentUnavailable, Failed

READY = {"State": "ready", "Ended": False, "ExitCode": None, "Error": ""}


def ended(code):
    return {**READY, "Ended": True, "ExitCode": code}


@pytest.fixture
def run(monkeypatch):
    def run(line="web -- ls", relay=lambda sock: None, **changes):
        """``changes``: the responses by the last word of their path. The last one repeats."""
        responses = {"runs": [{"ID": "job", "Warnings": []}], "renew": [READY, ended(0)], "start": [READY]}
        responses |= {"json": [{"ExitCode": 0}], "job": [None], **changes}
        sent = []

        def call(path, method, target, body=None):
            if target.startswith("/services?"):
                return [{"Spec": {"Name": name}} for name in ("app.web", "app.1")]
            word = target.rpartition("/")[2]
            sent.append((word, body))
            response = responses[word].pop(0) if responses[word][1:] else responses[word][0]
            if isinstance(response, BaseException):
                raise response
            return response

        ours, theirs = socket.socketpair()
        for module in (one_off, tasks):
            monkeypatch.setattr(module, "call", call)
        monkeypatch.setattr(one_off, "POLL_S", 0.001)
        monkeypatch.setattr(tasks, "open_stream", lambda *_: (ours, contextlib.nullcontext()))
        monkeypatch.setattr(tasks, "relay", lambda *_, **__: (relay(ours), tasks.read_exit_code("", "")))
        with ours, theirs, pytest.raises(SystemExit) as exited:
            cli.main(["--socket", "/unused", "run", *line.split()])
        return exited.value.code, sent

    return run


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("web ls /", {"Cmd": ["ls", "/"], "Entrypoint": None}),
        (
            "web -u me -- npm test -- -u --force",
            {"Cmd": ["npm", "test", "--", "-u", "--force"], "User": "me"},
        ),
        ("-e A=1 -e LOCAL web.2 -- ls", {"Env": ["A=1", "LOCAL=here"], "Slot": 2}),
        ("app.web -- ls", {"Slot": 0}),
        ("app.1 -- ls", {"Slot": 0}),
        ("app.web.2 -- ls", {"Slot": 2}),
        ("--entrypoint sh web", {"Cmd": [], "Entrypoint": ["sh"]}),
    ],
)
def test_arguments_reach_the_request(run, monkeypatch, line, expected):
    monkeypatch.setenv("LOCAL", "here")
    assert expected.items() <= run(line)[1][0][1].items()


@pytest.mark.parametrize("line", ["job --", "-e A=1 job", "--force web -- ls", "web.x -- ls"])
def test_ambiguous_arguments_run_nothing(run, line):
    assert run(line) == (2, [])


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"renew": [READY, READY, ended(7)]}, 7),
        ({"start": [AgentUnavailable("election"), READY]}, 0),
        ({"renew": [READY, ended(None)]}, 125),  # it exited with 0 on the stop signal
        ({"renew": [ended(None)]}, 125),
        ({"json": [Failed("output was lost")]}, 125),
        ({"renew": [KeyboardInterrupt()]}, 130),
        ({"job": [AgentUnavailable("down")]}, 0),
    ],
)
def test_every_end_removes_the_task(run, changes, code):
    exited, sent = run(**changes)
    assert (exited, sent[-1][0]) == (code, "job")


def test_creation_is_not_repeated(run):
    code, sent = run(runs=[AgentUnavailable("timeout")])
    assert (code, len(sent)) == (125, 1)


def test_silent_stream_of_a_lost_task_is_closed(run, monkeypatch):
    monkeypatch.setattr(one_off, "RENEW_S", 0.001)
    assert run(relay=lambda sock: sock.recv(1), renew=[READY, AgentUnavailable(""), ended(None)])[0] == 125


def test_task_without_a_node_times_out(run, monkeypatch, capsys):
    monkeypatch.setattr(one_off, "TIMEOUT_S", 0)
    assert run(renew=[{**READY, "State": "pending", "Error": "no suitable node"}])[0] == 125
    assert "not started: no suitable node" in capsys.readouterr().err
