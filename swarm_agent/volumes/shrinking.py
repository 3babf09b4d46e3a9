"""Decides whether a new backup has suddenly shrunk, as after a dump that failed with exit code 0. Pure.

The result is stored in the backup's tags, so it outlasts leaders, nodes and the swarm itself.

1. A backup whose size the user has accepted has not shrunk.
2. It is compared with the previous backup or, if that has shrunk, with the last one that had not.
3. It has shrunk if it has less than a tenth of that size. Below ``SMALL``, that size varies more, so the
   limit is a hundredth, unless the new backup is ``EMPTY``.
4. The sizes of files and of a dump are not comparable, nor are those of two histories. There, only an
   ``EMPTY`` backup has shrunk. But a new history does not end a series of shrunken backups.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

ACCEPTED = "size-accepted"
SHRUNK_FROM = "shrunk-from"  # the short id and the size of the last backup that had not shrunk
SMALL = 1024 * 1024
EMPTY = 64  # bytes; gzip, bzip2, xz and zstd write at most 32 for no input

Tags = Mapping[str, str]


def mark_shrunk(tags: Tags, earlier: Mapping[str, Tags]) -> Tags:
    """Return the tags of a volume's new backup. ``earlier``: the tags of the others by id, oldest first."""
    own = [id_ for id_, other in earlier.items() if other.get("swarm") == tags.get("swarm")]
    history = [id_ for id_ in own if earlier[id_].get("history") == tags.get("history")]
    if not own or ACCEPTED in tags or "consistency" not in tags:
        return tags
    last = (history or own)[-1]
    previous, size = earlier[last], _read_size(tags)
    reference, former = read_reference(previous)
    is_comparable = _is_dump(previous) == _is_dump(tags) and bool(history or reference)
    if not reference:
        reference, former = last[:8], _read_size(previous)
    factor = 10 if former >= SMALL or size <= EMPTY else 100
    if size * factor < former and (is_comparable or size <= EMPTY):
        return {**tags, SHRUNK_FROM: f"{reference}:{former}"}
    return tags


def read_reference(tags: Tags) -> tuple[str, int]:
    """Return the id and size of the backup that this one has shrunk from; an empty id if it has not."""
    found = re.fullmatch("([0-9a-f]{8}):([0-9]{1,18})", tags.get(SHRUNK_FROM, ""))
    return (found[1], int(found[2])) if found else ("", 0)


def _read_size(tags: Tags) -> int:
    return int(tags["size"]) if re.fullmatch("[0-9]{1,18}", tags.get("size", "")) else 0


def _is_dump(tags: Tags) -> bool:
    return tags.get("consistency") == "dump"
