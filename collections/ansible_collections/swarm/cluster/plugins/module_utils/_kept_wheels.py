# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the agent's dependencies that a host already has.

Each installed version is its own store: a new one copies packages from it, so removing a version is the only
clean-up. A package is taken from the first of these:

1. an installed version whose files are intact, and came from a wheel that the lock file allows;
2. a wheel that an interrupted run has fetched;
3. an installed version without a record of its wheels. The controller compares its files with the wheel's.
"""

from __future__ import annotations

import contextlib
import csv
import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils import _wheels

STAGING = ".swarm-wheels"  # fetched wheels, until they are unpacked
ORIGINS = "wheels.json"  # in a version: the SHA-256 of each package's wheel, by the digest of its files
PORTABLE = "python.tar"  # in a version: the archive that its portable Python came from


class KeptWheel(NamedTuple):
    project: str
    path: str  # of a wheel, or of an installed .dist-info directory
    sha256: str  # of the wheel; empty if unknown
    digest: str = ""  # of the installed files


def _list_versions(directory: Path, excluded: str) -> list[Path]:
    versions = (marker.parent for marker in directory.glob("*/.complete"))
    return sorted(version for version in versions if version.name != excluded and not version.is_symlink())


def _read_installed(info: Path) -> list[_wheels.WheelFile]:
    return _wheels.read_installed(_wheels.Environment(info.parents[3], info.parent), info.name)


def _find_installed(version: Path, pin: _wheels.Pin, tags: Sequence[str]) -> Iterator[KeptWheel]:
    for info in version.glob(f"lib/python3.*/site-packages/*-{pin.version}.dist-info"):
        if _wheels.normalize(info.name.partition("-")[0]) != pin.project:
            continue
        with contextlib.suppress(OSError, ValueError, csv.Error):  # a damaged package is not reused
            built_for = re.findall(r"^Tag: *(\S+)", (info / "WHEEL").read_text("utf-8"), re.MULTILINE)
            if _wheels.rank_tags(built_for, tags) is None:
                continue
            digest = _wheels.digest_files(_read_installed(info))
            if not (version / ORIGINS).exists():
                yield KeptWheel(pin.project, str(info), "", digest)
            elif (sha256 := json.loads((version / ORIGINS).read_text()).get(digest)) in pin.hashes:
                yield KeptWheel(pin.project, str(info), sha256, digest)


def find(directory: Path, wanted: str, pin: _wheels.Pin, tags: Sequence[str]) -> KeptWheel | None:
    """Return the host's copy of a package. The version ``wanted`` is no source: it will be replaced."""
    unverified = None
    for version in _list_versions(directory, wanted):
        for kept in _find_installed(version, pin, tags):
            if kept.sha256:
                return kept
            unverified = kept
    for wheel in (directory / STAGING).glob("*.whl"):
        is_usable = _wheels.rank_wheel(wheel.name, pin, tags) is not None
        if is_usable and (sha256 := _wheels.hash_file(wheel)) in pin.hashes:
            return KeptWheel(pin.project, str(wheel), sha256)
    return unverified


def read(kept: KeptWheel) -> list[_wheels.WheelFile]:
    """Return a package's files. Raises ValueError if they are no longer those that were verified."""
    path = Path(kept.path)
    if kept.digest:
        files = _read_installed(path)
        if _wheels.digest_files(files) == kept.digest:
            return files
    elif _wheels.hash_file(path) == kept.sha256:
        return _wheels.read_archive(path)
    raise ValueError(f"{path} changed during the installation; run the playbook again")


def find_portable(directory: Path, wanted: str) -> dict[str, str]:
    """Return the paths of the kept archives of the portable Python, by their SHA-256."""
    paths = (version / PORTABLE for version in _list_versions(directory, wanted))
    return {_wheels.hash_file(path): str(path) for path in paths if path.is_file()}
