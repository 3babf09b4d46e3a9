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
    logins,
    plot,
    secrets,
    services,
    stacks,
    stats,
    tasks,
    top,
    versions,
    volumes,
    what_if,
)
from swarm_agent.cli.client import SSH, Failed, add_command, call
from swarm_agent.config import AgentConfig
from swarm_agent.log_format import LOG_LEVELS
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
        print(f"error     {swarm['Error']}")


def log_level(path: str, arguments: argparse.Namespace) -> None:
    """Change the agent's log level until it restarts."""
    call(path, "POST", "/swarm-agent/log-level", {"Level": arguments.level})


def arguments_parser() -> argparse.ArgumentParser:
    """All commands and their options. ``run`` of the parsed arguments carries out the command."""
    parser = argparse.ArgumentParser(
        prog="swarmctl",
        description="Manage a swarm, beyond what the docker command can do.",
        epilog="swarmctl COMMAND --help shows more about a command.",
        allow_abbrev=False,
    )
    where = parser.add_mutually_exclusive_group()
    docker_host = os.environ.get("DOCKER_HOST", "")
    where.add_argument(
        "--host",
        metavar="URL",
        default=docker_host if docker_host.startswith(SSH) else None,
        help="ssh://[USER@]HOST[:PORT] of a host whose agent to use (default: DOCKER_HOST, if that begins with ssh://)",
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
    versions.register(commands)
    services.register(commands)
    tasks.register(commands)
    backups.register(commands)
    stacks.register(commands)
    secrets.register(commands)
    volumes.register(commands)
    logins.register(commands)
    doctor.register(commands)
    what_if.register(commands)
    dashboard.register(commands)
    plot.register(commands)
    top.register(commands)
    stats.register(commands)
    audit.register(commands)
    command = add_command(
        commands, "log-level", "change the agent's log level until the agent restarts", log_level
    )
    command.add_argument("level", choices=LOG_LEVELS, help="the least severe messages to log")
    return parser


def _where(arguments: argparse.Namespace) -> str:
    """The path or URL of the agent's socket. Raises Failed."""
    if arguments.socket:
        return str(arguments.socket)
    if arguments.host and not arguments.host.startswith(SSH):
        raise Failed(f"--host {arguments.host}: only hosts like ssh://root@manager-1 can be reached")
    return arguments.host or os.environ.get("SWARM_AGENT_SOCKET", AgentConfig().socket)


def main(argv: list[str] | None = None) -> None:
    arguments = arguments_parser().parse_args(argv)
    try:
        arguments.run(_where(arguments), arguments)
    except Failed as err:
        print(f"swarmctl: {err}", file=sys.stderr)
        sys.exit(err.code)
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    except BrokenPipeError:  # as in: swarmctl logs web | head
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # else Python complains when it ends
        sys.exit(128 + signal.SIGPIPE)
