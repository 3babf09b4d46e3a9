"""Gets the leader's plan of a restore, shows it on standard error, and asks for consent."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterable, Sequence
from datetime import datetime
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlencode

from swarm_agent.cli.client import Failed
from swarm_agent.cli.stacks import older_agents
from swarm_agent.cli.terminal import confirm, plain
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.durations import duration_text
from swarm_agent.core.objects.json_types import Json

_DAY_S = 24 * 3600


class RestorePlanner:
    """Sends the requests for plans, or has ``older_agents`` stand in for a leader that makes none."""

    def __init__(self, request: older_agents.Request) -> None:
        self._request = request
        self.is_older = False  # known after the first request

    def _ask(self, *request: Any) -> Json | None:
        """Return None if the agent or its feature level is too old. /info would need a working engine."""
        try:
            return None if self.is_older else dict(self._request(*request))
        except Failed as error:
            if error.cause_code != Cause.UNKNOWN_ROUTE and error.status != HTTPStatus.NOT_IMPLEMENTED:
                raise
            self.is_older = True
            return None

    def select(self, stack: str, stores: list[Json], scope: str) -> Json:
        target = f"/swarm-agent/restore-selection?{urlencode({'stack': stack, 'scope': scope})}"
        return self._ask("GET", target) or older_agents.select_volumes(self._request, stores, scope)

    def plan(self, name: str, body: Json, *, only_lost: bool = False) -> Json:
        """Return the plan for a volume and those that are restored with it. Raises Failed."""
        target = f"/swarm-agent/volumes/{quote(name, safe='')}/restore-plan"
        if (plan := self._ask("POST", target, {**body, "OnlyLost": only_lost})) is None:
            return older_agents.plan_restore(self._request, name, body, only_lost=only_lost)
        if plan["Refusal"]:
            raise Failed(format_remark(plan["Refusal"]))
        return plan

    def require_lost(self, names: Iterable[str]) -> Json:
        """Return the part of a request that refuses data that has returned since the plan. Raises Failed."""
        if self.is_older:
            older_agents.check_still_lost(self._request, names)
            return {}
        return {"OnlyLost": True}

    def can_restore_jointly(self) -> bool:
        return not self.is_older or older_agents.can_restore_jointly(self._request)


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


def add_consent(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "-y", "--yes", action="store_true", help="on a terminal, do not ask for confirmation"
    )
