"""Applies a command with an idempotency key at most once, and gives each repetition the first result.

1. Attempts with the same key run one after another. One that finds a receipt returns its response.
2. Each commit includes the receipt, with the response that the handler has set for that commit. The receipt's
   version is checked like any row's, so the store rejects the writes of a second attempt.
3. If the final response differs, as by warnings about the new state, one more commit stores it.
4. A command that commits nothing, such as a refusal or a dry run, has no receipt and runs again.
5. A resumable command gets its receipt after its last step. Until then, a repetition continues the work.

A handler calls ``set_result`` before it proposes, because a response that is built afterwards would be lost
with the leader. If it has not, a repetition can get ``response_lost``. A handler whose steps can be continued
from the present state calls ``mark_resumable`` instead.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from weakref import WeakValueDictionary

from msgspec.structs import replace

from swarm_agent.core.api import write_keys
from swarm_agent.core.api.backend import Backend
from swarm_agent.core.http.server import Response, error_response
from swarm_agent.core.objects.errors import SwarmError, UserError
from swarm_agent.core.objects.stored.receipt_records import WriteKey, WriteReceipt
from swarm_agent.core.store import ApplyResult, Group, Put

Result = Response | Callable[[], Response]
_turns: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()  # by node and key


class _Superseded(Exception):
    """Another attempt has committed, such as one whose client went away during its proposal."""


class WriteAttempt:
    """One attempt at a command. Without a key, it only passes the proposals on."""

    def __init__(self, backend: Backend, key: WriteKey | None) -> None:
        self._backend, self._key = backend, key
        self.result: Result | None = None  # for the next commit
        self.is_resumable = False
        self._version = 0  # of the receipt that this attempt has committed

    async def run(self, carry_out: Callable[[], Awaitable[Response]]) -> Response:
        """Return the response of ``carry_out``, or that of an earlier attempt. Raises SwarmError."""
        if (key := self._key) is None:
            return await carry_out()
        backend = self._backend
        async with _turns.setdefault((backend.node_id, key.id), asyncio.Lock()):
            await backend.read_barrier()  # a deposed leader may lack the receipt
            if (first := write_keys.find_result(backend.store, key)) is not None:
                return first
            write_keys.check_fresh(backend.store, key)
            try:
                response = await carry_out()
            except (SwarmError, _Superseded) as err:
                if self._version and isinstance(err, UserError):  # a later step has failed
                    response = error_response(err)
                elif (first := write_keys.find_result(backend.store, key)) is not None:
                    return first
                else:
                    raise
            if self._version or (self.is_resumable and response.status < 400):
                await self._store_response(key, response)
            elif (first := write_keys.find_result(backend.store, key)) is not None:
                return first
            return response

    async def propose(self, groups: tuple[Group, ...], by: str, did: str) -> ApplyResult:
        """Commit the groups, with the receipt in the first."""
        key, store = self._key, self._backend.store
        if key is None or not groups or self.is_resumable:
            return await self._backend.propose(groups, by, did)
        if (stored := store.tables[WriteReceipt].get(key.id)) is None:
            write_keys.check_fresh(store, key)
        elif stored.version != self._version:
            raise _Superseded
        receipt = write_keys.make_receipt(key, self.result() if callable(self.result) else self.result)
        first = replace(groups[0], writes=(*groups[0].writes, Put(receipt, self._version)))
        applied = await self._backend.propose((first, *groups[1:]), by, did)
        if applied.accepted[0]:
            self._version = applied.index
        return applied

    async def _store_response(self, key: WriteKey, response: Response) -> None:
        receipt = write_keys.make_receipt(key, response)
        stored = self._backend.store.tables[WriteReceipt].get(key.id)
        if stored is None or receipt.response not in (stored.response, b""):
            with contextlib.suppress(SwarmError):  # the command has succeeded all the same
                await self._backend.propose((Group("receipt", (Put(receipt, self._version),)),))
