"""What features add to a manager and to its terms of leadership. ``wiring.manager`` has the lists."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol

from swarm_agent.core.control.extensions import ControlExtensions
from swarm_agent.core.control.loop import Propose
from swarm_agent.core.dispatcher.extensions import DispatcherExtensions
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.rpc.grpc import Method
from swarm_agent.core.store import Put, Store
from swarm_agent.core.store.replay import StateReader
from swarm_agent.core.system.supervision import Supervisor

if TYPE_CHECKING:
    from swarm_agent.core.manager.leadership import Leadership
    from swarm_agent.core.manager.manager import Manager

RecoveryStep = Callable[[Store, Propose], Awaitable[None]]


class ManagerPart:
    """The base of those parts of a manager that serve RPCs or work in the background."""

    def list_methods(self) -> list[Method]:
        """Return RPC methods. Their callers are authorized like those of the core's methods."""
        return []

    def start(self, supervisor: Supervisor) -> None:
        """Begin the background work. Raft is running."""

    async def stop(self) -> None:
        """Release what the supervisor does not end. It is also called if the manager fails to start."""


class Runnable(Protocol):
    async def run(self) -> None: ...


class LeaderLoop(NamedTuple):
    """Runs on the leader. After an error, which becomes a finding with ``name``, it is created again."""

    name: str
    create: Callable[[Leadership], Runnable]


class ManagerMigrations(NamedTuple):
    """Reads and converts what earlier releases stored. The last argument of a conversion is the time."""

    reader: StateReader
    list_writes: Callable[[Store, int], list[Put]]
    convert_state: Callable[[Store, Propose, int], Awaitable[None]]
    is_last_certificate: Callable[[Node, int], bool]  # by its expiry, if the record has no keys


@dataclass(frozen=True, kw_only=True)
class ManagerExtensions:
    """Each list is applied in order, so a part can use those before it."""

    migrations: ManagerMigrations

    control: ControlExtensions

    dispatcher: DispatcherExtensions

    parts: tuple[Callable[[Manager], object], ...]
    """Create the objects in ``Manager.parts``; see also ``ManagerPart``."""

    leader_parts: tuple[Callable[[Leadership], object], ...]
    """Create the objects in ``Leadership.parts``, which live for one term."""

    leader_loops: tuple[LeaderLoop, ...]

    after_restore: tuple[RecoveryStep, ...]
    """Correct the state that came from a backup, before any node can take a task."""

    after_force_new_cluster: tuple[RecoveryStep, ...]
    """Correct the state of a manager that continues alone, and may have missed the others' last writes."""
