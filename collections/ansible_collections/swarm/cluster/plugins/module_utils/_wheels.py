# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: choose among wheels as pip does, on a host without pip."""

from __future__ import annotations

import hashlib
import itertools
import re
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

_WHEEL_NAME = re.compile(r"([\w.]+)-([\w.!+]+)(?:-\d\w*)?-([\w.]+-[\w.]+-[\w.]+)\.whl", re.ASCII)
_OLD_PLATFORMS = ("manylinux2014", "manylinux2010", "manylinux1", "linux")


class Pin(NamedTuple):
    """A package of the lock file, with the SHA-256 of each of its files."""

    project: str
    version: str
    hashes: Sequence[str]


def normalize(project: str) -> str:
    return re.sub(r"[-_.]+", "-", project).lower()


def get_project(wheel_name: str) -> str:
    return normalize(wheel_name.partition("-")[0])


def list_platforms(machine: str, libc: str) -> list[str]:
    """Return the wheel platforms that a host with this glibc can use, newest first."""
    minor = int(libc.split(".")[1])
    names = [*(f"manylinux_2_{number}" for number in range(minor, 16, -1)), *_OLD_PLATFORMS]
    return [f"{name}_{machine}" for name in names]


def list_tags(release: Sequence[int], machine: str, libc: str) -> list[str]:
    """Return the wheel tags that a CPython supports, in pip's order of preference."""
    platforms = list_platforms(machine, libc)
    own, minors = f"cp3{release[1]}", range(release[1] - 1, 1, -1)
    native = [f"{own}-{own}", f"{own}-abi3", f"{own}-none", *(f"cp3{minor}-abi3" for minor in minors)]
    pure = [f"py3{release[1]}-none", "py3-none", *(f"py3{minor}-none" for minor in (*minors, 1, 0))]
    tags = [f"{python}-{platform}" for python in native + pure for platform in platforms]
    return tags + [f"{python}-any" for python in (f"{own}-none", *pure)]


def rank_wheel(name: str, pin: Pin, supported: Sequence[str]) -> int | None:
    """Return how much a file is preferred, 0 being best, or None if it is no usable wheel of ``pin``."""
    match = _WHEEL_NAME.fullmatch(name)
    if not match or (normalize(match[1]), match[2]) != (pin.project, pin.version):
        return None
    combinations = itertools.product(*(part.split(".") for part in match[3].split("-")))  # py2.py3-none-any
    tags = {"-".join(parts) for parts in combinations}
    return next((position for position, tag in enumerate(supported) if tag in tags), None)


def hash_file(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()
