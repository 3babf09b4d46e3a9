"""Marks the volume claims of a restored swarm: tasks may have moved since the backup was made."""

from __future__ import annotations

from itertools import islice

from msgspec.structs import replace

from swarm_agent.manager.role_manager import Propose
from swarm_agent.store import Group, Put, Store

BATCH_SIZE = 256


async def mark_restored_claims(store: Store, propose: Propose) -> None:
    while batch := list(islice((c for c in store.volume_claims.all() if not c.restored), BATCH_SIZE)):
        await propose(
            tuple(Group(f"volume/{c.volume}", (Put(replace(c, restored=True), c.version),)) for c in batch)
        )
