"""Chooses between the user's settings and the project file, and names the swarm that a command changes.

1. An option, ``SWARM_AGENT_SOCKET`` and this machine's own agent take precedence over the file.
2. So do ``DOCKER_HOST`` and Docker contexts, unless they name a local engine without an agent, as those of
   Docker Desktop and rootless Docker do.
"""

from __future__ import annotations

import argparse
import os
import sys
from http import HTTPStatus

from swarm_agent.cli import contexts
from swarm_agent.cli.client import Failed, call, is_remote
from swarm_agent.cli.projects.project_file import FILE, has_project, read_project
from swarm_agent.cli.terminal import plain

_PROBE_TIMEOUT_S = 2.0
OFFLINE = ("init", "use", "completion", "fetch-backup", "help")
_CONTROLS = ("stop", "start", "restart", "scale")
# The commands that can change a swarm. "" stands for a command without subcommands.
CHANGING = {
    **dict.fromkeys(("rollback", "pause", "retry", "rebalance", "run", "exec", "log-level"), ("",)),
    **dict.fromkeys(("restore", "recover"), ("",)),
    "stack": ("deploy", "rollback", "rm", "backup", "restore", "move", *_CONTROLS),
    "image": ("push", "rm", "restore"),
    "secret": ("set",),
    "config": ("set",),
    "volume": (
        *("move", "failover", "prune", "rm", "cancel", "use", "accept"),
        *("backup", "verify", "rekey", "restore"),
    ),
    "registry": ("login", "logout"),
    "policy": ("set", "rm"),
    "migrate": ("import", "switch", "back", "finish"),
    "doctor": ("mute", "unmute"),
    "notify": ("add", "heartbeat", "rm", "silence", "unsilence"),
    "route": ("fronts",),
    "certificate": ("renew",),
    "identity": ("set", "issue", "revoke", "rm"),
}


def choose_swarm(arguments: argparse.Namespace) -> str:
    """Return the endpoint for a command, and print it if the command changes something. Raises Failed."""
    path, remark = contexts.choose_endpoint(arguments), ""
    if arguments.command in OFFLINE:
        return path
    if has_project():
        if source := find_precedence(arguments, path):
            remark = f" (from {source}, not from {FILE})"
        elif urls := list_urls():
            from swarm_agent.cli.manager_choice import choose_manager  # noqa: PLC0415 - slow

            path, remark = choose_manager(urls), f" (from {FILE})"
    if _is_announced(arguments, is_local=not (remark or is_remote(path))):
        print(plain(f"swarm: {format_endpoint(path)}{remark}"), file=sys.stderr, flush=True)
    return path


def format_endpoint(path: str) -> str:
    return path if is_remote(path) else f"unix://{path}"


def is_named(arguments: argparse.Namespace) -> bool:
    """Return whether an option has chosen the swarm."""
    from_variable = (None, "", os.environ.get("DOCKER_HOST", ""))
    return bool(arguments.socket or arguments.context or arguments.host not in from_variable)


def list_urls() -> tuple[str, ...]:
    """Return the managers of the project file. Raises Failed."""
    from swarm_agent.cli.projects.ini_managers import list_managers  # noqa: PLC0415 - slow to import

    project = read_project()
    return list_managers(project.inventory) if project.inventory else project.managers


def find_precedence(arguments: argparse.Namespace, path: str) -> str:
    """Return the setting that has chosen ``path``, or "" if it names no swarm."""
    docker_host = os.environ.get("DOCKER_HOST", "")
    if is_named(arguments):
        return "the command line"
    if arguments.host:
        return "DOCKER_HOST"
    if "SWARM_AGENT_SOCKET" in os.environ:
        return "SWARM_AGENT_SOCKET"
    if contexts.has_local_agent():
        return "this machine's agent"
    if docker_host:
        is_engine = docker_host.startswith("unix://") and not _is_agent(docker_host.removeprefix("unix://"))
        return "" if is_engine else "DOCKER_HOST"
    return "the Docker context" if is_remote(path) or _is_agent(path) else ""


def _is_agent(socket: str) -> bool:
    try:
        call(socket, "GET", "/swarm-agent/stacks", None, _PROBE_TIMEOUT_S)
    except Failed as err:
        return err.status not in (0, HTTPStatus.NOT_FOUND)
    return True


def _is_announced(arguments: argparse.Namespace, *, is_local: bool) -> bool:
    """A script gets no line on a node, which has only one swarm, or among the errors of its own command."""
    given = vars(arguments)
    if not _is_changing(given):
        return False
    return sys.stderr.isatty() or not (is_local or given.get("words") or given.get("entrypoint"))


def _is_changing(given: dict[str, object]) -> bool:
    command = str(given["command"])
    if given.get("dry_run") or given.get("check") or given.get("apply") is False:
        return False
    if command == "route" and given.get("headers") is None and given.get("proxy_protocol") is None:
        return False
    return (given.get("verb") or given.get("step") or "") in CHANGING.get(command, ())
