"""Records the paths of the volumes that nodes keep for a service."""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.control import kept_paths
from swarm_agent.core.control.controller import PerServiceController, Wanted
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.stored.records import Cluster, Service
from swarm_agent.core.store import Change


class KeptPathController(PerServiceController):
    """Adds the paths that tasks report to their service."""

    kind = KeyKind.KEPT_PATHS
    watches = (Cluster, Service)
    early = True  # the same pass may replace the task, and has to know where its data is

    def everything(self) -> Iterable[Wanted]:
        services = self.store.services.all() if kept_paths.is_enabled(self.store) else ()
        return [Key(self.kind, service.id) for service in services]

    def interests(self, change: Change) -> Iterable[Wanted]:
        old, new = change.old, change.new
        if isinstance(new, Cluster) and old is not None and old.feature_level != new.feature_level:
            return self.everything()
        if isinstance(new, Service) and (new.kept_paths or (old and old.revision_id != new.revision_id)):
            # An automatic rollback records nothing, and a migration is created before those that await it.
            is_current = kept_paths.record(self.store, new) is new
            return () if is_current else (Key(self.kind, new.id),)
        return ()

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        container = change.new and change.new.status.container
        if container and service and any(path not in service.image_paths for path in container.image_paths):
            return (Key(self.kind, service.id),)
        return ()

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(key.id)
        if (service := p.view.services.get(key.id)) is None:
            return
        containers = (task.status.container for task in p.view.tasks.by("service", key.id))
        reported = {path for one in containers if one for path in one.image_paths}
        if (recorded := kept_paths.record(p.view, service, reported)) is not service:
            p.put(recorded)
