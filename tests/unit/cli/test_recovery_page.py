"""Every command of docs/recovery.md works when it is pasted: it names the agent's socket, and swarmctl knows its words."""

from __future__ import annotations

import shlex

import pytest

from swarm_agent.cli import arguments_parser
from swarm_agent.core.config import AgentConfig
from tests.lib import manual

SOCKET = AgentConfig().socket
PAGE = "docs/recovery.md:"


def list_commands(program: str) -> list[str]:
    found = {text for place, text in manual.list_commands(program) if place.startswith(PAGE)}
    assert found
    return sorted(found)


@pytest.mark.parametrize("line", list_commands("docker"))
def test_docker_is_told_the_agents_socket(line: str) -> None:
    assert shlex.split(line)[1:3] == ["-H", f"unix://{SOCKET}"]


@pytest.mark.parametrize("line", list_commands("swarmctl"))
def test_swarmctl_is_told_the_agents_socket_and_knows_the_command(
    line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SWARM_AGENT_SOCKET", "/nowhere")  # what the page does not say would be this
    assert arguments_parser().parse_args(shlex.split(line)[1:]).socket == SOCKET
