"""What a manager needs to know about its host. Pure."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import msgspec

from swarm_agent.core.objects import features


class ManagerSettings(msgspec.Struct, frozen=True):
    """What a manager needs to know about its host."""

    node_id: str
    cluster_id: str
    raft_id: int
    listen_host: str
    join_port: int
    rpc_port: int
    raft_port: int
    advertise_host: str
    raft_dir: Path
    timing: str = "lan"
    feature_level: int = features.CURRENT
    skipped: dict[int, str] = {}  # as in ``Store``
    hints: Callable[[], tuple[str, ...]] = tuple  # more hosts at which to look for the other managers
    has_log: bool = False  # as in ``MembershipRecord``
    engine_socket: str = ""
    list_unreachable: Callable[[], frozenset[str]] = frozenset  # silent nodes that do not reply to probes

    @property
    def rpc_addr(self) -> str:
        return f"{self.advertise_host}:{self.rpc_port}"

    @property
    def manager_addr(self) -> str:
        return f"{self.advertise_host}:{self.join_port}"
