# SPDX-License-Identifier: Apache-2.0
"""Start operations on volumes, such as moves, backups and restores, and wait for their results."""

from __future__ import annotations

import math
import shlex
from collections.abc import Callable, Container, Iterable
from typing import NamedTuple

from .polling import tick
from .requests import AgentClient, ApiError, Json, build_path

PATH = "/swarm-agent/volumes"
FOLLOW_S = 0.2
START_TIMEOUT_S = 120.0
SCHEDULE_TIMEOUT_S = 10.0  # for a task that is not even starting
_STARTING = ("starting", "not_listening", "updating", "rolling_back")


class FinishedOperation(NamedTuple):
    """The managed volumes when an operation had ended, and its result for each one that took part.

    Clients report from this, because a later request may fail, or show the result of another operation.
    """

    volumes: dict[str, Json]
    results: dict[str, Json]

    def list_members(self) -> list[Json]:
        return [self.volumes[name] for name in self.results]

    def has_stopped_tasks(self, verb: str) -> bool:
        methods = ((one.get("Backup") or {}).get("Consistency", "stop") for one in self.list_members())
        return verb in ("restore", "failover") or (verb == "backup" and "stop" in methods)


class OperationFailed(ApiError):
    """An operation has ended without success. ``result``: that of the volume; empty if it is unknown."""

    def __init__(self, message: str, result: Json) -> None:
        super().__init__(message)
        self.result = result


class OperationOverdue(ApiError):
    """The operation continues, but the client's timeout is over."""

    def __init__(self, name: str, operation: Json) -> None:
        super().__init__(
            f"timed out: the {operation['Kind']} continues at step {operation['Step']}. Run the task "
            f"again to wait for it, or run swarmctl volume cancel {shlex.quote(name)}"
        )


class VolumeOperations:
    """Each client derives from this, and shows what happens in its own way."""

    def __init__(self, client: AgentClient, *, is_dry_run: bool, timeout_s: float = math.inf) -> None:
        self.client = client
        self.is_dry_run = is_dry_run
        self.timeout_s = timeout_s

    def warn(self, text: str) -> None:
        raise NotImplementedError

    def describe_absence(self, progress: Json, verb: str) -> str:
        """Return the warning about a service that does not run after an operation."""
        raise NotImplementedError

    def announce(self, text: str) -> None:
        """Show that a wait begins."""

    def show_progress(self, running: dict[str, Json]) -> None:
        """Show the followed operation of each volume."""

    def find(self, name: str) -> Json:
        """Return the volume, or an empty dict."""
        return self.client.find(build_path("volumes", name))

    def wait_until(self, name: str, condition: Callable[[Json], bool]) -> Json:
        """Return the volume once an earlier operation no longer keeps it from meeting the condition."""
        for _elapsed in tick(self.timeout_s):
            if condition(volume := self.find(name)):
                return volume
        raise OperationOverdue(name, volume["Operation"] or volume["Verification"])

    def start(self, name: str, verb: str, body: Json, kind: str = "volumes") -> Json:
        """Request an operation on a volume or, with the ``kind`` "stacks", on all volumes of a stack."""
        body = {key: value for key, value in body.items() if value is not None} | {"DryRun": self.is_dry_run}
        return dict(self.client.call("POST", build_path(kind, name, verb), body=body))

    def start_backup(self, name: str, body: Json) -> Json:
        """Start a backup, after the end of an automatic one that is running.

        A restore must not wait like this: the latest backup would then have the data that it is to replace.
        """
        try:
            return self.start(name, "backup", body)
        except ApiError as error:
            if error.cause != "backup_running" or self.is_dry_run:
                raise
            if running := self.find(name).get("Operation"):
                if not running["Automatic"]:
                    raise
                self.announce(f"{name}: waiting for an automatic backup to end")
                self.follow(running["ID"])
        return self.start(name, "backup", body)

    def follow(self, id_: str) -> FinishedOperation:
        """Wait until no volume has the operation any more."""
        for _elapsed in tick(self.timeout_s, FOLLOW_S):
            listed = self.client.poll(lambda: self.client.get(PATH), self.timeout_s)
            volumes = {volume["Name"]: volume for volume in listed if volume["OwnerID"]}
            running = {
                name: operation
                for name, volume in volumes.items()
                for operation in (volume["Operation"], volume.get("Verification"))
                if operation and operation["ID"] == id_
            }
            self.show_progress(running)
            if not running:
                results = {n: r for n, volume in volumes.items() for r in volume["Results"] if r["ID"] == id_}
                return FinishedOperation(volumes, results)
        raise OperationOverdue(*next(iter(running.items())))

    def finish(self, name: str, verb: str, started: Json) -> FinishedOperation:
        """Wait for an operation that has started. It has failed if it has failed for any of its volumes."""
        finished = self.follow(started["ID"])
        if verb == "restore":  # that of a stack also has other sets of volumes
            own = {member: one for member, one in finished.results.items() if member in started["Volumes"]}
            finished = finished._replace(results=own)
        if started["ID"] and (name in finished.volumes or verb != "remove"):
            for member in (name, *finished.results):
                _check_result(finished, member)
        return finished

    def wait_for_services(self, volumes: Iterable[Json], verb: str) -> set[str]:
        """Wait until the services of the volumes run again, and return their names.

        One that stays down causes only a warning. The operation has taken effect and must not be repeated,
        and the service may need another volume that is restored next.
        """
        names = {claim["Service"] for one in volumes for claim in one["Claims"] if not claim.get("Former")}
        for name in sorted(names):
            try:
                self._wait_for_service(name, verb)
            except ApiError as error:
                self.warn(f"cannot check whether {name} runs: {error}")
        return names

    def _wait_for_service(self, name: str, verb: str) -> None:
        for count, elapsed in enumerate(tick(START_TIMEOUT_S)):
            (progress,) = self.client.get("/swarm-agent/progress", {"services": name})
            if is_running(progress):
                return
            if elapsed >= SCHEDULE_TIMEOUT_S and progress.get("Reason") not in _STARTING:
                break
            if not count:
                self.announce(f"waiting for {name} to run")
        self.warn(self.describe_absence(progress, verb))


def _check_result(finished: FinishedOperation, name: str) -> None:
    result = finished.results.get(name)
    if result is None:
        text = f"the result is no longer known: see swarmctl volume inspect {shlex.quote(name)}"
        raise OperationFailed(text, {})
    if result["Error"]:
        backup = finished.volumes[name]["LastBackup"]
        is_stored = result["Kind"] == "backup" and backup and backup["At"] == result["StartedAt"]
        stored = f"\nThe data of {name} was stored before that, as {backup['ID']}." if is_stored else ""
        raise OperationFailed(result["Error"] + stored, result)


def is_running(progress: Json) -> bool:
    """The backup before an upgrade may meet an old agent, whose progress has fewer fields."""
    running = progress["Running"] + progress.get("Outdated", 0)
    return bool(progress.get("Job") or progress["State"] == "converged" or running >= progress["Wanted"])


def apply_each(
    names: Iterable[str], action: Callable[[str], object], done: Container[str] = ()
) -> dict[str, ApiError]:
    """Act on each volume even if another fails, and return the errors.

    ``done``: the volumes that need no action any more, because an earlier one has included them.
    """
    errors = {}
    for name in (name for name in names if name not in done):
        try:
            action(name)
        except ApiError as error:
            errors[name] = error
    return errors
