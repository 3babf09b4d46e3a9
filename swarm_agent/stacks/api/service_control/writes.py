"""Decides what an action does to each service, and writes all of them at once.

1. A service that has completed is not stopped. It runs again only if the request names it.
2. Starting frees the slots that were stopped or given up, and ends the delay of a crash loop.
3. Restarting replaces the tasks like an update. A service without tasks is started instead. A restart of a
   whole stack does not interrupt a job or a migration.
4. Starting, restarting and scaling up also start the stopped services that these depend on.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from msgspec.structs import replace

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader import retry_writes, service_rows
from swarm_agent.core.api.leader.writes import check_proposal, set_result
from swarm_agent.core.control.changes import AcceptedService, DeclaredService, ServiceTransition
from swarm_agent.core.control.names import named_service
from swarm_agent.core.control.orchestrator import data_hold, dependencies, jobs, protection, stopping
from swarm_agent.core.control.orchestrator.update import is_unfinished
from swarm_agent.core.control.replica_count import keep_live_count, list_scaling_warnings, with_count
from swarm_agent.core.control.service_changes import open_changes
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec, OutOfSequence
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.service_control import ControlServices
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec, StackSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import PendingView, View
from swarm_agent.stacks.api.service_control.requests import (
    ControlEffect,
    ControlledServiceView,
    ControlledView,
    select_services,
)
from swarm_agent.stacks.deployments.service_state import ServiceState, classify_service
from swarm_agent.stacks.planning.stack_warnings import list_full_networks


async def control(backend: Leader, command: ControlServices) -> Response:
    await backend.read_barrier()
    while True:
        draft = _ControlDraft(backend, command)
        groups = open_changes(backend.store, draft.view.groups(), draft.now)
        if command.dry_run:
            await check_proposal(backend, groups)
        set_result(backend, _respond(command, draft, backend.store.index + 1))
        if command.dry_run or not groups or (await backend.propose(groups)).accepted[0]:
            break
    for service in () if command.dry_run else draft.retried:
        await retry_writes.retry_slots(backend, service)
    return _respond(command, draft, backend.store.index)


def _respond(command: ControlServices, draft: _ControlDraft, index: int) -> Response:
    change = f"{command.action}-{index}-{draft.now}"
    effects = list(draft.effects.values())
    return json_response(ControlledView(services=effects, warnings=draft.warnings, change=change))


class _ControlDraft:
    """The store as it would be after the command."""

    def __init__(self, backend: Leader, command: ControlServices) -> None:
        self._backend, self._store = backend, backend.store
        self._is_named, self._is_forced = bool(command.services), command.force
        self.now = backend.now()
        self.view = PendingView(backend.store)
        self.view.group(f"stack/{command.stack}")
        self.effects: dict[str, ControlledServiceView] = {}  # by service id
        self.warnings: list[str] = []
        self.retried: list[Service] = []
        listed = select_services(self._store, command)
        services = list({one.id: one for one in listed}.values())
        for service in services:
            service_rows.check_changeable(service)
            if 0 < command.version < service.spec_version:
                raise OutOfSequence
        if command.action == "stop":
            self._stop(services)
            return
        if command.action == "scale":
            counts = {one.id: count for one, count in zip(listed, command.replicas, strict=True)}
            for service in services:
                self._scale(service, counts[service.id])
            self._warn_of_addresses([one for one in services if counts[one.id] > defaults.replicas(one.spec)])
            services = [one for one in services if counts[one.id]]
        else:
            for service in services:
                (self._start if command.action == "start" else self._restart)(service)
        self._start_dependencies(services)

    def _note(self, service: Service, effect: ControlEffect, message: str = "") -> None:
        name = service.spec.name or ""
        self.effects[service.id] = ControlledServiceView(name=name, effect=effect, message=message)

    def _classify(self, service: Service) -> ServiceState:
        return classify_service(self._store, replace(service, stopped_at=0), self.now)

    def _stop(self, services: list[Service]) -> None:
        chosen = {one.id for one in services}
        dependents: defaultdict[str, list[Service]] = defaultdict(list)
        for other in self._store.services.all():
            for needed in _list_needed(self._store, other):
                dependents[needed.id].append(other)
        for service in services:
            name = service.spec.name
            if service.stopped_at:
                self._note(service, "none", "is already stopped")
            elif _has_completed(service, self._classify(service)):
                self._note(service, "none", "has completed")
            else:
                after = tuple(one.id for one in dependents[service.id] if one.id in chosen)
                self.view.put(replace(service, stopped_at=self.now, stops_after=after))
                self._note(service, "stop")
                has_older = is_unfinished(service) and dependencies.has_older_task(self._store, service)
                if has_older and not data_hold.is_held(service):
                    self.warnings.append(
                        f"the update of {name} is unfinished, so the service will start with its new spec"
                    )
                self.warnings += (
                    f"{one.spec.name} depends on {name}, and keeps running"
                    for one in dependents[service.id]
                    if one.id not in chosen and _is_sibling(one, service) and self._has_tasks(one)
                )

    def _has_tasks(self, service: Service) -> bool:
        return not service.stopped_at and any(map(at_work, self._store.tasks.by("service", service.id)))

    def _start(self, service: Service, message: str = "") -> None:
        state, name = self._classify(service), service.spec.name
        is_scheduled = options(service.spec.labels).schedule is not None
        has_completed = not service.stopped_at and _has_completed(service, state)
        if has_completed and not self._is_named:
            self._note(service, "none", f"has completed; to run it again: swarmctl start {name}")
        elif is_scheduled and not service.stopped_at:
            self._note(service, "none", f"follows its schedule; to run it now: swarmctl run {name}")
        elif defaults.is_replicated(service.spec) and not state.desired and not service.stopped_at:
            self._note(service, "none", f"has 0 replicas; to change that: swarmctl scale {name}=1")
        elif self._has_tasks(service) and _is_running(service, state):
            self._note(service, "none", "is already running")
        else:
            changed = stopping.resume(service, self.now)
            if service.job is not None and not is_scheduled and (has_completed or state.failure is not None):
                changed = jobs.again(changed, self.now)
            self._backend.admission.check(self._store, ServiceTransition(service, changed))
            self.view.put(changed)
            self.retried += [] if service.stopped_at else [changed]
            self.warnings += service_rows.list_hold_warnings(self._store, service)
            self._note(service, "run" if has_completed else "start", message)

    def _restart(self, service: Service) -> None:
        name = service.spec.name
        if not self._has_tasks(service) or options(service.spec.labels).schedule is not None:
            self._start(service)
        elif dependencies.runs_once(self._store, service) and not self._is_named:
            self._note(service, "none", f"is a one-time task; to run it again: swarmctl restart {name}")
        elif self._is_forced and any(protection.list_awaited(self._store, service, self.now)):
            self._note(service, "restart", "its waiting change replaces the tasks")
        elif is_unfinished(service) and dependencies.has_older_task(self._store, service):
            raise FailedPrecondition(
                f"the update of service {name} is unfinished, and a restart would replace the tasks of the "
                f"earlier release too: see swarmctl why {name}"
            )
        else:
            template = service.spec.task_template
            forced = replace(template, force_update=(template.force_update or 0) + 1)
            changed = self._update(service, replace(service.spec, task_template=forced))
            self.view.put(changed)
            self._inherit_run(service, changed)
            self._note(service, "restart")

    def _inherit_run(self, service: Service, changed: Service) -> None:
        """Let the restart of a release that has run go ahead without the jobs that a new one waits for."""
        revision = self.view.revisions.get(changed.revision_id)
        is_held = dependencies.is_held(self.view, changed, changed.revision_id)
        if revision and is_held and not dependencies.is_held(self._store, service, service.revision_id):
            for row in dependencies.waive_jobs(changed, revision):
                self.view.put(row)

    def _scale(self, service: Service, count: int) -> None:
        if not defaults.is_replicated(service.spec):
            kind = "a job" if service.job is not None else "global"
            raise InvalidSpec(f"service {service.spec.name} is {kind}, so it has no replicas to scale")
        spec = with_count(service.spec, count)
        notices = list_scaling_warnings(spec, service.spec)
        if defaults.replicas(keep_live_count(spec, service.spec)) != count:
            raise FailedPrecondition(
                f"service {spec.name} is autoscaled, so it cannot be set to {count} replicas: change its "
                "labels swarm-agent.autoscale.min and .max"
            )
        if count == defaults.replicas(service.spec) and not service.stopped_at:
            self._note(service, "none", f"already has {count} replica{'s' * (count != 1)}")
            return
        service_rows.acceptable(self._backend, self.view, spec, service.spec)
        changed = self._update(service, spec)
        changed = stopping.resume(changed, self.now) if service.stopped_at else changed
        self._backend.admission.check(self.view, DeclaredService(service, changed))
        self.view.put(changed)
        accepted = AcceptedService(self._backend.controllers.usage, changed)
        self.warnings += notices + service_rows.warnings(self._backend, self.view, accepted)
        self._note(service, "scale")

    def _warn_of_addresses(self, grown: list[Service]) -> None:
        """Count the whole stack of each service, as a plan does."""
        for stack in sorted({one.spec.labels.get(STACK_LABEL, "") for one in grown}):
            specs = (one.spec for one in self.view.services.all())
            members = tuple(spec for spec in specs if spec.labels.get(STACK_LABEL, "") == stack)
            self.warnings += list_full_networks(self.view, StackSpec(services=members))

    def _update(self, service: Service, spec: ServiceSpec) -> Service:
        changed, revision = service_rows.updated(self._backend, self.view, service, spec, "")
        if self.view.revisions.get(revision.id) is None:
            self.view.put(revision)
        return changed

    def _start_dependencies(self, services: list[Service]) -> None:
        """Only within a stack, because a deployer may not change the services of another."""
        queue = list(services)
        for service in queue:
            for needed in _list_needed(self._store, service):
                if not needed.stopped_at or needed.id in self.effects:
                    continue
                if _is_sibling(service, needed):
                    self._start(needed, f"{service.spec.name} depends on it")
                    queue.append(needed)
                else:
                    self.warnings.append(f"{service.spec.name} depends on a stopped service of another stack")


def _list_needed(view: View, service: Service) -> Iterator[Service]:
    names = (one.service for one in options(service.spec.labels).depends_on)
    return filter(None, (named_service(view, service, name) for name in names))


def _is_sibling(one: Service, other: Service) -> bool:
    return one.spec.labels.get(STACK_LABEL) == other.spec.labels.get(STACK_LABEL)


def _has_completed(service: Service, state: ServiceState) -> bool:
    if options(service.spec.labels).schedule is not None or not (state.slots and state.is_settled):
        return False
    return state.failure is None and all(slot.reason == StateReason.COMPLETED for slot in state.slots)


def _is_running(service: Service, state: ServiceState) -> bool:
    """A job's completed slots stay as they are."""
    is_whole = service.job is not None or len(state.slots) >= state.desired
    done = (StateReason.IDLE, StateReason.COMPLETED) if service.job is not None else (StateReason.IDLE,)
    return is_whole and all(slot.working is not None or slot.reason in done for slot in state.slots)
