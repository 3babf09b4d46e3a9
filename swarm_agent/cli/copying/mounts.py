"""Decides from a task's mounts whether a copy can be written, and whether it lasts. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection
from pathlib import PurePosixPath

from swarm_agent.cli.client import Failed


class TaskMounts:
    """``table``: the text of /proc/self/mounts. ``volumes``: the mount points that outlast the task."""

    def __init__(self, table: str, volumes: Collection[str]) -> None:
        rows = (line.split(" ") for line in table.split("\n"))
        self._options = {_unescape(row[1]): row[3].split(",") for row in rows if row[3:]}
        self._volumes = volumes

    def is_lasting(self, path: str) -> bool:
        return self._find_mount(path) in self._volumes

    def check_target(self, path: str, *, is_one_off: bool) -> None:
        """Raise Failed if the path is read-only, or if a copy there would vanish at once."""
        if is_one_off and not self.is_lasting(path):
            choice = f", or copy into {', '.join(self._volumes)}" if self._volumes else ""
            raise Failed(
                f"{path} is not in a named volume or host path, so the copy would be lost with the "
                f"temporary task. Wait until the service runs{choice}"
            )
        if "ro" in self._options.get(self._find_mount(path), ()):
            advice = "if it comes from the project, edit it and deploy"
            if is_one_off:
                advice = "if its volume allows only one writer, first run swarmctl stop SERVICE"
            raise Failed(f"{path} is read-only in the task: {advice}")

    def check_entry(self, path: str, *, is_folder: bool) -> None:
        """Raise Failed for a mount point, because a file can be renamed only within one mount."""
        if path in self._options:
            advice = "copy into it separately" if is_folder else "change the file that is mounted there"
            raise Failed(f"{path} is a mount point, so nothing was copied: {advice}")

    def _find_mount(self, path: str) -> str:
        return next(
            (one for one in (path, *map(str, PurePosixPath(path).parents)) if one in self._options), ""
        )


def _unescape(text: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), text)
