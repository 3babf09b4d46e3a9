"""The filters that features add to the scheduler, after the built-in ones of ``feasibility``.

As in swarmkit, a filter is enabled for some tasks, checks each node, and explains its rejections. Most rules
need only that: a ``NodeCheck``, and a ``PlacementFilter`` whose ``build_check`` returns it. Plans, forecasts
and ``swarmctl why`` then apply it too. ``docs/design/control.md`` has the steps.
"""

# ruff: noqa: ARG002 - the default methods ignore their arguments
from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from swarm_agent.core.objects.stored.records import Node, Reason, Revision, Service, Task
from swarm_agent.core.store import View

if TYPE_CHECKING:
    from swarm_agent.core.control.scheduler.feasibility import Preferences, Requirements
    from swarm_agent.core.control.scheduler.usage import NodeUsage
    from swarm_agent.core.control.transaction import Transaction


class NodeCheck(ABC):
    """A filter's test for one revision. Make it a frozen dataclass: checks are compared."""

    code: ClassVar[str]
    """Identifies the reason of a pending task. It must differ from that of every other filter."""

    @abstractmethod
    def accepts(self, node: Node, use: NodeUsage) -> bool:
        """Return whether the node may get a task. Only the arguments and the check's fields may decide."""

    @abstractmethod
    def explain(self, nodes: int) -> str:
        """Return the reason of a pending task for which this many nodes were rejected."""

    def prefers(self, node_id: str) -> bool:
        """Return False to rank an accepted node behind the others."""
        return True

    def is_provisional(self) -> bool:
        """Return whether the results are about to change, so that an update should not fail yet."""
        return False


class PlacementRequest(NamedTuple):
    """A task without a node, and what it needs."""

    task: Task
    revision: Revision
    requirements: Requirements
    preferences: Preferences


class TaskBinding(NamedTuple):
    """The node to assign, or the reasons to wait for it. With neither, the task is scheduled as usual."""

    node: Node | None = None
    wait: tuple[Reason, ...] = ()


class PlacementFilter:
    """A stateless placement rule. It overrides only the methods that it needs."""

    def refuse(self, view: View, revision_id: str) -> Reason | None:
        """Return why a revision's tasks may run on no node at all."""
        return None

    def build_check(self, view: View, service: Service, revision: Revision) -> NodeCheck | None:
        """Return the test that nodes must pass, or None if the rule does not concern these tasks."""
        return None

    def may_bind(self, view: View, service: Service | None, revision: Revision) -> bool:
        """Return whether these tasks are not interchangeable, so that each must go through ``bind``."""
        return False

    def bind(self, tx: Transaction, request: PlacementRequest) -> TaskBinding:
        """Choose the task's node in place of the ranking. The node must pass ``rejections.refusal_of``."""
        return TaskBinding()

    def prepare(self, tx: Transaction, request: PlacementRequest, node: Node) -> Reason | None:
        """Request what the chosen node still lacks, and return why the task has to wait for that."""
        return None

    def complete(self, tx: Transaction, request: PlacementRequest, assigned: Task) -> Task:
        """Return the assigned task with whatever must be stored in the same write."""
        return assigned

    # Only forecasts call the remaining methods.

    def list_bound_nodes(self, view: View, service: Service, task: Task) -> Iterable[str]:
        """Return the ids of the nodes for which ``bind`` lets a pending task wait."""
        return ()

    def predict_node(self, tx: Transaction, task: Task) -> str:
        """Return the id of the node that a pending task gets after work that plans do not simulate, or ""."""
        return ""


def build_checks(
    filters: Iterable[PlacementFilter], view: View, service: Service | None, revision: Revision | None
) -> tuple[NodeCheck, ...]:
    """Return the checks of the filters that are enabled for a revision's tasks."""
    if service is None or revision is None:
        return ()
    return tuple([check for one in filters if (check := one.build_check(view, service, revision))])
