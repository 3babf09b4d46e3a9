"""The controller of departures: begins the transfers that are due, and drains, demotes and removes nodes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarm_agent.core.control.controller import Controller, Wanted
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.node_removal import list_removal
from swarm_agent.core.control.tasks import draining, lost_node
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import Change, Put, Store, rehearsal
from swarm_agent.data.departures import finality
from swarm_agent.data.departures.model import DataTransfer, LeavingPlan
from swarm_agent.data.departures.plan import DeparturePlan, find_reconnecting, plan_departures
from swarm_agent.data.departures.progress import DepartureStep, decide_steps

POLL = SECOND  # a plan depends on nearly every kind of record, and departures are rare
PATIENCE = 10 * MINUTE  # a longer wait for one thing is reported
MAX_PROBLEM = 2000  # characters
_KEY = Key(KeyKind.DEPARTURE, "")


class DepartureController(Controller):
    """Has one key for all leaving nodes. It decides from committed records, and writes at the end of a pass.

    Other controllers thus never act on a removal that may yet be rejected.
    """

    kind = KeyKind.DEPARTURE
    precedes = KeyKind.NETWORK
    watches = (Node,)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._groups: list[list[tuple[Record, bool]]] = []  # each row, and whether it is deleted
        self._waits: dict[str, tuple[str, int]] = {}  # by node id: what it waits for, and since when

    def everything(self) -> Iterable[Wanted]:
        return (_KEY,) if any(node.departure for node in self.store.nodes.all()) else ()

    def interests(self, change: Change) -> Iterable[Wanted]:
        return (_KEY,) if change.row.departure else ()

    def again(self, subject: Key) -> Iterable[Key]:
        return (_KEY,) if subject.kind == self.kind else ()

    def begin(self) -> None:
        self._groups = []

    def reconcile(self, p: Transaction, key: Key) -> None:
        store = self.store
        if not self.everything() or rehearsal.is_active(store):
            self._waits.clear()
            return
        p.wake(key, p.now + POLL)
        plan = plan_departures(store, p.usage, p.now, p.new_id)
        steps = decide_steps(store, plan)
        for transfer in _list_due(plan, steps):
            self._groups.append([(record, False) for record in transfer.records])
        for node in plan.nodes:
            if steps[node.id].name == "remove":
                writes = list_removal(store, node, p.now, p.extensions)
                self._groups.append(
                    [(w.record, False) if isinstance(w, Put) else (node, True) for w in writes]
                )
            elif (changed := self._advance(node, plan, steps[node.id], p.now)) != node:
                self._groups.append([(changed, False)])

    def finish(self, p: Transaction) -> None:
        for number, rows in enumerate(self._groups):
            stored = [(row, self.store.tables[type(row)].get(row.id), is_gone) for row, is_gone in rows]
            if any(p.view.row(type(row), row.id) is not old for row, old, _ in stored):
                p.more(_KEY)  # this pass has changed one of them
                continue
            p.view.group(f"{self.kind}/{number}")
            for row, old, is_gone in stored:
                if old is None:
                    p.put(row)
                else:
                    p.write_unbooked(old, None if is_gone else row)
        self._groups = []

    def _advance(self, node: Node, plan: DeparturePlan, step: DepartureStep, now: int) -> Node:
        spec, departure = node.spec, node.departure
        assert departure is not None
        if step.name == "drain" and not draining(node) and not lost_node(node):
            departure = replace(departure, availability=spec.availability)
            spec = replace(spec, availability="drain")
        elif step == DepartureStep("demote"):
            spec = replace(spec, role="worker")
        if finality.is_due(self.store, node):
            departure = replace(departure, is_final=True)
        if self._waits.get(node.id, ("", 0))[0] != step.waiting:
            self._waits[node.id] = (step.waiting, now)
        is_overdue = bool(step.waiting) and now >= self._waits[node.id][1] + PATIENCE
        problem = step.waiting if is_overdue else ""
        if not find_reconnecting(self.store.nodes.all()):
            problem = _describe_problem(plan, plan.plans[node.id]) or problem
        return replace(node, spec=spec, departure=replace(departure, problem=problem[:MAX_PROBLEM]))


def _describe_problem(plan: DeparturePlan, own: LeavingPlan) -> str:
    texts = [obstacle.text for obstacle in (*plan.common, *own.obstacles)]
    texts += [f"cannot {one.text}: {one.error}" for one in own.transfers if one.state == "failed"]
    return next(iter(texts), "")


def _list_due(plan: DeparturePlan, steps: dict[str, DepartureStep]) -> Iterator[DataTransfer]:
    """Yield the transfers to begin. A node, a stack and a service each have one move at a time.

    A database's other replicas thus keep serving, and the copies do not compete for one disk.
    """
    taken = {key for one in plan.transfers if one.state == "running" for key in _list_keys(one)}
    for node in plan.nodes:
        for transfer in () if steps[node.id].is_blocked else plan.plans[node.id].transfers:
            if transfer.records and taken.isdisjoint(keys := _list_keys(transfer)):
                taken.update(keys)
                yield transfer


def _list_keys(transfer: DataTransfer) -> list[tuple[str, str]]:
    keys = [
        ("node", transfer.source),
        ("stack", transfer.stack),
        *(("service", s) for s in transfer.services),
    ]
    return [key for key in keys if key[1] and transfer.method == "move"]
