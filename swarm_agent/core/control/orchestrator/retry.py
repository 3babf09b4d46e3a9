"""Ends the restart back-off early: on request, or after a change that may have removed its cause."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarm_agent.core.control.controller import Controller, Wanted
from swarm_agent.core.control.orchestrator import dependencies, global_
from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.control.orchestrator.slot import decisive, given_up, reconcile_tasks
from swarm_agent.core.control.tasks import live, make
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.images import parse_image
from swarm_agent.core.objects.labels.options import RESTART_MAX_DELAY
from swarm_agent.core.objects.registries import repository, scopes
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.records import Login, Node, Service, Task
from swarm_agent.core.store import Change, View, slot_index_key


class RetryController(Controller):
    """Retries the tasks that new credentials, a returned image or a recovered node may help."""

    kind = KeyKind.RETRY
    watches = (Login, Service, Node, StoredImage)

    def everything(self) -> Iterator[Wanted]:
        rows: list[Login | StoredImage] = [*self.store.logins.all(), *self.store.images.all()]
        for row in rows:  # the previous leader may not have got to a recent one
            if row.updated_at > self.store.now - RESTART_MAX_DELAY:
                tasks = self._list_users(row)
                yield from self._queue(task for task in tasks if task.created_at < row.updated_at)

    def interests(self, change: Change) -> Iterable[Wanted]:
        old, new = change.old, change.new
        if isinstance(change.row, Login):  # also a removed one, which may have hidden a valid one
            return self._queue(self._list_users(change.row))
        if isinstance(new, StoredImage):
            return self._queue(self._list_users(new)) if _has_arrived(old, new) else ()
        if old is None or new is None:
            return ()
        if isinstance(new, Service):
            return self._queue(self._list_unstarted(new.id)) if old.registry_auth != new.registry_auth else ()
        if old.blocking_condition is None or new.blocking_condition is not None:
            return ()
        slots = {slot_index_key(t.service_id, t.slot_key): None for t in self.store.tasks.by("node", new.id)}
        tasks = (task for slot in slots for task in self.store.tasks.by("slot", slot))
        return self._queue(
            task
            for task in tasks
            if is_backing_off(task, self.store.now)
            and new.id in (task.node_id, _find_last_exit(self.store, task).node_id)
        )

    def _list_unstarted(self, service_id: str) -> Iterator[Task]:
        """The waiting tasks of slots whose last attempt did not get as far as running."""
        for task in self.store.tasks.by("service", service_id):
            if (
                is_backing_off(task, self.store.now)
                and not _find_last_exit(self.store, task).status.started_at
            ):
                yield task

    def _list_users(self, row: Login | StoredImage) -> Iterator[Task]:
        for service in self.store.services.all():
            for task in self._list_unstarted(service.id):
                revision = self.store.revisions.get(task.revision_id)
                if revision is not None:
                    init_image = revision.pre_start.image if revision.pre_start is not None else ""
                    images = (defaults.container(revision.template).image or "", init_image)
                    if any(_is_needed(row, image) for image in images):
                        yield task

    def _queue(self, tasks: Iterable[Task]) -> list[Key]:
        return [Key(KeyKind.RETRY, task.service_id, task.id) for task in tasks]

    def subject(self, key: Key) -> Key:
        return Key(KeyKind.SERVICE, key.id)

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(key.id)
        service, task = p.view.services.get(key.id), p.view.tasks.get(str(key.slot_key))
        if service is not None and task is not None and is_backing_off(task, p.now):
            retry_slot(p, service, task.slot_key)
            p.more(key)  # the write may lose against a status report


def _has_arrived(old: StoredImage | None, new: StoredImage) -> bool:
    """Return whether the image was uploaded, or has become complete on another manager."""
    return old is None or old.pushed_at != new.pushed_at or not set(new.holders) <= set(old.holders)


def _is_needed(row: Login | StoredImage, image: str) -> bool:
    """Return whether a pull of the image may use this login or stored image."""
    if isinstance(row, Login):
        return row.id in scopes(image)
    if (parsed := parse_image(image)) is None or repository(image) != row.repository:
        return False
    return parsed.digest == row.digest if parsed.digest else (parsed.tag or "latest") in row.tags


def is_backing_off(task: Task, now: int) -> bool:
    """Return whether a task waits for its restart delay. It may already have been rejected by its node."""
    return task.desired_state == TaskState.READY and now < task.start_after


def _find_last_exit(view: View, task: Task) -> Task:
    """Return the task of the same slot that ended last, or else the task itself."""
    tasks = view.tasks.by("slot", slot_index_key(task.service_id, task.slot_key))
    return max((one for one in tasks if one.status.state.terminal), key=ended_at, default=task)


def has_given_up(view: View, service: Service, tasks: list[Task]) -> bool:
    """Return whether a slot of a service is empty because it failed and the restart policy allows no more."""
    if defaults.is_job(service.spec) or any(map(live, tasks)) or not given_up(service, tasks):
        return False
    last = decisive(service, tasks)
    if last.preset and not global_.gets(service, view.nodes.get(last.preset)):
        return False
    return last.status.state in (TaskState.FAILED, TaskState.REJECTED)


def retry_slot(p: Transaction, service: Service, slot_key: int | str) -> bool:
    """Try a waiting or given-up slot again at once, with a fresh back-off. Return whether it was either."""
    if service.stopped_at:
        return False
    service = dependencies.apply_fallback(p, service)
    tasks = p.at(service.id, slot_key)
    if tasks and has_given_up(p.view, service, tasks):
        make(p, service, slot_key, ready=True, cause="retry")
        return True
    if not _clear_delays(p, tasks):
        return False
    # a task that was rejected while it waited is only now replaced, by one with a delay of its own
    _clear_delays(p, reconcile_tasks(p, service, slot_key))
    return True


def _clear_delays(p: Transaction, tasks: list[Task]) -> bool:
    waiting = [task for task in tasks if is_backing_off(task, p.now)]
    for task in waiting:
        p.put(replace(task, start_after=0, failures=0))
    return bool(waiting)
