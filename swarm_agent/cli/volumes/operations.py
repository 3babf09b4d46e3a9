"""Starts an operation on a volume and shows its progress, for the commands of ``swarmctl volume``."""

from __future__ import annotations

import argparse
import sys
import time
from typing import Any
from urllib.parse import quote

from swarm_agent.cli.client import Failed, call
from swarm_agent.cli.terminal import LiveRows, ProgressRow, is_terminal
from swarm_agent.objects.units import format_bytes

_TARGET = "/swarm-agent/volumes"
POLL_S = 0.2
RECONNECT_S = 30.0
_STEPS = {
    "lookup": "looking for earlier backups",
    "check": "checking",
    "image": "pulling the image",
    "copy": "copying",
    "stop": "stopping the task",
    "seal": "checking for other writers",
    "sync": "copying the rest and verifying",
    "activate": "activating",
    "start": "waiting for the task",
    "return": "returning to the source",
    "backup": "backing up",
    "repair": "repairing the repository",
    "verify": "reading the backup",
    "forget": "applying the retention policy",
    "rekey": "updating the repository's keys",
    "fetch": "downloading",
    "clone": "copying the kept copy",
    "snapshot": "taking snapshots",
    "prune": "deleting",
}


def run_operation(path: str, arguments: argparse.Namespace, verb: str, body: dict[str, Any]) -> bool:
    """Start an operation and show its progress. Returns whether it ran to its end; raises Failed."""
    name = arguments.volume
    started = call(
        path, "POST", f"{_TARGET}/{quote(name, safe='')}/{verb}", {**body, "DryRun": arguments.dry_run}
    )
    if not started["Changed"]:
        print(f"{name}: already on {started['Node']}" if verb == "move" else f"{name}: nothing to {verb}")
        return False
    where = f" to {started['Node']}" if verb in ("move", "failover", "restore") else ""
    subject = f"{', '.join(started['Volumes'])}: {verb}{where}"
    if arguments.dry_run or arguments.detach:
        print(f"{subject} {'would start' if arguments.dry_run else 'started'}")
        return False
    try:
        volume = _follow(path, name, started)
    except KeyboardInterrupt:
        print(f"\n{subject} continues; to stop it: swarmctl volume cancel {name}", file=sys.stderr)
        raise
    if started["ID"] and (volume is not None or verb != "remove"):
        result = next((r for r in (volume or {}).get("Results", ()) if r["ID"] == started["ID"]), None)
        if result is None:
            raise Failed(f"{subject} has ended with an unknown result: see swarmctl volume inspect {name}")
        if result["Error"]:
            raise Failed(f"{subject} failed: {result['Error']}")
    if omitted := _list_omitted(path, started) if verb in ("backup", "move") else ():
        print(f"{subject} has ended, but left out the data in {', '.join(omitted)}: see swarmctl volume ls")
    else:
        print(f"{subject} complete")
    return True


def _list_omitted(path: str, started: dict[str, Any]) -> list[str]:
    results = (r for volume in _poll(path) for r in volume.get("Results", ()) if r["ID"] == started["ID"])
    return sorted({place for result in results for place in result.get("Omitted", ())})


def _follow(path: str, name: str, started: dict[str, Any]) -> dict[str, Any] | None:
    """Returns the volume once the operation has ended; None if it is no longer managed."""
    live = LiveRows() if is_terminal() else None
    shown = ""
    while True:
        volumes = {volume["Name"]: volume for volume in _poll(path) if volume["OwnerID"]}
        running = {
            n: o
            for n, v in volumes.items()
            for o in (v["Operation"], v.get("Verification"))
            if o and o["ID"] == started["ID"]
        }
        rows = [_format_progress(*item) for item in running.items()]
        if live is not None:
            live.draw(rows)
        elif rows and rows[0].text != shown:
            shown = rows[0].text
            print(*(row.text for row in rows), sep="\n", flush=True)
        if not running:
            return volumes.get(name)
        time.sleep(POLL_S)


def _poll(path: str) -> Any:
    """The operation continues while the agent restarts or the leader changes."""
    deadline = time.monotonic() + RECONNECT_S
    while True:
        try:
            return call(path, "GET", _TARGET)
        except Failed as err:
            if time.monotonic() > deadline:
                raise Failed(f"{err}\nThe operation may continue: see swarmctl volume ls") from err
        time.sleep(1)


def _format_progress(name: str, operation: dict[str, Any]) -> ProgressRow:
    text = f"{name}: {_STEPS.get(operation['Step'], operation['Step'])}"
    done, total = operation["Transferred"], operation["Total"]
    if total:
        return ProgressRow(text, bar=(done, total), note=f"{format_bytes(done)} of {format_bytes(total)}")
    return ProgressRow(text, bar=(0, 1), note=format_bytes(done)) if done else ProgressRow(text)


def add_operation_arguments(verb: argparse.ArgumentParser) -> None:
    verb.add_argument("volume", metavar="VOLUME", help="name of the volume")
    verb.add_argument("-d", "--detach", action="store_true", help="do not wait for the result")
    verb.add_argument("--dry-run", action="store_true", help="check the request, and change nothing")
