"""Remembers across restarts that the leader has refused this host as a copy of another one."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from pathlib import Path

from swarm_agent.core.system.durable_files import write_atomically

log = logging.getLogger(__name__)

REFUSAL_FILE = "refused"


class RefusalFile:
    """Only the file itself counts, not its hidden copy, because operators delete it to admit the host."""

    def __init__(self, state_dir: Path, write_state: Callable[..., Awaitable[object]]) -> None:
        self._path, self._write_state = state_dir / REFUSAL_FILE, write_state
        try:
            self.reason = self._path.read_text(errors="replace").strip() or f"{self._path} exists"
        except FileNotFoundError:
            self.reason = ""
        except OSError as err:
            log.warning("cannot read whether this host was refused as a clone of another: %s", err)
            self.reason = ""

    async def save(self, reason: str) -> None:
        """Store the reason. After an error, the next call tries again."""
        if reason == self.reason:
            return
        try:
            await self._write_state(write_atomically, self._path, f"{reason}\n".encode())
        except OSError as err:
            log.warning("cannot update %s: %s", self._path, err)
        else:
            self.reason = reason
