"""Rebalancing: moves the tasks of unevenly spread services, a few at a time, or suggests such moves.

The scheduler says where a task would go if it were placed now. A move is worthwhile if the task's node has at least two more tasks of the service
than the new one, and no soft preference (neighbour, volume) that is met now would be unmet there. With spread preferences, the branches of the
two nodes are compared instead, at the first level at which they differ. Tasks move as in a drain: the replacement first, and never below the
promised number of healthy tasks.

``Service.rebalancing`` is the number of tasks that may move at a time; a user's request or the service's policy sets it, and it is 0 again when
nothing is left to move. Whether a node has joined since the last rebalancing is known from the store: ``Node.active_since`` says since when a
node takes tasks (it survives a change of leaders, after which all nodes are unknown for a moment), and ``Service.evened`` up to which of these
times the service has been handled. So a change of leaders neither loses a join nor invents one.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator

import msgspec

from swarm_agent.core.control.controller import Later, PerServiceController, Steps, Wanted
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.orchestrator import protection
from swarm_agent.core.control.orchestrator.drain import move
from swarm_agent.core.control.orchestrator.update import going, is_limited_per_node
from swarm_agent.core.control.scheduler.feasibility import preferences_of, spread_of
from swarm_agent.core.control.scheduler.node_selection import rank_node
from swarm_agent.core.control.scheduler.scheduler import place
from swarm_agent.core.control.scheduler.spread import path_of
from swarm_agent.core.control.scheduler.usage import takes_tasks
from swarm_agent.core.control.tasks import (
    at_work,
    draining,
    live,
    moved_from,
    moved_on,
    same_for_tasks,
    shifted,
)
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Node, Revision, Service, Task
from swarm_agent.core.store import Change, Store, View

# nanoseconds; wait this long after a change, as a node that has just joined may go away again
SETTLING = 30 * defaults.SECOND
MAX_SUGGESTED = 1000  # moves per request; more can be requested afterwards
TRIES = 3  # nodes of a branch without a worthwhile move after which it counts as even


class RebalanceController(PerServiceController):
    """Moves tasks of services that are being rebalanced."""

    kind = KeyKind.REBALANCE
    watches = (Service,)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._under_way = {s.id: None for s in store.services.all() if s.rebalancing}

    def everything(self) -> Iterable[Wanted]:
        return [Key(KeyKind.REBALANCE, service_id) for service_id in self._under_way]

    @property
    def heeds_tasks(self) -> bool:
        return bool(self._under_way)

    def interests(self, change: Change) -> Iterable[Wanted]:
        self._under_way.pop(change.row.id, None)
        if change.new is None or not change.new.rebalancing:
            return ()
        self._under_way[change.new.id] = None
        return (Key(KeyKind.REBALANCE, change.new.id),)

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        if service is not None and service.rebalancing and shifted(change):
            return (Key(KeyKind.REBALANCE, service.id),)
        return ()

    def reconcile(self, p: Transaction, key: Key) -> Steps:
        p.view.group(key.id)
        yield from rebalance(p, key.id)


class RebalancePolicyController(PerServiceController):
    """Starts the rebalancing of services according to their policies."""

    kind = KeyKind.EVEN
    watches = (Service, Node)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._policies: dict[str, str] = {}  # service id -> "on-join" or "continuous"
        for service in store.services.all():
            self._note(service.id, service)

    def _note(self, service_id: str, service: Service | None) -> None:
        self._policies.pop(service_id, None)
        policy = options(service.spec.labels).rebalance if service is not None else ""
        if policy in ("on-join", "continuous"):
            self._policies[service_id] = policy

    def everything(self) -> Iterable[Wanted]:
        return [self._soon(service_id, policy) for service_id, policy in self._policies.items()]

    def _soon(self, service_id: str, policy: str) -> Wanted:
        """React to a node that has joined, or may have joined while there was no leader."""
        if policy == "on-join":
            return Key(KeyKind.EVEN, service_id)  # ``wish`` waits if necessary
        return self._settled(service_id)

    def _settled(self, service_id: str) -> Later:
        return Later(Key(KeyKind.EVEN, service_id), self.store.now + SETTLING)

    def interests(self, change: Change) -> Iterable[Wanted]:
        if not isinstance(change.row, Service):
            return self._of_node(change)
        service_id = change.row.id
        before = self._policies.get(service_id)
        self._note(service_id, change.new)
        policy = self._policies.get(service_id)
        return (self._soon(service_id, policy),) if policy and policy != before else ()

    @property
    def heeds_tasks(self) -> bool:
        return bool(self._policies)

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        if service is None or self._policies.get(service.id) != "continuous" or not moved_on(change):
            return ()
        return () if service.rebalancing else (self._settled(service.id),)

    def _of_node(self, change: Change) -> Iterator[Wanted]:
        old, new = change.old, change.new
        if new is None:
            return
        if new.active_since and (old is None or not old.active_since):
            yield from self.everything()
        if (old is None or not same_for_tasks(old, new)) and takes_tasks(new):
            for service_id, policy in self._policies.items():
                if policy == "continuous":  # its labels may have changed
                    yield self._settled(service_id)

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(key.id)
        wish(p, key.id)


class Suggestion(msgspec.Struct, frozen=True):
    """A worthwhile move of one task."""

    service_id: str
    task_id: str
    slot_key: int | str
    before: str  # node ids
    after: str
    text: str


def movable(service: Service) -> str:
    """Why a service cannot be rebalanced; "" if it can."""
    if not defaults.is_replicated(service.spec):
        return f"it is a {defaults.mode(service.spec)} service"
    wanted = options(service.spec.labels)
    if wanted.rebalance == "never":
        return "its label swarm-agent.rebalance is never"
    if wanted.strategy == "binpack":
        return "its placement strategy is binpack"
    if wanted.volume_affinity != "ignore" and _has_own_volumes(service):
        return "each task has its own local volumes, which would stay behind"
    return ""


def _has_own_volumes(service: Service) -> bool:
    """Whether the names of local volumes differ from task to task, so that the location of a task's volumes is unknown."""
    return any(
        m.type == "volume"
        and "{{" in (m.source or "")
        and (
            (m.volume_options and m.volume_options.driver_config and m.volume_options.driver_config.name)
            or "local"
        )
        == "local"
        for m in defaults.container(complete_spec(service).task_template).mounts or ()
    )


