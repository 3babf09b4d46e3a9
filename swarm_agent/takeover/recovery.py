"""Rebuilds the entries of a lost journal from what both swarms show."""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.takeover import assessment, groups, specs
from swarm_agent.takeover.client import TakeoverError
from swarm_agent.takeover.journal import SWITCHED, SWITCHING, JournalEntry
from swarm_agent.takeover.session import TakeoverSession
from swarm_agent.takeover.snapshot import get_name, list_running, locate_slots


def recover_entries(session: TakeoverSession, ids: dict[str, str]) -> None:
    """Add the services that an earlier import has copied. ``ids``: ours, by Docker's."""
    entries, lost = session.journal.services, []
    for members in groups.find_groups(session.old).values():
        stopped = [id_ for id_ in members if assessment.is_unrecorded(session, id_)]
        for id_ in members:
            unknown = id_ not in entries or (bool(stopped) and not entries[id_].digest)
            if id_ in stopped or (unknown and id_ in session.new.services):
                entry = _build_entry(session, id_, stopped, ids)
                name = get_name(session.old.services[id_])
                if id_ in stopped and _lacks_hosts(session, id_, entry):
                    lost.append(name)
                else:
                    session.announce(f"recover the state of service {name}")
                    entries[id_] = entry
    session.save()
    if lost:
        raise TakeoverError(
            f"the journal was lost, and no task shows where the data of {', '.join(lost)} is: start it on "
            "those hosts in swarm-agent, or remove it from Docker Swarm, and import again"
        )


def _build_entry(
    session: TakeoverSession, id_: str, stopped: Sequence[str], ids: dict[str, str]
) -> JournalEntry:
    """``stopped``: the services of its group that are parked in Docker Swarm."""
    theirs, ours = session.old.services[id_]["Spec"], session.new.services.get(id_, {}).get("Spec")
    parked = ours is not None and specs.is_parked(ours)
    if parked and not stopped:
        return JournalEntry()  # without a digest, the import replaces the idle copy
    entry = JournalEntry(digest=specs.digest_spec(theirs))
    entry.digest_here = specs.digest_spec(specs.translate(theirs, ids))
    entry.method, entry.reason = groups.choose_method(session.old, id_, session.options)
    if stopped:
        settled = id_ in stopped and not (ours and specs.is_restricted(ours))
        entry.state = SWITCHED if settled or entry.method == groups.JOB else SWITCHING
        side = session.new if id_ in stopped else session.old
        tasks = side.tasks.get(id_, [])
        slots = locate_slots(side.services[id_]["Spec"], tasks) if id_ in side.services else {}
        entry.hosts = [session.pairs.get(node, node) for node in slots.values()]
        entry.running = len(list_running(tasks))
    return entry


def _lacks_hosts(session: TakeoverSession, id_: str, entry: JournalEntry) -> bool:
    """Whether a replica could start without its data."""
    spec = specs.restore(session.old.services[id_]["Spec"])
    return specs.is_writer(spec) and len(entry.hosts) < (specs.get_replicas(spec) or 0)
