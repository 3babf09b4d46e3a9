"""The commands that plan and deploy a project, and their options.

The modules that carry them out take long to import, so that happens during the SSH login.
"""

from __future__ import annotations

import argparse
from typing import Any

from swarm_agent.cli.client import add_command, start_login
from swarm_agent.cli.shared_options import add_engine_option, add_force, add_show_values, add_waiting_options


def register(commands: Any) -> None:
    add_deploy(commands)
    add_stack(commands)


def add_deploy(commands: Any) -> None:
    command = add_command(commands, "deploy", "build and deploy the project, and wait until it runs", _run)
    command.set_defaults(command="stack", verb="deploy")
    _add_options(command, waits=True)


def add_stack(commands: Any) -> Any:
    """Add ``stack`` with ``plan`` and ``deploy``, and return its list of subcommands."""
    stack = add_command(commands, "stack", "plan, roll back, back up and remove stacks from Compose files")
    verbs = stack.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    for name, text in (
        ("plan", "preview changes and task placement (dry run)"),
        ("deploy", "deploy a stack atomically and wait for it to converge"),
    ):
        _add_options(add_command(verbs, name, text, _run), waits=name == "deploy")
    return verbs


def _run(path: str, arguments: argparse.Namespace) -> None:
    if "-" not in (arguments.compose_file or ()):  # the program that writes the file may prompt too
        start_login(path)
    from swarm_agent.cli.stacks.deployment import deploy, plan  # noqa: PLC0415 - slow to import

    (deploy if arguments.verb == "deploy" else plan)(path, arguments)


def _add_options(command: argparse.ArgumentParser, *, waits: bool) -> None:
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
    command.add_argument(
        "--build",
        action="store_true",
        help="also build the services that have both the fields build and image; later deployments keep "
        "building them",
    )
    add_engine_option(command)
    add_force(command)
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
        add_waiting_options(command)
    else:
        command.add_argument("--json", action="store_true", help="print JSON")
