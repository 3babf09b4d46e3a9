"""The commands of ``swarmctl stack`` and their options."""

from __future__ import annotations

import argparse
from typing import Any

from swarm_agent.cli.client import add_command
from swarm_agent.cli.shared_options import add_force, add_show_values, add_waiting_options
from swarm_agent.cli.stacks import backups, controls, deploy_commands, moves, removal, status
from swarm_agent.cli.stacks.deployment import rollback
from swarm_agent.cli.stacks.drift import diff, export
from swarm_agent.cli.stacks.history import list_deployments
from swarm_agent.cli.stacks.paths import add_stack_argument
from swarm_agent.cli.stacks.status import list_services, list_stacks
from swarm_agent.cli.tasks import add_log_options, logs


def register(commands: Any) -> None:
    _register_short(commands)
    verbs = deploy_commands.add_stack(commands)
    _add_rollback(add_command(verbs, "rollback", "return a stack to an earlier deployment", rollback))
    command = add_command(verbs, "ls", "list the stacks", list_stacks)
    command.add_argument("--json", action="store_true", help="print JSON")
    command = add_command(verbs, "ps", "list a stack's services with their state and URLs", list_services)
    add_stack_argument(command)
    command.add_argument("--json", action="store_true", help="print JSON")
    command = add_command(verbs, "logs", "show the logs of all services of a stack", logs)
    add_stack_argument(command)
    add_log_options(command)
    for name, text, run in (
        ("diff", "show drift since the last deployment", diff),
        ("history", "list the latest deployments and what each changed", list_deployments),
        ("export", "export a running stack as a Compose file", export),
    ):
        command = add_command(verbs, name, text, run)
        add_stack_argument(command)
        if run is diff:
            add_show_values(command)
    text = "remove a stack with its services, networks, secrets and configs; volumes stay by default"
    removal.add_options(add_command(verbs, "rm", text, removal.remove))
    controls.register(verbs, is_short=False)
    backups.register(verbs)
    moves.register(verbs)


def _register_short(commands: Any) -> None:
    """Add the daily commands of a project under the names that Compose has for them."""
    deploy_commands.add_deploy(commands)
    status.register(commands)
    controls.register(commands, is_short=True)


def _add_rollback(command: argparse.ArgumentParser) -> None:
    add_stack_argument(command)
    command.add_argument(
        "--to",
        type=_parse_number,
        metavar="NUMBER",
        help="the deployment to restore (default: the last one that worked)",
    )
    command.add_argument("--dry-run", action="store_true", help="show the plan, and change nothing")
    command.add_argument("-v", "--verbose", action="store_true", help="list all live files that change")
    add_show_values(command)
    command.add_argument(
        "-y", "--yes", action="store_true", help="on a terminal, do not ask for confirmation"
    )
    add_force(command)
    add_waiting_options(command)


def _parse_number(text: str) -> int:
    if not (text.isascii() and text.isdigit() and int(text)):
        raise argparse.ArgumentTypeError(
            "must be the number of a deployment, as swarmctl stack history shows it"
        )
    return int(text)
