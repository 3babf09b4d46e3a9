"""What leaders decide, judged entry by entry as it is written: promises that hold whatever hosts, links and tasks do meanwhile.

How many healthy tasks a service has says little while faults take some away. Who ended a task is written, though: a decision ends a
healthy task when it writes that a task that runs is to stop. So each promise is about those writes alone:

- an update or rollback never has more slots between their old task and their new one than its policy lets go at once. A slot is
  between from the write that ends its healthy task until another task of it runs, or ends by itself: a slot where the new task has failed
  is waited for no more, and its next attempt is the restart policy's business, not the update's. Where nothing ran when the new task was
  made nothing is lost, whatever came to run meanwhile;
- start-first ends a healthy task only beside another that runs;
- what moves (a drain, a rebalance) is between in one slot of a service at a time, but where there is no other place for it;
- ``volume-affinity: require``: no task is given to a node without the volume once somebody has been known for a while to hold it;
- a slot that writes to a local volume changes its node only with a warning, or by an operator's choice;
- ``depends-on``: no revision runs for the first time while the present run of a job that it waits for is not complete;
- a restricted service's spec, its previous spec and the revisions of its live tasks pass its stack's policy.

``Decisions.watch`` a store, of each manager; ``trouble`` says what was broken first.
"""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.access.policy import admission
from swarm_agent.core.control.revisions import same_but_placement
from swarm_agent.core.control.scheduler.start_order import choose_settings
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Node, Revision, Service, Task, VolumeClaim
from swarm_agent.core.store import Change, Store, slot_index_key
from swarm_agent.core.store.policies import find_policy

SlotKey = int | str

KNOWN_NS = 5 * defaults.SECOND  # a decision may be this old when it is written: it waited for its majority
BY_ITSELF = (TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED)


