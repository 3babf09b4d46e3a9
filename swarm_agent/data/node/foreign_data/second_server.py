"""Kills a task's PostgreSQL server when a container outside the swarm is about to open its data directory.

The other server then recovers as after a crash. A regular stop would write a checkpoint during that recovery.

A pair that has already run together is only reported, because the task's latest commits may no longer survive
a crash.

The kill must come before the other server has read the write-ahead log, which takes a second at most. Nothing
is killed if the agent cannot react within 10 s. Both commands must show ``postgres`` with ``PGDATA`` or
``-D``, as in the official image.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence

from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.objects.data_surveys import OtherWriter
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.system.waiting import cancel_tasks

log = logging.getLogger(__name__)

LATE_S = 10.0  # after the event; a later kill would discard commits that a dump of the task can still save
POLL_S = 0.05

FindEndangered = Callable[[str, Sequence[Runner]], Awaitable[list[tuple[Task, OtherWriter]]]]


class SecondServerGuard:
    def __init__(
        self,
        find: FindEndangered,
        runners: Mapping[str, Runner],
        now: Callable[[], int],
    ) -> None:
        self._find, self._runners, self._now = find, runners, now
        self._checks: set[asyncio.Task[None]] = set()
        self._is_stopped = False

    async def stop(self) -> None:
        self._is_stopped = True
        await cancel_tasks(list(self._checks))

    def handle_event(self, event: Json) -> None:
        """Check a container outside the swarm. ``create`` counts, because at ``start`` it already runs."""
        if not self._is_stopped and event["Action"] in ("create", "start"):
            check = asyncio.create_task(self._check(event), name="second server")
            self._checks.add(check)
            check.add_done_callback(self._checks.discard)

    async def _check(self, event: Json) -> None:
        container, now = event["Actor"]["ID"], self._now()
        loop = asyncio.get_running_loop()
        deadline = loop.time() + LATE_S - (now - event.get("timeNano", now)) / SECOND
        runners = list(self._runners.values())
        try:
            async with asyncio.timeout_at(deadline):
                while runners:
                    # These may have passed their own check just before the other container started.
                    starting = [one for one in runners if _is_about_to_run(one)]
                    self._kill(await self._find(container, runners))
                    if event["Action"] != "start" or loop.time() > deadline - 1:
                        break
                    runners = starting
                    await asyncio.sleep(POLL_S)
        except (SwarmError, OSError) as err:  # includes the timeout
            log.warning("cannot check whether container %.12s opens a task's database: %r", container, err)

    def _kill(self, found: Sequence[tuple[Task, OtherWriter]]) -> None:
        for task, writer in found:
            runner = self._runners.get(task.id)
            if runner is not None and runner.controller.container.pid:
                runner.controller.kill()
                runner.kill_reason = (
                    f"the task was killed to protect its data, because container {writer.container} "
                    f"outside the swarm is a second PostgreSQL server on {writer.source}"
                )
                log.warning("%s: %s", task.name, runner.kill_reason, extra={"task": task.id})


def _is_about_to_run(runner: Runner) -> bool:
    return runner.status.state == TaskState.STARTING and not runner.controller.container.pid
