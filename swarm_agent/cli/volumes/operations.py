"""Starts an operation on a volume and shows its progress, for the commands of ``swarmctl volume``."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable
from typing import Any, TypeVar

from swarm_agent.cli.client import PATIENCE_S, CommandClient, Failed
from swarm_agent.cli.progress import step_of
from swarm_agent.cli.terminal import LiveRows, ProgressRow, is_terminal, plain
from swarm_agent.cli.watching import reconnect
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.shared.client.volumes import FinishedOperation, OperationFailed, VolumeOperations

_T = TypeVar("_T")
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


class _FollowingClient(CommandClient):
    def poll(self, read: Callable[[], _T], timeout_s: float) -> _T:  # noqa: ARG002 - these commands have none
        """The operation continues while the agent restarts or the leader changes."""
        deadline = None
        while True:
            try:
                return reconnect(read)
            except Failed as err:
                deadline = deadline or time.monotonic() + RECONNECT_S
                if time.monotonic() > deadline:
                    raise Failed(f"{err}\nThe operation may continue: see swarmctl volume ls") from err
            time.sleep(1)


class ShownOperations(VolumeOperations):
    """Prints the progress and the end of each operation."""

    def __init__(self, path: str, *, is_dry_run: bool, patience_s: float = PATIENCE_S) -> None:
        super().__init__(_FollowingClient(path, patience_s), is_dry_run=is_dry_run)
        self._live = LiveRows() if is_terminal() else None
        self._shown = ""

    def warn(self, text: str) -> None:
        self.announce(f"warning: {text}")

    def announce(self, text: str) -> None:
        sys.stdout.flush()
        print(plain(text), file=sys.stderr)

    def describe_absence(self, progress: Json, verb: str) -> str:  # noqa: ARG002
        return f"the service does not run yet ({step_of(progress)}); see swarmctl why {progress['Name']}"

    def show_progress(self, running: dict[str, Json]) -> None:
        rows = [_format_progress(*item) for item in running.items()]
        if self._live is not None:
            self._live.draw(rows)
        elif rows and rows[0].text != self._shown:
            print(*(row.text for row in rows), sep="\n", flush=True)
        self._shown = rows[0].text if rows else ""

    def finish(self, name: str, verb: str, started: Json) -> FinishedOperation:
        subject = _describe(verb, started)
        try:
            finished = super().finish(name, verb, started)
        except KeyboardInterrupt:
            print(f"\n{subject} continues; to stop it: swarmctl volume cancel {name}", file=sys.stderr)
            raise
        except OperationFailed as error:
            error.args = (f"{subject} {'failed:' if error.result else 'has ended, but'} {error}",)
            raise
        if omitted := sorted(
            {place for one in finished.results.values() for place in one.get("Omitted", ())}
        ):
            print(
                f"{subject} has ended, but left out the data in {', '.join(omitted)}: see swarmctl volume ls"
            )
        else:
            print(f"{subject} complete")
        return finished


def run_operation(
    path: str, arguments: argparse.Namespace, verb: str, body: dict[str, Any]
) -> FinishedOperation | None:
    """Start an operation and show its progress. Returns None unless it ran to its end; raises ApiError."""
    name, operations = arguments.volume, ShownOperations(path, is_dry_run=arguments.dry_run)
    may_wait = verb == "backup" and not arguments.detach
    started = operations.start_backup(name, body) if may_wait else operations.start(name, verb, body)
    if not started["Changed"]:
        print(f"{name}: already on {started['Node']}" if verb == "move" else f"{name}: nothing to {verb}")
        return None
    if arguments.dry_run or arguments.detach:
        print(f"{_describe(verb, started)} {'would start' if arguments.dry_run else 'started'}")
        return None
    finished = operations.finish(name, verb, started)
    if finished.has_stopped_tasks(verb):
        operations.wait_for_services(finished.list_members(), verb)
    return finished


def check_all(path: str, names: list[str], verb: str, body: Json) -> None:
    """Check the operation on each of several volumes, so that a refusal comes before the first deletion."""
    for name in names if names[1:] else ():
        ShownOperations(path, is_dry_run=True).start(name, verb, body)


def _describe(verb: str, started: Json) -> str:
    where = f" to {started['Node']}" if verb in ("move", "failover", "restore") else ""
    return f"{', '.join(started['Volumes'])}: {verb}{where}"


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
