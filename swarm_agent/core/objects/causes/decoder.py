"""Reads sentences that have no code beside them. No other module may compare or split our own sentences.

``core.migrations.causes`` reads those of old rows. Each ``decode`` function returns an empty result for a
sentence without a known cause.
"""

from __future__ import annotations

import re

from swarm_agent.core.objects.causes.codes import Cause

_PATH_ERRORS = ("bind source path does not exist", "its disk is not mounted")  # of the engine and the agent

_READY_CHECK = re.compile(r"GET \S+ gets (?:status (\d+)|no )")
_BLAMED_ROUTE = re.compile(r"requests to (\S+) failed, (?:which|and) the previous release")


def decode_task_error(error: str) -> str:
    return Cause.PATH_MISSING if any(text in error for text in _PATH_ERRORS) else ""


def decode_listing_error(error: str) -> str:
    """Return the cause in a node's report that it cannot list a volume's backups."""
    return Cause.NO_REPOSITORY if re.search(r"repository \S+ does not exist$", error) else ""


def reports_missing_image(task_error: str) -> bool:
    return "No such image: " in task_error  # the text of Docker


def split_task_message(message: str) -> tuple[str, str]:
    """Return the step that a task's message names, and the details that its node has appended."""
    step, _, detail = message.partition("; ")
    return step, detail


def strip_exit_code(error: str, exit_code: int) -> str:
    """Return what a task's error adds to its exit code."""
    return error.removeprefix(f"task: non-zero exit ({exit_code})").removeprefix(": ")


def summarize_manager_failure(message: str) -> str:
    """Return the first words of a manager's failure, such as ``damaged log``."""
    return message.partition(":")[0]


def decode_change(change: str) -> tuple[str, str, str]:
    """Return the kind, the name and the past participle in an entry of ``Deployment.changes``."""
    kind, _, rest = change.partition(" ")
    name, _, done = rest.partition(" ")
    return kind, name, done


def decode_ready_status(message: str) -> int | None:
    """Return the status with which a waiting task fails its ready path: 0 for no response, else None."""
    found = _READY_CHECK.search(message)
    return int(found[1] or 0) if found else None


def decode_release_failure(text: str) -> tuple[str, str]:
    """Return the cause and the route's URL in the failure or warning of a deployment."""
    if found := _BLAMED_ROUTE.search(text):
        return Cause.ROUTE_ERRORS, found[1]
    return "" if decode_ready_status(text) is None else Cause.READY_PATH, ""


def reword_undone_failure(failure: str) -> str:
    """Return a deployment's failure as it reads after the rollback, when no update is paused any longer."""
    return re.sub(r"^(\w+ \S+: update) paused ", r"\1 failed ", failure)


def decode_rollback_warnings(message: str) -> str:
    """Return the warnings that follow the subject in the message of a stack's automatic rollback."""
    return message.partition("; ")[2]


def decode_failed_service(failure: str) -> str:
    """Return the service or job that a deployment's failure is about. Its cause may name others."""
    return failure.partition(": ")[0].partition(" ")[2]
