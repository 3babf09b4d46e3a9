"""``swarmctl migrate``: moves a running Docker Swarm here, and back."""
# The steps are imported on use, so that other commands start without them.
# ruff: noqa: PLC0415

from __future__ import annotations

import argparse
import json
import sys
from functools import partial
from pathlib import Path
from typing import Any

from swarm_agent.cli.client import CONTEXT, SSH, ApiConnection, Failed, add_command
from swarm_agent.cli.terminal import plain

_ENGINE_SOCKET = "/var/run/docker.sock"
_STEPS = {
    "check": "list the groups of services, their state and what blocks them; changes neither swarm",
    "import": "copy networks, configs, secrets, node labels, settings and services, without starting tasks",
    "switch": "move groups of services from Docker Swarm to swarm-agent",
    "back": "return groups of services to Docker Swarm",
    "finish": "make all hosts leave Docker Swarm; this cannot be undone",
}


def migrate(path: str, arguments: argparse.Namespace) -> None:
    from swarm_agent.takeover.client import SwarmApi, Waiter
    from swarm_agent.takeover.groups import TakeoverOptions
    from swarm_agent.takeover.report import format_report
    from swarm_agent.takeover.session import TakeoverSession
    from swarm_agent.takeover.steps import run_step

    if "all" in arguments and arguments.all == bool(arguments.groups):
        raise Failed("name the groups to move, or pass --all; swarmctl migrate check lists them")
    waiter, source = Waiter(arguments.timeout), _choose_source(path, arguments.source)
    timeout = waiter.request_timeout
    docker = SwarmApi("Docker Swarm", partial(ApiConnection, source, timeout, _ENGINE_SOCKET), waiter)
    agent = SwarmApi("swarm-agent", partial(ApiConnection, path, timeout), waiter)
    given = {key: value for key, value in vars(arguments).items() if key in TakeoverOptions.__annotations__}
    result = run_step(TakeoverSession(docker, agent, TakeoverOptions(**given), _log), arguments.step)
    if arguments.json:
        print(json.dumps(result, indent=2))
    else:
        for line in format_report(result):
            print(plain(line))
    if "Error" in result:
        raise Failed(plain(result["Error"]))
    if arguments.step != "check":
        if not result["Changed"]:
            _log("nothing to do")
        elif arguments.step == "finish" and not arguments.check:
            _log(
                "Docker Swarm is gone. Run the playbook swarm.cluster.site to end guest mode, then log in "
                "to the hosts again."
            )
    elif arguments.inventory:
        _write_inventory(Path(arguments.inventory), result["Inventory"], check=arguments.check)


def _log(text: str) -> None:
    print(plain(text), file=sys.stderr)


def _choose_source(path: str, given: str | None) -> str:
    if given:
        if "://" in given and not given.startswith((SSH, "unix://")):
            raise Failed(f"--from {given}: use ssh://[USER@]HOST[:PORT] or unix://PATH")
        return given.removeprefix("unix://")
    if path.startswith(CONTEXT):
        raise Failed("with a TCP context, name a manager of Docker Swarm: --from ssh://USER@HOST")
    return path if path.startswith(SSH) else _ENGINE_SOCKET


def _write_inventory(path: Path, inventory: dict[str, Any], *, check: bool) -> None:
    import yaml

    try:
        if path.exists():
            _log(f"{path} exists and is left unchanged")
        elif check:
            _log(f"would write {path}")
        else:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(yaml.safe_dump(inventory, explicit_start=True))
            _log(f"wrote {path}")
    except OSError as err:
        raise Failed(f"cannot write the inventory: {err}") from err


def _parse_seconds(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive number of seconds")
    return int(text)


def register(commands: Any) -> None:
    command = add_command(commands, "migrate", "migrate a running Docker Swarm to swarm-agent, or back")
    steps = command.add_subparsers(dest="step", required=True, metavar="COMMAND", title="commands")
    for step, text in _STEPS.items():
        add = add_command(steps, step, text, migrate).add_argument
        add_list = partial(add, action="append", default=[])
        add_seconds = partial(add, type=_parse_seconds, metavar="SECONDS")
        if step == "check":
            add("--inventory", metavar="FILE", help="write an Ansible inventory, unless the file exists")
        if step in ("switch", "back"):
            add("groups", nargs="*", metavar="GROUP", help="a group, or any of its stacks or services")
            add("--all", action="store_true", help="move all groups, one after the other")
            add_seconds("--drain", default=30, help="time for open connections to finish (default 30)")
        if step != "finish":
            add_list("--overlap", metavar="SERVICE", help="let a stateless single replica run twice briefly")
            add_list("--stop-first", metavar="SERVICE", help="never run this service in both swarms at once")
        add_list(
            "--accept",
            metavar="CODE[:NAME]",
            help="proceed despite this blocker, or despite all blockers with this code",
        )
        add(
            "--from",
            dest="source",
            metavar="URL",
            help=f"a Docker Swarm manager, as ssh:// or unix:// (default {_ENGINE_SOCKET} on the agent's "
            "host)",
        )
        add_seconds(
            "--timeout",
            default=300,
            help="the timeout of each wait, such as that for healthy tasks (default 300)",
        )
        add("--check", action="store_true", help="show what would change, and change nothing")
        add("--json", action="store_true", help="print the result as JSON; progress goes to standard error")
