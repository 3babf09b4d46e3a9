"""Rolling updates and rollbacks: creates tasks of the current revision in slots with an older one, a few at a time, and watches for failures.

The whole state of an update is in the store: which slots still have an old task, when each new task was created and first ran, how it ended, and the
service's ``update_status``. So a new leader continues the update. ``slot`` decides when an old task is stopped.
"""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Collection, Mapping

import msgspec

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.admission import must_be_free
from swarm_agent.core.control.controller import StepsTo
from swarm_agent.core.control.left_data import bookkeeping
from swarm_agent.core.control.orchestrator import dependencies, global_, protection, upgrades
from swarm_agent.core.control.orchestrator.slot import decisive, given_up, keeps_apart_from_itself
from swarm_agent.core.control.orchestrator.slot_index import SlotIndex
from swarm_agent.core.control.orchestrator.update_placement import (
    GRACE,
    UNPLACED,
    classify_unplaced,
    describe_unplaced,
)
from swarm_agent.core.control.orchestrator.update_progress import (
    PAUSED,
    Rules,
    Settled,
    SlotProgress,
    Touched,
    ended_by_itself,
)
from swarm_agent.core.control.references import dealt_with, must_be_kept
from swarm_agent.core.control.replica_count import keep_live_count
from swarm_agent.core.control.revisions import carry_volumes, previous_of
from swarm_agent.core.control.rollback_protections import check_kept, keep_protections
from swarm_agent.core.control.service_logins import assign_logins
from swarm_agent.core.control.tasks import live, make
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects import features
from swarm_agent.core.objects.causes.codes import Cause, UpdateCause
from swarm_agent.core.objects.causes.sentences import format_update_stop
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Revision, Service, Task, UpdateStatus
from swarm_agent.shared.durations import duration_text

GOING = ("updating", "rollback_started")


def is_limited_per_node(service: Service) -> bool:
    """Return whether a node may have only a certain number of the service's tasks."""
    placement = service.spec.task_template.placement
    return bool(placement and placement.max_replicas) or keeps_apart_from_itself(service)


def going(service: Service) -> bool:
    """Whether an update or rollback is in progress."""
    return service.update_status is not None and service.update_status.state in GOING


def is_unfinished(service: Service) -> bool:
    """Whether an update or rollback is in progress or paused."""
    return going(service) or (service.update_status is not None and service.update_status.state in PAUSED)


def get_rollback_reason(status: UpdateStatus) -> str:
    """Return why an update rolled itself back; "" if it did not, or if a task's end was the cause."""
    return status.cause.detail if status.state in ("rollback_started", "rollback_completed") else ""


def advance(p: Transaction, service: Service, seen: SlotIndex) -> StepsTo[list[int | str]]:
    """Continue the update with as many slots as its policy allows now; returns the keys of the changed slots."""
    status = service.update_status
    if status is not None and status.state in PAUSED:
        return []
    rules = Rules(service, p.now)
    open_ = _open_slots(p, service, seen, rules)
    older: Mapping[int | str, Task] = seen.older
    if defaults.is_global(service.spec):
        older = {n: t for n, t in older.items() if _open_to_it(p, service, n)}
    dirty = {s.number: s.old for s in open_ if s.dirty}
    if not going(service):
        resumed = status is None and any(s.old and any(not t.node_id for t in s.kept) for s in open_)
        if not dirty and not older and not resumed:
            return []
        service = _begin(p, service)
        status = service.update_status
        rules.since = p.now
        open_ = _open_slots(p, service, seen, rules)
    settled = _settled(seen, rules)
    unplaced = yield from classify_unplaced(p, service, rules, seen, open_, settled)
    touched = Touched(open_, settled, unplaced, rules, p, service)
    if touched.patience:
        p.wake(Key(KeyKind.SERVICE, service.id), touched.patience)
    total = touched.count + len(dirty) + len(older)
    if _stopped(p, service, status, rules, touched, total) or _is_held_by_errors(p, service, status, rules):
        return []
    if dirty or older:
        return (yield from _hand_out(p, service, rules, touched, dirty, older, seen))
    if not any(
        s.old and s.kept and s.failure(p.now) is None for s in open_ if s.number not in unplaced.failed
    ):
        _complete(p, service, status, rules, touched)
    return []


