"""The paths that a backup leaves out, in two forms that must agree: as a test, and as restic's patterns."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from swarm_agent.core.objects.wildcards import translate_path


class PathExclusion(NamedTuple):
    """Of several that match a path, the last one decides."""

    pattern: str  # with a leading slash, it matches from ``base``, and otherwise at any depth below it
    base: str = "."  # a directory in the volume, without wildcards
    is_exception: bool = False

    def list_parts(self) -> list[str]:
        *folders, name = (f"**/{self.pattern}" if self.pattern[0] != "/" else self.pattern[1:]).split("/")
        return [*folders, "*" if name == "**" else name]


def compile_test(exclusions: Sequence[PathExclusion]) -> Callable[[str], bool]:
    """Return a test for a path from the volume's root, whose directory is not excluded."""
    rules = [(re.compile(_translate(one)), one.is_exception) for one in reversed(exclusions)]
    return lambda path: next((not keep for rule, keep in rules if rule.match(f"{path}/")), False)


def _translate(exclusion: PathExclusion) -> str:
    base = "".join(re.escape(part) + "/" for part in PurePosixPath(exclusion.base).parts)
    return base + translate_path(exclusion.list_parts())


def format_for_restic(exclusion: PathExclusion, root: PurePosixPath) -> str:
    """Return a line for ``--exclude-file``. restic compares it with absolute paths."""
    parts = (escape(part, wildcards="*?") for part in exclusion.list_parts())
    return "!" * exclusion.is_exception + "/".join((escape(str(root / exclusion.base)), *parts))


def escape(path: str, wildcards: str = "") -> str:
    """restic trims each line and expands its variables. What a line cannot contain becomes a wildcard."""

    def replace(match: re.Match[str]) -> str:
        char = match[0]
        if char in wildcards or (char.isalpha() and char.isprintable()):
            return char
        return "?" if not char.isprintable() else {"$": "$$", " ": "[ ]"}.get(char, f"\\{char}")

    return re.sub(r"[^A-Za-z0-9_./-]", replace, path)
