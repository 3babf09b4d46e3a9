"""What features add to the sessions of nodes. ``wiring.dispatcher`` has the lists."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol

from swarm_agent.core.control.loop import Propose
from swarm_agent.core.network.model.view_parts import SentPart
from swarm_agent.core.objects.stored.records import Node, Revision, Service
from swarm_agent.core.rpc.messages import Assignment, Down, Up
from swarm_agent.core.store import Change, Store

if TYPE_CHECKING:
    from swarm_agent.core.dispatcher.node_session import NodeSession

AssignmentAddition = Callable[[Store, Service, Assignment], Assignment]
Sessions = Mapping[str, "NodeSession"]
"""The open sessions by node id. The dispatcher keeps the mapping up to date."""
PutEntry = Callable[[SentPart, str, object], None]
"""Sets an entry of a part, or removes it if the value is None."""


class SessionPart:
    """Exchanges a feature's own messages with the nodes, for one term of leadership."""

    def open(self, session: NodeSession) -> None:
        """Prepare a new session, before it sends anything."""

    def apply(self, change: Change) -> None:
        """Wake the sessions that a committed change concerns. An error here stops Raft."""

    def collect_messages(self, _session: NodeSession, /) -> Sequence[Down]:
        """Return the messages that are due. They are sent before the networks and the assignments."""
        return ()

    async def receive(self, _session: NodeSession, _message: Up, /) -> bool:
        """Handle a message that the core does not know, and return whether it was for this part."""
        return False


class LeaseLimit(Protocol):
    """Withholds leases that ``Fence`` would grant. It lives for one term of leadership."""

    def admit(self, node_ids: Collection[str]) -> set[str]:
        """Return those of the nodes that may get a lease now, after the leadership was confirmed."""

    async def run(self) -> None:
        """Run until cancelled. An error ends the leadership."""


class DerivedPart(Protocol):
    """Keeps a part of the network view up to date while a node subscribes to it."""

    part: SentPart

    def apply(self, change: Change) -> None: ...

    def derive_target(self, service_id: str, task_id: str) -> None:
        """Derive the entries of a task that may have begun or ceased to receive traffic."""


class ViewAddition(NamedTuple):
    """A further part of the network view. ``is_wanted`` may depend on node labels."""

    name: str
    is_wanted: Callable[[Node | None], bool]
    create: Callable[[Store, PutEntry], DerivedPart]


@dataclass(frozen=True, kw_only=True)
class DispatcherExtensions:
    """Each list is applied in order."""

    registration_steps: tuple[Callable[[Node], Node], ...]
    """Change a node's record in the write that opens its session, or raise to refuse the node."""

    assignment_additions: tuple[AssignmentAddition, ...]
    """Complete what a node is sent with a task."""

    revision_additions: tuple[Callable[[Store, Revision], Revision], ...]
    """Change a revision as it is sent to a node, which happens once for all its tasks."""

    view_additions: tuple[ViewAddition, ...]
    session_parts: tuple[Callable[[Store, Propose, Sessions, Callable[[], int]], SessionPart], ...]
    lease_limits: tuple[Callable[[Store, Propose, Callable[[], int]], LeaseLimit], ...]
