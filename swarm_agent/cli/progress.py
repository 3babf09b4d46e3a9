"""Waiting for services and nodes: what is shown of them meanwhile, and when they are done."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import Final
from urllib.parse import quote, urlencode

from swarm_agent.cli.client import EXIT_FAILED, Failed, call
from swarm_agent.cli.terminal import ProgressRow, escape_controls, is_terminal
from swarm_agent.cli.watching import (
    EXIT_INTERRUPTED,
    EXIT_ROLLED_BACK,
    MOST_ROWS,
    DefaultTimeout,
    Sight,
    watch,
)
from swarm_agent.core.objects.json_types import Json
from swarm_agent.shared.client import changes

SETTLED_S = 5.0  # so long all services must stay as declared before a rebalance has ended
MOVING: Final = frozenset(("starting", "updating", "rolling back", "rebalancing"))
_EXIT_CODES: Final = {"pending": 0, "succeeded": 0, "rolled back": EXIT_ROLLED_BACK}
_COLOURS: Final = {"converged": "green", "paused": "red", "failed": "red", "rolled back": "red"}


# --- services --------------------------------------------------------------------------------------------------------------
def progress(path: str, names: Sequence[str]) -> list[Json]:
    """That of services, as ``ProgressView`` describes it. Raises Failed."""
    found: list[Json] = call(path, "GET", f"/swarm-agent/progress?{urlencode({'services': ','.join(names)})}")
    return found


def wait_for_change(
    look: Callable[[Json], Json], *, done: str, timeout: float, known: Sequence[str] = ()
) -> None:
    """Show the progress of one change until the swarm has judged it.

    ``look``: gets ``Services`` and ``Outcome``, with further query parameters. ``done``: printed if the change
    has succeeded and the other services work too. ``known``: warnings that were printed before.

    Raises:
        Failed: it did not succeed, or took longer than ``timeout`` seconds.
    """
    watcher = _ChangeWatcher(look, done, timeout)
    try:
        watch_and_warn(watcher.see, timeout, watcher.warnings, known)
    except Failed as err:
        if watcher.follower.log and err.code != EXIT_INTERRUPTED:
            print(watcher.follower.log, file=sys.stderr)
        raise


class _ChangeWatcher:
    """Formats the outcome of a change."""

    def __init__(self, look: Callable[[Json], Json], done: str, timeout: float) -> None:
        self._done, self._timeout = done, timeout
        self.follower = changes.ChangeFollower(look, _format_cause)
        self.warnings: list[str] = []
        self._elapsed = self._extension_s = 0.0
        self._is_upgrading = False

    def see(self, elapsed: float) -> Sight:
        if self._is_upgrading and isinstance(self._timeout, DefaultTimeout):
            self._extension_s += elapsed - self._elapsed
        self._elapsed = elapsed
        response = self.follower.look(elapsed, is_last=elapsed > self._timeout + round(self._extension_s))
        result, (own, others) = response["Outcome"], changes.split_services(response)
        state, self._is_upgrading = result["State"], bool(result.get("Upgrading"))
        own = list(map(_accept_rollback, own)) if changes.goes_well(result) else own
        outages = [one["Outage"] for one in own if one["Outage"]]
        self.warnings[:] = [text for text in list_warnings(own) if text not in outages]
        self.warnings += [f"not part of this change: {step_of(s)}" for s in others]
        if state == "succeeded":
            self.warnings += (
                f"{s['Name']} has no task: see swarmctl why {s['Name']}"
                for s in own
                if s["Reason"] == "no_task" and not s["Warnings"]
            )
        ended = self._done if state == "succeeded" and self._done and not others else result["Message"]
        if state == "failed":
            ended += _advise(next((one for one in own if one["Name"] == result["Service"]), None))
        waiting = [one for one in own if one["State"] != "converged" or one["Name"] == result["Service"]]
        hint = describe_delay(waiting) if waiting else "its tasks have not yet run for their monitor period"
        reasons = (task["Why"] for one in waiting for task in one["Tasks"] if not task["Node"])
        if is_terminal() and (reason := next(filter(None, reasons), "")):  # its row is cut off
            hint = f"{escape_controls(reason)}; {hint}"
        hint += "" if self._done else "; the swarm still rolls the deployment back if it fails"
        steps = {service["Name"]: step_of(service) for service in own}
        code = _EXIT_CODES.get(state, EXIT_FAILED)
        return Sight(rows_of(own, elapsed), steps, hint, ended, code, outages, round(self._extension_s))


def _format_cause(outcome: Json) -> str:
    return "\n".join(map(escape_controls, format_log(outcome["Service"], outcome["Log"])))


def _accept_rollback(service: Json) -> Json:
    """Show a rollback that was requested, or that ended earlier, as no failure."""
    return {**service, "State": "converged", "Message": ""} if service["State"] == "rolled back" else service


def _advise(service: Json | None) -> str:
    if service is None:
        return ""
    again = f", and run it again with swarmctl run {service['Name']}" if service["Job"] else ""
    return f"{count_old(service)}; see swarmctl why {service['Name']}{again}"


def format_log(service: str, log: Json) -> list[str]:
    task = f"{service}.{log['Slot']}" if log["Slot"] else service
    subject = f"{task} on {log['Node']} (swarmctl logs {log['TaskID']})"
    if not log["Lines"]:
        return [
            f"cannot read the log of {subject}: {log['Error']}"
            if log["Error"]
            else f"no log lines from {subject}"
        ]
    lines = [f"last log lines of {subject}:", *(f"    | {line}" for line in log["Lines"])]
    if first := log.get("FirstLines"):
        lines[:0] = [f"first log lines of {task}:", *(f"    | {line}" for line in first)]
    return [*lines, f"    lines are missing: {log['Error']}"] if log["Error"] else lines


def wait_for_services(look: Callable[[], list[Json]], *, done: str, timeout: float) -> None:
    """Show the progress of services until all have stayed as declared for a while.

    ``look``: gives it; ``done``: printed at the end.

    Raises:
        Failed: it took longer than ``timeout`` seconds.
    """
    steady_since: float | None = None
    hint = f"all services have converged, but not yet for {SETTLED_S:g} s"
    warnings: list[str] = []

    def see(elapsed: float) -> Sight:
        nonlocal steady_since, hint
        services = look()
        warnings[:] = list_warnings(services)
        waiting = [service for service in services if service["State"] != "converged"]
        hint = describe_delay(waiting) if waiting else hint  # a crashing service converges now and then
        steady_since = None if waiting else elapsed if steady_since is None else steady_since
        is_settled = steady_since is not None and elapsed - steady_since >= SETTLED_S
        steps = {service["Name"]: step_of(service) for service in services}
        return Sight(rows_of(services, elapsed), steps, hint, done if is_settled else "")

    watch_and_warn(see, timeout, warnings)


def list_warnings(services: list[Json]) -> list[str]:
    return [warning for service in services for warning in service["Warnings"]]


def watch_and_warn(
    see: Callable[[float], Sight], timeout: float, warnings: list[str], known: Sequence[str] = ()
) -> None:
    """``warnings``: filled by ``see``. They are known only once tasks start, so they come last."""
    try:
        watch(see, timeout=timeout, goal="as declared")
    finally:
        for warning in dict.fromkeys(warnings):
            if not any(warning in one for one in known):
                print(f"warning: {warning}", file=sys.stderr)


def describe_delay(waiting: list[Json]) -> str:
    """Name the most likely cause: a service with an error first, one that waits for another service last."""

    def rank(service: Json) -> tuple[bool, bool]:
        has_error = service["State"] not in MOVING or any(task["Why"] for task in service["Tasks"])
        return bool(service["WaitsFor"]), not has_error

    first, *others = (service["Name"] for service in sorted(waiting, key=rank))
    also = f" (also waiting for {', '.join(others)})" if others else ""
    return f"see swarmctl why {first}{also}"


def summarize(service: Json) -> tuple[str, int, int]:
    """The state, and how many of how many tasks run; for a job, how many have completed."""
    state, job = service["State"], service["Job"]
    if not job:
        if state == "converged" and service["Wanted"] and not service["Running"]:  # all its tasks completed
            return "completed", service["Wanted"], service["Wanted"]
        if state == "converged" and service.get("Awaited") and service["Running"]:
            return "running", service["Wanted"] - service["Running"], service["Wanted"]
        return state, service["Running"], service["Wanted"]
    words = {"converged": "scheduled" if job["Scheduled"] else "completed"}
    words["starting"] = "running" if service["Running"] else "starting"
    return words.get(state) or state, job["Completed"], job["Total"]


def step_of(service: Json) -> str:
    state, done, total = summarize(service)
    message = service["Message"] or service["WaitsFor"]
    return f"{service['Name']}  {state}  {done}/{total}{count_old(service)}" + (
        f": {message}" if message else ""
    )


def count_old(service: Json) -> str:
    count = service["Outdated"]
    return f" ({count} old task{' still runs' if count == 1 else 's still run'})" if count else ""


def rows_of(services: list[Json], elapsed: float) -> list[ProgressRow]:
    """A row for each service, with those of its tasks that start, stop or fail below it. If there are too many, those that are as declared are only counted."""
    waiting = [service for service in services if service["State"] != "converged"]
    rows, shown = [], services
    if len(services) > MOST_ROWS // 2:
        rows = [ProgressRow(f"{len(services) - len(waiting)} of {len(services)} services are as declared")]
        shown = waiting
    width = max((len(service["Name"]) for service in shown), default=0)
    room = max(1, (MOST_ROWS - len(rows) - len(shown)) // max(1, len(waiting)))
    for service in shown:
        state = service["State"]
        word, done, total = summarize(service)
        text, bar = f"{service['Name']:{width}}  {word} {done}/{total}{count_old(service)}", (done, total)
        rows.append(ProgressRow(text, _COLOURS.get(state, ""), bar, _pace(service, elapsed)))
        if state != "converged":
            rows += list(_tasks(service))[:room]
    return rows


def _pace(service: Json, elapsed: float) -> str:
    if service["State"] in ("updating", "rolling back"):
        at_a_time = f"{service['Parallelism']} at a time" if service["Parallelism"] else "all at once"
        return f"{service['Order']}, {at_a_time}, {elapsed:.0f} s"
    return f"{elapsed:.0f} s" if service["State"] in MOVING else ""


def _tasks(service: Json) -> Iterator[ProgressRow]:
    if service["Message"] and service["State"] not in MOVING:
        yield ProgressRow(f"  {service['Message']}", "red")
    if service["WaitsFor"]:
        yield ProgressRow(f"  {service['WaitsFor']}")
    width = max((len(task["Node"]) for task in service["Tasks"]), default=0)
    for task in service["Tasks"]:
        ends = task["Wanted"] in ("shutdown", "remove") and task["State"] == "running"
        state = "stopping" if ends else task["State"]
        slot = f".{task['Slot']}" if task["Slot"] else ""  # tasks of a global service are known by their node
        yield ProgressRow(f"  {slot:4} {task['Node'] or '-':{width}}  {state}  {task['Why']}".rstrip())


# --- nodes -----------------------------------------------------------------------------------------------------------------
def left_on(path: str, node: str) -> Json:
    """The tasks that a node still runs, and what keeps them there. Raises Failed."""
    found: Json = call(path, "GET", f"/swarm-agent/nodes/{quote(node, safe='')}/drain")
    return found


def told(answer: Json) -> list[str]:
    """What :func:`left_on` gives, in lines for people."""
    count = len(answer["Left"])
    return [
        f"{answer['Node']} is {answer['Availability']}, {count} task{'' if count == 1 else 's'} left",
        *(f"  {task['Service']}.{task['Slot'] or answer['Node']}  {task['Says']}" for task in answer["Left"]),
        *_describe_moves(answer),
    ]


def _describe_moves(answer: Json) -> list[str]:
    return [f"  volume {name}  is moving" for name in answer["MovingVolumes"]]


def wait_until_empty(path: str, node: str, timeout: float) -> None:
    """Show what is left on a drained node until nothing is.

    Raises:
        Failed: the node is not being drained, or it took longer than ``timeout`` seconds.
    """
    most = len(left_on(path, node)["Left"])  # a wrong address or host fails at once

    def see(elapsed: float) -> Sight:
        nonlocal most
        answer = left_on(path, node)
        most = max(most, len(answer["Left"]))
        return emptying(answer, most, elapsed)

    watch(see, timeout=timeout, goal="empty")


def emptying(answer: Json, most: int, elapsed: float) -> Sight:
    """``most``: how many tasks there were."""
    name, left = answer["Node"], answer["Left"]
    head, *lines = told(answer)
    # tasks whose turn has not come have nothing to say
    moving = {task["TaskID"]: line for task, line in zip(left, lines, strict=False) if task["Says"] != "runs"}
    moving |= {line: line for line in _describe_moves(answer)}
    steps = {"": head, **moving}
    rows = [
        ProgressRow(head, bar=(most - len(left), most), note=f"{elapsed:.0f} s"),
        *map(ProgressRow, moving.values()),
        *(ProgressRow(line) for line in lines if line not in moving.values()),
    ]
    if answer["Availability"] != "drain":
        said = (
            f"{name} keeps its tasks, because its availability is {answer['Availability']}. To move them, "
            f"run docker node update --availability drain {shlex.quote(name)}"
        )
        return Sight(rows, steps, ended=said, code=EXIT_FAILED)
    if not left and answer["MovingVolumes"]:
        return Sight(rows, steps, "its volumes are still moving: see swarmctl volume ls")
    if not left:
        return Sight(rows, steps, ended=f"{name} is empty")
    return Sight(rows, steps, f"swarmctl why {left[0]['Service']} shows why its first task has not moved")
