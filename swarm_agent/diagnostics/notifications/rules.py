"""Decides which findings are reported, and when. Pure.

1. Findings of severity info, muted ones and those under a silence are not reported.
2. A consequence of a host's fault is listed in that fault's message, and has none of its own.
3. A finding is reported once it has been seen for ``LASTING`` in total, without a gap of ``CLEARING``.
   A host's fault waits ``CONSEQUENCES_DELAY`` longer, and a failed first backup of the state ``SETUP_DELAY``.
4. An open problem is reported again only if it becomes critical.
5. A problem is resolved once it is known to be gone for ``CLEARING``. Unknown is not gone, and neither is
   a problem that continues under another code. If its service is stopped, it is only called closed.
6. A problem that is reported ``FLAPPING_REPORTS`` times in an hour must be gone for ``FLAPPING_CLEARING``.
7. Problems that are due together share a message, and messages are at least ``SPACING`` apart.
8. A new receiver gets the open problems, because it will get their ends.
9. An event is reported once, without a wait and without an end. Events of one kind share a message.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.objects.findings import CRITICAL, INFO, Finding, FindingSet
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.notification_records import (
    NotificationJournal,
    OutgoingMessage,
    ReportedProblem,
    Silence,
)
from swarm_agent.diagnostics.findings.ranking import HOST_FAULTS
from swarm_agent.diagnostics.notifications import outbox, texts
from swarm_agent.diagnostics.notifications.events import MEMORY, SwarmEvent
from swarm_agent.status.findings import CODES

LASTING = 30 * SECOND
CONSEQUENCES_DELAY = 15 * SECOND  # findings about services appear only after a grace period
SETUP_DELAY = 300 * SECOND  # site.yml declares a backup target before it creates the secrets
CLEARING = 30 * SECOND
SPACING = 15 * SECOND
FLAPPING_WINDOW = 3600 * SECOND
FLAPPING_REPORTS = 4
FLAPPING_CLEARING = 1800 * SECOND
MAX_PROBLEMS = 1000  # bounds the record; further ones are reported as room is freed

NO_LEADER = "NO_LEADER"
_MAINTENANCE_EFFECTS = frozenset(
    (
        NO_LEADER,
        "NO_SPARE_MANAGER",
        "SERVICE_SHORT",
        "SERVICE_NO_NODE",
        "UPDATE_STUCK",
        "JOB_OVERDUE",
        "VOLUME_UNAVAILABLE",
        "VOLUME_REPLICATION_DEGRADED",
    )
)
"""What a drained or stopped node can cause, even if the finding does not name that node."""
_SUCCESSORS = {
    "SERVICE_SHORT": "SERVICE_FAILED",
    "SERVICE_FAILED": "SERVICE_SHORT",
    "UPDATE_STUCK": "UPDATE_PAUSED",
    "ENGINE_AWAY": "ENGINE_FAILING",
    "ENGINE_FAILING": "ENGINE_AWAY",
}


class Observation(NamedTuple):
    found: FindingSet
    now: int
    receivers: Collection[str]
    muted: Collection[str] = ()  # keys of findings
    silences: Iterable[Silence] = ()
    origin: str = ""  # names the swarm and the manager in messages
    events: Collection[SwarmEvent] = ()
    stopped: Collection[str] = ()  # names of services
    has_state_backup: bool = False


class Sighting(NamedTuple):
    last: int
    total: int = 0


class Timers(NamedTuple):
    """Not replicated: a new leader starts them again, which can only delay a message."""

    seen: Mapping[str, Sighting] = {}  # findings that may be reported
    gone_since: Mapping[str, int] = {}  # open problems
    evaluated_at: int = 0
    queued_at: int = 0


def evaluate(
    journal: NotificationJournal, timers: Timers, observed: Observation, lasting: int = LASTING
) -> tuple[NotificationJournal, Timers]:
    """Return the journal with the messages that are due, and the timers for the next call."""
    now = observed.now
    candidates = [one for one in observed.found.findings if one.severity != INFO and not one.caused_by]
    timers = Timers(
        _update_sightings(timers, candidates, observed),
        _update_absences(timers, journal, observed),
        now,
        timers.queued_at,
    )
    journal = _report_events(_forget_old_problems(_add_receivers(journal, observed), now), observed)
    if now - timers.queued_at < SPACING:
        return journal, timers
    due = [
        one
        for one in candidates
        if timers.seen[one.key].total >= lasting + _get_delay(one, observed)
        and _is_news(one, journal.problems.get(one.key))
        and not _is_suppressed(one, observed)
    ]
    ended = [
        key
        for key, since in timers.gone_since.items()
        if now - since >= (FLAPPING_CLEARING if _is_flapping(journal.problems[key]) else CLEARING)
    ]
    changed = _report(_resolve(journal, ended, observed), due, observed)
    return changed, timers if changed is journal else timers._replace(queued_at=now)


def is_silenced(one: Finding, silences: Iterable[Silence], now: int) -> bool:
    return any(
        now < silence.until
        and (not silence.node or silence.node in one.hosts or one.code in _MAINTENANCE_EFFECTS)
        for silence in silences
    )


def _get_delay(one: Finding, observed: Observation) -> int:
    if one.code == "STATE_BACKUP_FAILED" and not observed.has_state_backup:
        return SETUP_DELAY
    return CONSEQUENCES_DELAY if one.code in HOST_FAULTS else 0


def _is_suppressed(one: Finding, observed: Observation) -> bool:
    return one.key in observed.muted or is_silenced(one, observed.silences, observed.now)


def _report_events(journal: NotificationJournal, observed: Observation) -> NotificationJournal:
    current = {one.key for one in observed.events}
    latest = sorted(journal.events.items(), key=lambda item: (item[0] in current, item[1]))
    reported = {key: at for key, at in latest[-MAX_PROBLEMS - len(current) :] if observed.now - at < MEMORY}
    due = [
        one
        for one in observed.events
        if one.key not in reported and not (one.finding and _is_suppressed(one.finding, observed))
    ]
    journal = replace(journal, events=reported | {one.key: observed.now for one in due})
    return _queue(journal, texts.describe_events(due), observed)


def _update_sightings(
    timers: Timers, candidates: list[Finding], observed: Observation
) -> dict[str, Sighting]:
    now = observed.now
    explained = {one.key for one in observed.found.findings if one.caused_by}
    seen = {k: one for k, one in timers.seen.items() if now - one.last < CLEARING and k not in explained}
    for candidate in candidates:
        before = timers.seen.get(candidate.key)
        if before is not None and before.last == timers.evaluated_at:
            seen[candidate.key] = Sighting(now, before.total + now - before.last)
        else:
            seen[candidate.key] = seen.get(candidate.key, Sighting(now))._replace(last=now)
    return seen


def _update_absences(timers: Timers, journal: NotificationJournal, observed: Observation) -> dict[str, int]:
    found = observed.found
    present = {one.key for one in found.findings}
    subjects = {(one.code, one.service or one.node) for one in found.findings}
    down = {one.node for one in found.findings if one.code == "NODE_DOWN"}  # their conditions are unknown
    return {
        key: timers.gone_since.get(key, observed.now)
        for key, problem in journal.problems.items()
        if not problem.resolved
        and key not in present
        and problem.node not in down
        and (_SUCCESSORS.get(problem.code), problem.service or problem.node) not in subjects
        and found.is_resolved(key, problem.hosts, examined=_needs_node_checks(problem.code))
    }


def _needs_node_checks(code: str) -> bool:
    return code in CODES and CODES[code].examined


def _is_news(one: Finding, reported: ReportedProblem | None) -> bool:
    return reported is None or reported.resolved or (one.severity == CRITICAL and not reported.critical)


def _is_flapping(problem: ReportedProblem) -> bool:
    return len(problem.reported_at) >= FLAPPING_REPORTS


def _forget_old_problems(journal: NotificationJournal, now: int) -> NotificationJournal:
    kept = {
        key: problem
        for key, problem in journal.problems.items()
        if not problem.resolved or now - problem.reported_at[-1] < FLAPPING_WINDOW
    }
    return journal if len(kept) == len(journal.problems) else replace(journal, problems=kept)


def _add_receivers(journal: NotificationJournal, observed: Observation) -> NotificationJournal:
    for name in observed.receivers:
        if name not in journal.deliveries:
            journal = outbox.add_receiver(journal, name)
            if problems := [one for one in journal.problems.values() if not one.resolved]:
                journal = _queue(journal, texts.describe_open(problems, name), observed)
    return journal


def _resolve(journal: NotificationJournal, keys: list[str], observed: Observation) -> NotificationJournal:
    if not keys:
        return journal
    ended = {key: replace(journal.problems[key], resolved=True) for key in keys}
    journal = replace(journal, problems={**journal.problems, **ended})
    remaining = sum(not one.resolved for one in journal.problems.values())
    return _queue(
        journal, texts.describe_resolved(list(ended.values()), remaining, observed.stopped), observed
    )


def _report(journal: NotificationJournal, due: list[Finding], observed: Observation) -> NotificationJournal:
    problems = dict(journal.problems)
    spare = [key for key, problem in problems.items() if problem.resolved]
    reports = []
    for one in due:
        if one.key not in problems and len(problems) >= MAX_PROBLEMS:
            if not (key := next((key for key in spare if key in problems and problems[key].resolved), "")):
                continue
            del problems[key]
        problem = problems[one.key] = _record(one, problems.get(one.key), observed.now)
        consequences = [
            other
            for other in observed.found.findings
            if other.caused_by == one.key and other.severity != INFO and other.key not in observed.muted
        ]
        reports.append(texts.ProblemReport(one, consequences, FLAPPING_CLEARING * _is_flapping(problem)))
    if not reports:
        return journal
    return _queue(replace(journal, problems=problems), texts.describe_problems(reports), observed)


def _record(one: Finding, before: ReportedProblem | None, now: int) -> ReportedProblem:
    recent = [at for at in (before.reported_at if before else ()) if now - at < FLAPPING_WINDOW]
    return ReportedProblem(
        code=one.code,
        headline=texts.format_headline(one),
        critical=one.severity == CRITICAL,
        node="" if one.service else one.node,
        service=one.service,
        hosts=one.hosts,
        reported_at=(*recent, now),
    )


def _queue(
    journal: NotificationJournal, messages: list[OutgoingMessage], observed: Observation
) -> NotificationJournal:
    for message in messages:
        journal = outbox.append(journal, texts.sign(message, observed.origin, observed.now))
    return journal
