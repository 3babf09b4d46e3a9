# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: wait for the outcome of a module's own change, which the manager decides."""

from __future__ import annotations

import time
from collections.abc import Callable, Container, Iterable
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils._client import Client

Json = dict[str, Any]
POLL_S = 0.5
LOG_INTERVAL_S = 5.0


class Verdict(NamedTuple):
    """``state`` is done, waiting or failed; ``text`` gives the reason in one sentence."""

    state: str
    text: str


def wait(fetch: Callable[[Json], Json], timeout_s: float, log: str = "") -> tuple[Json, str]:
    """Return a stack or service once its ``Outcome`` is final or at the timeout, and the log of the cause.

    ``fetch`` gets it, with further query parameters.
    The log is also read meanwhile, because a rollback may remove its task; ``log`` is from an earlier wait.
    """
    deadline, logged_at = time.monotonic() + timeout_s, None
    while True:
        now = time.monotonic()
        wants_log = now >= deadline or logged_at is None or now - logged_at >= LOG_INTERVAL_S
        found = fetch({"log": "1"} if wants_log else {})
        outcome = found["Outcome"]
        if outcome["Log"]:
            logged_at = now
            log = _format_log(outcome) if outcome["Log"]["Lines"] or not log else log
        elif outcome["State"] == "superseded" or _has_no_cause(outcome):
            log = ""
        if now >= deadline or outcome["State"] != "pending":
            return found, log
        time.sleep(POLL_S)


def pause() -> None:
    time.sleep(POLL_S)


def _has_no_cause(outcome: Json) -> bool:
    return outcome["State"] == "pending" and not outcome["TaskID"] and outcome["Reason"] != "rolling_back"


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


def wait_until_stopped(client: Client, service_ids: Container[str], timeout_s: float) -> int:
    """Wait for the tasks of removed services. Return how many still run at the timeout."""
    deadline = time.monotonic() + timeout_s
    while True:
        # A node that is down cannot report that its tasks have stopped.
        down = {node["ID"] for node in client.get("/nodes") if node["Status"]["State"] == "down"}
        left = sum(
            task.get("ServiceID") in service_ids
            and task["Status"]["State"] in ("running", "starting", "preparing")
            and task.get("NodeID") not in down
            for task in client.get("/tasks")
        )
        if not left or time.monotonic() > deadline:
            return left
        time.sleep(POLL_S)


def fetch_progress(client: Client, service_id: str, **query: object) -> Json:
    found: Json = client.get("/swarm-agent/progress", {"services": service_id, **query})[0]
    return found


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
