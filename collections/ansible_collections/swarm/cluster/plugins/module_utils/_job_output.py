# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the exit codes and output of the tasks of a job's run."""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import jobs

Json = dict[str, Any]
MAX_TASKS = 10
MAX_LINES = 10_000
MAX_BYTES = 1 << 20  # of each stream of a task
_STDOUT, _STDERR, _SYSTEM_ERROR = 1, 2, 3
_HEADER = struct.Struct(">BxxxL")
_GAP = b"warning: incomplete log stream: "  # the manager's line with the cause
_NO_OUTPUT = {"stdout": "", "stderr": "", "truncated": True}


def collect(
    client: Client, job_id: str, iteration: int | None, warn: Callable[[str], None], *, succeeded: bool
) -> Json:
    """Return the module's values for the run. Errors are only warnings, because the job has run."""
    try:
        own = jobs.list_tasks(client, job_id, iteration)
        nodes = {node["ID"]: node["Description"].get("Hostname", "") for node in client.get("/nodes")}
    except ApiError as error:
        warn(f"the job's output could not be read: {error}")
        own, nodes = [], {}
    own = [task for task in own if task.get("DesiredState") != "remove"] or own  # a withdrawn restart
    shown = [
        {
            "id": task["ID"],
            "node": nodes.get(task.get("NodeID"), ""),
            "state": task["Status"]["State"],
            "rc": _get_exit_code(task),
            **_read_output(client, task, warn),
        }
        for task in select_tasks(own, succeeded=succeeded)
    ]
    first = shown[0] if shown else _NO_OUTPUT
    result = {"tasks": shown, **{key: first[key] for key in _NO_OUTPUT}}
    # Ansible fails a task whose rc is anything but 0, even null.
    code = 0 if succeeded else first.get("rc") or None
    return result if code is None else {**result, "rc": code}


def select_tasks(tasks: list[Json], *, succeeded: bool) -> list[Json]:
    """Return the tasks that explain the outcome first, and among equals the newest."""
    states = ("complete",) if succeeded else ("failed", "rejected")
    return sorted(
        tasks, key=lambda task: (task["Status"]["State"] in states, task["Version"]["Index"]), reverse=True
    )[:MAX_TASKS]


def _get_exit_code(task: Json) -> int | None:
    status = task["Status"]
    if status["State"] == "complete":
        return 0
    return (status.get("ContainerStatus") or {}).get("ExitCode") or None


def _read_output(client: Client, task: Json, warn: Callable[[str], None]) -> Json:
    query = {"stdout": 1, "stderr": 1, "tail": MAX_LINES + 1}
    try:
        data = client.call("GET", f"/tasks/{task['ID']}/logs", query, raw=True)
    except ApiError as error:
        output, problem = _NO_OUTPUT, str(error)
    else:
        output, problem = parse_log(data, has_tty=bool(task["Spec"]["ContainerSpec"].get("TTY")))
    if problem:
        warn(f"the output of task {task['ID']} is incomplete: {problem}")
    return output


def parse_log(data: bytes, *, has_tty: bool) -> tuple[Json, str]:
    """Return the end of a task's output, and why a part could not be read."""
    lines = [(_STDOUT, line) for line in data.splitlines(keepends=True)] if has_tty else _split_frames(data)
    problem = ""
    if lines and lines[-1][0] == _SYSTEM_ERROR:
        cause = lines.pop()[1]
        if lines and lines[-1][0] == _STDERR and lines[-1][1].startswith(_GAP):
            cause = lines.pop()[1][len(_GAP) :]
        problem = cause.decode(errors="replace").strip()
    streams = {
        name: b"".join(text for stream, text in lines[-MAX_LINES:] if stream == number)
        for name, number in (("stdout", _STDOUT), ("stderr", _STDERR))
    }
    is_cut = len(lines) > MAX_LINES or any(len(text) > MAX_BYTES for text in streams.values())
    output = {name: text[-MAX_BYTES:].decode(errors="replace") for name, text in streams.items()}
    return {**output, "truncated": is_cut or bool(problem)}, problem


def _split_frames(data: bytes) -> list[tuple[int, bytes]]:
    frames, start = [], 0
    while start + _HEADER.size <= len(data):
        stream, length = _HEADER.unpack_from(data, start)
        start += _HEADER.size + length
        frames.append((stream, data[start - length : start]))
    return frames if start == len(data) else [*frames, (_SYSTEM_ERROR, b"the log ends within a line")]
