"""Opens a volume that is in use as the source of a backup."""

from __future__ import annotations

import contextlib
import errno
import json
import os
import re
import sys
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import swarm_agent
from swarm_agent.backup_methods.exclusions import PathExclusion
from swarm_agent.backup_methods.methods import STOP
from swarm_agent.objects.labels.volume_options import PREFIX
from swarm_agent.system.waiting import defer_cancellation
from swarm_agent.volumes import files, processes
from swarm_agent.volumes.live import view
from swarm_agent.volumes.live.view import ViewFolder, ViewSettings
from swarm_agent.volumes.processes import ProgramFailed, VolumeError
from swarm_agent.volumes.restic import ResticTree

_VIEW = (
    *("env", f"PYTHONPATH={Path(swarm_agent.__file__).parents[1]}", sys.executable),
    *("-P", "-X", "utf8", "-m", view.__name__),
)
_CLOCK_TICK = 20_000_000  # the times of files lag behind the clock by up to this
# restic 0.14 has the number of an error or nothing, and later releases have its text.
_MISSING = re.compile(rf'"Err": {errno.ENOENT}\b|no such file or directory"')
_DISK_ERROR = re.compile(rf'"Err": {errno.EIO}\b|input/output error')


@contextlib.asynccontextmanager
async def open_view(
    work: Path, root: Path, exclusions: Sequence[PathExclusion], *, inspects: bool
) -> AsyncIterator[tuple[ResticTree, int]]:
    """Yield the tree and its size. ``work`` gets the copies of databases, and is deleted afterwards."""
    await files.remove(work)  # it survives a killed agent
    folder, started = ViewFolder(work.resolve()), time.time_ns() - _CLOCK_TICK  # noqa: ASYNC240
    try:
        folder.create(ViewSettings(str(root), exclusions, inspects))
        async with files.guard_disk(work):
            size = await _prepare(folder)
        tree = ResticTree(
            folder.snapshot,
            (view.FILES,),
            folder.exclusions,
            prefix=(*_VIEW, "enter", str(folder.path)),
            find_problem=lambda line: find_problem(line, root, folder.files, started),
        )
        yield tree, size
    finally:
        await defer_cancellation(files.remove(work))


async def _prepare(folder: ViewFolder) -> int:
    errors: list[str] = []
    try:
        argv = (*_VIEW, "prepare", folder.path)
        return int(await processes.run(argv, prefix=processes.ISOLATED, on_error=errors.append))
    except ProgramFailed as error:
        reason = errors[-1][: processes.ERROR_WIDTH] if errors else f"exit code {error.exit_code}"
        if error.exit_code != view.REFUSED:
            raise VolumeError(f"cannot read the volume's files: {reason}") from None
        raise VolumeError(
            f"no live copy is safe, because {reason}: {STOP}, or leave it out with backup.exclude. If the "
            f"task's server has a recipe, start it or name it in {PREFIX}backup.database"
        ) from None


def find_problem(line: str, root: Path, shown: Path, started: int) -> str:
    """Return what a line of restic's errors lacks in the backup; "" if a task has only changed the file."""
    try:
        message = json.loads(line[line.index("{") :])
        if message["message_type"] != "error" or message["during"] == "scan":
            return ""
    except (ValueError, KeyError):
        return ""
    path = os.path.relpath(shown.parent / message.get("item", ""), shown)
    text = json.dumps(message.get("error"))
    if not _DISK_ERROR.search(text) and (_MISSING.search(text) or _has_changed(root / path, started)):
        return ""
    return f"cannot read {'/' + path!r}: {text[: processes.ERROR_WIDTH]}"


def _has_changed(path: Path, since: int) -> bool:
    try:
        return path.lstat().st_ctime_ns >= since
    except OSError as error:
        return error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