def _begin(p: Transaction, service: Service) -> Service:
    return _say(p, service, UpdateStatus(state="updating", message="update in progress", started_at=p.now))


def resume_with_volume(p: Transaction, service: Service) -> Service:
    """Continue an update that is paused for a volume, once the volume is available."""
    status = service.update_status
    if status is None or not status.awaits_volume:
        return service
    if any(rule.blocks_resumption(p.view, service) for rule in p.extensions.update_rules):
        p.wake(Key(KeyKind.SERVICE, service.id), p.now + GRACE)
        return service
    if status.state == "paused":
        return _begin(p, service)
    resumed = UpdateStatus(state="rollback_started", message="rollback in progress", started_at=p.now)
    return _say(p, service, resumed)


def await_jobs(p: Transaction, service: Service) -> None:
    """Run in place of :func:`advance` while the new revision waits for a job: fail the update if the job fails."""
    if service.update_status is None:
        service = _begin(p, service)
    status = service.update_status
    if status is None or not going(service):
        return
    key, rules = Key(KeyKind.SERVICE, service.id), Rules(service, p.now)
    if p.now < (until := dependencies.get_settle_time(p.view, service, p.now)):
        p.wake(key, until)
        return
    if rules.config.failure_action == "continue":
        return
    if failure := dependencies.describe_failure(p.view, service):
        _fail(p, service, status, rules, UpdateCause(code=Cause.DEPENDENCY, detail=failure))
    elif rules.deadline and (waits := dependencies.unmet(p.view, service)):
        if p.now < status.started_at + rules.deadline:
            p.wake(key, status.started_at + rules.deadline)
        else:
            detail = f"it still {waits} after {duration_text(rules.deadline)}"
            _fail(p, service, status, rules, UpdateCause(code=Cause.DEPENDENCY, detail=detail))


def _open_slots(p: Transaction, service: Service, seen: SlotIndex, rules: Rules) -> list[SlotProgress]:
    """The progress of the open slots that take part in the update. It is cached until the slot changes."""
    steps = seen.steps
    if seen.steps_for != rules.given:
        seen.steps_for = rules.given
        steps.clear()
    if len(steps) < len(seen.open):
        for n, tasks in seen.open.items():
            if n not in steps:
                takes_part = _counts(service, tasks, seen, rules.since) and _open_to_it(p, service, n)
                steps[n] = SlotProgress(n, tasks, seen, rules, p.now) if takes_part else None
    return [step for step in steps.values() if step is not None]


def _settled(seen: SlotIndex, rules: Rules) -> Settled:
    """The progress of the settled slots that already have their new task."""
    known: Settled | None = seen.settled
    moved: Collection[int | str] = seen.moved
    if known is None or known.rules != rules.given:
        known = seen.settled = Settled(rules.given)
        moved = seen.present
    for slot in moved:
        known.take(slot, seen.present.get(slot), rules.since)
    seen.moved.clear()
    return known


def _counts(service: Service, tasks: list[Task], seen: SlotIndex, since: int) -> bool:
    """Whether a slot takes part in the update: it has a live task, was already updated, or its last task ended with an old revision and must
    still be replaced."""
    if any(live(t) for t in tasks):
        return True
    last = decisive(service, tasks)
    if seen.is_current(last):
        return last.created_at >= since and ended_by_itself(last)
    return given_up(service, tasks)


def _open_to_it(p: Transaction, service: Service, slot_key: int | str) -> bool:
    """Whether a slot may get a new task: in global modes, its node must be eligible and take new tasks."""
    if not isinstance(slot_key, str):
        return True
    node = p.view.nodes.get(slot_key)
    return node is not None and global_.gets(service, node) and node.blocking_condition is None


def _stopped(
    p: Transaction, service: Service, status: UpdateStatus | None, rules: Rules, touched: Touched, total: int
) -> bool:
    """Pause the update or roll it back if too many slots have failed; returns whether it did."""
    config = rules.config
    if config.failure_action == "continue" or status is None or not touched.failed:
        return False
    if len(touched.failed) / max(1, total) <= config.max_failure_ratio:
        return False
    task = touched.failed[-1]
    cause = _find_cause(p, service, task, rules)
    if any(rule.blocks_task(p.view, service, task) for rule in p.extensions.update_rules) and (
        config.failure_action == "pause" or not dependencies.has_older_task(p.view, service)
    ):
        _pause(p, service, msgspec.structs.replace(status, awaits_volume=True), rules, cause)
    else:
        _fail(p, service, status, rules, cause)
    return True


