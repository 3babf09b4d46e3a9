"""Opens a volume that is in use as the source of a backup."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import json
import os
import re
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import NamedTuple

from swarm_agent.core.objects.stored.volume_records import InstantCopy
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.system.waiting import defer_cancellation, supervise
from swarm_agent.data.backups.methods.exclusions import PathExclusion
from swarm_agent.data.backups.node.live import instant, scan, view, view_program
from swarm_agent.data.backups.node.live.confirmation import Confirm
from swarm_agent.data.backups.node.live.view import ViewFolder, ViewSettings, VolumeSurvey
from swarm_agent.data.backups.repository.restic import ResticTree
from swarm_agent.data.node import files, processes, snapshot_sets
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.storage import VolumeStorage
from swarm_agent.data.node.volume_support import VIEWS_FOLDER

# restic 0.14 has the number of an error or nothing, and later releases have its text.
_MISSING = re.compile(rf'"Err": {errno.ENOENT}\b|no such file or directory"')
_DISK_ERROR = re.compile(rf'"Err": {errno.EIO}\b|input/output error')
_NEVER = 1 << 63
LAST_ATTEMPT = 2


class StoreChanged(VolumeError):
    """What restic has read in place has changed meanwhile, so its snapshot must not be kept."""


class StoreSearch(NamedTuple):
    """How one attempt of a backup treats the volume's stores. Each attempt copies more than the last."""

    started_at: int  # of the first attempt
    attempt: int = 0
    is_store: bool = False  # the whole volume
    lock: str = ""  # another process's, which keeps a snapshot from being confirmed
    refusal: str = ""  # why the recipe cannot dump the server

    @property
    def is_last(self) -> bool:
        """It reads nothing in place."""
        return self.attempt == LAST_ATTEMPT


class OpenedView(NamedTuple):
    tree: ResticTree
    size: int
    instant: InstantCopy | None
    confirm: Confirm | None  # None: nothing has to stay unchanged


@contextlib.asynccontextmanager
async def open_view(
    step: VolumeStep,
    storage: VolumeStorage,
    root: Path,
    exclusions: Sequence[PathExclusion],
    search: StoreSearch | None,
) -> AsyncIterator[OpenedView]:
    """Without ``search``, all files are taken as they are. Any copies are deleted afterwards."""
    work = storage.folder / VIEWS_FOLDER / step.volume
    await files.remove(work)
    folder, started = ViewFolder(work.resolve()), time.time_ns() - scan.CLOCK_TICK
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(lambda: defer_cancellation(files.remove(work)))
        settings = await _build_settings(step, storage, ViewSettings(str(root), exclusions), search)
        folder.create(settings)
        async with files.guard_disk(work):
            survey = VolumeSurvey(*json.loads(await view_program.run("prepare", folder)))
        copy = None
        if survey.needs_instant and (await storage.get(step.volume)).in_pool:
            snapshot = await stack.enter_async_context(storage.open_snapshot(step.volume))
            folder.create(ViewSettings(str(await asyncio.to_thread(snapshot.resolve)), exclusions))
            copy = InstantCopy(size=survey.size, is_snapshot=True)
        elif survey.needs_instant:
            copy = await instant.copy_volume(step, storage, folder, survey, search.lock if search else "")
            await stack.enter_async_context(supervise(instant.watch_room(storage, folder, survey)))
        started = _NEVER if survey.needs_instant else started
        tree = ResticTree(
            folder.snapshot,
            (view.FILES,),
            folder.exclusions,
            prefix=view_program.build_command("enter", folder),
            find_problem=lambda line: find_problem(line, root, folder.files, started),
        )
        confirm = functools.partial(_confirm, folder) if folder.watched.stat().st_size else None
        yield OpenedView(tree, survey.size, copy, confirm)


async def _build_settings(
    step: VolumeStep, storage: VolumeStorage, settings: ViewSettings, search: StoreSearch | None
) -> ViewSettings:
    if search is None:
        return settings
    writers = await snapshot_sets.list_writers(storage, [step.volume])
    return settings._replace(
        inspects=True,
        writers=[writer.id for writer in writers if writer.running],
        is_store=search.is_store,
        needs_instant=search.attempt > 0,
        recent_from=0 if search.is_last else search.started_at - scan.RECENT,
    )


async def _confirm(folder: ViewFolder) -> None:
    if path := json.loads(await view_program.run("confirm", folder)):
        raise StoreChanged(f"{path!r} has changed during the backup")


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
