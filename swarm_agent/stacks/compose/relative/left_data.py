"""Decides what follows if a deployment would not use the data that Docker Compose has left on a node.

The first rule that applies decides:

1. The stack already runs with a volume for the path: a warning, because its data may be newer.
2. The project has only the name of the client's folder, so the stack may be a second instance: a warning.
3. The client sends files in its place, and the folder is no database: a warning.
4. An error.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from swarm_agent.core.objects.data_surveys import ProjectFolder, format_stop
from swarm_agent.stacks.compose.relative.paths import MountedPath

_MAX_NAMED = 5


class LeftData(NamedTuple):
    node: str
    folder: ProjectFolder


def is_refused(path: MountedPath, left: Sequence[LeftData], *, is_deployed: bool, is_sent: bool) -> bool:
    own = [one.folder for one in left if one.folder.project == path.stack.lower()]
    return not is_deployed and any(folder.is_database or not is_sent for folder in own)


def describe(path: MountedPath, left: Sequence[LeftData], *, has_volume: bool, was_bound: bool) -> str:
    """Return where the data is, how to use it, and how to do without it.

    ``was_bound``: the stack has used a host path here, so it would also be refused without the folder.
    """
    places = " and in ".join(f"{folder.path} on {node}" for node, folder in left[:_MAX_NAMED])
    node, folder = next((one for one in left if one.folder.container), left[0])
    start = f"uses volume {path.volume}, and not" if has_volume else "would not have"
    remedy = "write a named volume" if was_bound else "rename that folder"
    text = (
        f"{start} the data that Compose project {folder.project} has in {places}. "
        f"To use that data, write {folder.path} in place of {path}. "
        f"To {'keep the volume' if has_volume else 'do without it'}, {remedy}"
    )
    if folder.container:
        stop = format_stop(folder.container, folder.project)
        text += f". First stop container {folder.container} on {node}: {stop}"
    return text