class Decisions:
    """See the module. Of an entry that several managers apply the first counts."""

    def __init__(self) -> None:
        self.trouble = ""
        self._index = 0
        # (service name, slot, volume) -> the host on which a task last started with it, and when
        self._used: dict[tuple[str, int, str], tuple[str, int]] = {}
        self._between: dict[
            str, dict[SlotKey, Task]
        ] = {}  # service id -> slot -> the healthy task an update ended
        self._down: dict[str, None] = {}  # tasks that were made where nothing ran
        self._ran: dict[str, dict[str, Revision]] = {}  # service id -> its revisions that have run, by id
        self._away: dict[str, int] = {}  # node id -> when it was last said to be down
        self._holders: dict[
            str, dict[str, int]
        ] = {}  # volume -> node id -> since when it is known to hold it

    def watch(self, store: Store) -> None:
        """Judge what is applied to it from here on. One that begins behind what was judged says nothing of what is known now."""
        if store.index >= self._index:
            self._index = store.index
            for node in store.nodes.all():
                self._volumes(node.id, node, store.now)
        store.watch(lambda index, changes: self._applied(store, index, changes))

    def _applied(self, store: Store, index: int, changes: Sequence[Change]) -> None:
        if index <= self._index:
            return
        self._index = index
        before = {c.row.id: c.old for c in changes if isinstance(c.row, Service)}
        touched: dict[str, list[Change]] = {}
        for change in changes:
            match change.row:
                case Node() as node:
                    self._volumes(node.id, change.new, store.now)
                    if any(
                        n is not None and n.status.state == NodeState.DOWN for n in (change.old, change.new)
                    ):
                        self._away[node.id] = store.now
                case Task() as task:
                    touched.setdefault(task.service_id, []).append(change)
                    if change.new is not None:
                        self._placed(store, change)
                        self._started(store, change)
                        self._check_copy(store, change)
                case VolumeClaim() as claim if claim.pending or change.new is None:
                    self._used.pop((claim.service, claim.slot, claim.volume), None)
                case _:
                    pass
        for service_id, of_it in touched.items():
            service = store.services.get(service_id)
            if service is None or defaults.is_job(service.spec):
                self._between.pop(service_id, None)
                continue
            old = before.get(service_id, service)
            self._updated(store, service, old or service, of_it)
            self._moved(store, service, of_it)
        if any(isinstance(c.row, Service | StackPolicy) or c.old is None for c in changes):
            self._check_policies(store)

    def _check_policies(self, store: Store) -> None:
        for service in store.services.all() if len(store.tables[StackPolicy]) else ():
            if policy := find_policy(store, service.spec.labels):
                found = admission.list_violations(store, service)
                if service.previous_spec is not None:
                    found += admission.list_spec_violations(store, policy, service.previous_spec)
                for id_ in {
                    task.revision_id for task in store.tasks.by("service", service.id) if _live(task)
                }:
                    revision = store.revisions.get(id_)
                    found += admission.list_revision_violations(store, policy, service.spec, revision)
                if found:
                    self._fail(f"restricted service {service.spec.name} violates its policy: {found[0]}")

    def _fail(self, text: str) -> None:
        self.trouble = self.trouble or f"entry {self._index}: {text}"

    # --- updates -----------------------------------------------------------------------------------------------------------
    def _updated(self, store: Store, service: Service, before: Service, changes: list[Change]) -> None:
        between = self._between.setdefault(service.id, {})
        ended = []
        for change in changes:
            slot_key: SlotKey = change.row.slot_key
            here = list(store.tasks.by("slot", slot_index_key(service.id, slot_key)))
            if slot_key in between and _over(between[slot_key], here):
                del between[slot_key]
            if change.old is None and not any(_runs(t) for t in here):
                self._down[change.row.id] = None
            if (
                _ends_a_healthy_one(change)
                and _for_an_update(store, service, change.new, here)
                and self._away.get(change.new.node_id, -KNOWN_NS)
                <= store.now - KNOWN_NS  # else it was ended as lost
            ):
                policies = [_policy(service), _policy(before)]  # it may be taken back in the same entry
                if not any(_runs(t) for t in here):
                    if not any(t.id in self._down and _live(t) for t in _present(service, here)):
                        between[slot_key] = change.new
                        ended.append(change.new)
                    if (
                        all(p.order == "start-first" for p in policies)
                        and not _moves_there(here)
                        and not any(
                            store.now - KNOWN_NS < t.status.finished_at for t in _present(service, here)
                        )
                    ):  # one that has just ended may have run when this was decided
                        self._fail(
                            f"an update ended {change.new.name}, which was healthy, and nothing runs in its place"
                        )
        if not ended:
            return
        for slot_key, old in list(between.items()):
            here = list(store.tasks.by("slot", slot_index_key(service.id, slot_key)))
            if _over(old, here) or (isinstance(slot_key, str) and not _takes(store.nodes.get(slot_key))):
                del between[slot_key]
        most = max((p.parallelism or 1 << 30) for p in (_policy(service), _policy(before)))
        if len(between) > most:
            self._fail(
                f"an update of {service.spec.name} goes on in {most} slots at a time, and ended healthy tasks in"
                f" {sorted(between, key=str)} before others ran there"
            )

    # --- moves -------------------------------------------------------------------------------------------------------------
    def _moved(self, store: Store, service: Service, changes: list[Change]) -> None:
        if options(service.spec.labels).min_healthy is not None or not any(
            _ends_a_healthy_one(c) and _replacement_of(store, c.new) is not None for c in changes
        ):
            return
        tasks = {t.id: t for t in store.tasks.by("service", service.id)}
        between = [
            t.slot_key
            for t in tasks.values()
            if t.replaces in tasks
            and _live(t)
            and t.node_id
            and t.status.state < TaskState.RUNNING
            and not _live(tasks[t.replaces])
            and tasks[t.replaces].status.started_at  # one that never ran costs nothing
        ]
        if len(between) > 1:
            self._fail(f"tasks of {service.spec.name} move in {between} at a time, none of which runs")

    # --- slots ------------------------------------------------------------------------------------------------------------
    def _volumes(self, node_id: str, node: Node | None, now: int) -> None:
        held = node.description.volumes if node is not None else ()
        for name in held:
            self._holders.setdefault(name, {}).setdefault(node_id, now)
        for name, nodes in self._holders.items():
            if name not in held:
                nodes.pop(node_id, None)

    def _placed(self, store: Store, change: Change) -> None:
        task, before = change.new, change.old
        if not task.node_id or (before is not None and before.node_id) or task.preset:
            return
        service, revision = store.services.get(task.service_id), store.revisions.get(task.revision_id)
        if service is None or revision is None:
            return
        if options(service.spec.labels).volume_affinity != "require":
            return
        slot = (t for t in store.tasks.by("service", service.id) if t.slot == task.slot and t.id != task.id)
        if any(t.node_id == task.node_id and t.status.state == TaskState.PREPARING for t in slot):
            return  # the slot's last task may have created the volume there, which its node has yet to report
        for name in _volumes_of(revision):
            if any(
                c.pending and c.current.node_id == task.node_id
                for c in store.volume_claims.by("volume", name)
            ):
                continue  # an operator chose this node, perhaps with --allow-empty
            holders = self._holders.get(name, {})
            if task.node_id not in holders and any(
                since < store.now - KNOWN_NS for since in holders.values()
            ):
                self._fail(
                    f"{task.name} requires volume {name} and was given to {task.node_id}, which has none"
                )

    def _check_copy(self, store: Store, change: Change) -> None:
        task, before = change.new, change.old
        service, revision = store.services.get(task.service_id), store.revisions.get(task.revision_id)
        if service is None or revision is None:
            return
        if (
            not defaults.is_replicated(service.spec)
            or options(service.spec.labels).volume_affinity == "ignore"
        ):
            return
        for mount in defaults.container(revision.template).mounts or ():
            if mount.type != "volume" or not mount.source or mount.read_only or mount.volume_options:
                continue
            node = store.nodes.get(task.node_id)
            host = (
                node.description.hostname if node else task.node_id
            )  # a host keeps its disk when it rejoins
            key = (task.service_name, task.slot, mount.source)
            if task.status.state == TaskState.RUNNING and (
                task.ready or not before or not before.status.started_at
            ):
                if self._used.get(key, ("",))[0] != host:
                    self._used[key] = (host, store.now)
                if not task.ready:  # a late report: the order of the starts is unknown
                    del self._used[key]
            elif key in self._used and task.node_id and not (before and before.node_id):
                used, since = self._used[key]
                warned = any(reason.code == "volume-moved" for reason in task.reasons)
                if host != used and since < store.now - KNOWN_NS and not warned:
                    self._fail(f"{task.name} silently left its copy of volume {mount.source} on {used}")

    # --- what waits for others -----------------------------------------------------------------------------------------------
    def _started(self, store: Store, change: Change) -> None:
        task, before = change.new, change.old
        ran, revision = self._ran.setdefault(task.service_id, {}), store.revisions.get(task.revision_id)
        if revision is None:
            return
        if task.status.started_at and not task.iteration:
            ran[revision.id] = revision
        if task.desired_state != TaskState.RUNNING or (
            before is not None and before.desired_state == TaskState.RUNNING
        ):
            return
        service = store.services.get(task.service_id)
        for wanted in options(service.spec.labels).depends_on if service is not None else ():
            other = next(iter(store.services.by("name", wanted.service.lower())), None)
            if other is None or other.updated_at > store.now - KNOWN_NS:
                continue  # it may have been begun anew while this was on its way
            if any(same_but_placement(revision, one) for one in ran.values()):
                continue
            if wanted.condition == "completed" and not _complete(store, other):
                self._fail(f"{task.name} was started, and {wanted.service} is not complete")


