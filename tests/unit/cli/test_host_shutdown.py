"""The request with which a host's shutdown begins."""

import asyncio
import socket
from unittest.mock import AsyncMock

import pytest

from swarm_agent.cli import host_shutdown
from swarm_agent.core.system import service_manager
from tests.unit.core.api.backend_double import play


@pytest.fixture(autouse=True)
def stopping(monkeypatch):
    monkeypatch.setattr(service_manager, "is_host_stopping", found := AsyncMock(return_value=True))
    return found


def test_it_returns_after_the_tasks_have_stopped(tmp_path):
    async def story(home):
        assert await asyncio.to_thread(host_shutdown.prepare_shutdown, home.path) == "all tasks have stopped"
        assert home.backend.called == ["stop_tasks"]

    play(tmp_path, story)


def test_stopping_only_the_unit_leaves_the_tasks(tmp_path, stopping):
    stopping.return_value = False

    async def story(home):
        with pytest.raises(OSError, match="this host is not shutting down"):
            await asyncio.to_thread(host_shutdown.prepare_shutdown, home.path)
        assert home.backend.called == []

    play(tmp_path, story)


def test_agent_that_does_not_respond_is_given_up(tmp_path, monkeypatch):
    monkeypatch.setattr(host_shutdown, "RESPONSE_S", 0.05)
    with socket.socket(socket.AF_UNIX) as kept:
        kept.bind(str(tmp_path / "agent.sock"))
        kept.listen()
        with pytest.raises(SystemExit, match="has not stopped its tasks: timed out"):
            host_shutdown.main(str(tmp_path / "agent.sock"))
