"""Compares a running stack with its deployment, and exports it."""

from __future__ import annotations

import argparse

from swarm_agent.cli.client import Failed, call, fetch
from swarm_agent.cli.stacks.changes import print_details
from swarm_agent.cli.stacks.paths import to_stack_path
from swarm_agent.cli.terminal import is_terminal, print_document


def diff(path: str, arguments: argparse.Namespace) -> None:
    """Show what was changed since the last deployment by other means, such as docker service update."""
    answer = call(path, "GET", to_stack_path(arguments.stack))
    if not answer["Deployments"]:
        raise Failed(
            f"{arguments.stack} was never deployed with swarmctl stack deploy, "
            "so there is nothing to compare it with"
        )
    for entry in answer["Drift"]:
        print(*filter(None, (entry.get("Kind"), entry["Service"], entry.get("Says"))))
        print_details(entry, show_values=arguments.show_values, brief=is_terminal())
    if not answer["Drift"]:
        print(f"{arguments.stack} is as it was deployed")


def export(path: str, arguments: argparse.Namespace) -> None:
    """Write a stack as it runs as a Compose file, which names its secrets and configs."""
    print_document(fetch(path, f"{to_stack_path(arguments.stack)}/compose"))
