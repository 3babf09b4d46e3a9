# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: which Python runs the agent. Ansible's own interpreter plays no part.

With ``auto``, the first of these that is a final release of 3.11 or later:

1. the installed agent's, unless it is the distribution's and an upgrade has made ``python3`` a newer one;
2. the distribution's ``python3``;
3. one of the distribution's additional Pythons, the preferred one being installed if there is none;
4. the portable one, which the controller supplies.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils._platforms import Platform

MINIMUM = (3, 11)
SYSTEM = Path("/usr/bin")
PROBE_TIMEOUT_S = 60
INSTALL_TIMEOUT_S = 900
_PROBE = "import sys; print('%d.%d %s' % (sys.version_info[:2] + sys.version_info[3:4]))"
# A third of the portable Python is only for compiling and for tools that the agent does not use.
_UNUSED = ("include", "share", "lib/python3.*/config-*", "lib/python3.*/ensurepip", "lib/python3.*/idlelib")


class PythonError(ValueError):
    """An interpreter cannot run the agent."""


class AgentPython(NamedTuple):
    release: tuple[int, ...]
    path: str = ""  # without links; empty for the portable one
    package: str = ""  # to install first

    @property
    def tag(self) -> str:
        return "cp" + "".join(map(str, self.release))


def probe(path: Path) -> AgentPython:
    """Run an interpreter. Raises PythonError if the agent cannot use it."""
    try:
        done = subprocess.run(  # pylint: disable=ansible-bad-function
            [path, "-I", "-S", "-c", _PROBE],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=PROBE_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise PythonError(f"{path} cannot be run: {error}") from error
    found = re.fullmatch(r"(\d+)\.(\d+) (\w+)", done.stdout.decode(errors="replace").strip())
    if not found:
        raise PythonError(f"{path} is not Python 3")
    release = (int(found[1]), int(found[2]))
    if release < MINIMUM:
        raise PythonError(f"{path} is Python {found[1]}.{found[2]}, but the agent needs 3.11 or later")
    if found[3] != "final":
        raise PythonError(f"{path} is a pre-release of Python {found[1]}.{found[2]} ({found[3]})")
    # python3.X instead of python3, which may later point to another release.
    return AgentPython(release, os.path.realpath(path))


def _find(path: Path) -> AgentPython | None:
    try:
        return probe(path)
    except PythonError:
        return None


def choose(setting: str, platform: Platform, directory: Path, portable_release: str = "") -> AgentPython:
    """The Python for an agent in ``directory``. ``setting`` is auto, portable or a path."""
    portable = AgentPython(tuple(map(int, re.findall(r"\d+", portable_release))))
    if setting == "portable":
        return portable
    if setting != "auto":
        if not Path(setting).is_absolute():
            raise PythonError(f"swarm_agent_python must be auto, portable or an absolute path: {setting!r}")
        try:
            return probe(Path(setting))
        except PythonError as error:
            raise PythonError(f"{error}: change swarm_agent_python") from error
    default = _find(SYSTEM / "python3")
    if current := _find(directory / "current/bin/python3"):
        if Path(current.path).is_relative_to(directory.resolve()):
            return portable
        # The former release's Python lingers after a distribution upgrade, until the next clean-up.
        obsolete = (
            is_packaged(current) and default and is_packaged(default) and default.release > current.release
        )
        if not obsolete:
            return current
    for found in (default, *(_find(SYSTEM / name) for name in platform.pythons)):
        if found:
            return found
    for name in platform.pythons:
        if not (SYSTEM / name).exists():
            return AgentPython(tuple(map(int, re.findall(r"\d+", name))), str(SYSTEM / name), name)
    return portable


def is_packaged(python: AgentPython) -> bool:
    return Path(python.path).parent == SYSTEM


def install_portable(archive: Path, prefix: Path, ca_bundle: str) -> Path:
    """Install the conda packages in ``archive`` with the micromamba among them. Returns the interpreter."""
    # Not in /tmp, which may forbid running programs.
    with tempfile.TemporaryDirectory(dir=prefix.parent) as name, tarfile.open(archive) as packages:
        scratch = Path(name)
        for member in packages.getmembers():
            _extract(packages, member.name, scratch / Path(member.name).name)
        with tarfile.open(next(scratch.glob("micromamba-*"))) as tool:
            _extract(tool, "bin/micromamba", scratch / "micromamba")
        (scratch / "micromamba").chmod(0o700)
        urls = [path.as_uri() for path in sorted(scratch.glob("*.conda"))]
        (scratch / "packages.txt").write_text("\n".join(["@EXPLICIT", *urls, ""]))
        command = [str(scratch / "micromamba"), "create", "--yes", "--quiet", "--offline", "--no-rc"]
        done = subprocess.run(  # pylint: disable=ansible-bad-function
            [*command, f"--prefix={prefix}", f"--file={scratch / 'packages.txt'}"],
            env={"HOME": name, "MAMBA_ROOT_PREFIX": str(scratch / "root"), "PATH": os.defpath},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=INSTALL_TIMEOUT_S,
            umask=0o022,
            check=False,
        )
    if done.returncode != 0:
        raise PythonError(f"micromamba could not unpack Python: {(done.stdout + done.stderr).strip()[-500:]}")
    for pattern in _UNUSED:
        for unused in prefix.glob(pattern):
            shutil.rmtree(unused)
    # Its OpenSSL trusts what the host trusts.
    (prefix / "ssl/cert.pem").symlink_to(ca_bundle)
    return prefix / "bin/python3"


def _extract(archive: tarfile.TarFile, name: str, target: Path) -> None:
    source = archive.extractfile(name)
    if source is None:
        raise PythonError(f"{name} in the archive of the portable Python is not a file")
    with source, target.open("wb") as file:
        shutil.copyfileobj(source, file)
