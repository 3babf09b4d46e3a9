# SPDX-License-Identifier: Apache-2.0
"""Decide how long to wait for a service whose volume was replaced."""

from __future__ import annotations

from typing import Any

START_TIMEOUT_S = 120.0
SCHEDULE_TIMEOUT_S = 10.0  # for a task that is not even starting
_STARTING = ("starting", "not_listening", "updating", "rolling_back")


def is_running(progress: dict[str, Any]) -> bool:
    running = progress["Running"] + progress["Outdated"]
    return bool(progress["Job"] or progress["State"] == "converged" or running >= progress["Wanted"])


def is_overdue(progress: dict[str, Any], waited_s: float) -> bool:
    return waited_s >= (START_TIMEOUT_S if progress["Reason"] in _STARTING else SCHEDULE_TIMEOUT_S)
