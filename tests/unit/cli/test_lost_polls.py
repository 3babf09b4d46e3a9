"""Waiting commands survive a restart of the agent and an election."""

import json
from types import SimpleNamespace
from unittest import mock

import pytest

from swarm_agent.cli import client, progress, tasks, watching
from swarm_agent.cli.client import Failed
from swarm_agent.cli.links.link import LinkLost
from tests.unit.cli.test_progress import service

TASK = {"TaskID": "t1", "Service": "web", "Slot": 1, "Says": "runs"}
BUSY = {"Node": "n1", "Availability": "drain", "Left": [TASK], "MovingVolumes": []}
EMPTY = {**BUSY, "Left": []}
LOST = client.AgentUnavailable("cannot reach swarm-agent")


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0)
    clock.monotonic = lambda: clock.now
    clock.sleep = lambda seconds: setattr(clock, "now", clock.now + seconds)
    monkeypatch.setattr(watching, "time", clock)
    monkeypatch.setitem(watching.watch.__kwdefaults__, "pause", clock.sleep)
    return clock


def replay(*responses):
    queue = list(responses)

    def read(*_):
        response = queue.pop(0) if len(queue) > 1 else queue[0]
        if isinstance(response, Exception):
            raise response
        return response

    return read


def test_drain_survives_failed_polls(monkeypatch, capsys):
    monkeypatch.setattr(progress, "call", replay(BUSY, *[LOST] * 30, BUSY, *[LOST] * 30, EMPTY))
    progress.wait_until_empty("", "n1", 600)
    assert capsys.readouterr().out.endswith("n1 is empty\n")


@pytest.mark.parametrize(
    ("responses", "timeout", "message", "waited"),
    [
        ((BUSY, LOST), 600, "cannot reach swarm-agent\nThe operation may continue", 20),
        ((BUSY, LOST), 3, "cannot reach", 3),
        ((LOST, EMPTY), 600, "cannot reach", 0),
        ((BUSY, Failed("node n1 not found"), EMPTY), 600, "not found", 0),
    ],
)
def test_drain_gives_up(monkeypatch, clock, responses, timeout, message, waited):
    monkeypatch.setattr(progress, "call", replay(*responses))
    with pytest.raises(Failed, match=message):
        progress.wait_until_empty("", "n1", timeout)
    assert clock.now == waited


def test_wait_for_services_survives_a_failed_poll(capsys):
    look = replay(LOST, [{**service(), "State": "converged"}])
    progress.wait_for_services(look, done="rebalanced", timeout=60)
    assert capsys.readouterr().out.endswith("rebalanced\n")


@pytest.mark.parametrize(("status", "is_temporary"), [(503, True), (504, True), (404, False), (403, False)])
def test_status_decides_whether_an_error_is_temporary(monkeypatch, status, is_temporary):
    response = SimpleNamespace(status=status, read=lambda: b'{"message": "no"}', getheader=lambda _: None)
    connection = mock.Mock(getresponse=lambda: response)
    monkeypatch.setattr(client, "ApiConnection", lambda *_: connection)
    with pytest.raises(Failed) as failed:
        client.call("", "GET", "/")
    assert isinstance(failed.value, client.AgentUnavailable) == is_temporary


def test_missing_socket_is_temporary(tmp_path):
    with pytest.raises(client.AgentUnavailable):
        client.call(str(tmp_path / "socket"), "GET", "/")


def test_state_without_a_leader_decides_no_wait(monkeypatch, clock):
    """A manager that is cut off still lists the tasks as running, and their monitor period passes."""
    headers = {"Swarm-Stale": "7 30"}
    outcome = {"State": "succeeded", "Services": [], "Reason": "", "Log": None, "TaskID": "", "Message": "ok"}
    body = json.dumps({"Outcome": outcome, "Services": []}).encode()
    response = SimpleNamespace(status=200, read=lambda: body, getheader=headers.get)
    connection = mock.Mock(getresponse=lambda: response)
    monkeypatch.setattr(client, "ApiConnection", lambda *_: connection)
    monkeypatch.setattr(client, "_stale", [])

    def look(_):
        return client.call("", "GET", "/")

    with pytest.raises(Failed, match=r"has no leader.*\nThe operation may continue"):
        progress.wait_for_change(look, done="done", timeout=600)
    assert clock.now == 20
    assert look("")["Outcome"] == outcome, "a command that does not wait still gets that state"
    headers.clear()
    progress.wait_for_change(look, done="done", timeout=600)


def test_lost_connection_is_retried_until_the_timeout(monkeypatch, clock, capsys):
    lost = client.ConnectionLost("the connection was lost")
    monkeypatch.setattr(progress, "call", replay(BUSY, *[LOST] * 30, *[lost] * 200, *[LOST] * 30, EMPTY))
    progress.wait_until_empty("", "n1", 600)
    assert capsys.readouterr().err == "the connection was lost; reconnecting\n"
    monkeypatch.setattr(progress, "call", replay(BUSY, lost))
    clock.now = 0
    with pytest.raises(Failed) as failed:
        progress.wait_until_empty("", "n1", 600)
    assert (failed.value.code, clock.now) == (client.EXIT_TIMED_OUT, 600)


def test_followed_log_waits_for_an_agent_that_returns_late(monkeypatch, capsys):
    def read(response, _cursor):
        yield response.line
        if response.line == "first":
            raise LinkLost("no response")

    first, second = (mock.MagicMock(**{"__enter__.return_value.line": one}) for one in ("first", "second"))
    lost = client.ConnectionLost("the host is still unreachable")
    monkeypatch.setattr(tasks, "open_response", replay(first, lost, *[LOST] * 200, second))
    assert list(tasks.read_log("host", "/logs", {"follow": 1, "tail": "all"}, read)) == ["first", "second"]
    assert capsys.readouterr().err.splitlines() == [
        "the connection to host was lost: no response; reconnecting",
        "cannot reach swarm-agent; reconnecting",
    ]
    monkeypatch.setattr(tasks, "open_response", replay(first, LOST, Failed("service web not found")))
    with pytest.raises(Failed, match="not found"):
        list(tasks.read_log("host", "/logs", {"follow": 1, "tail": "all"}, read))
