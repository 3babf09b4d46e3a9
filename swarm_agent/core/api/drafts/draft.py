"""The backend of a draft: the leader's view of nodes and registries, with a store of its own."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import zlib
from collections.abc import AsyncIterator
from typing import Any, Final, cast

from swarm_agent.core.api.backend import Backend, Leader
from swarm_agent.core.control.draft_model import DraftModel
from swarm_agent.core.control.orchestrator import protection
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.errors import NotLeading
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.rpc.messages import CommandReply, Order
from swarm_agent.core.store import ApplyResult, Delete, Group, Put, StoreEntry, View, encode_entry
from swarm_agent.core.store.draft_store import DraftStore

BOOKED_AT_ONCE: Final = 500  # tasks, a few milliseconds
_SHARED: Final = frozenset(
    (
        *("state", "error", "role", "node_id", "node_addr", "is_manager", "is_leader", "remote_managers"),
        *("started", "leaderless_s", "cluster_events", "manager_health", "read_barrier", "staleness"),
        *("engine", "extensions", "manager", "leader_parts", "own_ports", "query_usage"),
        *("network_view", "get_overlay_names", "new_id", "now"),
    )
)
"""What a draft takes from the leader's backend. None of it reaches the log or changes a host."""


class Draft:
    """A ``Backend`` on a copy of the store of ``base``, which is the leader's or another draft.

    In a simulated draft the controllers carry out each write, as if its client had waited for the result.
    """

    def __init__(self, base: Leader, *, is_simulated: bool) -> None:
        self._base = base
        self.is_simulated = is_simulated
        self.store = DraftStore(base.store)
        seed = zlib.crc32(base.new_id().encode())
        self._model = DraftModel(self.store, base.controllers.extensions, base.now(), seed)
        self.controllers = self._model.controllers
        # The guards run at the commit. Like a plan, a draft may precede the upload of an image.
        self.admission = dataclasses.replace(base.admission, guards=())
        self._turn = asyncio.Lock()
        self._known_work: set[str] = set()  # ids of the protected tasks that its writes were judged with

    def __getattr__(self, name: str) -> Any:
        if name not in _SHARED:
            raise HttpError(501, f"this request uses {name}, which a draft does not have")
        return getattr(self._base, name)

    @contextlib.asynccontextmanager
    async def use(self) -> AsyncIterator[Backend]:
        """Lend the draft, brought up to date, to one request at a time."""
        async with self._turn:
            while not self.controllers.usage.complete:
                self.controllers.usage.book(BOOKED_AT_ONCE)
                await asyncio.sleep(0)
            self.store.follow()
            index = self.store.index
            yield cast("Backend", self)
            if self.is_simulated and self.store.index != index:
                await self._settle()

    async def _settle(self) -> None:
        """Stop once half of the draft's size is used, so that a huge service leaves room for other writes."""
        for _ in self._model.settle_stepwise(self._base.now()):
            if self.store.size > limits.DRAFT_BYTES // 2:
                return
            await asyncio.sleep(0)

    async def propose(self, groups: tuple[Group, ...], by: str = "", did: str = "") -> ApplyResult:  # noqa: ARG002
        entry = encode_entry(StoreEntry(self._base.now(), groups))
        if self.store.size + len(entry) > limits.DRAFT_BYTES:
            most = f"{limits.DRAFT_BYTES >> 20} MiB"
            raise HttpError(413, f"a draft holds at most {most} of changes: apply them in several parts")
        self.store.rehearse(entry)
        for group in groups:
            self._known_work |= self._list_work(self.store, group)
        return self.store.apply(self.store.index + 1, 1, entry)

    def misses_work(self, group: Group) -> bool:
        """Return whether a migration or an upgrade of data has begun since the draft changed its service."""
        return not self._list_work(self.store.base, group) <= self._known_work

    def _list_work(self, view: View, group: Group) -> set[str]:
        now = self._base.now()
        ids = [one.record.id for one in group.writes if isinstance(one, Put) and type(one.record) is Service]
        ids += [one.id for one in group.writes if isinstance(one, Delete) and one.kind == "service"]
        return {
            work.task.id
            for service in filter(None, map(view.services.get, ids))
            for find in (protection.list_work, protection.list_dependent_work)
            for work in find(view, service, now)
        }

    def hold_services(self) -> contextlib.nullcontext[None]:
        return contextlib.nullcontext()

    async def ask_leader(self, order: Order) -> CommandReply:  # noqa: ARG002
        """A draft ends with its leader's term, and its commands must never reach another leader."""
        raise NotLeading
