# SPDX-License-Identifier: Apache-2.0
"""Follow one change of a service or a stack until the swarm has decided its outcome."""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import Any

from .polling import tick
from .requests import AgentClient, Json

LOG_EVERY_S = 5.0
_SETTLED = ("converged", "rolled back")


class ChangeFollower:
    """Keeps the log of the task at fault, because a rollback may remove that task before the end.

    ``fetch`` gets a response with an ``Outcome``, and takes further query parameters. ``format_log`` gets
    that outcome. ``log``: from an earlier wait for the same change.
    """

    def __init__(
        self, fetch: Callable[[Json], Json], format_log: Callable[[Json], str], log: str = ""
    ) -> None:
        self._fetch, self._format_log = fetch, format_log
        self.log = log
        self._task_id = ""  # at fault in the latest outcome
        self._logged: tuple[str, float] | None = None  # the task whose log was read last, and when

    def look(self, elapsed: float, *, is_last: bool = False, may_resume: bool = False) -> Json:
        """Poll once. ``is_last``: the timeout is over; ``may_resume``: another wait follows it."""
        is_known = self._logged and self._logged[0] == self._task_id
        is_fresh = self._logged and elapsed - self._logged[1] < LOG_EVERY_S
        query = {} if is_known and is_fresh and not is_last else {"log": "1"}
        if is_last and not may_resume:  # the retry of a service outside the change must not cause a timeout
            query["retries"] = "own"
        response = self._fetch(query)
        outcome = response["Outcome"]
        self._task_id = outcome["TaskID"]
        if outcome["Log"]:
            self._logged = self._task_id, elapsed
            self.log = self._format_log(outcome) if outcome["Log"]["Lines"] or not self.log else self.log
        elif outcome["State"] == "superseded" or (goes_well(outcome) and not self._task_id):
            self.log = ""
        return response

    def wait(self, timeout_s: float, *, may_resume: bool = False) -> Json:
        """Return the response once its outcome is final, or at the timeout."""
        for elapsed in tick(timeout_s):
            response = self.look(elapsed, is_last=elapsed >= timeout_s, may_resume=may_resume)
            if response["Outcome"]["State"] != "pending":
                break
        return response


def goes_well(outcome: Json) -> bool:
    return outcome["State"] in ("pending", "succeeded") and outcome["Reason"] != "rolling_back"


def split_services(response: Json) -> tuple[list[Json], list[Json]]:
    """Return the progress of the change's services, and that of the others that have not settled."""
    names, services = set(response["Outcome"]["Services"]), response["Services"]
    others = [one for one in services if one["Name"] not in names and one["State"] not in _SETTLED]
    return [one for one in services if one["Name"] in names], others


def fetch_progress(client: AgentClient, service: str, **query: Any) -> Json:
    """With ``revision`` or ``run`` in the query, the progress has that ``Outcome``."""
    return dict(client.get("/swarm-agent/progress", {"services": service, **query})[0])


def wait_until_stopped(client: AgentClient, service_ids: Container[str], timeout_s: float) -> int:
    """Wait for the tasks of removed services. Return how many still run at the timeout."""
    for _elapsed in tick(timeout_s):
        # A node that is down cannot report that its tasks have stopped.
        down = {node["ID"] for node in client.get("/nodes") if node["Status"]["State"] == "down"}
        left = sum(
            task.get("ServiceID") in service_ids
            and task["Status"]["State"] in ("running", "starting", "preparing")
            and task.get("NodeID") not in down
            for task in client.get("/tasks")
        )
        if not left:
            break
    return left
