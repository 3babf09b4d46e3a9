"""What a task does to a service without changing its spec: it retries the service, or rolls it back once."""

from __future__ import annotations

from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations.api.caller import CallerApi, build_path
from swarm_agent.declarations.options import ServiceOptions
from swarm_agent.shared.option_values import Invalid

_NATIVE = "/swarm-agent/services"


def build_force_query(options: ServiceOptions) -> Json:
    """Return the query with which a request may interrupt a migration or an upgrade of data."""
    return {"force": "1"} if options.force else {}


async def repair(api: CallerApi, options: ServiceOptions, service_id: str) -> list[str]:
    """Give an unchanged service the task's login, and try it again if needed. Return the changes."""
    changes = []
    if api.has_login:
        path = build_path(_NATIVE, service_id, "/registry-auth")
        changes += ["RegistryAuth"] if (await api.write("POST", path, with_login=True))["Changed"] else []
    if not api.is_repeated and await _retry(api, options, service_id):
        changes.append("Retry")
    return changes


async def _retry(api: CallerApi, options: ServiceOptions, service_id: str) -> bool:
    """Return whether the service has failed or was stopped, and is tried again."""
    progress = (await api.get("/swarm-agent/progress", {"services": service_id}))[0]
    job, undone = progress["Job"], progress.get("Undone")
    has_failed = progress["Reason"] in ("given_up", "crash_loop", "update_failed")
    # A deployer's progress lacks the restores of volumes that it may not see, so the leader decides.
    may_repeat = (
        not job["Scheduled"] if job else progress.get("Awaited") and progress["Reason"] != "completed"
    )
    # With force, an earlier change may be waiting.
    if not (has_failed or progress["Stopped"] or undone or may_repeat or options.force):
        return False
    path = build_path(_NATIVE, service_id, "/recover")
    is_retried = bool((await api.write("POST", path, build_force_query(options)))["Recovered"])
    if undone and not is_retried:
        raise Invalid("name", f"{undone[0]}: set force_update to repeat it")
    if is_retried and not undone and job and progress["State"] == "converged" and not progress["Stopped"]:
        undone = [f"a restore has undone migration {options.name}"]
    api.warnings += (f"{text}, so this task repeats it" for text in undone or ())
    return is_retried


async def roll_back(api: CallerApi, options: ServiceOptions, service: Json) -> Json:
    """Return to a revision, or else to the previous spec. Return the module's result."""
    number, force = options.revision, build_force_query(options)
    revisions = await api.get(build_path(_NATIVE, service["ID"], "/revisions"))
    current = next(one for one in revisions if one["Current"])
    target = _choose_previous(service, revisions) if number is None else _choose(revisions, number)
    if target is None or api.is_repeated:
        return {"changed": False, "changes": [], "service": service}
    if number is None:
        query = {"version": service["Version"]["Index"], "rollback": "previous", "startable": "1", **force}
        await api.write("POST", build_path("/services", service["ID"], "/update"), query, service["Spec"])
    else:
        await api.write("POST", build_path(_NATIVE, service["ID"], "/rollback"), {"to": number, **force})
    before, after = ({"revision": one["Number"], "image": one["Image"]} for one in (current, target))
    return {
        "changed": True,
        "changes": ["Rollback"],
        "diff": {"before": before, "after": after},
        "service": service,
    }


def _choose(revisions: list[Json], number: int) -> Json | None:
    for revision in revisions:
        if revision["Number"] == number:
            return None if revision["Current"] else revision
    kept = ", ".join(str(one["Number"]) for one in reversed(revisions))
    raise Invalid("revision", f"the service has no revision {number}; it has {kept}")


def _choose_previous(service: Json, revisions: list[Json]) -> Json | None:
    """Return None after a rollback, which a second one would undo."""
    if "JobStatus" in service:
        raise Invalid(
            "revision", "is required for a job, because the swarm does not record a job's rollbacks"
        )
    if ((service.get("UpdateStatus") or {}).get("State") or "").startswith("rollback"):
        return None
    previous = next((one for one in revisions if one["Previous"]), None)
    if previous is None or not service.get("PreviousSpec"):
        raise Invalid("state", "the service has no previous specification to return to")
    is_repeated = previous["Current"] and service["PreviousSpec"] == service["Spec"]
    if is_repeated:
        raise Invalid("revision", "is required, because the last update of the service changed nothing")
    return previous
