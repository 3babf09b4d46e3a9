"""Decides whether a container that the engine calls unhealthy is to blame for it."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from swarm_agent.core.objects.labels.options import DEFAULTS, START_TIMEOUT
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.shared.durations import duration_text, parse_duration

DEFAULT_START_TIMEOUT = 5 * MINUTE


class StartTimeout:
    """The time during which a new container may be unhealthy. It begins now. The first rule decides:

    1. The task's label states it. The leader sets that label for an upgrade of data.
    2. A task with data gets the default, because a stop can leave a recovery or a first setup half done.
    3. So does one of a file with Compose's meaning, because Compose stops no unhealthy container.
    4. Any other task gets none, as in Docker Swarm.
    """

    def __init__(self, service_labels: Mapping[str, str], *, has_data: bool) -> None:
        # Only this label is parsed, because a newer manager may have accepted others.
        if START_TIMEOUT in service_labels:
            timeout = parse_duration(service_labels[START_TIMEOUT])
        else:
            is_compose = service_labels.get(DEFAULTS) == "recommended" and STACK_LABEL in service_labels
            timeout = DEFAULT_START_TIMEOUT if has_data or is_compose else 0
        self.error = f"not healthy within {duration_text(timeout)}" if timeout else ""
        self._end = asyncio.get_running_loop().time() + timeout / SECOND

    @property
    def left_s(self) -> float | None:
        """None once it is over."""
        left = self._end - asyncio.get_running_loop().time()
        return left if left > 0 else None


class HealthVerdict:
    """Of one container. A check that timed out or could not run may be the fault of the host's runtime.

    ``is_runtime_suspect`` tests the host, and also considers faults after the given time.
    """

    def __init__(self, is_runtime_suspect: Callable[[float], Awaitable[bool]]) -> None:
        self._is_runtime_suspect = is_runtime_suspect
        self._excused = 0  # consecutive failures
        self._seen_at = math.inf  # when the container was last seen to be unhealthy
        self._outdated = 0  # consecutive failures from before a check that has passed

    def record_pass(self, state: Mapping[str, Any]) -> None:
        """Note that an early check has passed, which the engine does not know."""
        streak = int((state.get("Health") or {}).get("FailingStreak", 0))
        self._outdated = self._outdated or streak + 1  # the next check may have begun already

    async def is_unhealthy(self, state: Mapping[str, Any]) -> bool:
        """``state``: the engine's, of a running container."""
        health = state.get("Health") or {}
        streak, checks = int(health.get("FailingStreak", 0)), health.get("Log") or ()
        if health.get("Status") == "healthy":
            self._outdated = 0
        if health.get("Status") != "unhealthy" or 0 < streak <= self._outdated:
            self._excused, self._seen_at = 0, math.inf
            return False
        # Not every check is seen when it ends, so new failures may stem from a fault that is over.
        since, self._seen_at = self._seen_at, asyncio.get_running_loop().time()
        if not checks or checks[-1].get("ExitCode", 0) >= 0:
            return True
        if streak > self._excused and await self._is_runtime_suspect(since):
            self._excused = streak + 1  # the next check may have begun already
        return streak > self._excused


def has_health_check(container: Mapping[str, Any]) -> bool:
    """``container``: the engine's description, which includes the check of the image."""
    test = ((container.get("Config") or {}).get("Healthcheck") or {}).get("Test") or ["NONE"]
    return bool(test[0] != "NONE" or (container.get("State") or {}).get("Health"))
