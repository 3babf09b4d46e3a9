"""swarmctl: what the docker command cannot do. Talks to the local agent's socket."""

from __future__ import annotations

# These wait for ``run_program``, which makes their own imports lazy too.
__lazy_modules__ = (
    "swarm_agent.cli.client",
    "swarm_agent.cli.help",
    "swarm_agent.cli.projects.short_names",
    "swarm_agent.cli.projects.swarm_choice",
    "swarm_agent.cli.terminal",
    "swarm_agent.shared.api_errors",
    "swarm_agent.shared.client.requests",
)

import argparse
import codecs
import contextlib
import gc
import importlib
import io
import os
import re
import signal
import sys
from typing import Any

from swarm_agent.cli.client import (
    AGENT_SOCKET,
    SSH,
    add_command,
    call,
    close_links,
    refuse_old_releases,
    to_failure,
)
from swarm_agent.cli.help import POINTERS, CommandParser, build_completion, skip_endpoint_options
from swarm_agent.cli.projects.short_names import complete_services, complete_stack
from swarm_agent.cli.projects.swarm_choice import choose_swarm
from swarm_agent.cli.terminal import guard_terminal
from swarm_agent.shared.api_errors import strip_rpc_prefix
from swarm_agent.shared.client.requests import ApiError

# The modules whose ``register`` adds these commands, in the order of the reference.
_MODULES = {
    "inventory": "init",
    "projects.commands": "use",
    "versions": "versions",
    "services": "plan why drain history revisions rollback pause retry rebalance",
    "one_off": "run",
    "tasks": "exec logs",
    "copying.command": "cp",
    "port_forward": "port-forward",
    "backups": "backup fetch-backup restore recover",
    "stacks.commands": "deploy ps restart stop start scale stack",
    "images.commands": "image",
    "secrets": "secret config",
    "volumes.commands": "volume",
    "nodes": "node",
    "logins": "registry",
    "policies": "policy",
    "migrate": "migrate",
    "doctor": "doctor net",
    "notify": "notify",
    "https.routes": "route",
    "https.certificates": "certificate",
    "what_if": "whatif",
    "dashboard": "dashboard",
    "plot": "plot",
    "top": "top",
    "stats": "stats",
    "audit": "audit",
    "identities": "identity",
}
# Importing all modules takes longer than several round trips, so a command imports only its own.
_MODULE_OF = {command: module for module, commands in _MODULES.items() for command in commands.split()}
_DEPLOY_MODULE = "stacks.deploy_commands"  # the part of stacks.commands that a deployment needs
_PS_MODULE = "stacks.status"  # likewise for ps
# Their usage omits --version.
_DAILY_MODULES = (_DEPLOY_MODULE, _PS_MODULE, "stacks.commands", "tasks", "one_off", "copying.command")
_ANY_RELEASE = ("status", "versions", "backup")  # what an operator needs before an upgrade
_GC_THRESHOLD = 100_000  # objects; a short command then never collects
_MANUAL_TOPIC = re.compile(r"[A-Z]+|\w+_\w+|.+\.md(#.*)?")  # a finding's code or a page, but no command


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


def print_help(path: str, arguments: argparse.Namespace) -> None:  # noqa: ARG001
    if arguments.topic and _MANUAL_TOPIC.fullmatch(arguments.topic[0]):
        from swarm_agent.cli.manual import print_topic  # noqa: PLC0415

        print_topic(arguments.topic)
        return
    parser = arguments_parser()
    if arguments.topic:
        parser.parse_args([*arguments.topic, "--help"])
    print(parser.format_all(), end="")


class _PrintVersion(argparse.Action):
    """The version has a digest of all sources, which is too slow to compute for every command."""

    def __call__(self, parser: argparse.ArgumentParser, *_: Any, **__: Any) -> None:
        from swarm_agent.version import compute_version  # noqa: PLC0415

        print(f"swarmctl {compute_version()}")
        parser.exit()