def suggest(
    store: Store, memory: Memory, now: int, new_id: Callable[[], str], services: list[Service]
) -> tuple[Suggestion, ...]:
    """All worthwhile moves in the current state; changes nothing."""
    p = Transaction(store, memory, now, new_id)
    found: list[Suggestion] = []
    try:
        for service in services:
            if not movable(service) and len(found) < MAX_SUGGESTED:
                found += _moves(p, service, MAX_SUGGESTED - len(found), pretend=True)
    finally:
        p.finish()
    return tuple(found)


def rebalance(p: Transaction, service_id: str) -> Steps:
    """Move as many tasks as may move now; stop rebalancing when nothing is left to move."""
    service = p.view.services.get(service_id)
    if service is None or not service.rebalancing:
        return
    if movable(service):
        p.put(msgspec.structs.replace(service, rebalancing=0))
        return
    if going(service):
        return  # the end of the update triggers this again
    under_way = _under_way(p, service)
    room = service.rebalancing - under_way
    for _ in _moves(p, service, room, pretend=False) if room > 0 else ():
        under_way += 1
        yield None
    if not under_way:
        p.put(msgspec.structs.replace(service, rebalancing=0))
        if options(service.spec.labels).rebalance == "continuous" and service.revision_id in p.usage.failed:
            # a node that was avoided because of failures is a candidate again when they no longer count
            p.wake_by(Key(KeyKind.EVEN, service_id), p.usage.forgiven_at(service.revision_id, p.now))


