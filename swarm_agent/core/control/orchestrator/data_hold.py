"""Pauses an update that ``left_data.judge`` holds, and stores what that judge needs to know about tasks.

While the update is paused, ``dependencies.apply_fallback`` gives the slots the revision that has their data.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.control.controller import PerServiceController, Wanted
from swarm_agent.core.control.left_data import bookkeeping, judge
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.causes.codes import Cause, UpdateCause
from swarm_agent.core.objects.causes.sentences import format_update_stop
from swarm_agent.core.objects.stored.records import Cluster, Service, Task, UpdateStatus, VolumeClaim
from swarm_agent.core.store import Change


class ReplicaDataController(PerServiceController):
    """Records in a service with which mounts its tasks have run, and what nodes report about a new image."""

    kind = KeyKind.REPLICA_DATA
    watches = (Cluster, VolumeClaim)
    early = True  # the same pass may delete or replace the task

    def everything(self) -> Iterable[Wanted]:
        return [Key(self.kind, service.id) for service in self.store.services.all()]

    def interests(self, change: Change) -> Iterable[Wanted]:
        old, new = change.old, change.new
        if isinstance(new, VolumeClaim):  # the message of a hold names the host with the data
            services = self.store.services.by("name", new.service.lower())
            return [Key(self.kind, one.id) for one in services if is_held(one)]
        if isinstance(old, VolumeClaim):
            return ()
        return self.everything() if old and new and old.feature_level != new.feature_level else ()

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        task: Task | None = change.new
        if task is None or service is None or (container := task.status.container) is None:
            return ()
        if not (service.replica_data or container.image_paths or self._has_mounts(task)):
            return ()
        is_known = bookkeeping.record_tasks(self.store, service, [task]) is service
        return () if is_known else (Key(self.kind, service.id),)

    def _has_mounts(self, task: Task) -> bool:
        revision = self.store.revisions.get(task.revision_id)
        container = revision and revision.template.container_spec
        return bool(container and container.mounts)

    def again(self, subject: Key) -> Iterable[Key]:
        return (Key(self.kind, subject.id),) if subject.kind == KeyKind.SERVICE else ()

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(key.id)
        if (service := p.view.services.get(key.id)) is None:
            return
        recorded = bookkeeping.record_tasks(p.view, service, p.view.tasks.by("service", key.id))
        if (recorded := bookkeeping.record_idle(p.view, recorded)) is not service:
            p.put(recorded)
        if is_held(recorded):
            review(p, recorded)


def is_held(service: Service) -> bool:
    """Return whether the service's status shows a hold."""
    return service.update_status is not None and service.update_status.cause.code == Cause.LEAVES_DATA


def review(p: Transaction, service: Service) -> Service:
    """Pause the update of a held revision, or end such a pause. Return the service as it is then."""
    status = service.update_status
    if reason := judge.describe_hold(p.view, service):
        is_back = status is not None and status.state in ("rollback_started", "rollback_paused")
        cause = UpdateCause(code=Cause.LEAVES_DATA, detail=str(reason))
        status = UpdateStatus(
            state="rollback_paused" if is_back else "paused",
            message=format_update_stop("rollback paused" if is_back else "update paused", cause),
            started_at=status.started_at if status is not None else p.now,
            stored_cause=cause,
        )
    elif is_held(service):
        status = None
    reviewed = bookkeeping.record_hold(p.view, service, is_held=bool(reason))
    if status != service.update_status:
        reviewed = replace(reviewed, update_status=status)
    if reviewed is not service:
        p.put(reviewed)
    return reviewed
