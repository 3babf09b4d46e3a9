"""The contents of a log entry: groups of conditional writes, each group applied atomically."""

from __future__ import annotations

from hashlib import blake2b

import msgspec

from swarm_agent.core.objects.stored.records import AnyRecord, TaskStatus


class UnknownEntry(ValueError):
    """An entry with a kind of write or record that only a later release knows."""


class CannotApply(Exception):
    """A log entry that this release cannot apply, through a fault of its own: every manager stops at it."""

    def __init__(self, index: int, data: bytes, cause: Exception) -> None:
        super().__init__(
            f"log entry {index} cannot be applied ({type(cause).__name__}: {cause}). This is a bug, and "
            "every manager stops at this entry. Install a release that fixes the bug. To skip the entry "
            f'instead, set skip_entries = ["{index}:{entry_digest(data)}"] in agent.toml '
            "(swarm_agent_skip_entries) on every manager, and restart their agents"
        )


class Put(msgspec.Struct, frozen=True, tag="put", gc=False):
    """Store ``record`` if the stored row has version ``expect`` (0: if there is none)."""

    record: AnyRecord
    expect: int


class Delete(msgspec.Struct, frozen=True, tag="delete", gc=False):
    """Delete a row if its version is ``expect``."""

    kind: str
    id: str
    expect: int


class SetStatus(msgspec.Struct, frozen=True, tag="status", gc=False):
    """Set a task's status if its version is ``expect``. A smaller equivalent of a ``Put`` of the whole task."""

    task_id: str
    status: TaskStatus
    expect: int


Write = Put | Delete | SetStatus


class Group(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """Writes that are applied together or not at all. ``key`` tells the proposer what to reconcile again if they are rejected."""

    key: str
    writes: tuple[Write, ...]
    parts: tuple[str, ...] = ()  # ids of the rows that hold its writes instead


class StoreEntry(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One log entry. ``now``: the proposer's time in nanoseconds, which becomes the timestamp of the written rows. ``by``: the client who asked for it; "" if the
    swarm decided it. ``did``: what the client did that changes nothing here, for the audit log. ``mark``: have all managers take the digest of their state right after this entry, under this name.
    """

    now: int
    groups: tuple[Group, ...]
    by: str = ""
    mark: str = ""
    did: str = ""


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(StoreEntry)


def encode_entry(entry: StoreEntry) -> bytes:
    return _encoder.encode(entry)


def entry_digest(data: bytes) -> str:
    """By which people name an entry's content."""
    return blake2b(data, digest_size=8).hexdigest()


def decode_entry(data: bytes) -> StoreEntry:
    """Decode a log entry. Raises UnknownEntry if it holds anything that this release does not know."""
    try:
        return _decoder.decode(data)
    except msgspec.ValidationError as err:
        raise UnknownEntry(str(err)) from err