def _live(task: Task) -> bool:
    return task.desired_state <= TaskState.COMPLETE


def _runs(task: Task) -> bool:
    return _live(task) and task.status.state == TaskState.RUNNING


def _takes(node: Node | None) -> bool:
    if node is None or node.blocking_condition is not None:
        return False
    return node.spec.availability == "active" and node.status.state != NodeState.DOWN


def _ends_a_healthy_one(change: Change) -> bool:
    """Told to stop while it runs. One that has ended already, or is judged to have in the same write, costs nothing more."""
    old, new = change.old, change.new
    return (
        old is not None
        and new is not None
        and _runs(old)
        and new.desired_state == TaskState.SHUTDOWN
        and new.status.state == TaskState.RUNNING
    )


def _for_an_update(store: Store, service: Service, old: Task, here: list[Task]) -> bool:
    """Whether one of the present revision takes its place, and nothing else would have ended it."""
    if old.revision_id == service.revision_id:
        return False
    if not any(_live(t) and t.revision_id == service.revision_id for t in here):
        return False
    node = store.nodes.get(old.node_id)
    if node is None or node.status.state == NodeState.DOWN:
        return False
    if node.spec.availability == "drain" and any(t.replaces == old.id and not t.node_id for t in here):
        return False  # a drain stops a task that fits nowhere else
    own = store.revisions.get(old.revision_id)
    if isinstance(old.slot_key, str) and node.spec.availability != "active":
        return False
    wanted = [service.spec.task_template, *([own.template] if own is not None else [])]
    return all(node_matches(defaults.constraints(w), node) for w in wanted)


def _over(ended: Task, here: list[Task]) -> bool:
    """Whether a slot has another task that runs, has one that ended by itself since, or is to have none any more."""
    if any(_runs(t) for t in here) or not any(_live(t) for t in here):
        return True
    if all(not t.node_id and t.cause != "update" for t in here if _live(t)):
        return True  # it lacks a node regardless of the update
    return any(
        t.id != ended.id and t.status.state in BY_ITSELF and t.updated_at >= ended.updated_at for t in here
    )


def _present(service: Service, here: list[Task]) -> list[Task]:
    return [t for t in here if t.revision_id == service.revision_id]


def _moves_there(here: list[Task]) -> bool:
    return any(_live(t) and t.replaces for t in here)


def _policy(service: Service) -> defaults.Update:
    status = service.update_status
    back = status is not None and status.state.startswith("rollback")
    return choose_settings(service, back=back)


def _replacement_of(store: Store, old: Task) -> Task | None:
    node = store.nodes.get(old.node_id)
    if node is None or node.status.state == NodeState.DOWN:
        return None  # it is lost, and not moved
    here = store.tasks.by("slot", slot_index_key(old.service_id, old.slot_key))
    return next((t for t in here if t.replaces == old.id and _live(t) and t.node_id and not _runs(t)), None)


def _volumes_of(revision: Revision) -> list[str]:
    mounts = defaults.container(revision.template).mounts or ()
    return [m.source for m in mounts if m.type == "volume" and m.source]


def _complete(store: Store, job: Service) -> bool:
    """Whether every completion of its present run has been counted."""
    if job.job is None:
        return True
    tasks = store.tasks.by("service", job.id)
    done = {
        t.slot_key for t in tasks if t.iteration == job.job.iteration and t.status.state == TaskState.COMPLETE
    }
    return len(done) >= (defaults.job(job.spec).total if job.spec.mode.replicated_job is not None else 1)
