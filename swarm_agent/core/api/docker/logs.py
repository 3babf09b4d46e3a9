"""``/services/{id}/logs`` and ``/tasks/{id}/logs``: the lines of all tasks in one stream, in Docker's form."""

from __future__ import annotations

import json
import re
import struct
from collections.abc import AsyncGenerator
from contextlib import aclosing

from swarm_agent.core.api import versions
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.docker.events import parse_time
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.control.orchestrator.first_failure import find_first_failure
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.control.tasks import group_by_slot
from swarm_agent.core.http.server import HttpError, Request, Streamed
from swarm_agent.core.manager.log_reading import LogLine, LogQuery, is_terminal
from swarm_agent.core.objects.errors import NoLeader
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View

RAW, MULTIPLEXED = "application/vnd.docker.raw-stream", "application/vnd.docker.multiplexed-stream"
SYSTEM_ERROR = 3  # clients exit with an error at a frame of this stream
MAX_GAPS = 5
_HEAD = struct.Struct(">BxxxL")  # of a frame: its stream and its length
_INCOMPLETE = b"Error grabbing logs: some logs could not be retrieved\n"
_LINES = re.compile(r"\+?[0-9]{1,18}")
_FLAGS = ("stdout", "stderr", "follow", "timestamps", "details")


async def of_service(backend: Reader, request: Request, wanted: str) -> Streamed:
    options = _options(request)
    service = resolve_as_docker(backend.store, Service, wanted)
    terminal = bool(defaults.container(service.spec.task_template).tty)
    return await _stream(backend, request, options, LogQuery(service.id), terminal=terminal)


async def of_task(backend: Reader, request: Request, wanted: str) -> Streamed:
    options = _options(request)
    task = resolve_as_docker(backend.store, Task, wanted)
    query = LogQuery(task.service_id, task.id)
    return await _stream(backend, request, options, query, terminal=is_terminal(backend.store, task))


async def of_stack(backend: Reader, request: Request, wanted: str) -> Streamed:
    """One stream for all services, because sshd allows only ten for each login. It always has frames."""
    options = _options(request)
    if not list_services(backend.store, wanted):
        raise HttpError(404, f"stack {wanted} not found")
    return await _stream(backend, request, options, LogQuery("", stack=wanted), terminal=False)


def parse_tail(request: Request) -> str:
    tail = request.query.get("tail") or "all"
    if tail != "all" and not _LINES.fullmatch(tail):
        raise HttpError(400, f'invalid tail: {tail[:40]!r} is neither a number of lines nor "all"')
    return tail.removeprefix("+")


def _options(request: Request) -> dict[str, str]:
    """The query for the engines."""
    if not (flag(request, "stdout") or flag(request, "stderr")):
        raise HttpError(500, "Bad parameters: you must choose at least one stream")
    tail = parse_tail(request)
    options = {name: "1" for name in _FLAGS if flag(request, name)}
    times = {name: request.query.get(name, "") for name in ("since", "until")}
    return options | {name: text for name, text in times.items() if parse_time(text, name)} | {"tail": tail}


async def _stream(
    backend: Reader, request: Request, options: dict[str, str], query: LogQuery, *, terminal: bool
) -> Streamed:
    """``terminal``: the stream has no frames, as that of a container with a terminal."""
    if backend.leaderless_s():
        raise NoLeader  # who would pass the request on to the nodes
    until = parse_time(options.get("until", ""), "until") or 0
    query = query._replace(follow="follow" in options, until=until, engine=options)
    framed = not terminal and versions.has(request.api_version, versions.MULTIPLEXED_LOGS)
    pieces = _shown(backend.logs(query), options, terminal=terminal)
    headers: tuple[tuple[str, str], ...] = (("Content-Type", MULTIPLEXED if framed else RAW),)
    if not query.task_id:  # its presence also means that the lines are merged by time
        headers += (("Swarm-Log-Gaps", json.dumps(_list_gaps(backend.store, query)[:MAX_GAPS])),)
    return Streamed(pieces, headers=headers)


def _list_gaps(view: View, query: LogQuery) -> list[str]:
    """Name the slots whose history lacks tasks between a first failure and the later ones."""
    ids = [one.id for one in list_services(view, query.stack)] if query.stack else [query.service_id]
    gaps = []
    for slot in (slot for id_ in ids for slot in group_by_slot(view.tasks.by("service", id_)).values()):
        if (first := find_first_failure(slot)) is None:
            continue
        run = (t for t in slot if (t.revision_id, t.iteration) == (first.revision_id, first.iteration))
        later = (t.attempt for t in run if t.attempt > first.attempt)
        if count := min(later, default=first.attempt + 1) - first.attempt - 1:
            name = f"{first.service_name}.{first.slot_key}"
            logs = "log of 1 task" if count == 1 else f"logs of {count} tasks"
            gaps.append(
                f"the task history no longer has the {logs} that followed the first failure of {name}"
            )
    return sorted(gaps)


async def _shown(
    found: AsyncGenerator[list[LogLine], None], options: dict[str, str], *, terminal: bool
) -> AsyncGenerator[bytes, None]:
    incomplete = False
    async with aclosing(found):
        async for lines in found:
            incomplete = incomplete or any(line.gap for line in lines)
            texts = _format_lines(lines, options)
            if not terminal:
                pack = _HEAD.pack
                texts = [pack(line.stream, len(text)) + text for line, text in zip(lines, texts, strict=True)]
            yield b"".join(texts)
    if incomplete and not terminal and "follow" not in options:
        yield _HEAD.pack(SYSTEM_ERROR, len(_INCOMPLETE)) + _INCOMPLETE


def _format_lines(lines: list[LogLine], options: dict[str, str]) -> list[bytes]:
    if "details" in options:
        texts, task, about = [], None, b""
        for line in lines:
            if line.task is not task:
                task, about = line.task, _describe(line.task)
            texts.append(about + (b"," + line.details + b" " if line.details else b" ") + line.text)
    else:
        texts = [line.text for line in lines]
    if "timestamps" in options:
        return [line.stamp + b" " + text for line, text in zip(lines, texts, strict=True)]
    return texts


def _describe(task: Task) -> bytes:
    return (
        f"com.docker.swarm.node.id={task.node_id},com.docker.swarm.service.id={task.service_id},"
        f"com.docker.swarm.task.id={task.id}"
    ).encode()
