# SPDX-License-Identifier: Apache-2.0
"""Keep a job that a client reports as failed from running later by itself.

The functions return lines for the end of the client's message.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator

from .changes import split_services
from .requests import AgentClient, ApiError, Json


def conclude(client: AgentClient, outcome: Json, services: Iterable[Json], params: Json) -> str:
    """Abandon the unfinished jobs of a change whose wait has ended without success.

    ``services``: their progress. The jobs of a superseded change belong to another client.
    """
    is_waiting = outcome["State"] == "pending" and params.get("will_resume")
    if is_waiting or outcome["State"] in ("succeeded", "superseded"):
        return ""
    return _abandon_all(client, services)


def _abandon_all(client: AgentClient, services: Iterable[Json]) -> str:
    return "".join(abandon(client, one["Name"]) for one in services if is_unfinished(one))


def is_unfinished(progress: Json) -> bool:
    """Return whether the service has to complete, and has not. A schedule is no part of a deployment."""
    if job := progress.get("Job"):
        return not job["Scheduled"] and progress["State"] != "converged"
    return bool(progress.get("Awaited")) and progress["Reason"] != "completed"


def abandon(client: AgentClient, name: str, run: int | None = None) -> str:
    """Let no further task of the job's run start. Tasks that have started go on."""
    advice = f"To prevent that, run: swarmctl stop {name}"
    try:
        query = None if run is None else {"run": run}
        found = client.call("POST", f"/swarm-agent/services/{name}/abandon", query)
    except ApiError as error:
        cause = f"its run could not be abandoned ({error})"
        return f"\nJob {name} keeps trying if it has attempts left, because {cause}. {advice}"
    if found["Completed"]:
        return f"\nJob {name} has completed in the meantime."
    if not found["Started"]:
        return f"\nJob {name} starts no further task until it is run again." if found["Abandoned"] else ""
    tasks = ", ".join(f"task {one['ID']} on {one['Node']}" for one in found["Started"])
    rest = "No further task starts" if found["Abandoned"] else "Its restart policy still applies"
    return (
        f"\nJob {name} has not ended: {tasks} was not interrupted, and may still complete. "
        f"{rest}. To see the result, run: docker service ps {name}"
    )


@contextlib.contextmanager
def abandoning(client: AgentClient, path: str, query: Json | None = None) -> Iterator[None]:
    """Abandon the jobs whose progress is at ``path``, if an error ends the wait for them."""
    try:
        yield
    except ApiError as error:
        if error.status != 404:
            error.args = (f"{error}{_abandon_at(client, path, query)}",)
        raise


def _abandon_at(client: AgentClient, path: str, query: Json | None) -> str:
    try:
        found = client.get(path, query)
    except ApiError:
        return "\nThe swarm continues with this change, including any job that has not completed."
    return _abandon_all(client, found if isinstance(found, list) else list_own(found))


def list_own(stack: Json) -> list[Json]:
    """Return the progress of the services that are part of a stack's change, unless it was superseded."""
    return [] if stack["Outcome"]["State"] == "superseded" else split_services(stack)[0]
