"""Compares both swarms with the journal, to find what blocks a group. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from swarm_agent.core.objects.json_types import Json
from swarm_agent.takeover import blockers, report, specs
from swarm_agent.takeover.blockers import TakeoverBlocker
from swarm_agent.takeover.client import dig
from swarm_agent.takeover.groups import JOB
from swarm_agent.takeover.journal import IMPORTED, RETURNING, SWITCHED, SWITCHING
from swarm_agent.takeover.session import TakeoverSession
from swarm_agent.takeover.snapshot import PREDEFINED, SERVICE_ID, get_name, has_completed, list_unfinished


def list_movable(session: TakeoverSession, ids: Sequence[str]) -> list[str]:
    entries = session.journal.services
    return [id_ for id_ in ids if id_ in entries and entries[id_].digest and not entries[id_].rejected]


def get_state(session: TakeoverSession, ids: Sequence[str]) -> str:
    states = {session.journal.services[id_].state for id_ in list_movable(session, ids)}
    if len(states) > 1:
        return RETURNING if RETURNING in states else SWITCHING
    return states.pop() if states else "not imported"


def describe(session: TakeoverSession, name: str, ids: Sequence[str], *, forward: bool = True) -> Json:
    find = find_switch_blockers if forward else _find_return_blockers
    return {
        "Name": name,
        "State": get_state(session, ids),
        **report.describe_group(session.old, {id_: session.choose_method(id_) for id_ in ids}, session.facts),
        "Blockers": report.show_blockers((b for id_ in ids for b in find(session, id_)), session.accepted),
    }


def runs_unexpectedly(session: TakeoverSession, id_: str) -> bool:
    """Whether a deployment has started the copy that should be parked."""
    side = {IMPORTED: session.new, SWITCHED: session.old}.get(session.journal.services[id_].state)
    if side is None or id_ not in side.services or session.choose_method(id_)[0] == JOB:
        return False
    return not specs.is_parked(side.services[id_]["Spec"])


def is_stopped_in_docker(session: TakeoverSession, id_: str) -> bool:
    return specs.is_parked(session.old.services[id_]["Spec"])


def is_unrecorded(session: TakeoverSession, id_: str) -> bool:
    """Whether a migration has stopped the service in Docker Swarm, and the journal does not show it."""
    entry = session.journal.services.get(id_)
    return is_stopped_in_docker(session, id_) and not (entry and entry.digest)


def find_switch_blockers(session: TakeoverSession, id_: str) -> Iterator[TakeoverBlocker]:
    spec, entry = session.old.services[id_]["Spec"], session.journal.services.get(id_)
    name, found = spec["Name"], []
    if entry is None or entry.state == IMPORTED:
        found = blockers.find_blockers(session.old, id_, session.facts)
        yield from found
    if entry is None or not entry.digest:
        if session.journal.cluster:
            yield TakeoverBlocker("changed", name, "it has not been imported")
    elif runs_unexpectedly(session, id_):
        yield TakeoverBlocker(
            "running-twice", name, "it was deployed again in the swarm where the migration had stopped it"
        )
    elif entry.digest != specs.digest_spec(spec):
        hint = "" if entry.state == IMPORTED else "; run swarmctl migrate back first"
        yield TakeoverBlocker("changed", name, f"it was changed in Docker Swarm after the import{hint}")
    elif entry.rejected:
        if not any(blocker.code in blockers.LEFT_BEHIND for blocker in found):
            yield TakeoverBlocker("unsupported", name, entry.rejected)
    elif id_ not in session.new.services and entry.state != SWITCHED:
        yield TakeoverBlocker("changed", name, "its copy was removed from swarm-agent")
    elif entry.state == IMPORTED and has_completed(spec, session.old.tasks.get(id_, [])) != has_completed(
        session.new.services[id_]["Spec"], session.new.tasks.get(id_, [])
    ):
        yield TakeoverBlocker("changed", name, "it has completed or restarted since the import")
    elif entry.dropped:
        yield TakeoverBlocker("dropped-field", name, f"swarm-agent has no {', '.join(entry.dropped)}")


def _find_other_copies(session: TakeoverSession, id_: str) -> Iterator[TakeoverBlocker]:
    """Services that were created here do not stop when a group returns."""
    spec = session.old.services[id_]["Spec"]
    for other in (item["Spec"] for i, item in session.new.services.items() if i not in session.old.services):
        if other["Name"] == spec["Name"]:
            problem = "it was removed and created again in swarm-agent, and would run in both swarms"
            yield TakeoverBlocker("recreated-here", other["Name"], problem)
        elif shared := specs.list_written_volumes(other) & specs.list_written_volumes(spec):
            problem = f"it writes to volume {min(shared)}, and so would {spec['Name']} in Docker Swarm"
            yield TakeoverBlocker("only-here", other["Name"], problem)


def _find_return_blockers(session: TakeoverSession, id_: str) -> Iterator[TakeoverBlocker]:
    new, entry = session.new, session.journal.services.get(id_)
    if is_unrecorded(session, id_):
        name = get_name(session.old.services[id_])
        yield TakeoverBlocker("changed", name, "it was switched, but the migration's journal was lost")
    if entry is None or entry.state == IMPORTED:
        return
    if entry.method != JOB:
        yield from _find_other_copies(session, id_)
    if entry.state != SWITCHED or id_ not in new.services:
        return
    spec = new.services[id_]["Spec"]
    if entry.method == JOB:
        if list_unfinished(new.tasks.get(id_, [])):
            yield TakeoverBlocker("running-job", spec["Name"], "the job has not completed")
        return
    if specs.digest_spec(spec) != entry.digest_here:
        yield TakeoverBlocker("changed-here", spec["Name"], "it was changed in swarm-agent after the import")
    for code, problem in blockers.find_data_risks(new, id_, session.facts.containers):
        yield TakeoverBlocker(code, spec["Name"], problem)
    networks = {network["Target"] for network in specs.list_networks(spec)} - set(PREDEFINED)
    for other in new.services.values():
        if other["ID"] not in session.old.services and networks & set(specs.list_references(other["Spec"])):
            yield TakeoverBlocker("only-here", get_name(other), "Docker Swarm has no such service")
    for container in session.facts.containers:
        attached = {
            name.removeprefix("swarm-") for name in dig(container, "NetworkSettings", "Networks") or ()
        }
        if attached & networks and not dig(container, "Labels", SERVICE_ID):
            problem = "a plain container uses one of the group's networks"
            yield TakeoverBlocker("attached-container", container["Id"][:12], problem)
