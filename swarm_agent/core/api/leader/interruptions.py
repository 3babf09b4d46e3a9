"""Judges what a command's writes would do to the work that ``orchestrator.protection`` protects.

Every command passes here, also in a dry run. For each service or node that it changes:

1. If the controllers can leave the task to finish, as in an update or a drain, the command is accepted.
2. If they cannot, it is refused. That applies to stopping or removing the service or one on which the work
   depends. It also applies to replacing an upgrade of data, whose result the next image may not open.
3. A forced command ends the protection of the present tasks instead. It does so also for the work that an
   earlier change of its services waits for, so that a waiting command can be repeated with force.
4. A deployer of named services can force only the work of those.

Removing a one-off task or a job that is connected to nothing is itself the request to end it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import dependencies, protection
from swarm_agent.core.control.orchestrator.protection import ProtectedWork
from swarm_agent.core.control.stack_members import find_service, list_services
from swarm_agent.core.control.tasks import at_work, draining
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import (
    AbandonRun,
    ApplyStack,
    DryRun,
    FinishDeployment,
    Preview,
    RecoverService,
    RollBackStack,
    RunJob,
)
from swarm_agent.core.objects.errors import FailedPrecondition, PermissionDenied
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.notices import list_views, with_code
from swarm_agent.core.objects.remedies import FORCE, ClientSyntax, get_syntax
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.service_control import ControlServices
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.store import Delete, Group, Put, View
from swarm_agent.core.store.writes import Write


class Interruption(NamedTuple):
    work: ProtectedWork
    can_wait: bool
    needed: str = ""  # the changed service, if the work only depends on it


class InterruptionGuard:
    """Lives for one command. ``services``: the names to which its client is limited, if any."""

    def __init__(self, command: object, *, is_forced: bool, services: Collection[str] = ()) -> None:
        self._services = services
        self._is_dry_run = isinstance(command, DryRun) or getattr(command, "dry_run", False)
        self._command = command = command.command if isinstance(command, DryRun | Preview) else command
        self.is_forced = is_forced or (isinstance(command, ControlServices | RunJob) and command.force)
        # An automatic rollback has already checked that it is safe for the data.
        self._ends_upgrades = isinstance(command, FinishDeployment)
        self._warnings: list[str] = []
        self._interrupted: dict[str, str] = {}  # a warning for each service

    def admit(self, view: View, groups: tuple[Group, ...], now: int) -> tuple[Group, ...]:
        """Return the groups to propose. Raises FailedPrecondition or PermissionDenied."""
        if isinstance(self._command, AbandonRun):  # it withdraws only the tasks that have not started
            return groups
        admitted, self._warnings = [], []
        for group in groups:
            every = list(_list_interruptions(view, group, now))
            if self.is_forced and not all(self._may_force(one.work) for one in every):
                raise PermissionDenied(
                    "forcing this change would interrupt the work of a service that this identity does not "
                    "have: wait until that has ended, or ask an admin"
                )
            found = [one for one in every if not self._forces(one.work)]
            if refused := next((one for one in found if not one.can_wait), None):
                refusal = FailedPrecondition(_format_refusal(view, refused))
                raise refusal.with_cause(Cause.WORK_IN_PROGRESS, FORCE)
            by_service = {one.work.task.service_id: one for one in found}
            self._warnings += (protection.describe_wait(view, one.work) for one in by_service.values())
            forced = [one.work for one in every if self._forces(one.work)]
            self._note_interrupted(view, forced)
            admitted.append(_end_protection(view, group, forced, now))
        return tuple(admitted)

    def list_releases(self, view: View, now: int) -> tuple[Group, ...]:
        """Return the writes with which a forced command ends the waits of earlier changes."""
        services = _list_declared(view, self._command) if self.is_forced else ()
        awaited = (one for service in services for one in protection.list_awaited(view, service, now))
        found = list(filter(self._may_force, awaited))
        self._note_interrupted(view, found)
        if self._is_dry_run or not found:
            return ()
        return (_end_protection(view, Group("interruptions", ()), found, now),)

    def _note_interrupted(self, view: View, found: list[ProtectedWork]) -> None:
        for work in found if self.is_forced else ():
            text = f"{protection.describe_work(view, work)}, and the forced change interrupts it"
            self._interrupted.setdefault(work.task.service_id, text)

    def _may_force(self, work: ProtectedWork) -> bool:
        return not self._services or work.task.service_name in self._services

    def _forces(self, work: ProtectedWork) -> bool:
        return self.is_forced or (self._ends_upgrades and work.is_upgrade)

    def add_warnings(self, response: Response) -> Response:
        """Return the response with the work that the command's latest writes wait for or interrupt."""
        warnings = [*self._warnings, *self._interrupted.values()]
        return add_warnings(response, with_code(Cause.WORK_IN_PROGRESS, warnings))


def add_warnings(response: Response, warnings: Sequence[str]) -> Response:
    """Return a command's response, which is empty or a JSON object, with further warnings."""
    if not (warnings and response.body):
        return response
    body = msgspec.json.decode(response.body)
    body["Warnings"] = [*(body.get("Warnings") or ()), *warnings]
    if "Notices" in body:
        body["Notices"] += list_views(warnings)
    return json_response(body, response.status)


