# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the downloads that a host keeps, so that an upgrade needs only what changed."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path

from ansible_collections.swarm.cluster.plugins.module_utils import _wheels

STORE = ".swarm-wheels"  # the wheels of the last installation, or of an interrupted one
PORTABLE = "python.tar"  # in a version: the archive that its portable Python came from


def create_store(directory: Path) -> Path:
    store = directory / STORE
    store.mkdir(mode=0o700, parents=True, exist_ok=True)
    return store


def find(directory: Path, pin: _wheels.Pin, tags: Sequence[str]) -> str:
    """Return the name of a kept wheel that the lock file allows, or ""."""
    for wheel in (directory / STORE).glob("*.whl"):
        if _wheels.rank_wheel(wheel.name, pin, tags) is not None and _wheels.hash_file(wheel) in pin.hashes:
            return wheel.name
    return ""


def remove_others(directory: Path, names: Collection[str]) -> None:
    for wheel in (directory / STORE).glob("*.whl"):
        if wheel.name not in names:
            wheel.unlink()


def find_portable(directory: Path, wanted: str) -> dict[str, str]:
    """Return the paths of the kept archives of the portable Python, by their SHA-256.

    The version ``wanted`` is no source, because it will be replaced.
    """
    versions = (marker.parent for marker in sorted(directory.glob("*/.complete")))
    paths = (
        version / PORTABLE for version in versions if version.name != wanted and not version.is_symlink()
    )
    return {_wheels.hash_file(path): str(path) for path in paths if path.is_file()}
