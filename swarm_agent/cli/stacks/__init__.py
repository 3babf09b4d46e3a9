"""The commands of ``swarmctl stack`` and their options."""

from __future__ import annotations

import argparse
from typing import Any

from swarm_agent.cli.client import add_command
from swarm_agent.cli.images.stack_builds import add_build_options
from swarm_agent.cli.services import add_show_values
from swarm_agent.cli.stacks import backups, controls, moves, removal
from swarm_agent.cli.stacks.deployment import deploy, plan, rollback
from swarm_agent.cli.stacks.drift import diff, export
from swarm_agent.cli.stacks.history import list_deployments
from swarm_agent.cli.stacks.paths import add_stack_argument
from swarm_agent.cli.stacks.status import list_project, list_services, list_stacks
from swarm_agent.cli.tasks import add_log_options, logs


def register(commands: Any) -> None:
    _register_short(commands)
    stack = add_command(commands, "stack", "plan, roll back, back up and remove stacks from Compose files")
    verbs = stack.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    for name, text, run in (
        ("plan", "preview changes and task placement (dry run)", plan),
        ("deploy", "deploy a stack atomically and wait for it to converge", deploy),
    ):
        _files(add_command(verbs, name, text, run), waits=run is deploy)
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
    command = add_command(commands, "deploy", "build and deploy the project, and wait until it runs", deploy)
    command.set_defaults(command="stack", verb="deploy")
    _files(command, waits=True)
    command = add_command(
        commands, "ps", "list the project's services with their state and URLs", list_project
    )
    command.set_defaults(command="stack", verb="ps")
    command.add_argument(
        "names", metavar="SERVICE", nargs="*", help="list only these services; outside a project, a stack"
    )
    controls.add_stack_option(command)
    command.add_argument(
        "-a", "--all", action="store_true", help="as in Compose; stopped services are always listed"
    )
    command.add_argument("--json", action="store_true", help="print JSON")
    controls.register(commands, is_short=True)


def _files(command: argparse.ArgumentParser, *, waits: bool) -> None:
    command.add_argument(
        "stack",
        metavar="STACK",
        nargs="?",
        help="name of the stack (default: name: in the files, COMPOSE_PROJECT_NAME, or swarmctl.toml)",
    )
    command.add_argument(
        "-c",
        "--compose-file",
        action="append",
        metavar="FILE",
        help="a Compose file, - for stdin; later files override earlier ones "
        "(default: compose.yaml or docker-compose.yml, and its override file; "
        "with x-swarm-defaults: recommended, COMPOSE_FILE comes first)",
    )
    command.add_argument(
        "--env-file",
        action="append",
        metavar="FILE",
        help="a file with variables (default: .env beside the first Compose file)",
    )
    command.add_argument(
        "--profile",
        action="append",
        default=[],
        metavar="NAME",
        help="include the services of a profile; may be repeated",
    )
    scope = command.add_mutually_exclusive_group()
    scope.add_argument("--prune", action="store_true", help="remove services that are no longer in the files")
    scope.add_argument(
        "--only",
        action="append",
        default=[],
        metavar="SERVICE",
        help="deploy only this service, with the jobs that it waits for; may be repeated",
    )
    command.add_argument(
        "--allow-empty",
        action="append",
        default=[],
        metavar="PATH",
        help="deploy even if this relative mount is missing or empty here but has deployed contents; with "
        ".env, let unset variables replace deployed values; may be repeated",
    )
    command.add_argument(
        "--send-files",
        action="append",
        default=[],
        metavar="PATH",
        help="from now on, copy the local files of this data folder into its volume; may be repeated",
    )
    command.add_argument(
        "--strict",
        action="store_true",
        help="change nothing if the swarm would ignore or change anything that the files declare",
    )
    command.add_argument(
        "--resolve-image",
        choices=("always", "changed", "never"),
        help="when to resolve image tags to digests at the registry; changed resolves only tags that "
        "differ from the deployed ones (default: always, but changed for databases)",
    )
    command.add_argument(
        "--with-registry-auth", action="store_true", help="send registry credentials to the nodes"
    )
    add_build_options(command)
    command.add_argument(
        "-v",
        "--verbose",
        action="store_true",
        help="list all live files that change; on a terminal, show all notes, fields and output of builds",
    )
    add_show_values(command)
    if waits:
        command.add_argument(
            "--rollback-on-failure",
            action="store_true",
            help="have the swarm undo the whole deployment if one of its services or jobs fails",
        )
        command.add_argument(
            "-y",
            "--yes",
            action="store_true",
            help="replace files that a service has changed, and ask no questions",
        )
        controls.add_waiting_options(command)
    else:
        command.add_argument("--json", action="store_true", help="print JSON")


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
    controls.add_waiting_options(command)


def _parse_number(text: str) -> int:
    if not (text.isascii() and text.isdigit() and int(text)):
        raise argparse.ArgumentTypeError(
            "must be the number of a deployment, as swarmctl stack history shows it"
        )
    return int(text)
