"""swarmctl: what the docker command cannot do. Talks to the local agent's socket."""

from __future__ import annotations

import argparse
import os
import signal
import sys

from swarm_agent.cli import (
    audit,
    backups,
    dashboard,
    doctor,
    identities,
    inventory,
    logins,
    migrate,
    notify,
    one_off,
    plot,
    policies,
    secrets,
    services,
    stacks,
    stats,
    tasks,
    top,
    versions,
    what_if,
)
from swarm_agent.cli.client import SSH, Failed, add_command, call
from swarm_agent.cli.contexts import choose_endpoint
from swarm_agent.cli.help import DEPRECATED, CommandParser, build_completion
from swarm_agent.cli.https import certificates, routes
from swarm_agent.cli.images import commands as image_commands
from swarm_agent.cli.volumes import commands as volume_commands
from swarm_agent.config import AgentConfig
from swarm_agent.objects.errors import strip_rpc_prefix
from swarm_agent.system.log_format import LOG_LEVELS
from swarm_agent.version import compute_version


def status(path: str, arguments: argparse.Namespace) -> None:  # noqa: ARG001
    """Show the state, role and managers of this node."""
    swarm = call(path, "GET", "/info")["Swarm"]
    role = "manager" if swarm["ControlAvailable"] else "worker" if swarm["NodeID"] else "-"
    print(f"state     {swarm['LocalNodeState']}")
    print(f"role      {role}")
    print(f"node      {swarm['NodeID'] or '-'}  {swarm['NodeAddr']}")
    print(f"managers  {', '.join(m['Addr'] for m in swarm['RemoteManagers'] or ()) or '-'}")
    if "FeatureLevel" in swarm:
        print(f"level     {swarm['FeatureLevel']}")
    if swarm["Error"]:
        print(f"error     {strip_rpc_prefix(swarm['Error'])}")


def log_level(path: str, arguments: argparse.Namespace) -> None:
    """Change the agent's log level until it restarts."""
    call(path, "POST", "/swarm-agent/log-level", {"Level": arguments.level})


def print_completion(path: str, arguments: argparse.Namespace) -> None:  # noqa: ARG001
    print(build_completion(arguments_parser(), arguments.shell))


def arguments_parser() -> argparse.ArgumentParser:
    """All commands and their options. ``run`` of the parsed arguments carries out the command."""
    parser = CommandParser(
        prog="swarmctl",
        description="Deploy to, monitor and troubleshoot a swarm. Complements the docker CLI.",
        allow_abbrev=False,
    )
    where = parser.add_mutually_exclusive_group()
    docker_host = os.environ.get("DOCKER_HOST", "")
    where.add_argument(
        "-H",
        "--host",
        metavar="URL",
        default=docker_host if docker_host.startswith(SSH) else None,
        help="connect to ssh://[USER@]HOST[:PORT] or unix://PATH (default: DOCKER_HOST, if it is ssh://)",
    )
    where.add_argument(
        "--context",
        metavar="NAME",
        help="use a Docker context (default on a machine without an agent: the current context)",
    )
    where.add_argument(
        "--socket",
        metavar="PATH",
        help=f"the local agent's socket (default {AgentConfig().socket}, or SWARM_AGENT_SOCKET if set)",
    )
    parser.add_argument(
        "--version",
        action="version",
        version=f"swarmctl {compute_version()}",
        help="show the version and exit",
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND", title="commands")
    add_command(commands, "status", "show the state, role and managers of this node", status)
    inventory.register(commands)
    versions.register(commands)
    services.register(commands)
    one_off.register(commands)
    tasks.register(commands)
    backups.register(commands)
    stacks.register(commands)
    image_commands.register(commands)
    secrets.register(commands)
    volume_commands.register(commands)
    logins.register(commands)
    policies.register(commands)
    migrate.register(commands)
    doctor.register(commands)
    notify.register(commands)
    routes.register(commands)
    certificates.register(commands)
    what_if.register(commands)
    dashboard.register(commands)
    plot.register(commands)
    top.register(commands)
    stats.register(commands)
    audit.register(commands)
    identities.register(commands)
    command = add_command(commands, "log-level", "set the agent's log level until it restarts", log_level)
    command.add_argument("level", choices=LOG_LEVELS, help="the minimum level to log")
    command = add_command(commands, "completion", "print a shell completion script", print_completion)
    command.add_argument("shell", choices=("bash", "zsh", "fish"), help="the shell")
    return parser


def main(argv: list[str] | None = None) -> None:
    arguments = arguments_parser().parse_args(argv)
    if new := DEPRECATED.get(arguments.command):
        print(f"warning: swarmctl {arguments.command} is deprecated; use swarmctl {new}", file=sys.stderr)
    try:
        arguments.run(choose_endpoint(arguments), arguments)
    except Failed as err:
        print(f"swarmctl: {err}", file=sys.stderr)
        sys.exit(err.code)
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    except BrokenPipeError:  # as in: swarmctl logs web | head
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # else Python complains when it ends
        sys.exit(128 + signal.SIGPIPE)
