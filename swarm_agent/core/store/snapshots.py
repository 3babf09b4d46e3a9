"""Encodes all rows as a stream of bytes, and decodes them.

Format: the byte ``0xC1`` (which begins no msgpack document), the format number, then frames: a four-byte big-endian length and that many bytes
of msgpack. The first frame is a :class:`SnapshotHeader`, each later one a list of rows. The header has the number of rows, so a truncated
snapshot is detected. The stream is produced in pieces whose boundaries have no meaning; transports may split it differently.

``raft`` stores and sends snapshots; ``Store`` knows what the rows mean.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b

import msgspec
from msgspec.structs import replace

from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.stored.deployment_records import Deployment
from swarm_agent.core.objects.stored.records import (
    AnyRecord,
    Cluster,
    Config,
    Content,
    GroupPart,
    Node,
    Secret,
    Service,
    Stack,
    Task,
)

MARK = b"\xc1"
FORMAT = 1
PIECE_BYTES = 1 << 20  # a piece has at least this size, except the last, and less than twice as much

_DecodeRows = Callable[[bytes], list[AnyRecord]]
_decoder = msgspec.msgpack.Decoder(list[AnyRecord])
_LENGTH = 4
_PER_FRAME: dict[type[Record], int] = {
    Task: 256,
    Node: 128,
    **dict.fromkeys((Config, Content, Secret, Cluster, Stack, GroupPart), 1),
}
_PER_FRAME_OTHERS = 32  # rows per call of the encoder, which holds the GIL meanwhile


class DamagedSnapshot(ValueError):
    """The bytes are not a snapshot that this release can read. The state is unchanged."""


class NewerFormat(DamagedSnapshot):
    """The snapshot was written by a later release."""


class SnapshotHeader(msgspec.Struct, frozen=True):
    """The first frame. Fields added later have defaults, so that older snapshots remain readable."""

    index: int
    now: int
    rows: int
    level: int = 1  # the cluster's feature level; a manager with a lower one stops reading here


class SnapshotView:
    """All rows at the time of creation, encoded while it is iterated. May be iterated repeatedly and in any thread, as rows are immutable."""

    def __init__(self, index: int, now: int, level: int, tables: Iterable[Sequence[AnyRecord]]) -> None:
        self._tables = tuple(tables)
        self._head = SnapshotHeader(index, now, sum(map(len, self._tables)), level)

    def __iter__(self) -> Iterator[bytes]:
        piece = bytearray()
        for part in self._frames():
            for start in range(0, len(part), PIECE_BYTES):  # a large stack is one frame
                piece += part[start : start + PIECE_BYTES]
                if len(piece) >= PIECE_BYTES:
                    yield bytes(piece)
                    piece.clear()
        if piece:
            yield bytes(piece)

    def digests(self) -> Iterator[int]:
        """A number for each batch of rows. Their sum is the same for equal states, whatever the order of their rows."""
        encode = msgspec.msgpack.Encoder(order="deterministic").encode  # a restore can reorder a map
        for rows in self._rows():
            encoded = (encode(_omit_changes(row)) for row in rows)
            yield sum(int.from_bytes(blake2b(one, digest_size=8).digest(), "big") for one in encoded)

    def _rows(self) -> Iterator[Sequence[AnyRecord]]:
        """The rows in batches, each small enough for one frame."""
        for rows in self._tables:
            step = _PER_FRAME.get(type(rows[0]), _PER_FRAME_OTHERS) if rows else 1
            for start in range(0, len(rows), step):
                yield rows[start : start + step]

    def _frames(self) -> Iterator[bytes]:
        encode = msgspec.msgpack.Encoder().encode
        yield MARK + bytes([FORMAT]) + _frame(encode(self._head))
        for rows in self._rows():
            yield _frame(encode(rows))


def _omit_changes(row: AnyRecord) -> AnyRecord:
    """Leave out what a manager lacks if it ran 0.13 when a row was last written. Readers do without it."""
    if type(row) is Stack:
        return replace(row, deployments=tuple(map(_omit_numbers, row.deployments)))
    return replace(row, change=None) if type(row) is Service else row


def _omit_numbers(deployment: Deployment) -> Deployment:
    return replace(
        deployment,
        services={name: replace(one, change=0) for name, one in deployment.services.items()},
        before={name: one and replace(one, change=0) for name, one in deployment.before.items()},
    )


def _frame(payload: bytes) -> bytes:
    return len(payload).to_bytes(_LENGTH, "big") + payload


def read_snapshot(
    pieces: Iterable[bytes], expected: int = FORMAT, decode: _DecodeRows = _decoder.decode
) -> tuple[SnapshotHeader, Iterator[list[AnyRecord]]]:
    """The header, and the rows in lists that are decoded lazily. ``expected``: the number of the format.

    Raises:
        DamagedSnapshot: also while the rows are iterated, so read all of them before applying any.
    """
    stream = _Stream(pieces)
    try:
        if stream.peek() != MARK:
            raise DamagedSnapshot("this is not a snapshot: it has the wrong first byte")
        number = stream.take(2)[1]
        if number != expected:
            raise NewerFormat(f"the snapshot has format {number}, but this release reads format {FORMAT}")
        head = msgspec.msgpack.decode(stream.frame(), type=SnapshotHeader)
    except UNDECODABLE as err:
        raise DamagedSnapshot(f"the snapshot cannot be read: {err}") from err
    return head, _rows(stream, head.rows, decode)


def _rows(stream: _Stream, left: int, decode: _DecodeRows) -> Iterator[list[AnyRecord]]:
    while left > 0:
        try:
            rows = decode(stream.frame())
        except UNDECODABLE as err:
            raise DamagedSnapshot(f"a row of the snapshot cannot be read: {err}") from err
        left -= len(rows)
        yield rows
    if left or stream.peek():
        raise DamagedSnapshot("the snapshot holds more rows than its header says")


class _Stream:
    """Reads byte counts independent of the piece boundaries."""

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._pieces = iter(pieces)
        self._piece = b""
        self._at = 0

    def peek(self) -> bytes:
        """The next byte; empty at the end."""
        while self._at == len(self._piece):
            following = next(self._pieces, None)
            if following is None:
                return b""
            self._piece, self._at = following, 0
        return self._piece[self._at : self._at + 1]

    def take(self, count: int) -> bytes:
        parts = []
        while count:
            if not self.peek():
                raise DamagedSnapshot("the snapshot is truncated")
            part = self._piece[self._at : self._at + count]
            parts.append(part)
            self._at += len(part)
            count -= len(part)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def frame(self) -> bytes:
        return self.take(int.from_bytes(self.take(_LENGTH), "big"))