def arguments_parser(command_name: str = "", verb: str = "") -> CommandParser:
    """All commands and their options. ``run`` of the parsed arguments carries out the command.

    ``command_name``: the only command that is needed. ``verb``: the word that follows it.
    """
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
        help="connect to USER@HOST[:PORT], ssh://[USER@]HOST[:PORT] or unix://PATH "
        "(default: DOCKER_HOST, if it is ssh://)",
    )
    where.add_argument(
        "--context",
        metavar="NAME",
        help="use a Docker context (default on a machine without an agent: the current context)",
    )
    where.add_argument(
        "--socket",
        metavar="PATH",
        help=f"the local agent's socket (default {AGENT_SOCKET}, or SWARM_AGENT_SOCKET if set)",
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND", title="commands")
    is_deploying = command_name == "deploy" or (command_name == "stack" and verb in ("deploy", "plan"))
    module = (
        _DEPLOY_MODULE
        if is_deploying
        else _PS_MODULE
        if command_name == "ps"
        else _MODULE_OF.get(command_name)
    )
    if module not in _DAILY_MODULES:
        parser.add_argument(
            "--version",
            action=_PrintVersion,
            nargs=0,
            default=argparse.SUPPRESS,
            help="show the version and exit",
        )
    add_command(commands, "status", "show the state, role and managers of this node", status)
    if module:
        importlib.import_module(f"{__name__}.{module}").register(commands)
    elif command_name != "status":
        _add_others(commands)
    return parser


def _add_others(commands: Any) -> None:
    from swarm_agent.core.system.log_format import LOG_LEVELS  # noqa: PLC0415

    for name in _MODULES:
        importlib.import_module(f"{__name__}.{name}").register(commands)
    command = add_command(commands, "log-level", "set the agent's log level until it restarts", log_level)
    command.add_argument("level", choices=LOG_LEVELS, help="the minimum level to log")
    command = add_command(commands, "completion", "print a shell completion script", print_completion)
    command.add_argument("shell", choices=("bash", "zsh", "fish"), help="the shell")
    command = add_command(
        commands, "help", "list all commands and options, or explain a command or a finding", print_help
    )
    command.add_argument(
        "topic",
        metavar="COMMAND",
        nargs="*",
        help="a command, a finding's code, or a page of the manual and a section",
    )


def _print_pointer(command: str) -> None:
    """Only on a terminal, so that a nightly job stays silent. ``drain`` decides by the node's state."""
    if command in ("backup", "status") and sys.stderr.isatty():
        sys.stdout.flush()
        print(f"note: {POINTERS[command][0].lower()}{POINTERS[command][1:]}", file=sys.stderr)


def _encode_leniently(error: UnicodeError) -> tuple[str | bytes, int]:
    """Extend ASCII to UTF-8, so that redirected output keeps users' text. Other encodings get escapes."""
    if isinstance(error, UnicodeEncodeError) and error.encoding in ("ascii", "utf-8"):
        with contextlib.suppress(UnicodeEncodeError):
            return error.object[error.start : error.end].encode(errors="surrogateescape"), error.end
    return codecs.backslashreplace_errors(error)


def _configure_output() -> None:
    """Let all output succeed in any locale."""
    codecs.register_error("swarmctl", _encode_leniently)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="swarmctl")


def run_program() -> None:
    """Run ``main`` with settings for the whole process, which shorten its start and its exit."""
    gc.set_threshold(_GC_THRESHOLD)
    if sys.version_info >= (3, 15):
        sys.set_lazy_imports_filter(_may_import_lazily)
        sys.set_lazy_imports("all")
    try:
        main()
    finally:
        gc.freeze()  # or Python would search all objects for cycles while it exits


def _may_import_lazily(importer: str | None, *_: object) -> bool:
    """Other libraries may rely on the side effects of their imports."""
    package = (importer or "").partition(".")[0]
    return package in ("swarm_agent", "rich") or package in sys.stdlib_module_names


def main(argv: list[str] | None = None) -> None:
    _configure_output()
    try:
        with guard_terminal():
            _run(sys.argv[1:] if argv is None else argv)
    except KeyboardInterrupt:  # also a second one, during the report of the first
        sys.exit(128 + signal.SIGINT)


def _run(words: list[str]) -> None:
    arguments = arguments_parser(*skip_endpoint_options(words)[:2]).parse_args(words)
    path = ""
    try:
        complete_stack(arguments)
        path = choose_swarm(arguments)
        with contextlib.nullcontext() if arguments.command in _ANY_RELEASE else refuse_old_releases():
            complete_services(path, arguments)
            arguments.run(path, arguments)
        _print_pointer(arguments.command)
    except ApiError as error:
        from swarm_agent.cli.projects.error_notes import list_notes  # noqa: PLC0415

        err = to_failure(error)
        with contextlib.suppress(KeyboardInterrupt):  # a note may need a request
            sys.stderr.writelines(f"{note}\n" for note in list_notes(err, arguments, path))
        print(f"swarmctl: {err}", file=sys.stderr, flush=True)  # scripts read the last line
        sys.exit(err.code)
    except BrokenPipeError:  # as in: swarmctl logs web | head
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # else Python complains when it ends
        sys.exit(128 + signal.SIGPIPE)
    finally:
        close_links()