def _is_held_by_errors(p: Transaction, service: Service, status: UpdateStatus | None, rules: Rules) -> bool:
    """Fail an update whose tasks fail their requests, and replace no more tasks while that is suspected."""
    errors = service.route_errors
    if errors is None or status is None or rules.back or rules.config.failure_action == "continue":
        return False
    if errors.broken_by:
        return False  # the old tasks are no better, and this update may be the fix
    if errors.routed_service and rules.config.failure_action == "pause":
        return False  # no task is left to replace, and the remedy may be a change of another service
    if detail := route_errors.describe_failure(service):
        cause = UpdateCause(code=Cause.ROUTE_ERRORS, task_id=errors.task_id, detail=detail, route=errors.url)
        _fail(p, service, status, rules, cause)
        return True
    until = route_errors.get_decision_time(service) if route_errors.is_fatal(service) else 0
    if p.now < until:
        p.wake(Key(KeyKind.SERVICE, service.id), until)
    return p.now < until


def _find_cause(p: Transaction, service: Service, task: Task, rules: Rules) -> UpdateCause:
    """Return why a task makes its slot count as failed."""
    if task.status.state.terminal:
        code, detail = Cause.TASK_ENDED, ""
    elif task.status.state == TaskState.PENDING:
        code, detail = Cause.NO_NODE, describe_unplaced(p, service, task)
    elif task.awaits_port:
        code, detail = Cause.NOT_LISTENING, f"task {task.id} is still {task.status.message}"
    elif task.status.cause == Cause.STILL_UNHEALTHY:
        check = defaults.container(service.spec.task_template).healthcheck
        text = f"task {task.id} is unhealthy after its start period"
        if not (check and check.start_period):  # the image's own check may have one
            advice = " (a slow start needs a longer start_period)" if check and check.test else ""
            text = f"task {task.id} is still unhealthy{advice}"
        code, detail = Cause.NO_PROGRESS, ": ".join(filter(None, (text, task.status.err)))
    else:
        is_extended = upgrades.is_upgrading(task) and upgrades.DEADLINE_LABEL not in service.spec.labels
        allowed = duration_text(upgrades.UPGRADE_DEADLINE if is_extended else rules.deadline)
        code, detail = Cause.NO_PROGRESS, f"task {task.id} made no progress within {allowed}"
    return UpdateCause(code=code, task_id=task.id, detail=detail)


def _fail(p: Transaction, service: Service, status: UpdateStatus, rules: Rules, cause: UpdateCause) -> None:
    """Roll the update back if its failure action asks for that and it is possible; otherwise pause it."""
    note = ""
    if rules.config.failure_action == "rollback" and not rules.back:
        before = previous_of(p.view, service)
        if before is not None and service.previous_spec is not None:
            try:
                must_be_kept(p.view, before)
                restored, notices = keep_protections(service.previous_spec, service.spec)
                check_kept(restored, notices)
                restored = keep_live_count(restored, service.spec, rollback=True)
                # another service may have taken one of its old ports meanwhile
                for check in (*p.extensions.rollback_checks, must_be_free):
                    check(p.view, msgspec.structs.replace(service, spec=restored))
            except InvalidSpec as err:
                note = f", and cannot be rolled back: {err}"
            else:
                delays = (
                    one.delay_rollback(p, service, cause.task_id, restored)
                    for one in p.extensions.update_rules
                )
                if until := max(delays, default=0):
                    p.wake(Key(KeyKind.SERVICE, service.id), until)
                else:
                    _roll_back(p, service, (restored, before), cause, notices)
                return
    _pause(p, service, status, rules, cause, note)


def _pause(
    p: Transaction, service: Service, status: UpdateStatus, rules: Rules, cause: UpdateCause, note: str = ""
) -> None:
    message = format_update_stop("rollback paused" if rules.back else "update paused", cause, note)
    state = "rollback_paused" if rules.back else "paused"
    _say(p, service, msgspec.structs.replace(status, state=state, message=message, stored_cause=cause))


