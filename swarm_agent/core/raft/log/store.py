"""The log on disk: hard state and entries, one record and one sync per batch, in numbered segments.

Owns the files ``<number>-<first index>.wal`` and the order of durable steps. Decides nothing about Raft: it returns exactly what it was given,
and if it cannot, it says so and does not start.

A new segment always has a complete head, which is written and synced as ``.tmp``, renamed, and the directory synced. The head contains the
owner, the hard state at that time and the crc of the previous segment. ``fresh``: a snapshot from the leader has replaced everything before
this segment.

An invalid record at the very end is either a write that was cut short, which nobody has relied on, or damage to a durable one. The file ``synced``
tells the two apart (``Witness``): it says up to where the log was durable.

The last segment has a reserve of disk space. On a nearly full disk it stays the last one, however large it gets.

Every method blocks: call them on the disk's worker.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from swarm_agent.core.raft.core.messages import Entry, HardState, SnapshotMeta
from swarm_agent.core.raft.disk import LOG_RESERVE, Disk
from swarm_agent.core.raft.errors import LogCorrupt, LogError, WrongOwner
from swarm_agent.core.raft.log.records import (
    Codec,
    PlainCodec,
    anything_valid_after,
    frame,
    previous_of,
    record_at,
    scan,
)
from swarm_agent.core.raft.log.snapshots import Owner, load_newest, remove_older, write_steps
from swarm_agent.core.raft.log.witness import Witness

_HEAD, _BATCH = 1, 2
SUFFIX = ".wal"


class _SegmentHead(msgspec.Struct, frozen=True, array_like=True):
    version: int
    owner: Owner
    number: int
    first_index: int
    hard_state: HardState
    fresh: bool


class _Batch(msgspec.Struct, frozen=True, array_like=True):
    hard_state: HardState
    entries: tuple[Entry, ...]


class _Segment(msgspec.Struct):
    name: str
    number: int
    highest: int  # the highest index in it that still counts; once a snapshot covers that, it can be removed
    size: int = 0
    salt: int = 0


class Recovered(NamedTuple):
    """A member's state on disk. ``entries`` may begin before the snapshot's index, and reach at least up to it."""

    hard_state: HardState
    snapshot: SnapshotMeta | None
    snapshot_pieces: tuple[bytes, ...]
    entries: list[Entry]

    @property
    def is_new(self) -> bool:
        return self.snapshot is None and not self.entries and self.hard_state == HardState()


class Log:
    def __init__(self, disk: Disk, owner: Owner, codec: Codec, segment_bytes: int) -> None:
        self._disk = disk
        self._owner = owner
        self._codec = codec
        self._segment_bytes = segment_bytes
        self._segments: list[_Segment] = []
        self._hard_state = HardState()
        self._last_index = 0
        self._crc = 0
        self._stale = False  # the last segment found is encrypted with an older key
        self._failed: OSError | None = None
        self._witness = Witness(disk)

    @classmethod
    def open(
        cls, disk: Disk, owner: Owner, *, codec: Codec | None = None, segment_bytes: int = 16 << 20
    ) -> tuple[Log, Recovered]:
        """Read the log, truncate a torn tail, refuse damage. A new log gets its first segment."""
        log = cls(disk, owner, codec or PlainCodec(), segment_bytes)
        for name in disk.names():
            if name.endswith(".tmp"):
                disk.remove(name)
        snapshot = load_newest(disk, owner, log._codec)
        entries = log._replay()
        meta, pieces = snapshot or (None, ())
        if meta is not None and not log._segments:
            raise LogCorrupt("all log segments are missing; rejoin this node")
        if meta is not None:
            entries = log._meet(meta, entries)
        elif entries and entries[0].index != 1:
            raise LogCorrupt(
                f"the log begins at {entries[0].index} and there is no snapshot; rejoin this node"
            )
        log._last_index = entries[-1].index if entries else (meta.index if meta else 0)
        if not log._segments or log._stale:
            log._rotate(fresh=False)
        return log, Recovered(log._hard_state, meta, pieces, entries)

    # -- writing ------------------------------------------------------------------------------------------------------

    def append(self, hard_state: HardState, entries: Sequence[Entry]) -> None:
        """Write a batch, which is durable on return. Entries may begin anywhere up to the end of the log and overwrite what follows."""
        with self._one_failure_is_enough():
            current = self._segments[-1]
            if current.size >= self._segment_bytes and self._disk.has_space():
                self._rotate(fresh=False)
                current = self._segments[-1]
            payload = msgspec.msgpack.encode((hard_state, entries))
            self._write(current, current.name, _BATCH, payload)
            self._disk.sync(current.name)
            self._witness.saw(current.number, current.size)
            self._disk.reserve(current.name, LOG_RESERVE)
        self._hard_state = hard_state
        if entries:
            self._holds(entries)
            self._last_index = entries[-1].index

    def begin_segment(self) -> int:
        """Begin a new segment, encrypted with the codec's current key. Returns its number, for ``highest_before``."""
        with self._one_failure_is_enough():
            self._rotate(fresh=False)
        return self._segments[-1].number

    def highest_before(self, number: int) -> int | None:
        """The highest index in the segments before this one; None if there are none left."""
        return max((s.highest for s in self._segments if s.number < number), default=None)

    def snapshot_steps(
        self, meta: SnapshotMeta, view: Iterable[bytes], *, keep_from: int, keep_old: int = 0
    ) -> Iterator[Callable[[], bool]]:
        """Save a snapshot of the local state. Then remove segments that hold only entries before ``keep_from``, and all older snapshots but
        ``keep_old``.

        Repeat each step until it returns False. Between two calls, the worker is free for log batches.
        """

        def tidy() -> bool:
            self._rotate(fresh=False)
            self._drop(keep_from)
            remove_older(self._disk, meta.index, keep_old)
            return False

        return self._guarded(write_steps(self._disk, self._owner, self._codec, meta, view), tidy)

    def install_steps(self, meta: SnapshotMeta, pieces: Iterable[bytes]) -> Iterator[Callable[[], bool]]:
        """Save the leader's snapshot and remove everything else. Steps as in ``snapshot_steps``."""

        def replace() -> bool:
            self._last_index = meta.index
            self._rotate(fresh=True)
            self._drop(None)
            remove_older(self._disk, meta.index)
            return False

        return self._guarded(write_steps(self._disk, self._owner, self._codec, meta, pieces), replace)

    def _guarded(
        self, steps: Iterator[Callable[[], bool]], last: Callable[[], bool]
    ) -> Iterator[Callable[[], bool]]:
        for step in itertools.chain(steps, [last]):

            def guarded(step: Callable[[], bool] = step) -> bool:
                with self._one_failure_is_enough():
                    return step()

            yield guarded

    @contextlib.contextmanager
    def _one_failure_is_enough(self) -> Iterator[None]:
        """Refuse all writes after the first failure. What is on disk is then unknown, and a later sync may succeed without those bytes. A new
        segment behind them would turn a torn tail, which is truncated, into a damaged log, which is refused."""
        if self._failed is not None:
            raise LogError(f"the log takes no more writes, because one has failed: {self._failed}")
        try:
            yield
        except OSError as error:
            self._failed = error
            raise

    def _holds(self, entries: Sequence[Entry]) -> None:
        """The last segment holds these entries now. From the first of them on, entries in other segments no longer count."""
        first = entries[0].index
        for segment in self._segments:
            segment.highest = min(segment.highest, first - 1)
        self._segments[-1].highest = entries[-1].index

    def _write(self, segment: _Segment, name: str, kind: int, payload: bytes) -> None:
        stored = self._codec.seal(payload, f"{segment.name}:{segment.size}".encode())
        blob, self._crc = frame(kind, stored, self._crc, segment.salt)
        self._disk.append(name, blob)
        segment.size += len(blob)

    def _rotate(self, *, fresh: bool) -> None:
        number = self._segments[-1].number + 1 if self._segments else 1
        first = self._last_index + 1
        segment = _Segment(f"{number:08d}-{first:016d}{SUFFIX}", number, self._last_index)
        temporary = segment.name + ".tmp"
        head = _SegmentHead(1, self._owner, number, first, self._hard_state, fresh)
        self._write(segment, temporary, _HEAD, msgspec.msgpack.encode(head))
        segment.salt = self._crc
        self._disk.sync(temporary)
        self._disk.rename(temporary, segment.name)
        self._disk.sync_dir()
        self._witness.saw(number, segment.size)
        self._disk.reserve(segment.name, LOG_RESERVE)
        if self._segments:
            self._disk.reserve(self._segments[-1].name, 0)
        self._segments.append(segment)
        self._stale = False

    def _drop(self, keep_from: int | None) -> None:
        """Remove old segments, oldest first, each durably before the next, so that a crash cannot leave a gap."""
        while len(self._segments) > 1 and (keep_from is None or self._segments[0].highest < keep_from):
            self._disk.remove(self._segments.pop(0).name)
            self._disk.sync_dir()

    # -- reading ------------------------------------------------------------------------------------------------------

    def _replay(self) -> list[Entry]:
        entries: list[Entry] = []
        names = [name for name in self._disk.names() if name.endswith(SUFFIX)]
        number, size = self._witness.last()
        for name in names:
            self._replay_segment(name, entries, last=name == names[-1], durable=(number, size))
        if number > (self._segments[-1].number if self._segments else 0):
            raise LogCorrupt(f"log segment {number} is missing; rejoin this node")
        return entries

    def _replay_segment(
        self, name: str, entries: list[Entry], *, last: bool, durable: tuple[int, int]
    ) -> None:
        """``durable``: the number of a segment, and how much of it was durable for certain."""
        data = self._disk.read(name)
        first = record_at(memoryview(data), 0, 0)
        if first is None or first.kind != _HEAD:
            raise LogCorrupt(f"log segment {name}: its head is damaged; rejoin this node")
        head = msgspec.msgpack.decode(
            self._codec.open(first.payload, f"{name}:0".encode()), type=_SegmentHead
        )
        if head.version != 1:
            raise LogCorrupt(f"log segment {name}: version {head.version} is unknown to this release")
        if head.owner != self._owner:
            raise WrongOwner(f"log segment {name} belongs to {head.owner}, not to {self._owner}")
        if self._segments and (
            head.number != self._segments[-1].number + 1 or previous_of(memoryview(data), 0) != self._crc
        ):
            raise LogCorrupt(
                f"log segment {name} does not follow {self._segments[-1].name}; rejoin this node"
            )
        segment = _Segment(name, head.number, head.first_index - 1, first.end, first.crc)
        self._segments.append(segment)
        self._stale = self._codec.stale(first.payload)
        if head.fresh:
            entries.clear()
            for older in self._segments[:-1]:
                older.highest = 0
        self._hard_state, self._crc = head.hard_state, first.crc
        for record in scan(data, first.end, first.crc, first.crc):
            payload = self._codec.open(record.payload, f"{name}:{record.offset}".encode())
            batch = msgspec.msgpack.decode(payload, type=_Batch)
            self._hard_state, self._crc, segment.size = batch.hard_state, record.crc, record.end
            if batch.entries:
                _overwrite(entries, batch.entries, name)
                self._holds(batch.entries)
        if segment.number == durable[0] and segment.size < durable[1]:
            raise LogCorrupt(
                f"log segment {name} is damaged at byte {segment.size}, and was durable up to {durable[1]}: rejoin this node"
            )
        if segment.size < len(data):
            self._cut_tail(segment, data, last=last)

    def _cut_tail(self, segment: _Segment, data: bytes, *, last: bool) -> None:
        """Truncate an invalid record at ``segment.size``, if it is at the end of the log: a crash can only tear the very last write."""
        after = anything_valid_after(data, segment.size, segment.salt)
        if not last or after is not None:
            raise LogCorrupt(
                f"log segment {segment.name} is damaged at byte {segment.size}, before its end, so durable "
                "entries are lost; rejoin this node"
            )
        self._disk.truncate(segment.name, segment.size)
        self._disk.sync(segment.name)

    def _meet(self, meta: SnapshotMeta, entries: list[Entry]) -> list[Entry]:
        """The entries that go with the snapshot. After a crash between saving the leader's snapshot and beginning a new segment, the log is
        outdated, and the snapshot replaces it."""
        if entries and entries[0].index > meta.index + 1:
            raise LogCorrupt(
                f"entries {meta.index + 1} to {entries[0].index - 1} are missing; rejoin this node"
            )
        if entries:
            follows = entries[0].index == meta.index + 1
            meets = follows or any(e.index == meta.index and e.term == meta.term for e in entries)
        else:
            meets = bool(self._segments) and self._segments[-1].name.endswith(
                f"-{meta.index + 1:016d}{SUFFIX}"
            )
        if meets:
            return entries
        self._last_index = meta.index
        self._rotate(fresh=True)
        self._drop(None)
        return []


def _overwrite(entries: list[Entry], batch: Sequence[Entry], name: str) -> None:
    first = batch[0].index
    if entries and first > entries[-1].index + 1:
        raise LogCorrupt(f"log segment {name}: entries {entries[-1].index + 1} to {first - 1} are missing")
    if entries:
        del entries[max(0, first - entries[0].index) :]
    entries.extend(batch)