def note_join(p: Transaction, node: Node) -> None:
    """Update ``Node.active_since``."""
    if takes_tasks(node):
        if not node.active_since:  # never earlier than the store's time, because the leaders' clocks differ
            p.put(msgspec.structs.replace(node, active_since=max(p.now, p.view.base.now)))
    elif node.active_since and (node.status.state == NodeState.DOWN or node.spec.availability != "active"):
        p.put(msgspec.structs.replace(node, active_since=0))


def wish(p: Transaction, service_id: str) -> None:
    """Start rebalancing a service if its policy says so; with on-join, once the node that joined last has stayed for a while."""
    service = p.view.services.get(service_id)
    if service is None or movable(service):
        return
    match options(service.spec.labels).rebalance:
        case "continuous":
            evened = service.evened
            if service.rebalancing:
                return
        case "on-join":
            evened = _last_join(p)
            if evened <= service.evened or evened < service.created_at:
                return
            # a time further in the future was written by a leader whose clock was ahead; do not wait for it
            if evened - SETTLING <= p.now < evened + SETTLING:
                p.wake_by(Key(KeyKind.EVEN, service_id), evened + SETTLING)
                return
        case _:
            return
    p.put(msgspec.structs.replace(service, rebalancing=service.rebalancing or 1, evened=evened))
    p.more(Key(KeyKind.REBALANCE, service_id))


def _last_join(p: Transaction) -> int:
    """The latest ``Node.active_since``, computed once per pass."""
    if p.last_join is None:
        nodes = list(p.view.nodes.all())
        p.last_join = max((n.active_since for n in nodes), default=0)
    return p.last_join


def _under_way(p: Transaction, service: Service) -> int:
    rows = list(p.view.tasks.by("service", service.id))
    alive = {t.id for t in rows if live(t)}
    return sum(1 for t in rows if live(t) and t.replaces in alive and not t.status.state.terminal)


class _Crowds:
    """The number of a service's tasks in each branch of its spread preferences, and on each node."""

    def __init__(self, view: View, descriptors: tuple[str, ...]) -> None:
        self._view = view
        self._descriptors = descriptors
        self._paths: dict[str, tuple[str, ...]] = {}
        self._sums: Counter[tuple[str, ...]] = Counter()

    def add(self, node_id: str, tasks: int) -> None:
        path = self._path(node_id)
        for depth in range(1, len(path) + 1):
            self._sums[path[:depth]] += tasks

    def leaf(self, node_id: str) -> tuple[str, ...]:
        """The branch of a node, over all levels."""
        return self._path(node_id)[:-1]

    def of(self, node_id: str) -> tuple[int, ...]:
        """The number of tasks at each level of a node's branch, the outermost first; the node itself is last."""
        path = self._path(node_id)
        return tuple(self._sums[path[:depth]] for depth in range(1, len(path) + 1))

    def gain(self, source: str, target: str) -> str:
        """The imbalance that a move would reduce, as a message; "" if there is none."""
        here, there = self._path(source), self._path(target)
        depth = next((n for n, (a, b) in enumerate(zip(here, there, strict=True)) if a != b), None)
        if depth is None:
            return ""
        more, fewer = self.of(source)[depth], self.of(target)[depth]
        if more - fewer < 2:
            return ""
        if depth == len(self._descriptors):
            return f"its node has {more} tasks of the service, and the other node has {fewer}"
        label = self._descriptors[depth]
        return (
            f"the service has {more} tasks where {label} is {here[depth] or 'not set'}, and {fewer} where "
            f"it is {there[depth] or 'not set'}"
        )

    def _path(self, node_id: str) -> tuple[str, ...]:
        path = self._paths.get(node_id)
        if path is None:
            node = self._view.nodes.get(node_id)
            branches = ("",) * len(self._descriptors) if node is None else path_of(node, self._descriptors)
            path = self._paths[node_id] = (*branches, node_id)
        return path


