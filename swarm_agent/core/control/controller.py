"""The interface of a controller: which changes concern it, what a new leader must reconcile, and how it reconciles one key.

Controllers are defined next to the decisions they take, in ``orchestrator``, ``scheduler`` and ``allocator``; ``controllers`` lists and runs them.
They live for one term of leadership, and everything they keep in memory can be rebuilt from the store.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Generator, Iterable
from typing import ClassVar, NamedTuple, TypeVar

from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Change, Store


class Later(NamedTuple):
    """Reconcile a key at ``at`` (nanoseconds) at the latest."""

    key: Key
    at: int
    unless_due: bool = False  # ignore this if the key is already due


Wanted = Key | Later


class Scanned(NamedTuple):
    """A step that the controller remembers, so that it need not repeat it even though it wrote nothing."""

    cost: int  # about the number of rows


_Result = TypeVar("_Result")
StepsTo = Generator[Scanned | None, None, _Result]
Steps = StepsTo[None]
"""Work that may be too much for one pass. It yields after each slot, where the pass may stop it.

Its key is then reconciled again from the beginning, and the writes so far are committed.
"""


def run_all(steps: StepsTo[_Result]) -> _Result:
    """Run all steps at once, as a dry run does, and return their result."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: _Result = end.value
        return result


class Controller(ABC):
    """Reconciles one kind of key. ``interests`` and ``of_task`` are called for each committed change, after ``usage`` has been updated with it."""

    kind: ClassVar[KeyKind]
    watches: ClassVar[
        tuple[type[Record], ...]
    ]  # ``interests`` gets changes of these records only; tasks have ``of_task``
    early: ClassVar[bool] = False  # runs first in a pass, regardless of cost, because the others depend on it
    precedes: ClassVar[KeyKind] = KeyKind.SERVICE  # for a feature's controller: its place among the core's

    def __init__(self, store: Store, memory: Memory) -> None:
        self.store = store
        self.memory = memory

    @abstractmethod
    def everything(self) -> Iterable[Wanted]:
        """The keys that a new leader must reconcile."""

    @abstractmethod
    def interests(self, change: Change) -> Iterable[Wanted]:
        """The keys that a change affects. May update the controller's own state, but writes nothing to the store."""

    @property
    def heeds_tasks(self) -> bool:
        """Whether changes of tasks may concern it at present. Asked again after each change of another record."""
        return True

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:  # noqa: ARG002 - for those that override it
        """As ``interests``, for a changed task. Most changes are of tasks, so ``service``, the one it belongs to, is looked up once for all."""
        return ()

    @abstractmethod
    def reconcile(self, p: Transaction, key: Key) -> Steps | None:
        """Move the key's object towards its desired state. Make this a generator if it loops over many rows."""

    def subject(self, key: Key) -> Key:
        """What to quarantine if reconciling ``key`` fails with an internal error."""
        return key

    def again(self, subject: Key) -> Iterable[Key]:
        """The keys to reconcile again because the last decision about ``subject`` had no effect: its writes were rejected, or it was
        quarantined."""
        return (subject,) if subject.kind == self.kind else ()

    def begin(self) -> None:  # noqa: B027 - optional
        """A pass begins. It does not see changes that are reported after this call."""

    def finish(self, p: Transaction) -> None:  # noqa: B027 - as above
        """All keys of the pass have been reconciled."""


class PerServiceController(Controller):
    """A controller whose keys have the id of a service."""

    def subject(self, key: Key) -> Key:
        return Key(KeyKind.SERVICE, key.id)

    def again(self, subject: Key) -> Iterable[Key]:
        return (Key(self.kind, subject.id),) if subject.kind == KeyKind.SERVICE else ()
