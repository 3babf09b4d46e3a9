"""What every agent needs to know about managed volumes, without importing the package that handles them."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

POOL_LABEL = "swarm-agent.pool"
STAGING_PREFIX = "swarm-agent-staging."
SUBVOLUME_INODE = 256


def is_pool_mounted(path: str) -> bool:
    return bool(path) and os.path.ismount(path) and Path(path).stat().st_ino == SUBVOLUME_INODE


def is_in_pool(volume: Mapping[str, Any]) -> bool:
    """Whether a Docker volume is bound to a subvolume."""
    return POOL_LABEL in (volume.get("Labels") or {})


def list_tools(port: int, pool: str) -> tuple[str, ...]:
    if not port:
        return ()
    return tuple(filter(shutil.which, ["btrfs"] * is_pool_mounted(pool) + ["restic", "rsync"]))
