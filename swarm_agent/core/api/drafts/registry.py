"""The open drafts of a leader's term.

1. A draft belongs to the identity that has opened it, with the rights that it had then. All clients of the
   managers' sockets count as one identity.
2. It is lost ``DRAFT_IDLE_S`` after its last request, and with the leader's term.
3. An identity that opens more than ``DRAFTS_AN_IDENTITY`` loses the one that it has used least recently.
4. Once there are ``DRAFTS``, only an admin can open another.
"""

from __future__ import annotations

import asyncio
from collections.abc import Hashable

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.drafts.draft import Draft
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition, Unavailable
from swarm_agent.core.objects.stored.identity_records import Identity

_Key = tuple[Hashable, str]


def _make_key(owner: Identity | None, name: str) -> _Key:
    return owner and (owner.id, owner.created_at, owner.role, owner.stacks, owner.services), name


class Drafts:
    """``owner``, in all methods, is None for a client without an identity."""

    def __init__(self) -> None:
        self._open: dict[_Key, tuple[Draft, asyncio.TimerHandle]] = {}  # least recently used first

    def open(self, base: Leader, owner: Identity | None, name: str, *, is_simulated: bool) -> bool:
        """Open a draft of ``base``, or return False if it is open already. Raises SwarmError."""
        if isinstance(base, Draft) and (is_simulated or not base.is_simulated):
            raise FailedPrecondition("only a simulated draft can contain another, which is not simulated")
        if (key := _make_key(owner, name)) in self._open:
            if self.get(base, owner, name).is_simulated != is_simulated:
                raise FailedPrecondition(f"draft {name} is open with another value of simulate")
            return False
        own = [one for one in self._open if one[0] == key[0]]
        if len(own) >= limits.DRAFTS_AN_IDENTITY:
            self._close(own[0])
        elif len(self._open) >= limits.DRAFTS and not (owner is None or owner.is_admin):
            raise Unavailable(f"the leader has {len(self._open)} open drafts: try again later")
        self._keep(key, Draft(base, is_simulated=is_simulated))
        return True

    def get(self, base: Leader, owner: Identity | None, name: str) -> Draft:
        """Return a draft of ``base``, and restart its time. Raises HttpError."""
        draft, timer = self._open.get(key := _make_key(owner, name), (None, None))
        if draft is None or timer is None or draft.store.base is not base.store:
            minutes, newer = round(limits.DRAFT_IDLE_S / 60), limits.DRAFTS_AN_IDENTITY
            raise HttpError(
                410,
                "the leader does not have this draft, so the changes in it are lost. A draft ends when the "
                f"leader changes, {minutes} minutes after its last request, or when its identity has opened "
                f"{newer} newer ones. Start again",
            ).with_cause(Cause.DRAFT_LOST)
        timer.cancel()
        del self._open[key]
        self._keep(key, draft)
        return draft

    def discard(self, owner: Identity | None, name: str) -> None:
        if (key := _make_key(owner, name)) in self._open:
            self._close(key)

    def close(self) -> None:
        for key in list(self._open):
            self._close(key)

    def _keep(self, key: _Key, draft: Draft) -> None:
        self._open[key] = draft, asyncio.get_running_loop().call_later(limits.DRAFT_IDLE_S, self._close, key)

    def _close(self, key: _Key) -> None:
        draft, timer = self._open.pop(key)
        timer.cancel()
        draft.store.close()
