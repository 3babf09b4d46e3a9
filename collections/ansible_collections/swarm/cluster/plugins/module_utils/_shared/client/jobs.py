# SPDX-License-Identifier: Apache-2.0
"""Run a job again, and find the tasks of that run."""

from __future__ import annotations

from .requests import AgentClient, Json, build_path


def start_run(client: AgentClient, job: str, *, force: bool) -> Json:
    """Return the run's number as ``Iteration``, and ``Warnings``."""
    return dict(client.change("POST", build_path("services", job, "run"), {"force": "1"} if force else None))


def get_iteration(owner: Json) -> int:
    """Return the number of the run of a task or of a ``JobStatus``."""
    return int((owner.get("JobIteration") or {}).get("Index", 0))


def list_tasks(client: AgentClient, job_id: str, iteration: int | None) -> list[Json]:
    tasks = client.get("/tasks", {"filters": {"service": {job_id: True}}}) or ()
    return [task for task in tasks if get_iteration(task) == iteration]


def count_completions(job: Json, tasks: list[Json], nodes: list[Json]) -> tuple[int, int]:
    """Return how many slots of a run are complete, and how many have to be.

    A global job has one on each node that is up.
    """
    replicated = job["Spec"]["Mode"].get("ReplicatedJob")
    down = {node["ID"] for node in nodes if node["Status"]["State"] == "down"}
    counted = [task for task in tasks if task.get("NodeID") not in down and task["DesiredState"] != "remove"]
    key = "NodeID" if replicated is None else "Slot"
    complete = len({task.get(key) for task in counted if task["Status"]["State"] == "complete"})
    if replicated is None:
        return complete, len({task.get(key) for task in counted})
    return complete, replicated.get("TotalCompletions") or replicated.get("MaxConcurrent") or 1