def _moves(p: Transaction, service: Service, most: int, *, pretend: bool) -> Iterator[Suggestion]:
    """Move tasks from the most crowded node to where the scheduler would place them, until no move is worthwhile. Tries a few nodes per branch,
    because the best target also depends on the task's current node. ``pretend``: only collect the moves."""
    revision = p.view.revisions.get(service.revision_id)
    if revision is None:
        return
    p.view.group(service.id)
    rows = [t for t in p.view.tasks.by("service", service.id) if at_work(t)]
    leaving = {t.replaces for t in rows if t.replaces}
    crowds = _Crowds(p.view, spread_of(revision))
    standing: defaultdict[str, list[Task]] = defaultdict(list)
    for task in rows:
        if task.id not in leaving and task.node_id:
            crowds.add(task.node_id, 1)
        elif task.id in leaving and not is_limited_per_node(service):
            p.discount(task)  # under a limit, a pending task could start beside it
        if (
            task.id not in leaving
            and moved_from(p.view, task) is None
            and task.status.state == TaskState.RUNNING
            and task.revision_id == service.revision_id
            and task.node_id in p.usage.rows
            and not draining(p.view.nodes.get(task.node_id))
            and not protection.must_stay(p, service, task, Key(KeyKind.REBALANCE, service.id))
        ):
            standing[task.node_id].append(task)
    for tasks in standing.values():
        tasks.sort(key=lambda t: t.slot)
    moved = 0
    failed: set[str] = set()
    tries: Counter[tuple[str, ...]] = Counter()  # by branch
    while moved < most:
        source = max(
            (
                n
                for n, tasks in standing.items()
                if tasks and n not in failed and tries[crowds.leaf(n)] < TRIES
            ),
            key=lambda n: (crowds.of(n), n),
            default="",
        )
        if not source or crowds.of(source)[0] < 2:
            break
        task = standing[source][-1]
        target = _target(p, service, task)
        text = "" if target is None else crowds.gain(source, target.node_id)
        if target is None or not text or _is_worse(p, service, revision, source, target):
            failed.add(source)
            tries[crowds.leaf(source)] += 1
            if target is not None:
                _take_back(p, target)
            p.recount(task)
            continue
        standing[source].pop()
        moved += 1
        crowds.add(source, -1)
        crowds.add(target.node_id, 1)
        if pretend:
            p.delete(task)
        yield Suggestion(service.id, task.id, task.slot_key, source, target.node_id, text)


def _is_worse(p: Transaction, service: Service, revision: Revision, source: str, placed: Task) -> bool:
    """Whether the new node has more recent failures or meets fewer soft preferences than the task's current one."""
    p.discount(placed)  # neither the task nor its replacement counts as a neighbour of the other
    wish = preferences_of(revision, service, p.view, p.usage)
    here, there = (rank_node(p.usage, wish, p.usage.rows[id_], p.now) for id_ in (source, placed.node_id))
    p.recount(placed)
    return (there.recent_failures, there.unmet_preferences) > (here.recent_failures, here.unmet_preferences)


def _target(p: Transaction, service: Service, task: Task) -> Task | None:
    """Create a replacement and let the scheduler place it; ``None`` if no node accepts it."""
    known = {t.id for t in p.at(service.id, task.slot_key)}
    if not move(p, service, task, "rebalance", Key(KeyKind.REBALANCE, service.id)):
        return None
    made = next(t for t in p.at(service.id, task.slot_key) if t.id not in known)
    place(p, [made])
    p.unplaced.pop(made.id, None)
    placed = p.view.tasks.get(made.id)
    if placed is None or not placed.node_id:
        if placed is not None:
            _take_back(p, placed)
        return None
    return placed


def _take_back(p: Transaction, task: Task) -> None:
    p.delete(task)
    p.unplaced.pop(task.id, None)
