"""Everything that features add to the core. ``swarm_agent.daemon`` fills it from ``wiring``."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from swarm_agent.core.node.extensions import NodePart

if TYPE_CHECKING:
    from swarm_agent.core.api.extensions import ApiExtensions
    from swarm_agent.core.daemon import Daemon
    from swarm_agent.core.manager.extensions import ManagerExtensions
    from swarm_agent.core.node.member import LocalMember
    from swarm_agent.core.store.replay import StateReader


class DaemonServer(Protocol):
    """Runs as long as the process, also while the host is in no swarm."""

    async def start(self) -> None: ...
    async def stop(self) -> None: ...


CreateServer = Callable[["Daemon"], DaemonServer]
CreateNodePart = Callable[["LocalMember"], NodePart]


class StoredForms(NamedTuple):
    """Reads what any release has stored on a node. The functions return a document in its present form."""

    state: StateReader
    convert_config: Callable[[Mapping[str, Any]], dict[str, Any]]
    convert_membership: Callable[[Mapping[str, Any]], dict[str, Any]]
    recode_config: Callable[[bytes], bytes]


@dataclass(frozen=True, kw_only=True)
class Extensions:
    node_parts: tuple[CreateNodePart, ...]
    """Each step of a node or a task calls the parts in this order."""

    listeners: tuple[CreateServer, ...]
    """They accept connections for the API, and stop before the node."""

    monitors: tuple[CreateServer, ...]
    """They report on the process, and stop after the node."""

    load_manager: Callable[[], ManagerExtensions]
    """Called when a manager starts, so that workers do not import its code."""

    manager_modules: tuple[str, ...]
    """Imported one by one before that, so that no single import blocks the node for long."""

    api: ApiExtensions

    stored_forms: StoredForms
