"""Copies a volume as it is at one instant, which is what a power cut would leave.

1. The volume is copied while its writers run, again and again while that gets quicker.
2. One more pass runs while all writers are frozen.
3. That pass counts only if they stayed frozen, no other container has started, and no file has changed.
   Otherwise both steps are repeated.
"""

from __future__ import annotations

import asyncio
import math

from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.volume_options import PREFIX
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.volume_records import InstantCopy
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.methods.methods import LIMIT_REMEDY
from swarm_agent.data.backups.node.live import view_program
from swarm_agent.data.backups.node.live.view import PassRequest, PassResult, ViewFolder, VolumeSurvey
from swarm_agent.data.backups.node.live.view_program import RunPass
from swarm_agent.data.node import files, freezer, snapshot_sets
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.storage import VolumeStorage

ATTEMPTS = 3
MAX_PASSES = 6  # before each freeze
SHORT_PASS_S = 0.1
IMPROVEMENT = 0.75  # a pass that takes more of the last one's time is the final one
COMPARED_PER_S = 500 << 20  # bytes, on a small node
_LONGEST_PATH = 200  # in a message, which must have room for the remedies


async def copy_volume(
    step: VolumeStep, storage: VolumeStorage, folder: ViewFolder, survey: VolumeSurvey, lock: str
) -> InstantCopy:
    """Fill the folder's copy. Raises VolumeError, which names all stores and the user's choices.

    ``lock``: describes the repository's lock, if that is why everything is copied.
    """
    room = files.measure_room(folder.path)
    try:
        _check_limits(folder, survey)
        async with files.guard_disk(folder.path), view_program.start_mirror(folder) as run_pass:
            size, timing = await _copy_until_exact(step, storage, run_pass)
    except VolumeError as error:
        cause = VolumeError(f"{error} (all files are copied while {lock})") if lock else error
        raise _explain(storage, folder, survey, cause) from None
    pause, limit = (round(seconds * SECOND) for seconds in (timing.seconds, timing.limit))
    return InstantCopy(size=size, room=room, pause=pause, pause_limit=limit, reason=lock)


def _check_limits(folder: ViewFolder, survey: VolumeSurvey) -> None:
    """Without room, the pause cannot be measured, so it is estimated."""
    try:
        files.check_space(folder.path, survey.copy_size)
    except VolumeError as error:
        if survey.open_size <= COMPARED_PER_S * freezer.LIMIT_S:
            raise
        raise VolumeError(
            f"{error}. Also, comparing its {format_bytes(survey.open_size)} of open files may take longer "
            f"than the {freezer.LIMIT_S:g} s for which its writers can be frozen"
        ) from None


async def watch_room(storage: VolumeStorage, folder: ViewFolder, survey: VolumeSurvey) -> None:
    """Give up the copy once the services need its room. An upload can take hours."""
    try:
        await files.watch_space(folder.path)
    except VolumeError as error:
        raise _explain(storage, folder, survey, error) from None


async def _copy_until_exact(
    step: VolumeStep, storage: VolumeStorage, run_pass: RunPass
) -> tuple[int, freezer.FreezeTiming]:
    problems: list[str] = []
    longest = 2 * freezer.LIMIT_S  # a pass is quicker once the writers no longer compete with it
    for _ in range(ATTEMPTS):
        seconds = await _converge(step, storage, run_pass)
        if seconds > longest:
            problems.append(
                f"copying the latest changes takes {seconds:.1f} s, and its writers may be frozen for at "
                f"most {freezer.LIMIT_S:g} s"
            )
            break
        writers = await snapshot_sets.list_writers(storage, [step.volume])
        try:
            async with snapshot_sets.freeze_writers(step, storage, [step.volume], writers) as timing:
                result = await _run_frozen(run_pass, timing.limit)
        except freezer.FreezeOutlasted as error:
            problems.append(
                "its writers were resumed before the copy was complete, because they may be frozen for only "
                f"{error.limit:.1f} s"
            )
            longest = freezer.LIMIT_S / 2  # freeze again only if it is likely to fit
        except (SwarmError, OSError) as error:
            problems.append(str(error))
            if await snapshot_sets.list_writers(storage, [step.volume]) == writers:
                break
        else:
            if not result.disturbed:
                return result.size, timing
            problems.append(f"a program that was not frozen writes to {result.disturbed!r}")
    raise VolumeError("; ".join(dict.fromkeys(problems)))


async def _run_frozen(run_pass: RunPass, limit: float) -> PassResult:
    """Do not wait beyond the thaw, because the node's other freezes wait for this one."""
    try:
        return await asyncio.wait_for(run_pass(PassRequest((), is_frozen=True)), limit)
    except TimeoutError:
        raise freezer.FreezeOutlasted(limit) from None


async def _converge(step: VolumeStep, storage: VolumeStorage, run_pass: RunPass) -> float:
    """Return the duration of the last pass."""
    seconds = math.inf
    for _ in range(MAX_PASSES):
        writers = await snapshot_sets.list_writers(storage, [step.volume])
        previous, seconds = seconds, (await run_pass(PassRequest([one.id for one in writers]))).seconds
        if seconds < SHORT_PASS_S or seconds > IMPROVEMENT * previous:
            break
    return seconds


def describe_stores(survey: VolumeSurvey) -> str:
    def describe(size: int, path: str, title: str) -> str:
        kind = f"looks like a database of {title}" if title else "is in use as a database"
        shown = path if len(path) <= _LONGEST_PATH else f"...{path[-_LONGEST_PATH:]}"
        return f"{'/' + shown!r} ({format_bytes(size)}) {kind}"

    more = survey.store_count - len(survey.stores)
    return ", ".join(
        [*(describe(*store) for store in survey.stores), *[f"and so do {more} more"] * bool(more)]
    )


def _explain(
    storage: VolumeStorage, folder: ViewFolder, survey: VolumeSurvey, error: VolumeError
) -> VolumeError:
    problem = str(error).replace(str(folder.path), str(storage.folder))
    need = f"The backup needs one because {describe_stores(survey)}. " if survey.stores else ""
    is_guess = not survey.has_known_store
    mistake = f". If these are no databases, set {PREFIX}backup.database to none" if is_guess else ""
    return VolumeError(
        f"cannot make a point-in-time copy of {format_bytes(survey.copy_size)}: {problem}. {need}Choose "
        f"one: {LIMIT_REMEDY}{mistake}"
    )
