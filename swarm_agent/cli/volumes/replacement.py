"""Shows what a restore replaces, and asks for consent. All of it goes to standard error."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable, Iterable
from datetime import datetime
from typing import NamedTuple

from swarm_agent.cli.client import Failed
from swarm_agent.cli.terminal import confirm, plain
from swarm_agent.cli.volumes import lost_volumes
from swarm_agent.objects.durations import duration_text
from swarm_agent.objects.json_types import Json

_DAY_S = 24 * 3600


class PresentData(NamedTuple):
    """The swarm's volumes by name, and the ids of the nodes that are up."""

    volumes: dict[str, Json]
    up: set[str]

    def has_data(self, name: str) -> bool:
        """Return whether there is data to replace, even if it is out of reach."""
        volume = self.volumes.get(name)
        return volume is not None and bool(volume["Epoch"] or volume["Copies"] or volume["Claims"])

    def is_lost(self, name: str) -> bool:
        volume = self.volumes.get(name)
        if volume is None:
            return True
        return volume.get("Lookup") != "none" and lost_volumes.is_lost(volume, self.up)

    def is_healthy(self, name: str) -> bool:
        return self.has_data(name) and not self.is_lost(name)

    def describe_newer_copy(self, name: str) -> str:
        volume = self.volumes.get(name)
        return lost_volumes.describe_newer_copy(volume, self.up) if volume else ""

    def locate(self, name: str) -> str:
        volume = self.volumes[name]
        places = volume["Claims"] or volume["Copies"]
        return str(volume["Owner"]) or ", ".join(sorted({place["Node"] for place in places}))


def read_present_data(get: Callable[[str], list[Json]]) -> PresentData:
    volumes = {volume["Name"]: volume for volume in get("/swarm-agent/volumes")}
    return PresentData(volumes, lost_volumes.list_up(get("/nodes")))


def find_backup(listed: list[Json], wanted: str | None) -> Json:
    """Return the backup with this id, or else the one that a restore takes by default; empty if none."""
    if wanted and wanted != "latest":
        return next((one for one in listed if one["ID"].startswith(wanted[:8])), {})
    return next((one for one in listed if one.get("Latest")), {})


def describe_source(what: str, at: str | None) -> str:
    """Add the time and the age to the name of a backup or a copy."""
    if not at:
        return f"{what}, whose age is unknown"
    seconds = max(0, int(time.time() - datetime.fromisoformat(f"{at[:19]}+00:00").timestamp()))
    if seconds >= 2 * _DAY_S:
        age = f"{seconds // _DAY_S} days"
    else:
        age = duration_text((seconds // 60 * 60 or seconds) * 10**9)
    return f"{what} of {at[:19]}Z, which is {age} old"


def describe_backup(backup: Json) -> str:
    return describe_source(f"backup {backup['ID']}" if "ID" in backup else "a backup", backup.get("At"))


def print_replacement(present: PresentData, name: str, source: str) -> None:
    if present.has_data(name):
        state = "lost" if present.is_lost(name) else "present"
        text = f"replaces the {state} data on {present.locate(name)} with"
    else:
        text = "fills a new volume with"
    print(plain(f"{name}: the restore {text} {source}"), file=sys.stderr)


def warn_of_healthy(present: PresentData, names: Iterable[str], advice: str = "") -> None:
    for name in filter(present.is_healthy, names):
        text = f"{name} is healthy on {present.locate(name)}, and the restore undoes its later writes{advice}"
        print(f"warning: {plain(text)}", file=sys.stderr)


def warn_of_newer(present: PresentData, names: Iterable[str]) -> None:
    for name in names:
        if newer := present.describe_newer_copy(name):
            text = f"{name}: the restore takes the backup, although {newer}"
            print(f"warning: {plain(text)}", file=sys.stderr)


def ask(arguments: argparse.Namespace, present: PresentData, names: Iterable[str]) -> bool:
    """Ask on a terminal before data is replaced. Returns whether it asked; raises Failed without consent."""
    replaced = list(filter(present.has_data, names))
    if arguments.dry_run or arguments.yes or not replaced or not (sys.stdin and sys.stdin.isatty()):
        return False
    if not confirm(f"replace the data of {', '.join(replaced)}? [y/N] "):
        raise Failed("nothing was restored")
    return True


def add_consent(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "-y", "--yes", action="store_true", help="on a terminal, do not ask for confirmation"
    )
