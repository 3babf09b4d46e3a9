"""Runs the volume steps that the leader assigns to this node. They outlive a session."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Protocol

from msgspec.structs import replace

from swarm_agent.core.agent.engine.images import Images
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.limits import TEXT
from swarm_agent.core.objects.volume_steps import DamagedBackup, VolumeReport, VolumeStep
from swarm_agent.core.system.backoff import generate_backoff
from swarm_agent.core.system.waiting import cancel_tasks
from swarm_agent.data.node.standby_preparer import pull_others
from swarm_agent.data.node.step_traits import get_traits
from swarm_agent.data.node.volume_support import FOLDER, locate_journal

log = logging.getLogger(__name__)

LOAD_FOLDER = "_load"  # it is empty unless a verification is loading a dump; no volume can have this name
PROGRESS_INTERVAL_S = 0.5
DESCRIBE_RETRY_S = 1.0
SURVEY_RETRY_S = (0.5, 15.0)  # first and longest
_CHANGE_VOLUMES = ("activate", "adopt", "reattach", "prune", "survey")
_NEED_CURRENT_DATA = ("snapshot", "serve", "backup", "reattach", "pull")


class StepExecutor(Protocol):
    async def execute(
        self, step: VolumeStep, progress: Callable[[int, int], None]
    ) -> VolumeReport | None: ...
    async def prepare_start(self, name: str) -> None: ...
    async def prepare_copy(self, name: str) -> None: ...
    async def remove_scratch(self) -> None: ...
    async def close(self) -> None: ...


class StepRunner:
    """``describe`` sends the node's current description, which the leader needs before some results.

    ``check_current`` raises SwarmError if the pool has other snapshots of a volume than the leader assumes.
    """

    def __init__(
        self,
        create_executor: Callable[[], StepExecutor],
        images: Images,
        report: Callable[[VolumeReport], None],
        describe: Callable[[], Awaitable[bool]],
        state_dir: str,
        check_current: Callable[[str], Awaitable[None]],
    ) -> None:
        self._check_current = check_current
        self._folder = Path(state_dir, FOLDER)
        self._create_executor = create_executor
        self._executor: StepExecutor | None = None
        self._images = images
        self._report = report
        self._describe = describe
        self._assigned: dict[str, asyncio.Task[None]] = {}
        self._running: dict[asyncio.Task[None], str] = {}  # with its volume; includes cancelled ones
        self._results: dict[str, VolumeReport] = {}
        self._cleanups: list[asyncio.Task[None]] = []
        if any((self._folder / LOAD_FOLDER).glob("*")):
            self._cleanups.append(asyncio.create_task(self._remove_scratch(), name="remove a load's remains"))

    def assign(self, steps: Sequence[VolumeStep]) -> None:
        wanted = {step.id for step in steps}
        for id_ in [id_ for id_ in self._assigned if id_ not in wanted]:
            self._assigned.pop(id_).cancel()
            self._results.pop(id_, None)
        for step in steps:
            if step.id in self._results:
                self._report(self._results[step.id])  # the previous leader may not have stored it
            elif step.id not in self._assigned:
                assigned = set(self._assigned.values())
                ending = [t for t, name in self._running.items() if name == step.volume and t not in assigned]
                task = asyncio.create_task(self._run(step, ending), name=f"volume step {step.id}")
                # no step waits for a cancelled verification, which a hanging storage can keep from ending
                key = step.id if step.action == "verify" else step.volume
                self._assigned[step.id], self._running[task] = task, key
                task.add_done_callback(self._running.pop)

    async def prepare_start(self, name: str, is_owner: bool) -> None:
        """Make a volume ready for a task. Raises SwarmError if this node owns it and lacks its data."""
        await self._check_current(name)
        # Path.is_file raises for a name that is too long, which the engine reports better.
        if is_owner or os.path.isfile(locate_journal(self._folder, name)):  # noqa: ASYNC240, PTH113
            self._executor = self._executor or self._create_executor()
            await (self._executor.prepare_start if is_owner else self._executor.prepare_copy)(name)

    async def close(self) -> None:
        self.assign(())
        await cancel_tasks(self._cleanups)
        await asyncio.gather(*self._running, return_exceptions=True)
        if self._executor is not None:
            await self._executor.close()

    async def _remove_scratch(self) -> None:
        self._executor = self._executor or self._create_executor()
        for delay in generate_backoff(*SURVEY_RETRY_S):
            try:
                await self._executor.remove_scratch()
            except (SwarmError, OSError) as err:
                log.warning("cannot remove the scratch container and data of a verification yet: %s", err)
            else:
                return
            await asyncio.sleep(delay)

    async def _run(self, step: VolumeStep, ending: list[asyncio.Task[None]]) -> None:
        if ending:
            await asyncio.wait(ending)
        result, delays = await self._attempt(step), generate_backoff(*SURVEY_RETRY_S)
        while result.error and step.action == "survey":  # other steps wait for it, and it is assigned once
            await asyncio.sleep(next(delays))
            result = await self._attempt(step)
        # If a target's engine has failed, the task can continue on the owner, so that error must not wait.
        waits = step.action == "adopt" or (step.action in _CHANGE_VOLUMES and not result.error)
        while waits and not await self._describe():
            await asyncio.sleep(DESCRIBE_RETRY_S)
        if step.id in self._assigned:
            self._results[step.id] = replace(result, id=step.id, done=not result.error)
            self._report(self._results[step.id])

    async def _attempt(self, step: VolumeStep) -> VolumeReport:
        try:
            return await self._execute(step) or VolumeReport(id=step.id)
        except Exception as err:  # without a result, the volume's task would stay stopped
            expected = isinstance(err, SwarmError | OSError)
            log.warning("volume %s: %s failed: %s", step.volume, step.action, err, exc_info=not expected)
            text = str(err)[:TEXT] or type(err).__name__
            return VolumeReport(id=step.id, error=text, damage=text if isinstance(err, DamagedBackup) else "")

    async def _execute(self, step: VolumeStep) -> VolumeReport | None:
        if step.action == "image":
            if step.image:
                await self._images.ensure(step.image, step.logins)
            error = next(filter(None, (await pull_others(self._images, step)).values()), None)
            if error and get_traits(step).needs_images:
                raise error
            return None
        if step.action in _NEED_CURRENT_DATA or get_traits(step).deletes_copies:
            for name in step.names if step.action == "snapshot" else (step.volume,):
                await self._check_current(name)
        loop = asyncio.get_running_loop()
        due, size = 0.0, 0

        def report_progress(transferred: int, total: int) -> None:
            nonlocal due, size
            size = max(size, total)
            if loop.time() >= due and step.id not in self._results:
                due = loop.time() + PROGRESS_INTERVAL_S
                self._report(VolumeReport(id=step.id, transferred=transferred, total=total))

        self._executor = self._executor or self._create_executor()
        return await self._executor.execute(step, report_progress) or VolumeReport(id=step.id, total=size)
