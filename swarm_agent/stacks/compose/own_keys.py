"""Warns of our top-level keys where they are misspelled or misplaced.

Unknown ``x-`` fields are ignored, so such a slip would leave a stack without backups or standbys, unnoticed.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterator

from swarm_agent.core.objects.spec.project_files import DATA_KEY
from swarm_agent.stacks.compose import backups, stack_defaults, standbys
from swarm_agent.stacks.compose.sources import Reading, Remark

KEYS = (backups.KEY, DATA_KEY, stack_defaults.KEY, stack_defaults.PLACEMENT_KEY, standbys.KEY)
_BY_ENDING = {key.removeprefix("x-swarm-"): key for key in KEYS}
_PREFIX = re.compile(r"x-swarm[-_]?(agent[-_])?|x-(?=standbys$)")  # x-backup and x-data are common anchors


def list_cautions(reading: Reading) -> Iterator[Remark]:
    """Yield a warning for each ignored ``x-`` key that is one of ours or resembles one."""
    for (place, key), section in sorted(reading.ignored_extensions.items()):
        if not (intended := _find_intended(key)):
            continue
        if section == "include":
            yield Remark(*place, key, f"has no effect in an included file: write {intended} in the main file")
        elif section:
            text = f"has no effect here: write {intended} at the top level of the file, without indentation"
            yield Remark(*place, f"{section}.{key}", text)
        elif key != intended:
            yield Remark(*place, key, f"has no effect: did you mean {intended}")


def _find_intended(key: str) -> str:
    """Return the key of ours that this one resembles, if any. The common prefix does not count."""
    prefix = _PREFIX.match(key)
    close = difflib.get_close_matches(key[prefix.end() : 100], _BY_ENDING, n=1, cutoff=0.8) if prefix else []
    return _BY_ENDING[close[0]] if close else ""
