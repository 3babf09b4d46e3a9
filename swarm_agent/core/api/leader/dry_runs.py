"""The backend of a dry run, on which a command's own handler runs without changing the swarm."""

from __future__ import annotations

from typing import Any

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import check_proposal
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import ApplyResult, Delete, Group, PendingView, Put, Store


class DryRunStore(PendingView):
    """The store with a dry run's writes. Its index and feature level are those of the real one."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self.base, name)


class DryRunLeader:
    """A backend for one command. It checks proposals as usual, and then applies them only to ``view``."""

    def __init__(self, backend: Leader) -> None:
        self._backend = backend
        self.view = DryRunStore(backend.store)
        self.store: Store | DryRunStore = backend.store

    def __getattr__(self, name: str) -> Any:
        return getattr(self._backend, name)

    async def propose(self, groups: tuple[Group, ...], did: str = "") -> ApplyResult:  # noqa: ARG002
        await check_proposal(self._backend, groups)
        for write in (write for group in groups for write in group.writes):
            if isinstance(write, Put):
                self.view.put(write.record)
            elif isinstance(write, Delete) and write.kind == "service":
                self.view.remove(Service, write.id)
        self.store = self.view
        return ApplyResult(self._backend.store.index, (True,) * len(groups))


async def try_commit(backend: Leader, group: Group, *, is_dry_run: bool) -> bool:
    """Propose a group, or for a dry run only check it. Return False if another write came first."""
    if is_dry_run:
        await check_proposal(backend, (group,))
        return True
    return (await backend.propose((group,))).accepted[0]


def get_committed(backend: Leader) -> Store:
    """Return the store without the writes of a dry run, because a ``Transaction`` cannot build on those."""
    store: Store | DryRunStore = backend.store
    return store.base if isinstance(store, DryRunStore) else store
