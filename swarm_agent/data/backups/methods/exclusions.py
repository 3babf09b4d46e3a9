"""The paths that a backup leaves out, in two forms that must agree: as a test, and as restic's patterns."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from swarm_agent.core.objects.wildcards import translate_path


class PathExclusion(NamedTuple):
    pattern: str  # with a leading slash, it matches from ``base``, and otherwise at any depth below it
    base: str = "."  # a directory in the volume, without wildcards

    def list_parts(self) -> list[str]:
        *folders, name = (f"**/{self.pattern}" if self.pattern[0] != "/" else self.pattern[1:]).split("/")
        return [*folders, "*" if name == "**" else name]


def compile_test(exclusions: Sequence[PathExclusion]) -> Callable[[str], bool]:
    """Return a test for a path from the volume's root, whose directory is not excluded."""
    rules = [re.compile(_translate(one)) for one in exclusions]
    return lambda path: any(rule.match(f"{path}/") for rule in rules)


def _translate(exclusion: PathExclusion) -> str:
    base = "".join(re.escape(part) + "/" for part in PurePosixPath(exclusion.base).parts)
    return base + translate_path(exclusion.list_parts())


def format_for_restic(exclusion: PathExclusion, root: PurePosixPath) -> str:
    """Return a line for ``--exclude-file``. restic compares it with absolute paths."""
    parts = (escape(part, wildcards="*?") for part in exclusion.list_parts())
    return "/".join((escape(str(root / exclusion.base)), *parts))


def escape(path: str, wildcards: str = "") -> str:
    """restic trims each line and expands its variables. What a line cannot contain becomes a wildcard."""

    def replace(match: re.Match[str]) -> str:
        char = match[0]
        if char in wildcards or (char.isalpha() and char.isprintable()):
            return char
        return "?" if not char.isprintable() else {"$": "$$", " ": "[ ]"}.get(char, f"\\{char}")

    return re.sub(r"[^A-Za-z0-9_./-]", replace, path)
