"""The results of recent writes, with which the leader responds to repeated requests."""

from __future__ import annotations

import msgspec

from swarm_agent.core.objects.base import Record


class WriteKey(msgspec.Struct, frozen=True, gc=False):
    """A request's idempotency key, in the form that reaches the leader."""

    id: str  # a hash of the key and its identity
    digest: bytes  # of the request; salted with the key, which is stored nowhere
    index: int  # the store's, before the request was first sent


class WriteReceipt(Record, frozen=True, kw_only=True, tag="writereceipt"):
    """Level 15: the proof that the request with this ``WriteKey.id`` was applied."""

    digest: bytes = b""
    response: bytes = b""  # compressed; empty if it is unknown or too large

    def __repr__(self) -> str:
        return f"WriteReceipt(id={self.id})"
