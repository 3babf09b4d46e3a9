"""Records the paths of the volumes that nodes keep for a service, and ends the orders for removed ones."""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.control import kept_paths, removed_volumes
from swarm_agent.core.control.controller import Controller, PerServiceController, Wanted
from swarm_agent.core.control.left_data import judge
from swarm_agent.core.control.tasks import aim, at_work, make
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Cluster, Node, Revision, Service, Task
from swarm_agent.core.store import Change, View


class KeptPathController(PerServiceController):
    """Adds the paths that tasks report to their service, and keeps its revisions classified."""

    kind = KeyKind.KEPT_PATHS
    watches = (Cluster, Service)
    early = True  # the same pass may replace the task, and has to know where its data is

    def everything(self) -> Iterable[Wanted]:
        return [Key(self.kind, service.id) for service in self.store.services.all()]

    def interests(self, change: Change) -> Iterable[Wanted]:
        old, new = change.old, change.new
        if isinstance(new, Cluster):
            return self.everything() if old and old.feature_level != new.feature_level else ()
        if new and (new.kept_paths or (old and (old.kept_paths or old.revision_id != new.revision_id))):
            # An automatic rollback records nothing, and a migration is created before those that await it.
            is_current = kept_paths.record(self.store, new) is new and not _reclassify(self.store, new)
            return () if is_current else (Key(self.kind, new.id),)
        return ()

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        container = change.new and change.new.status.container
        if not (container and service):
            return ()
        is_new = container.image_paths and not set(container.image_paths) <= set(service.image_paths)
        is_due = is_new or _awaits_record(change.new)
        return (Key(self.kind, service.id),) if is_due else ()

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(key.id)
        if (service := p.view.services.get(key.id)) is None:
            return
        # A volume that only a held revision has could hide the data of the revision that serves.
        tasks = [
            one
            for one in p.view.tasks.by("service", key.id)
            if one.status.container and not judge.is_task_held(p.view, service, one)
        ]
        reported = {
            path for one in tasks if one.status.container for path in one.status.container.image_paths
        }
        if (recorded := kept_paths.record(p.view, service, reported)) is not service:
            p.put(recorded)
        for revision in _reclassify(p.view, recorded):
            p.put(revision)
        for task in filter(_awaits_record, tasks):
            _place_again(p, recorded, task)


def _reclassify(view: View, service: Service) -> list[Revision]:
    """Return the service's revisions whose classification has changed."""
    stored = view.revisions.by("service", service.id)
    return [new for one in stored if (new := kept_paths.classify(view, service, one)) is not one]


def _awaits_record(task: Task) -> bool:
    container = task.status.container
    return bool(container and container.image_paths and not container.container_id and at_work(task))


def _place_again(tx: Transaction, service: Service, task: Task) -> None:
    """Replace a task that was placed without regard to its volumes, and has no container yet."""
    aim(tx, task, TaskState.REMOVE)
    make(
        tx,
        service,
        task.slot_key,
        cause=task.cause,
        ready=task.desired_state == TaskState.READY,
        start_after=task.start_after,
        attempt=task.attempt,
        failures=task.failures,
        recovered_at=task.recovered_at,
        replaces=task.replaces,
        revision_id=task.revision_id,
    )


class RemovedVolumeController(Controller):
    """Ends a node's order to set the volumes of a removed service aside."""

    kind = KeyKind.REMOVED_VOLUMES
    watches = (Node,)

    def everything(self) -> Iterable[Wanted]:
        return [Key(self.kind, node.id) for node in self.store.nodes.all() if node.removed_services]

    def interests(self, change: Change) -> Iterable[Wanted]:
        return (Key(self.kind, change.new.id),) if change.new and change.new.removed_services else ()

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        node = self.store.nodes.get(change.row.node_id) if service is None and change.new is None else None
        return (Key(self.kind, node.id),) if node and node.removed_services else ()

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(f"{key.kind}/{key.id}")
        node = p.view.nodes.get(key.id)
        if node is not None and (changed := removed_volumes.forget_finished(p.view, node)) is not node:
            p.put(changed)
