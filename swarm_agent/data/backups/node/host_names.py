"""Stores the host names of a volume's writers with its backups, and finds them again."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from itertools import islice
from pathlib import Path

from swarm_agent.core.objects.stored.host_name_records import HOST_NAME, limit_host_names

_TAG = "host-name."
_ERLANG_NODE = re.compile(rf"[\w-]+@({HOST_NAME.pattern})")
_MAX_DEPTH = 4  # the folder mnesia may be below a mount of /var/lib or of a home
_MAX_ENTRIES = 100_000


def build_tags(names: Mapping[str, str]) -> dict[str, str]:
    return {_TAG + key: name for key, name in limit_host_names(names).items()}


def read_names(tags: Mapping[str, str], root: Path) -> dict[str, str]:
    """Return the names of restored data. Without tags, the key "" may have one from the files."""
    stored = limit_host_names({k.removeprefix(_TAG): v for k, v in tags.items() if k.startswith(_TAG)})
    return stored or ({"": name} if (name := _find_in_files(root)) else {})


def _find_in_files(root: Path) -> str:
    """Return the host in the newest folder of an Erlang node, such as ``mnesia/rabbit@0123456789ab``.

    Each task under another name has left its own folder, and the last one has written after all others.
    """
    found = [
        (entry.stat(follow_symlinks=False).st_mtime_ns, match[1])
        for entry in islice(_list_entries(root), _MAX_ENTRIES)
        if (match := _ERLANG_NODE.fullmatch(entry.name)) and entry.is_dir(follow_symlinks=False)
    ]
    return max(found)[1] if found else ""


def _list_entries(root: Path) -> Iterator[os.DirEntry[str]]:
    """Yield the entries level by level, so that a large folder hides none above it."""
    folders = [str(root)]
    for _ in range(_MAX_DEPTH):
        parents, folders = folders, []
        for parent in parents:
            with os.scandir(parent) as entries:
                for entry in entries:
                    yield entry
                    if entry.is_dir(follow_symlinks=False) and "@" not in entry.name:
                        folders.append(entry.path)
