"""Starts an operation on a volume and shows its progress, for the commands of ``swarmctl volume``."""

from __future__ import annotations

import argparse
import shlex
import sys
import time
from typing import Any, NamedTuple
from urllib.parse import quote

from swarm_agent.cli.client import Failed, call
from swarm_agent.cli.terminal import LiveRows, ProgressRow, is_terminal
from swarm_agent.cli.volumes import restarts
from swarm_agent.cli.watching import reconnect
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.units import format_bytes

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


class FinishedOperation(NamedTuple):
    """The managed volumes when an operation had ended, and its result for each one that took part.

    A command reports from this, because a later request may fail, or show the result of another operation.
    """

    volumes: dict[str, Json]
    results: dict[str, Json]


class OperationFailed(Failed):
    """An operation has ended with an error. ``result``: that of the volume."""

    def __init__(self, message: str, result: Json) -> None:
        super().__init__(message)
        self.result = result


def _start_backup(path: str, name: str, target: str, body: Json) -> Any:
    """Start a backup, after the end of an automatic one that is running."""
    try:
        return call(path, "POST", f"{target}/backup", body)
    except Failed as err:
        if err.cause != Cause.BACKUP_RUNNING:
            raise
        if running := call(path, "GET", target)["Operation"]:
            if not running["Automatic"]:
                raise
            print(f"{name}: waiting for an automatic backup to end", file=sys.stderr)
            _follow(path, running["ID"])
        return call(path, "POST", f"{target}/backup", body)


def run_operation(
    path: str, arguments: argparse.Namespace, verb: str, body: dict[str, Any]
) -> FinishedOperation | None:
    """Start an operation and show its progress. Returns None unless it ran to its end; raises Failed."""
    name = arguments.volume
    target, body = f"{_TARGET}/{quote(name, safe='')}", {**body, "DryRun": arguments.dry_run}
    # A restore must not wait: the latest backup would then have the data that it is meant to replace.
    may_wait = verb == "backup" and not (arguments.dry_run or arguments.detach)
    started = (
        _start_backup(path, name, target, body) if may_wait else call(path, "POST", f"{target}/{verb}", body)
    )
    if not started["Changed"]:
        print(f"{name}: already on {started['Node']}" if verb == "move" else f"{name}: nothing to {verb}")
        return None
    if arguments.dry_run or arguments.detach:
        print(f"{_describe(verb, started)} {'would start' if arguments.dry_run else 'started'}")
        return None
    finished = finish_operation(path, name, verb, started)
    has_stopped = verb in ("restore", "failover") or (verb == "backup" and _is_stop_backup(finished))
    if has_stopped and name in finished.volumes:
        sys.stdout.flush()
        restarts.wait_for_services(path, finished.volumes[name])
    return finished


def _is_stop_backup(finished: FinishedOperation) -> bool:
    policies = (finished.volumes[name].get("Backup") or {} for name in finished.results)
    return any(policy.get("Consistency", "stop") == "stop" for policy in policies)


def _describe(verb: str, started: Json) -> str:
    where = f" to {started['Node']}" if verb in ("move", "failover", "restore") else ""
    return f"{', '.join(started['Volumes'])}: {verb}{where}"


def finish_operation(path: str, name: str, verb: str, started: Json) -> FinishedOperation:
    """Show the progress of an operation that has started, and then its end. Raises Failed."""
    subject = _describe(verb, started)
    try:
        finished = _follow(path, started["ID"])
    except KeyboardInterrupt:
        print(f"\n{subject} continues; to stop it: swarmctl volume cancel {name}", file=sys.stderr)
        raise
    if verb == "restore":  # that of a stack also has other sets of volumes
        own = {member: one for member, one in finished.results.items() if member in started["Volumes"]}
        finished = finished._replace(results=own)
    if started["ID"] and (name in finished.volumes or verb != "remove"):
        for member in (name, *finished.results):
            _check_result(finished, member, subject)
    if omitted := sorted({place for one in finished.results.values() for place in one.get("Omitted", ())}):
        print(f"{subject} has ended, but left out the data in {', '.join(omitted)}: see swarmctl volume ls")
    else:
        print(f"{subject} complete")
    return finished


def _check_result(finished: FinishedOperation, name: str, subject: str) -> None:
    result = finished.results.get(name)
    if result is None:
        raise Failed(
            f"{subject} has ended with an unknown result: see swarmctl volume inspect {shlex.quote(name)}"
        )
    if result["Error"]:
        backup = finished.volumes[name]["LastBackup"]
        is_stored = result["Kind"] == "backup" and backup and backup["At"] == result["StartedAt"]
        stored = f"\nThe data of {name} was stored before that, as {backup['ID']}." if is_stored else ""
        raise OperationFailed(f"{subject} failed: {result['Error']}{stored}", result)


def _follow(path: str, id_: str) -> FinishedOperation:
    live = LiveRows() if is_terminal() else None
    shown = ""
    while True:
        volumes = {volume["Name"]: volume for volume in _poll(path) if volume["OwnerID"]}
        running = {
            n: o
            for n, v in volumes.items()
            for o in (v["Operation"], v.get("Verification"))
            if o and o["ID"] == id_
        }
        rows = [_format_progress(*item) for item in running.items()]
        if live is not None:
            live.draw(rows)
        elif rows and rows[0].text != shown:
            shown = rows[0].text
            print(*(row.text for row in rows), sep="\n", flush=True)
        if not running:
            results = {n: r for n, volume in volumes.items() for r in volume["Results"] if r["ID"] == id_}
            return FinishedOperation(volumes, results)
        time.sleep(POLL_S)


def _poll(path: str) -> Any:
    """The operation continues while the agent restarts or the leader changes."""
    deadline = None
    while True:
        try:
            return reconnect(lambda: call(path, "GET", _TARGET))
        except Failed as err:
            deadline = deadline or time.monotonic() + RECONNECT_S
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
    add_operation_options(verb)


def add_operation_options(verb: argparse.ArgumentParser) -> None:
    verb.add_argument("-d", "--detach", action="store_true", help="do not wait for the result")
    verb.add_argument("--dry-run", action="store_true", help="check the request, and change nothing")
