"""Runs the health check of a starting container sooner than the engine would.

An engine first checks after one interval, which is minutes in some images. Its start interval is no remedy:
Engine 20.10 lacks it, and it needs a start period. So the agent runs the same command until it passes.

A slot's first task ends no outage, and is first checked after ``FIRST_START_S``. With a writable mount it
gets the engine's default interval, because database images set up their data with a temporary server that
passes many checks.

A failed early check never counts towards the check's retries, and a stated start interval is the least time
between two of them.
"""

from __future__ import annotations

import asyncio
import logging

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.system.backoff import generate_backoff
from swarm_agent.core.system.waiting import cancel_tasks

log = logging.getLogger(__name__)

DELAY_S = (1.0, 5.0)  # between checks; the longest is the engine's default start interval
POLL_S = (0.05, 2.0)  # for the result of a check
FIRST_START_S = 10.0
SETUP_S = 30.0
FAILING_S = 60.0  # after the start period
ENGINE_DEFAULT = 30 * SECOND  # of the interval and the timeout


class EarlyChecks:
    """Of one container. Sets ``changed`` when ``has_passed`` or ``keeps_failing`` becomes true.

    ``start_interval``: that of the spec, which the container lacks on an engine before 25.
    """

    def __init__(
        self, engine: Engine, changed: asyncio.Event, start_interval: int, *, is_first_start: bool
    ) -> None:
        self._start_interval = start_interval
        self._engine = engine
        self._changed = changed
        self._is_first_start = is_first_start
        self._task: asyncio.Task[None] | None = None
        self.has_passed = False
        self.keeps_failing = False

    def start(self, container: Json) -> None:
        """Begin to check, unless that has begun or the engine checks often. ``container``: its inspection."""
        config = container.get("Config") or {}
        check = config.get("Healthcheck") or {}
        kind, *words = check.get("Test") or ["NONE"]
        is_slow = (check.get("Interval") or ENGINE_DEFAULT) > DELAY_S[1] * SECOND
        if self._task is None and is_slow and kind in ("CMD", "CMD-SHELL"):
            shell = (config.get("Shell") or ["/bin/sh", "-c"]) if kind == "CMD-SHELL" else []
            has_data = any(one.get("RW") and one["Type"] != "tmpfs" for one in container.get("Mounts") or ())
            first_s = (SETUP_S if has_data else FIRST_START_S) if self._is_first_start else 0.0
            checks = self._check_until_passed(container["Id"], [*shell, *words], check, first_s)
            self._task = asyncio.create_task(checks, name=f"check {container['Id']:.12}")

    async def stop(self) -> None:
        if self._task is not None:
            await cancel_tasks([self._task])
            self._task = None

    async def _check_until_passed(
        self, container_id: str, command: list[str], check: Json, first_s: float
    ) -> None:
        now = asyncio.get_running_loop().time
        least_s = (self._start_interval or check.get("StartInterval") or 0) / SECOND
        delays = (max(least_s, delay_s) for delay_s in generate_backoff(*DELAY_S))
        failing_at = now() + (check.get("StartPeriod") or 0) / SECOND + FAILING_S
        timeout_s = (check.get("Timeout") or ENGINE_DEFAULT) / SECOND
        await asyncio.sleep(max(first_s, least_s) if first_s else next(delays))
        while not (passed := await self._check(container_id, command, timeout_s)):
            if passed is not None and now() >= failing_at and not self.keeps_failing:
                self.keeps_failing = True
                self._changed.set()
            await asyncio.sleep(next(delays))
        self.has_passed, self.keeps_failing = True, False
        self._changed.set()

    async def _check(self, container_id: str, command: list[str], timeout_s: float) -> bool | None:
        """Return whether the check has passed in time, or None if the engine could not run it.

        The engine cannot end the command, so one that hangs is awaited: no second one may pile up.
        """
        now, call, delays = asyncio.get_running_loop().time, self._engine.call, generate_backoff(*POLL_S)
        try:
            created = await call("POST", f"/containers/{container_id}/exec", body={"Cmd": command})
            await call("POST", f"/exec/{created['Id']}/start", body={"Detach": True})
            running_at = began = now()
            while (code := (await call("GET", f"/exec/{created['Id']}/json")).get("ExitCode")) is None:
                running_at = now()
                await asyncio.sleep(next(delays))
        except SwarmError as err:
            log.debug("cannot run the health check of container %.12s early: %s", container_id, err)
            return None
        return bool(code == 0) and running_at - began <= timeout_s
