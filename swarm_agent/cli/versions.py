"""``swarmctl versions``: the build that each node runs."""

from __future__ import annotations

import argparse
from typing import Any

from swarm_agent.cli.client import add_command, call
from swarm_agent.cli.terminal import print_table


def register(commands: Any) -> None:
    add_command(commands, "versions", "list the agent and engine version of each node", list_versions)


def list_versions(path: str, arguments: argparse.Namespace) -> None:  # noqa: ARG001
    rows = sorted(
        (
            node["Description"]["Hostname"] or node["ID"],
            node["Spec"]["Role"],
            node["Status"]["State"],
            node["Description"].get("AgentVersion", "-"),
            node["Description"]["Engine"]["EngineVersion"] or "-",
        )
        for node in call(path, "GET", "/nodes")
    )
    rows.insert(0, ("NODE", "ROLE", "STATUS", "AGENT", "ENGINE"))
    print_table(rows[0], rows[1:])
