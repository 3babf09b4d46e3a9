"""How ``swarmctl exec`` ends."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from swarm_agent.cli import tasks
from swarm_agent.cli.client import Failed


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
