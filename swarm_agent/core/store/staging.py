"""Divides a group that is too large for one log entry into parts, and joins them again. Pure.

Each part is committed as a row, so snapshots include it and every entry stays small. A last entry names the
parts, and applies their writes atomically. The parts are one zlib stream of writes, each after its length.
Writes are encoded and decoded one by one, because Raft's thread cannot run during such a call.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Sequence
from hashlib import blake2b

import msgspec

from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import GroupPart
from swarm_agent.core.store.writes import UnknownEntry, Write

PART_BYTES = 1 << 20  # as one append of Raft
LIFETIME = 600 * SECOND  # of parts whose leader failed before their last entry
DRAFT_KEY = "draft"  # of the group that commits a draft
_LENGTH = 4
_decoder: msgspec.msgpack.Decoder[Write] = msgspec.msgpack.Decoder(Write)


def needs_parts(writes: Iterable[Write]) -> bool:
    size = 0
    for write in writes:
        size += len(msgspec.msgpack.encode(write))
        if size > PART_BYTES:
            return True
    return False


def split_writes(writes: Iterable[Write], now: int) -> list[GroupPart]:
    """``now`` keeps the ids apart from those of an earlier attempt."""
    compressor, data = zlib.compressobj(1), bytearray()
    for encoded in map(msgspec.msgpack.encode, writes):
        data += compressor.compress(len(encoded).to_bytes(_LENGTH, "big"))
        data += compressor.compress(encoded)
    data += compressor.flush()
    name = f"{now}.{blake2b(data, digest_size=8).hexdigest()}"
    return [
        GroupPart(id=f"{name}.{number}", data=bytes(data[start : start + PART_BYTES]))
        for number, start in enumerate(range(0, len(data), PART_BYTES))
    ]


def join_parts(parts: Sequence[GroupPart]) -> tuple[Write, ...]:
    """Raises UnknownEntry if the writes hold anything that this release does not know."""
    data = memoryview(zlib.decompress(b"".join(part.data for part in parts)))
    writes, end = [], 0
    while end < len(data):
        start = end + _LENGTH
        end = start + int.from_bytes(data[end:start], "big")
        try:
            writes.append(_decoder.decode(data[start:end]))
        except msgspec.ValidationError as err:
            raise UnknownEntry(str(err)) from err
    return tuple(writes)
