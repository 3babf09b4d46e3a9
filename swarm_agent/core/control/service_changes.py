"""Opens the record of a service's change. Pure.

A client's command opens it in the same write, if that changes the spec or outdates the record. For every
other writer, one rule applies: the service's controller replaces a record that is missing or outdated.
That covers scheduled runs, and whatever an earlier release has stored. The autoscaler outdates
no record.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.change_records import ChangeKind, ServiceChange
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Group, Put, View
from swarm_agent.core.store.writes import Write


def get_change(service: Service) -> ServiceChange:
    """Return the record of the present change. If it is not stored yet, return the one that will be."""
    change = open_change(service, service, service.updated_at).change
    assert change is not None
    return change


def open_change(before: Service | None, after: Service, now: int, kind: ChangeKind | None = None) -> Service:
    """Return ``after`` with a new record if it needs one. ``before``: the stored service. Idempotent."""
    last = before.change if before is not None else None
    if kind is None and after.change is not None and _is_current(after, after.change):
        is_opened = after.change != last and after.change.is_pending
        if is_opened or (before is not None and before.spec == after.spec):
            return after
    # No number exceeds the row's version, so the numbers keep rising after a record was dropped.
    number = 1 + (last.number if last is not None else before.version if before is not None else 0)
    revision_id, iteration, asked_at = _get_subject(after)
    change = ServiceChange(
        number=number,
        kind=(kind or _classify(before, after)).value,
        opened_at=now,
        requested_at=now,
        first=number,
        since=now,
        revision_id=revision_id,
        iteration=iteration,
        asked_at=asked_at,
        previous=last and replace(last, previous=None),
    )
    if last is not None and _continues(last, change, after):
        change = replace(change, first=last.first, since=last.since if last.is_pending else now)
    return replace(after, change=change)


def open_changes(view: View, groups: tuple[Group, ...], now: int) -> tuple[Group, ...]:
    """Return a command's writes with the records that they open."""

    def amend(write: Write) -> Write:
        if not (isinstance(write, Put) and isinstance(write.record, Service)):
            return write
        return replace(write, record=open_change(view.services.get(write.record.id), write.record, now))

    return tuple(replace(group, writes=tuple(map(amend, group.writes))) for group in groups)


def date_from_commit(stored: Service | None, drafted: Service, now: int) -> Service:
    """Return a drafted service whose new record begins at ``now``, so that its deadlines do too."""
    last, change = stored.change if stored is not None else None, drafted.change
    if change is None or (last is not None and last.number == change.number):
        return drafted
    since = change.since if last is not None and last.since == change.since else now
    return replace(drafted, change=replace(change, opened_at=now, since=since))


def _get_subject(service: Service) -> tuple[str, int, int]:
    iteration = service.job.iteration if service.job is not None else 0
    return service.revision_id, iteration, max(service.retried_at, service.started_at, service.stopped_at)


def _is_current(service: Service, change: ServiceChange) -> bool:
    """An update that begins or resumes needs an undecided record, because its failure action reads that."""
    if (change.revision_id, change.iteration, change.asked_at) != _get_subject(service):
        return False
    status = service.update_status
    is_updating = status is not None and (status.is_going or status.is_retried) and not service.stopped_at
    return change.is_pending or not is_updating


def _continues(last: ServiceChange, change: ServiceChange, service: Service) -> bool:
    if service.stopped_at or last.kind == ChangeKind.STOP:
        return False
    is_same = (last.revision_id, last.iteration) == (change.revision_id, change.iteration)
    return is_same or change.kind == ChangeKind.ROTATION


def _classify(before: Service | None, after: Service) -> ChangeKind:
    if before is None:
        return ChangeKind.CREATE
    if after.stopped_at:
        return ChangeKind.STOP
    last, (revision_id, iteration, _) = before.change, _get_subject(after)
    if last is None and before.spec == after.spec and _get_subject(before) == _get_subject(after):
        return ChangeKind.FOUND
    old_revision_id, old_iteration = (last.revision_id, last.iteration) if last else _get_subject(before)[:2]
    is_running = last is not None and last.kind == ChangeKind.RUN and last.is_pending
    if iteration != old_iteration or (is_running and options(after.spec.labels).schedule is not None):
        return ChangeKind.RUN
    if revision_id != old_revision_id:
        return ChangeKind.UPDATE
    return ChangeKind.RETRY if before.spec == after.spec else ChangeKind.ADJUST
