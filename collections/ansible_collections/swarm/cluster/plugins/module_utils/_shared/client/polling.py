# SPDX-License-Identifier: Apache-2.0
"""The clock of the loops that wait for the swarm."""

from __future__ import annotations

import time
from collections.abc import Iterator

POLL_S = 0.5


def tick(timeout_s: float, pause_s: float = POLL_S) -> Iterator[float]:
    """Yield the elapsed seconds before each poll. Only the last value is ``timeout_s`` or more."""
    began = time.monotonic()
    while True:
        elapsed = time.monotonic() - began
        yield elapsed
        if elapsed >= timeout_s:
            return
        time.sleep(pause_s)


def pause() -> None:
    time.sleep(POLL_S)
