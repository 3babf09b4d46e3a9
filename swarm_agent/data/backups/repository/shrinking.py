"""Decides whether a new backup has suddenly shrunk, as after a dump that failed with exit code 0. Pure.

The result is stored in the backup's tags, so it outlasts leaders, nodes and the swarm itself.

1. A backup whose size the user has accepted has not shrunk.
2. It is compared with the previous backup or, if that has shrunk, with the last one that had not.
3. It has shrunk if it has less than a tenth of that size. A recipe's dump is also compared on its own,
   because the volume's files could hide it. Unless the new backup is ``EMPTY``, data whose size varies in
   ordinary use is spared: a dump below ``SMALL`` may shrink to a hundredth, and files that were so small, or
   the data of Redis or Valkey, may shrink further.
4. The sizes of files and of a dump are not comparable, nor are those of two histories. There, only an
   ``EMPTY`` backup has shrunk. But a new history does not end a series of shrunken backups.
5. The ``EMPTY`` output of a user's dump command needs no comparison: it is no backup, unless the user has
   accepted a tiny dump, and all dumps since have stayed ``TINY``.
6. The first backup of data that has replaced other data, as after an empty start, has shrunk if it has less
   than a tenth of the previous size, whatever that is. Otherwise a restore would silently prefer it.
7. Files without content have the size 0. Releases before 0.14 counted their directories, so such a backup
   has not shrunk from one of theirs with at most ``DIRECTORIES`` bytes.

These rules report a backup, so they spare data that shrinks in ordinary use. ``list_much_larger`` spares
none, because it only makes retention keep a few more backups.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

ACCEPTED = "size-accepted"
SHRUNK_FROM = "shrunk-from"  # the short id and the size of the last backup that had not shrunk
REPLACEMENT = "replacement"
STILL_TINY = "tiny-accepted"  # passes the acceptance of a tiny dump on to the next one
DUMP_SIZE = "dump-size"  # of a recipe's dump, which ``size`` includes
HAS_CONTENT = "has-content"
CACHES = ("redis", "valkey")
SMALL = 1024 * 1024
DIRECTORIES = 64 * 1024
EMPTY = 64  # bytes; gzip, bzip2, xz and zstd write at most 32 for no input
TINY = 10 * EMPTY

Tags = Mapping[str, str]


def build_size_tags(size: int) -> Tags:
    return {"size": str(size)} | ({HAS_CONTENT: "true"} if size else {})


def mark_shrunk(tags: Tags, earlier: Mapping[str, Tags]) -> Tags:
    """Return the tags of a volume's new backup. ``earlier``: the tags of the others by id, oldest first."""
    if _is_tiny(tags) and is_tiny_accepted(tags.get("swarm", ""), earlier):
        return {**tags, STILL_TINY: "true"}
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
        if not (size or HAS_CONTENT in previous or _is_dump(previous)) and former <= DIRECTORIES:
            return tags
    if REPLACEMENT in tags and size * 10 < former:
        return {**tags, SHRUNK_FROM: f"{reference}:{former}"}
    is_cache = any(one.get("recipe") in CACHES for one in (tags, previous))
    if size > EMPTY and (is_cache or (former < SMALL and not _is_dump(tags))):
        return tags
    has_shrunk = _is_far_below(size, former) and (is_comparable or size <= EMPTY)
    if has_shrunk or (is_comparable and _has_dump_shrunk(tags, earlier, reference)):
        return {**tags, SHRUNK_FROM: f"{reference}:{former}"}
    return tags


def list_much_larger(backups: Mapping[str, Tags]) -> set[str]:
    """Return the largest and the newest of the backups that have more than ten times the latest one's size.

    ``backups``: the tags by id, oldest first. Those before an accepted size do not count, and neither do
    the swarm's states, whose size nobody can accept.
    """
    ids = [id_ for id_, tags in backups.items() if "consistency" in tags]
    start = max((index for index, id_ in enumerate(ids) if ACCEPTED in backups[id_]), default=0)
    found: set[str] = set()
    for key in ("size", DUMP_SIZE):
        sizes = [(_read_size(backups[id_], key), id_) for id_ in reversed(ids[start:]) if key in backups[id_]]
        if larger := [(size, id_) for size, id_ in sizes if size > 10 * sizes[0][0]]:
            found |= {larger[0][1], max(larger, key=lambda one: one[0])[1]}
    return found


def is_tiny_accepted(swarm: str, earlier: Mapping[str, Tags]) -> bool:
    """Return whether a swarm's next dump may be ``EMPTY``. ``earlier`` is as in ``mark_shrunk``."""
    last = next((one for one in reversed(list(earlier.values())) if one.get("swarm") == swarm), {})
    return _is_tiny(last) and _is_accepted(last)


def is_empty_dump(tags: Tags) -> bool:
    """Apply rule 5 to a stored backup. Earlier releases have stored such dumps."""
    return _is_tiny(tags) and 0 < _read_size(tags) <= EMPTY and not _is_accepted(tags)


def _is_tiny(tags: Tags) -> bool:
    return _is_dump(tags) and "recipe" not in tags and _read_size(tags) <= TINY


def _is_accepted(tags: Tags) -> bool:
    return ACCEPTED in tags or STILL_TINY in tags


def _is_far_below(size: int, former: int) -> bool:
    return size * (10 if former >= SMALL or size <= EMPTY else 100) < former


def _has_dump_shrunk(tags: Tags, earlier: Mapping[str, Tags], reference: str) -> bool:
    normal = next((one for id_, one in earlier.items() if id_.startswith(reference)), {})
    return DUMP_SIZE in tags and _is_far_below(_read_size(tags, DUMP_SIZE), _read_size(normal, DUMP_SIZE))


def read_reference(tags: Tags) -> tuple[str, int]:
    """Return the id and size of the backup that this one has shrunk from; an empty id if it has not."""
    found = re.fullmatch("([0-9a-f]{8}):([0-9]{1,18})", tags.get(SHRUNK_FROM, ""))
    return (found[1], int(found[2])) if found else ("", 0)


def _read_size(tags: Tags, key: str = "size") -> int:
    return int(tags[key]) if re.fullmatch("[0-9]{1,18}", tags.get(key, "")) else 0


def _is_dump(tags: Tags) -> bool:
    return tags.get("consistency") == "dump"
