"""How ``swarmctl exec`` ends."""

from __future__ import annotations

import http.client
import os
import queue
import signal
import socket
import termios
import threading
from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest

from swarm_agent import cli
from swarm_agent.cli import client, lookup, tasks
from swarm_agent.cli.client import Failed
from swarm_agent.core.http.server import error_response
from swarm_agent.core.objects.errors import NoLeader
from swarm_agent.core.rpc.grpc import Redirect


def answering(*codes: int | None) -> Callable[..., Any]:
    """An engine that knows the exit code after a while; the last answer stays."""
    left = list(codes)
    return lambda *_: {"ExitCode": left.pop(0) if len(left) > 1 else left[0]}


def test_the_engine_learns_the_exit_code_a_moment_later(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "call", answering(None, None, 7))
    assert tasks.read_exit_code("", "") == 7


def test_a_lost_connection_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "call", answering(None))
    monkeypatch.setattr(tasks, "ENDED_S", 0.1)
    with pytest.raises(Failed, match="the connection with the command was lost; it may still run"):
        tasks.read_exit_code("", "")


@pytest.fixture
def engine(monkeypatch):
    """The engine's end of the stream of an exec, whose exit code is 0."""
    ours, theirs = socket.socketpair()
    monkeypatch.setattr(tasks, "find_tasks", lambda *_: [{"ID": "task", "Status": {"State": "running"}}])
    monkeypatch.setattr(tasks, "call", lambda *_: {"Id": "exec", "ExitCode": 0})
    monkeypatch.setattr(tasks, "open_stream", lambda *_: (ours, http.client.HTTPResponse(ours)))
    with ours, theirs:
        yield theirs


def execute():
    with pytest.raises(SystemExit) as exited:
        cli.main(["--socket", "/unused", "exec", "-T", "db", "pg_dump"])
    return exited.value.code


def frame(data):
    return tasks.HEAD.pack(1, len(data)) + data


def test_exec_reads_output_and_exit_code_while_its_reader_stalls(engine, monkeypatch):
    pieces, written = [bytes([number]) * 32768 for number in range(36)], []
    inspected = threading.Event()

    def produce():
        engine.sendall(b"".join(map(frame, pieces)))
        engine.shutdown(socket.SHUT_WR)

    def put(stream, data):
        assert inspected.wait(20), "the engine would have dropped the output, and later the exit code"
        written.append(data)

    monkeypatch.setattr(tasks, "read_exit_code", lambda *_: inspected.set() or 7)
    monkeypatch.setattr(tasks, "_put", put)
    threading.Thread(target=produce, daemon=True).start()
    assert (execute(), written) == (7, pieces)


def test_output_that_ends_within_a_frame_is_no_success(engine, capsys):
    engine.sendall(frame(b"whole") + frame(b"partial")[:-1])
    engine.shutdown(socket.SHUT_WR)
    assert execute() == 2
    assert "output is incomplete" in capsys.readouterr().err


def test_exec_ends_with_its_reader_while_the_command_is_silent(engine, monkeypatch):
    def put(stream, data):
        raise KeyboardInterrupt

    monkeypatch.setattr(tasks, "_put", put)
    engine.sendall(frame(b"line"))
    assert execute() == 130


def test_output_is_read_while_the_consumer_stalls():
    pieces, finished = [(1, bytes([number]) * 32768) for number in range(36)], threading.Event()

    def produce():
        yield from pieces
        finished.set()

    output = tasks.read_ahead(produce())
    first = next(output)
    assert finished.wait(60)
    assert [first, *output] == pieces


def test_full_buffer_near_the_end_is_no_success(monkeypatch):
    is_full = threading.Event()

    class Condition(threading.Condition):
        def wait_for(self, predicate, timeout=None):
            if timeout is None:
                is_full.set()
            return super().wait_for(predicate, timeout)

    monkeypatch.setattr(threading, "Condition", Condition)
    monkeypatch.setattr(tasks, "MAX_AHEAD", 5)
    output = tasks.read_ahead(iter([(1, b"data")] * 3))
    next(output)
    assert is_full.wait(60)
    with pytest.raises(Failed, match="its end may be missing"):
        list(output)


@pytest.mark.parametrize("error", [NoLeader(), Redirect("")])
def test_missing_leader_is_temporary(monkeypatch, error):
    response = error_response(error)
    answer = mock.Mock(status=response.status, read=lambda: response.body, getheader=lambda _: None)
    monkeypatch.setattr(client, "ApiConnection", lambda *_: mock.Mock(getresponse=lambda: answer))
    with pytest.raises(client.AgentUnavailable):
        client.call("/unused", "POST", "/swarm-agent/runs/job/renew")


def test_exit_code_outlasts_an_election_but_no_other_failure(monkeypatch):
    monkeypatch.setattr(tasks, "PAUSE_S", 0)
    responses = [client.LeaderMissing("election"), {"ExitCode": 3}, client.AgentUnavailable("interrupted")]
    monkeypatch.setattr(tasks, "call", mock.Mock(side_effect=responses))
    assert tasks.read_exit_code("", "") == 3
    with pytest.raises(Failed, match="interrupted"):
        tasks.read_exit_code("", "")


def test_window_that_is_dragged_sends_one_size_at_a_time(monkeypatch):
    sizes, is_dragging, is_released = queue.SimpleQueue(), threading.Event(), threading.Event()

    def resize(path, method, target):
        sizes.put(target.partition("?")[2])
        if is_dragging.is_set():
            assert threading.current_thread() is not threading.main_thread()
            is_released.wait(20)

    def drag(width):
        termios.tcsetwinsize(terminal, (24, width))
        signal.raise_signal(signal.SIGWINCH)

    monkeypatch.setattr(tasks, "call", resize)
    window, line = os.openpty()
    with open(window, "rb"), open(line, "w") as terminal, monkeypatch.context() as patch:
        patch.setattr("sys.stdin", terminal)
        patch.setattr("sys.stdout", terminal)
        drag(80)
        with tasks._terminal("", ""):
            is_dragging.set()
            drag(81)
            assert [sizes.get(timeout=20) for _ in range(2)] == ["h=24&w=80", "h=24&w=81"]
            for width in range(82, 100):
                drag(width)
            is_released.set()
            assert sizes.get(timeout=20) == "h=24&w=99"


@pytest.mark.parametrize(
    ("states", "marks"),
    [
        (("running", "shutdown", "failed", "starting"), ("", " (shutdown)", " (failed)", "")),
        (("complete", "failed"), ("", "")),
    ],
)
def test_lines_of_an_ended_task_differ_from_those_of_a_running_one(monkeypatch, states, marks):
    responses = {
        "/services/web": {"ID": "s", "Spec": {"Name": "web"}},
        "/tasks": [{"ID": one, "ServiceID": "s", "Slot": 1, "Status": {"State": one}} for one in states],
        "/nodes": [{"ID": "n", "Description": {"Hostname": "host"}}],
    }
    for module in (lookup, tasks):
        monkeypatch.setattr(
            module, "call", lambda path, method, target: responses.pop(target.partition("?")[0])
        )
    origins = tasks._Origins("")
    origins.find_subject("web")
    details = "com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,com.docker.swarm.task.id="
    names = [origins.name(f"{details}{one}".encode()).decode() for one in states]
    assert names == [f"web.1@host{mark}" for mark in marks]
