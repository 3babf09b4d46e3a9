# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the modules' words for the progress and the outcome of a change."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.changes import ChangeFollower

Json = dict[str, Any]


class Verdict(NamedTuple):
    """``state`` is done, waiting or failed; ``text`` gives the reason in one sentence."""

    state: str
    text: str


def wait(
    fetch: Callable[[Json], Json], timeout_s: float, log: str = "", *, may_resume: bool = False
) -> tuple[Json, str]:
    """Return a stack or service once its ``Outcome`` is final or at the timeout, and the log of the cause."""
    follower = ChangeFollower(fetch, _format_log, log)
    return follower.wait(timeout_s, may_resume=may_resume), follower.log


def _format_log(outcome: Json) -> str:
    """Return the end of a message."""
    log = outcome["Log"]
    task = f"task {log['TaskID']} of {outcome['Service']} on {log['Node']}"
    lines = [f"Last log lines of {task}:", *(f"  {line}" for line in log["Lines"])] if log["Lines"] else []
    if log.get("FirstLines"):
        lines[:0] = [f"First log lines of {task}:", *(f"  {line}" for line in log["FirstLines"])]
    if log["Error"]:
        lines.append(f"The log of {task} could not be read completely: {log['Error']}")
    return "".join(f"\n{line}" for line in lines)


def to_verdict_state(progress: Json) -> str:
    """Return the outcome as a state of ``Verdict``."""
    return {"succeeded": "done", "pending": "waiting"}.get(progress["Outcome"]["State"], "failed")


def format_running(progress: Json, running: int) -> str:
    """Return how many tasks run. ``running`` leaves out those of older revisions, which may still serve."""
    count, old = f"{running} of {progress['Wanted']}", progress["Outdated"]
    if not old:
        return f"{count} tasks run"
    return f"{count} new tasks run, {old} old {'task still runs' if old == 1 else 'tasks still run'}"


def format_count(progress: Json) -> str:
    if job := progress["Job"]:
        return f"{job['Completed']} of {job['Total']} tasks are complete"
    wanted = progress["Wanted"]
    complete = f", {wanted} are complete" if progress["Reason"] == "completed" and wanted else ""
    return format_running(progress, min(progress["Running"], wanted)) + complete


def format_state(progress: Json) -> str:
    """Return how far a service is, and why its change has failed or is pending."""
    outcome, count = progress["Outcome"], format_count(progress)
    if outcome["State"] == "succeeded":
        return "it runs on its schedule" if (progress["Job"] or {}).get("Scheduled") else count
    if outcome["State"] == "superseded":
        return str(outcome["Message"])
    cause = outcome["Message"] or progress["Message"] or progress["WaitsFor"]
    if not cause and progress["State"] == "converged":
        cause = "they are still being monitored"
    return f"{count}; {cause}" if cause else count


def format_progress(services: Iterable[Json]) -> str:
    return "; ".join(
        f"{one['Name']} is {one['State']}, {format_running(one, one['Running'])}"
        + (f": {one['Message']}" if one["Message"] else "")
        + (f" ({one['Outage']})" if one.get("Outage") else "")
        for one in services
    )
