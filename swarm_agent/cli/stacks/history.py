"""Lists a stack's deployments."""

from __future__ import annotations

import argparse

from swarm_agent.cli.client import call
from swarm_agent.cli.stacks.paths import to_stack_path
from swarm_agent.cli.terminal import print_table


def list_deployments(path: str, arguments: argparse.Namespace) -> None:
    """List the latest deployments, oldest first, and what each changed."""
    rows = []
    for deployment in call(path, "GET", to_stack_path(arguments.stack))["Deployments"]:
        changes = ", ".join(deployment["Changes"]) or "nothing had to be changed"
        state, message = deployment.get("State"), deployment.get("Message")
        if result := message if state == "rollback" else ": ".join(filter(None, (state, message))):
            changes += f" ({result})"
        rows.append((deployment["Number"], deployment["At"][:19], changes))
    print_table(("NUMBER", "DEPLOYED", "CHANGES"), rows, "{:>4}  {}  {}")
