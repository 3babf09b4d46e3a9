"""Reads both ends of a task's log within a deadline, for ``why``, waiting commands and the dashboard."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from datetime import datetime
from itertools import takewhile
from typing import NamedTuple

import msgspec
from msgspec import UNSET

from swarm_agent.core.api import views
from swarm_agent.core.api.answers import ApiAnswer, Maybe
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.control.orchestrator.first_failure import find_first_failure
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.manager.log_reading import LogLine, LogQuery
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View, slot_index_key

LOG_LINES = 10
FIRST_LINES = 20  # an error at the start often follows a banner, or ends a traceback
READ_LINES = 200  # they are searched for the start of a rollback, and are often the whole log
LOG_TIMEOUT_S = 2.0
MAX_LINE_LENGTH = 500  # characters that are shown of a line


class LogTail(NamedTuple):
    """``error``: why lines may be missing."""

    lines: list[LogLine]
    error: str = ""


class CrashLogView(ApiAnswer, frozen=True, kw_only=True):
    """The last lines of the task that crashed last. ``error``: why lines may be missing."""

    task_id: str = msgspec.field(name="TaskID")
    slot: int | None
    node: str
    first_lines: Maybe[list[str]] = UNSET  # of a longer log, without any of ``lines``
    lines: list[str]
    error: str


def build_engine_query(count: int | str) -> dict[str, str]:
    return {"stdout": "1", "stderr": "1", "timestamps": "1", "tail": str(count)}


async def read_tail(backend: Reader, task: Task, count: int, timeout_s: float) -> LogTail:
    """Return the last ``count`` lines, or those that arrived before a failure."""
    if lost_node(backend.store.nodes.get(task.node_id)):
        return LogTail([], "its node is unavailable")
    lines: list[LogLine] = []
    error = ""
    try:
        batches = backend.logs(LogQuery(task.service_id, task.id, engine=build_engine_query(count)))
        async with asyncio.timeout(timeout_s), aclosing(batches):
            async for batch in batches:
                lines = [*lines, *(line for line in batch if not line.gap)][-count:]
                error = next((describe_gap(line) for line in batch if line.gap), error)
    except TimeoutError:
        error = f"its node did not respond within {timeout_s:g} s"
    except SwarmError as err:
        error = str(err)
    return LogTail(lines, error)


async def describe_log(backend: Reader, task: Task) -> Json:
    """Return a ``CrashLogView``."""
    until = _find_rollback_time(backend.store.services.get(task.service_id), task)
    tail = await read_tail(backend, task, READ_LINES, LOG_TIMEOUT_S)
    lines = [line for line in tail.lines if _is_before(line, until)] or tail.lines
    first, last = lines[:-LOG_LINES][:FIRST_LINES], lines[-LOG_LINES:]
    if len(tail.lines) == READ_LINES:
        first = list(takewhile(lambda line: line != last[0], await _read_head(backend, task)))
    elif tail.error:  # the lines that have arrived may be from the middle
        first = []
    return {
        "TaskID": task.id,
        "Slot": task.slot or None,
        "Node": views.host_name(backend.store, task.node_id),
        **({"FirstLines": _decode(first)} if first else {}),
        "Lines": _decode(last),
        "Error": tail.error,
    }


async def _read_head(backend: Reader, task: Task) -> list[LogLine]:
    """Return the first lines that arrive in time. The engine has no such query, so the reading ends early."""
    lines: list[LogLine] = []
    with suppress(TimeoutError, SwarmError):
        batches = backend.logs(LogQuery(task.service_id, task.id, engine=build_engine_query("all")))
        async with asyncio.timeout(LOG_TIMEOUT_S), aclosing(batches):
            async for batch in batches:
                lines += (line for line in batch if not line.gap)
                if len(lines) >= FIRST_LINES:
                    break
    return lines[:FIRST_LINES]


def _decode(lines: list[LogLine]) -> list[str]:
    return [shorten_line(line.text.decode(errors="replace").rstrip("\r\n")) for line in lines]


def find_series_start(view: View, task: Task | None) -> Task | None:
    """Return the first failure of the series that ``task`` continues, if that is another task."""
    if task is None:
        return None
    first = find_first_failure(view.tasks.by("slot", slot_index_key(task.service_id, task.slot_key)))
    if first is None or (first.revision_id, first.iteration) != (task.revision_id, task.iteration):
        return None
    return first if (first.created_at, first.attempt) < (task.created_at, task.attempt) else None


def _find_rollback_time(service: Service | None, task: Task) -> int:
    """Return when a rollback began to stop the task, or 0. Its shutdown's output would hide the error."""
    if service is None or service.update_status is None or task.revision_id == service.revision_id:
        return 0
    status = service.update_status
    return (
        status.started_at
        if status.state.startswith("rollback") and task.created_at < status.started_at
        else 0
    )


def _is_before(line: LogLine, until: int) -> bool:
    try:
        return datetime.fromisoformat(line.stamp.decode()).timestamp() < until / 1e9
    except ValueError:
        return False


def describe_gap(line: LogLine) -> str:
    return line.text.decode(errors="replace").strip().removeprefix("warning: ")


def shorten_line(text: str) -> str:
    return text if len(text) <= MAX_LINE_LENGTH else f"{text[: MAX_LINE_LENGTH - 1]}…"
