"""Chooses between the host path that a stack mounts and the same path in a new checkout on a host. Pure.

The first rule that applies decides:

1. Both lead to the same place, as through a link: the new one, which outlives the old checkout.
2. The new one has no files, or only placeholders and logs: the deployed one. If no node has that any more,
   an error, unless the client allows the path to be empty.
3. Every mount is read-only, or no node has the deployed one any more: the new one.
4. The path is declared as data: the deployed one.
5. An error, because its files may be a release as well as samples of data.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.objects.remedies import SetOption
from swarm_agent.core.objects.spec.project_files import DATA_KEY
from swarm_agent.stacks.compose.relative.paths import LocalPath, MountedPath


class CheckoutChoice(NamedTuple):
    source: str = ""
    error: str = ""


def choose_source(
    path: MountedPath, found: LocalPath, deployed: str, *, may_exist: bool, allows_empty: bool
) -> CheckoutChoice:
    """``may_exist``: a node has the deployed path, or has not responded."""
    if found.is_deployed:
        return CheckoutChoice(path.absolute)
    if not _has_files(found):
        if may_exist or allows_empty:
            return CheckoutChoice(deployed if may_exist else path.absolute)
        return CheckoutChoice(
            error=f"has no files here, and no node has the host path {deployed} any more, which the stack "
            f"mounts for it. Bring that back. To start without its files, "
            f"{SetOption('allow_empty', (str(path),))}"
        )
    if not (path.is_writable and may_exist):
        return CheckoutChoice(path.absolute)
    if path.is_declared:
        return CheckoutChoice(deployed)
    return CheckoutChoice(
        error=f"has files in this checkout, but the stack writes to the host path {deployed}. To keep that "
        f"data, write {DATA_KEY}: [{path}] at the top of the file. To use the files here, add :ro, or write "
        f"{path.absolute} in place of {path}"
    )


def _has_files(found: LocalPath) -> bool:
    if found.kind == "files":
        return any(entry.data for entry in found.entries)
    if found.kind == "data":
        return bool(found.omitted or found.unsent)
    return found.kind not in ("missing", "empty", "folders")
