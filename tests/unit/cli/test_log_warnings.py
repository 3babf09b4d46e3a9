"""The manager's warning about missing lines is not shown as a task's output, nor a prefix inside a line."""

import argparse
import contextlib
import sys
from types import SimpleNamespace

import pytest

from swarm_agent.cli import tasks

GAP = "warning: incomplete log stream: lines"


@pytest.mark.parametrize(
    ("is_terminal", "sent", "shown"),
    [
        (True, f"{GAP} of 6 tasks are delayed", f"{GAP} of 6 tasks are delayed"),
        (True, f"{GAP} are missing", f"{GAP} of web.1@host1 are missing"),
        (True, "warning: its own", "web.1@host1 | warning: its own"),
        (False, f"{GAP} are missing", f"web.1@host1 | {GAP} are missing"),
    ],
)
def test_warning_has_no_task_prefix_on_a_terminal(monkeypatch, capsys, is_terminal, sent, shown):
    show_log(monkeypatch, [f"web.1@host1 {sent}\n".encode()], is_terminal=is_terminal)
    assert capsys.readouterr().err == f"{shown}\n"


def test_pieces_of_a_long_line_have_one_prefix(monkeypatch, capsys):
    show_log(
        monkeypatch, [b"a one ", b"a two", b"a \n", b"a cut", b"b other\n", b"a rest\n"], is_terminal=False
    )
    assert capsys.readouterr().err == "a | one two\na | cut\nb | other\na | rest\n"


@pytest.mark.parametrize(
    ("trouble", "fails"), [("it is down", True), ("it was removed from the swarm", False)]
)
def test_incomplete_log_without_frames_fails(monkeypatch, capsys, trouble, fails):
    pieces = [f"a {GAP} are missing from node n: {trouble}\n".encode(), b"b later\n"]
    with pytest.raises(tasks.Failed) if fails else contextlib.nullcontext():
        show_log(monkeypatch, pieces, is_terminal=False, framed=False)
    assert capsys.readouterr().out.endswith("b | later\n")


def show_log(monkeypatch, pieces, *, is_terminal, framed=True):
    """Each piece begins with its task's name."""
    chunks = iter([*(tasks.HEAD.pack(2, len(piece)) * framed + piece for piece in pieces), b""])
    headers = {"Content-Type": tasks.MULTIPLEXED} if framed else {}
    response = SimpleNamespace(getheader=headers.get, read1=lambda _: next(chunks))
    monkeypatch.setattr(tasks, "read_log", lambda path, target, options, read: read(response, None))
    monkeypatch.setattr(tasks._Origins, "find_subject", lambda *_: "services/web")
    monkeypatch.setattr(tasks._Origins, "name", lambda _self, details: details)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    parser = argparse.ArgumentParser()
    tasks.add_log_options(parser)
    tasks.logs("/nowhere", parser.parse_args(["--tail", "5"], argparse.Namespace(task=["web"])))