def _roll_back(
    p: Transaction,
    service: Service,
    target: tuple[ServiceSpec, Revision],
    cause: UpdateCause,
    notices: list[str],
) -> None:
    """Roll back to the previous revision. The rollback itself cannot be rolled back."""
    assert service.previous_spec is not None
    note = "".join(f"; warning: {one}" for one in notices)
    spec, before = carry_volumes(p.view, service, *target)
    if p.view.revisions.get(before.id) is None:
        p.put(before)
    restored = msgspec.structs.replace(
        service,
        spec=spec,
        revision_id=before.id,
        previous_spec=None,
        previous_revision_id="",
        tracked=dealt_with(p.view, service.previous_spec),
        update_status=UpdateStatus(
            state="rollback_started",
            message=format_update_stop("update rolled back", cause, note),
            started_at=p.now,
            stored_cause=cause,
            note=note if p.view.cluster and features.is_upgraded(p.view.cluster.feature_level) else "",
        ),
    )
    p.put(bookkeeping.record_undo(service, assign_logins(service, restored), p.now))
    p.more(Key(KeyKind.SERVICE, service.id))


def _hand_out(
    p: Transaction,
    service: Service,
    rules: Rules,
    touched: Touched,
    dirty: Mapping[int | str, list[Task]],
    older: Mapping[int | str, Task],
    seen: SlotIndex,
) -> StepsTo[list[int | str]]:
    """Create the new tasks of the next slots; returns the keys of these slots.

    ``dirty`` and ``older``: the slots that still need a new task, with their old tasks or task. Slots where nothing runs come first. Otherwise,
    an update or rollback that interrupts another would stop healthy tasks in addition to those already stopped. With stop-first, the new task is
    only prepared for now; the old one is stopped when it is ready.
    """
    config = rules.config
    key = Key(KeyKind.SERVICE, service.id)
    if protection.is_needed(p, service, key, before=rules.since):  # later work may need the new revision
        return []
    resting = touched.resting(config.delay, p.now)
    if resting:
        p.wake(key, min(resting))
    busy = touched.unreached + len(resting)
    left = len(dirty) + len(older)
    room = left if not config.parallelism else min(left, max(0, config.parallelism - busy))
    down = {n for n, old in dirty.items() if not any(t.status.state == TaskState.RUNNING for t in old)}
    down.update(n for n in seen.idle if n in older)
    in_order = heapq.merge(sorted(dirty), (n for n in seen.list_older() if n in older))
    candidates = itertools.chain(sorted(down), (n for n in in_order if n not in down))
    free = (
        n
        for n in candidates
        if not any(
            protection.must_wait(p, service, old, key) for old in (dirty[n] if n in dirty else [older[n]])
        )
    )
    numbers = []
    first = config.order == "start-first"
    # with start-first, the new task runs next to the old one, so the old one counts if the number per node is limited
    strict = first and is_limited_per_node(service)
    for number in itertools.islice(free, room):
        leaving = dirty[number] if number in dirty else [older[number]]
        for old in leaving if not strict else ():
            if old.node_id:
                p.discount(old)
        cause = UNPLACED if leaving and not any(old.node_id for old in leaving) else "update"
        make(p, service, number, ready=not first or not leaving, cause=cause)
        p.updating.pop(service.id, None)
        numbers.append(number)
        yield None
    return numbers


def _complete(
    p: Transaction, service: Service, status: UpdateStatus | None, rules: Rules, touched: Touched
) -> None:
    if status is None or touched.unreached:
        return
    if touched.unsteady:
        return  # wait until the crash loop ends, or reaches the limit of restarts
    monitor = rules.config.monitor
    watched_until = (touched.latest() or p.now - monitor) + monitor
    if p.now < watched_until:
        p.wake(Key(KeyKind.SERVICE, service.id), watched_until)
        return
    word = "rollback" if rules.back else "update"
    state = "rollback_completed" if rules.back else "completed"
    message = f"{word} completed"
    if get_rollback_reason(status):  # no failed task remains to show the cause
        message += f"; {status.message}"
    else:
        message += status.note
        status = msgspec.structs.replace(status, stored_cause=None)
    _say(p, service, msgspec.structs.replace(status, state=state, message=message, completed_at=p.now))


def _say(p: Transaction, service: Service, status: UpdateStatus) -> Service:
    changed = msgspec.structs.replace(service, update_status=status)
    p.put(changed)
    return changed
