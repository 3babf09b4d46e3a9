"""``swarmctl audit``."""

from __future__ import annotations

import argparse
import datetime
import json
from typing import Any

from swarm_agent.cli.client import add_command, call


def audit(path: str, arguments: argparse.Namespace) -> None:
    """Show who changed what in the swarm, oldest first."""
    entries = call(path, "GET", "/swarm-agent/audit")[-arguments.last :]
    if arguments.json:
        print(json.dumps(entries, indent=2))
        return
    for entry in entries:
        at = datetime.datetime.fromtimestamp(entry["At"] / 1e9, datetime.UTC).strftime("%Y-%m-%d %H:%M:%S")
        if "MissingFrom" in entry:
            print(f"{at}  (this manager has no record of earlier changes, but another manager may have one)")
            continue
        if "Skipped" in entry:
            print(
                f"{at}  skipped log entry {entry['Index']} ({entry['Skipped']}), because skip_entries lists "
                "it"
            )
        if "Did" in entry:
            print(f"{at}  {entry['Did']}  by {entry['By']}")
        for change in entry.get("Changes", ()):
            print(f"{at}  {_told(change)}  by {entry['By']}")


def _told(change: dict[str, Any]) -> str:
    what = f"{change['Kind']} {change.get('Name') or change['Id']}"
    if "Before" not in change:
        return f"created {what}"
    if "After" not in change:
        return f"removed {what}"
    return f"{change.get('Action', 'changed')} {what}: {', '.join(change.get('Fields', ())) or 'nothing'}"


def _count(text: str) -> int:
    count = int(text)
    if count < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return count


def register(commands: Any) -> None:
    command = add_command(commands, "audit", "show the audit log", audit)
    command.add_argument(
        "-n",
        "--last",
        type=_count,
        default=50,
        metavar="COUNT",
        help="number of entries to show (default 50)",
    )
    command.add_argument("--json", action="store_true", help="print JSON, with the versions before and after")
