"""``swarmctl use``: writes the project file for an existing swarm. It contacts no host."""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
from typing import Any

from swarm_agent.cli.client import Failed, add_command
from swarm_agent.cli.projects.ini_managers import list_managers
from swarm_agent.cli.projects.project_file import (
    FILE,
    ProjectFile,
    check_stack,
    parse_address,
    read_project,
    write_project,
)
from swarm_agent.cli.projects.stack_name import suggest_name
from swarm_agent.cli.projects.swarm_choice import find_precedence
from swarm_agent.cli.terminal import wrap


def use(path: str, arguments: argparse.Namespace) -> None:
    if arguments.managers and arguments.inventory:
        raise Failed("name either the managers or --inventory, but not both")
    if arguments.host not in (None, os.environ.get("DOCKER_HOST")) or arguments.context or arguments.socket:
        raise Failed("name the managers after the command, as in swarmctl use root@192.0.2.11")
    if not (arguments.managers or arguments.inventory or arguments.stack is not None):
        raise Failed("name a manager, --inventory or --stack, as in swarmctl use root@192.0.2.11")
    before = ProjectFile()
    with contextlib.suppress(Failed):  # --force also replaces an invalid file
        before = read_project()
    project = before._replace(stack=choose_stack(arguments.stack, before.stack))
    if arguments.inventory:
        list_managers(arguments.inventory)
        project = ProjectFile(project.stack, inventory=os.path.relpath(arguments.inventory))
    elif arguments.managers:
        urls = (parse_address(one, f"manager {number}") for number, one in enumerate(arguments.managers, 1))
        project = ProjectFile(project.stack, tuple(dict.fromkeys(urls)))
    write_project(project, replace=arguments.force)
    report_project(project, path, arguments)


def choose_stack(given: str | None, present: str = "") -> str:
    return present or suggest_name() if given is None else check_stack(given, "--stack")


def report_project(project: ProjectFile, path: str, arguments: argparse.Namespace) -> None:
    """Print what was written, and warn if commands would use another swarm: that at ``path``."""
    swarm = f"the managers of {project.inventory}" if project.inventory else ", ".join(project.managers)
    print(wrap(f"Wrote {FILE}: here, swarmctl uses the stack {project.stack}{swarm and ' on '}{swarm}."))
    if swarm and path not in project.managers and (source := find_precedence(arguments, path)):
        print(f"warning: {source} takes precedence over {FILE}, so commands use {path}", file=sys.stderr)


def add_stack_option(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "--stack",
        metavar="NAME",
        help=f"the stack's name in {FILE} (default: that of the Compose project, or of the directory)",
    )


def register(commands: Any) -> None:
    command = add_command(commands, "use", "remember this directory's swarm and stack", use)
    command.add_argument(
        "managers",
        metavar="[USER@]HOST[:PORT]",
        nargs="*",
        help="the SSH login of a manager; further ones are used while it is down",
    )
    command.add_argument("-i", "--inventory", metavar="FILE", help="take the managers from an INI inventory")
    add_stack_option(command)
    command.add_argument("--force", action="store_true", help=f"change an existing {FILE}")
