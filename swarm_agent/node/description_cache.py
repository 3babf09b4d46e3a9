"""Keeps the node's last description on disk, so that an agent can start while its engine is unavailable."""

from __future__ import annotations

import contextlib
import logging
from pathlib import Path

import msgspec

from swarm_agent.durable_files import write_atomically
from swarm_agent.objects.records import NodeDescription

log = logging.getLogger(__name__)

DESCRIPTION = "description"  # a file in the state directory


def load_description(state_dir: Path) -> NodeDescription | None:
    try:
        return msgspec.msgpack.decode((state_dir / DESCRIPTION).read_bytes(), type=NodeDescription)
    except (OSError, msgspec.DecodeError):
        return None


def save_description(state_dir: Path, description: NodeDescription) -> None:
    """Replace the file, or else remove it: an outdated list of volumes would report data as deleted."""
    try:
        write_atomically(state_dir / DESCRIPTION, msgspec.msgpack.encode(description))
    except OSError as err:
        log.info("cannot save this node's description: %s", err)
        with contextlib.suppress(OSError):
            (state_dir / DESCRIPTION).unlink()
