# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: choose, read and unpack wheels without pip, which hosts do not have."""

from __future__ import annotations

import base64
import configparser
import csv
import hashlib
import itertools
import re
import zipfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

_LAUNCHER = """#!{python}
from {module} import {attribute}
if __name__ == "__main__":
    raise SystemExit({attribute}())
"""
_WHEEL_NAME = re.compile(r"([\w.]+)-([\w.!+]+)(?:-\d\w*)?-([\w.]+-[\w.]+-[\w.]+)\.whl", re.ASCII)
_OLD_PLATFORMS = ("manylinux2014", "manylinux2010", "manylinux1", "linux")


class Pin(NamedTuple):
    """A package of the lock file, with the SHA-256 of each of its files."""

    project: str
    version: str
    hashes: Sequence[str]


class WheelFile(NamedTuple):
    name: str  # its path in the wheel
    data: bytes
    is_executable: bool


class Environment(NamedTuple):
    """A virtual environment and its site-packages."""

    root: Path
    site: Path

    def locate(self, name: str) -> Path | None:
        """Return where a wheel's file is installed, or None if it is not needed, like a C header."""
        parts, base = name.split("/"), self.site
        if parts[0].endswith(".data") and len(parts) > 2:
            bases = {"scripts": self.root / "bin", "data": self.root, "purelib": base, "platlib": base}
            if parts[1] not in bases:
                return None
            parts, base = parts[2:], bases[parts[1]]
        if ".." in parts or not parts[0]:
            raise ValueError(f"a wheel contains a path outside of its directory: {name}")
        return base.joinpath(*parts)


def normalize(project: str) -> str:
    return re.sub(r"[-_.]+", "-", project).lower()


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


def rank_tags(compressed: Iterable[str], supported: Sequence[str]) -> int | None:
    """Return the position of the best supported tag among such as ``py2.py3-none-any``, or None."""
    sets = (itertools.product(*(part.split(".") for part in tag.split("-"))) for tag in compressed)
    tags = {"-".join(parts) for expanded in sets for parts in expanded}
    return next((position for position, tag in enumerate(supported) if tag in tags), None)


def rank_wheel(name: str, pin: Pin, supported: Sequence[str]) -> int | None:
    """Return how much a file is preferred, 0 being best, or None if it is no usable wheel of ``pin``."""
    match = _WHEEL_NAME.fullmatch(name)
    if not match or (normalize(match[1]), match[2]) != (pin.project, pin.version):
        return None
    return rank_tags([match[3]], supported)


def hash_file(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def digest_files(files: Iterable[WheelFile]) -> str:
    """Return a digest that is the same for a wheel and for its intact installation."""
    digest = hashlib.sha256()
    for file in sorted(files):
        digest.update(f"{file.name}\0{file.is_executable:d}".encode() + hashlib.sha256(file.data).digest())
    return digest.hexdigest()


def read_archive(wheel: Path) -> list[WheelFile]:
    """Return the files of a wheel that are installed."""
    anywhere = Environment(Path(), Path())
    with zipfile.ZipFile(wheel) as archive:
        return [
            WheelFile(
                entry.filename,
                archive.read(entry),
                bool(entry.external_attr >> 16 & 0o111) or ".data/scripts/" in entry.filename,
            )
            for entry in archive.infolist()
            if not entry.is_dir() and anywhere.locate(entry.filename)
        ]


def read_installed(environment: Environment, info: str) -> list[WheelFile]:
    """Return the files of the package with the ``.dist-info`` directory ``info``, as its wheel had them.

    Raises OSError or ValueError if one is missing, or differs from the package's RECORD.
    """
    files = []
    lines = (environment.site / info / "RECORD").read_text(encoding="utf-8").splitlines()
    for name, recorded, _size in csv.reader(filter(None, lines)):
        path = environment.locate(name)
        if path is None or name.endswith("/"):
            continue
        data = path.read_bytes()
        actual = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
        if recorded.startswith("sha256=") and recorded.rstrip("=") != f"sha256={actual}":
            raise ValueError(f"{path} has changed")
        files.append(WheelFile(name, data, bool(path.stat().st_mode & 0o111)))
    return files


def unpack(files: Iterable[WheelFile], environment: Environment) -> list[str]:
    """Install a package. Returns the modules of its commands."""
    modules = []
    for file in files:
        if path := environment.locate(file.name):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(file.data)
            if file.is_executable:
                path.chmod(0o755)
        if file.name.endswith(".dist-info/entry_points.txt"):
            modules += _write_launchers(file.data.decode(), environment.root / "bin")
    return modules


def _write_launchers(entry_points: str, folder: Path) -> list[str]:
    parser = configparser.ConfigParser(delimiters=("=",))
    parser.optionxform = str  # type: ignore[assignment,method-assign]
    parser.read_string(entry_points)
    modules = []
    for name, target in parser.items("console_scripts") if parser.has_section("console_scripts") else ():
        module, _colon, attribute = (part.strip() for part in target.partition(":"))
        (folder / name).write_text(
            _LAUNCHER.format(python=folder / "python3", module=module, attribute=attribute)
        )
        (folder / name).chmod(0o755)
        modules.append(module)
    return modules