def _list_declared(view: View, command: object) -> Iterable[Service]:
    """Return the services for whose declared state the command's client waits."""
    if isinstance(command, ApplyStack | RollBackStack):
        only = command.only if isinstance(command, ApplyStack) else ()
        names = {*only, *(f"{command.name}_{name}" for name in only)}
        return [one for one in list_services(view, command.name) if not only or one.spec.name in names]
    if isinstance(command, ControlServices):
        named = (find_service(view, command.stack, name) for name in command.services)
        return filter(None, named) if command.services else list_services(view, command.stack)
    if isinstance(command, RecoverService):
        return filter(None, [view.services.get(command.service)])
    return ()


def _list_interruptions(view: View, group: Group, now: int) -> Iterator[Interruption]:
    for write in group.writes:
        if isinstance(write, Put) and isinstance(write.record, Node):
            yield from _judge_node(view, write.record, now)
        elif isinstance(write, Put) and isinstance(write.record, Service):
            if before := view.services.get(write.record.id):
                yield from _judge_service(view, before, write.record, now)
        elif isinstance(write, Delete) and write.kind == "service":
            before = view.services.get(write.id)
            if before is not None and not (_is_unconnected(view, before) and _removes_only(group, before)):
                yield from _judge_service(view, before, None, now)


def _judge_service(view: View, before: Service, after: Service | None, now: int) -> Iterator[Interruption]:
    is_ended = after is None or bool(after.stopped_at and not before.stopped_at)
    is_replaced = after is not None and _replaces_tasks(before, after)
    if not (is_ended or is_replaced or (after is not None and _has_fewer_replicas(before, after))):
        return
    if after is None or not options(after.spec.labels).interruptible:
        for work in protection.list_work(view, before, now):
            yield Interruption(work, can_wait=not (is_ended or (work.is_upgrade and is_replaced)))
    is_gone = after is None or is_replaced or is_ended or not defaults.replicas(after.spec)
    if is_gone and any(task.ready for task in view.tasks.by("service", before.id)):
        for work in protection.list_dependent_work(view, before, now):
            yield Interruption(work, can_wait=not is_ended, needed=before.spec.name or "")


def _judge_node(view: View, after: Node, now: int) -> Iterator[Interruption]:
    before = view.nodes.get(after.id)
    if before is None or before.spec == after.spec:
        return
    services = {task.service_id for task in view.tasks.by("node", after.id) if at_work(task)}
    for service in filter(None, map(view.services.get, sorted(services))):
        if draining(after) or not node_matches(defaults.constraints(service.spec.task_template), after):
            own = protection.list_work(view, service, now)
            found = [work for work in own if work.task.node_id == after.id]
            found += protection.list_dependent_work(view, service, now)
            yield from (Interruption(work, can_wait=True) for work in found)


def _replaces_tasks(before: Service, after: Service) -> bool:
    if before.job is not None and after.job is not None:
        return before.job.iteration != after.job.iteration
    return before.revision_id != after.revision_id


def _has_fewer_replicas(before: Service, after: Service) -> bool:
    return defaults.is_replicated(before.spec) and defaults.replicas(after.spec) < defaults.replicas(
        before.spec
    )


def _removes_only(group: Group, service: Service) -> bool:
    return all(
        one.id == service.id for one in group.writes if isinstance(one, Delete) and one.kind == "service"
    )


def _is_unconnected(view: View, service: Service) -> bool:
    """Return whether a service is a one-off task, or a job whose spec shows no way to any data."""
    if service.one_off is not None or service.job is None:
        return service.one_off is not None
    chosen, template = options(service.spec.labels), service.spec.task_template
    container = defaults.container(template)
    has_access = template.networks or container.mounts or container.secrets or container.env
    is_declared = chosen.interruptible is False or chosen.depends_on or chosen.backup_first
    is_member = STACK_LABEL in service.spec.labels or dependencies.is_awaited(view, service)
    return not (has_access or is_declared or is_member)


def _end_protection(view: View, group: Group, found: list[ProtectedWork], now: int) -> Group:
    """Return the group with ``interrupted_at`` in each service that has such work and stays."""
    ids = {work.task.service_id for work in found}
    writes: list[Write] = []
    for write in group.writes:
        if isinstance(write, Put) and write.record.id in ids:
            ids.remove(write.record.id)
            writes.append(replace(write, record=replace(write.record, interrupted_at=now)))
        else:
            ids -= {write.id} if isinstance(write, Delete) else set()
            writes.append(write)
    others = filter(None, map(view.services.get, sorted(ids)))
    writes += (Put(replace(one, interrupted_at=now), one.version) for one in others)
    return replace(group, writes=tuple(writes)) if found else group


def _format_refusal(view: View, found: Interruption) -> str:
    harm = f"and it depends on {found.needed}" if found.needed else "and this change would interrupt it"
    option = "" if get_syntax() is ClientSyntax.DOCKER else f"{FORCE}, or "  # its --force means a restart
    return (
        f"{protection.describe_work(view, found.work)}, {harm}. Wait until that has ended, or force the "
        f"change: {option}first run {protection.format_permission(view, found.work)}"
    )
