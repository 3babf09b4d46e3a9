"""Gets the leader's plan of a restore, shows it on standard error, and asks for consent."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterable, Sequence
from datetime import datetime

from swarm_agent.cli.client import CommandClient, Failed
from swarm_agent.cli.terminal import confirm, plain
from swarm_agent.core.objects.json_types import Json
from swarm_agent.shared.client.backups import plan_restore
from swarm_agent.shared.durations import duration_text

_DAY_S = 24 * 3600


def fetch_plan(path: str, name: str, body: Json, *, only_lost: bool = False) -> Json:
    """Return the plan for a volume and those that are restored with it. Raises Failed."""
    plan = plan_restore(CommandClient(path), name, {**body, "OnlyLost": only_lost})
    if plan["Refusal"]:
        raise Failed(format_remark(plan["Refusal"]))
    return plan


def format_remark(remark: Json) -> str:
    return plain("; ".join(filter(None, (remark["Message"], remark["Advice"]))))


def _describe_source(what: str, volume: Json) -> str:
    """Add the time and the age to the name of a backup or a copy."""
    if kept_at := volume.get("KeptAt"):
        return f"{what} that was set aside at {kept_at[:19]}Z, whose data may be older"
    if not (at := volume["SavedAt"]):
        return f"{what}, whose age is unknown"
    seconds = max(0, int(time.time() - datetime.fromisoformat(f"{at[:19]}+00:00").timestamp()))
    if seconds >= 2 * _DAY_S:
        age = f"{seconds // _DAY_S} days"
    else:
        age = duration_text((seconds // 60 * 60 or seconds) * 10**9)
    return f"{what} of {at[:19]}Z, which is {age} old"


def print_replacements(volumes: Iterable[Json], *, is_copy: bool = False) -> None:
    for one in volumes:
        source = (
            "a kept copy" if is_copy else f"backup {one['Backup']['ID']}" if one["Backup"] else "a backup"
        )
        if (other := one.get("BackupOf")) and other != one["Name"]:
            source += f" (from volume {other})"
        state = "lost" if one["Present"] == "lost" else "present"
        effect = (
            "fills a new volume"
            if one["Present"] == "none"
            else f"replaces the {state} data on {one['Host']}"
        )
        text = f"{one['Name']}: the restore {effect} with {_describe_source(source, one)}"
        print(plain(text), file=sys.stderr)


def print_warnings(remarks: Iterable[Json], healthy_advice: str = "") -> None:
    advised = (one | {"Advice": healthy_advice} if one["Code"] == "healthy" else one for one in remarks)
    for text in dict.fromkeys(map(format_remark, advised)):
        print(f"warning: {text}", file=sys.stderr)


def ask(arguments: argparse.Namespace, volumes: Sequence[Json], *, is_split: bool = False) -> bool:
    """Ask on a terminal before data is replaced. Returns whether it asked; raises Failed without consent."""
    replaced = [one["Name"] for one in volumes if one["Present"] != "none"]
    if arguments.dry_run or arguments.yes or not replaced or not (sys.stdin and sys.stdin.isatty()):
        return False
    action = "split the group, and replace only" if is_split else "replace"
    if not confirm(f"{action} the data of {', '.join(replaced)}? [y/N] "):
        raise Failed("nothing was restored")
    return True


def add_before(options: argparse._ActionsContainer) -> None:
    options.add_argument(
        "--before",
        dest="backup",
        metavar="TIME",
        type="before:{}".format,
        help="restore the last backup before this time, such as 2027-01-04T15:30; in UTC without an offset",
    )


def add_consent(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "-y", "--yes", action="store_true", help="on a terminal, do not ask for confirmation"
    )
