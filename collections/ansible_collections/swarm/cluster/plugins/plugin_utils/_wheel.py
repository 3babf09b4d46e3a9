# SPDX-License-Identifier: Apache-2.0
"""Pack swarm-agent's sources as a wheel.

The package is pure Python, so the standard library suffices. A controller may have no setuptools, an outdated
one, or no index to install one from.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import os
import re
import tomllib
import zipfile
from pathlib import Path

_VERSIONED = re.compile(r"swarm_agent/(.*/)?([^./][^/]*\.(py|lua)|dashboard/assets/[^./][^/]*)")
_MANUAL = "swarm_agent/docs"  # in a checkout, a link


def read_sources(checkout: Path) -> dict[str, bytes]:
    """The package's files without the manual, by their path, sorted. pathlib would be too slow for it.

    Hidden files, such as an editor's, are left out, as by pip and ansible-galaxy.
    """
    files, root = {}, f"{checkout}/"
    for folder, folders, names in os.walk(root + "swarm_agent", followlinks=True):  # "shared" is one
        folders[:] = [name for name in folders if name != "__pycache__" and name[0] != "."]
        if folder == root + "swarm_agent" and "docs" in folders:
            folders.remove("docs")
        for path in (f"{folder}/{name}" for name in names if name[0] != "."):
            with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                files[path.removeprefix(root)] = file.read()
    return dict(sorted(files.items()))


def read_manual(checkout: Path) -> dict[str, bytes]:
    """The pages that ``swarmctl help`` and the dashboard show, by their path in the wheel."""
    folder = checkout / _MANUAL
    pages = sorted((*folder.glob("[!.]*.md"), *folder.glob("reference/[!.]*.md")))
    return {page.relative_to(checkout).as_posix(): page.read_bytes() for page in pages}


def read_wheel(path: Path) -> dict[str, bytes]:
    with zipfile.ZipFile(path) as wheel:
        return {name: wheel.read(name) for name in wheel.namelist()}


def digest_sources(files: dict[str, bytes]) -> str:
    """The digest in the agent's version (``swarm_agent.version``), of the files of a checkout or a wheel."""
    digest = hashlib.sha256()
    for name in sorted(filter(_VERSIONED.fullmatch, files)):
        digest.update(name.partition("/")[2].encode() + b"\0" + hashlib.sha256(files[name]).digest())
    return digest.hexdigest()[:12]


def digest_installation(files: dict[str, bytes], lock: bytes) -> str:
    """The digest of what a host runs. It omits a wheel's metadata, which depends on the build tool.

    It also omits the manual, so that a corrected sentence restarts no agent.
    """
    digest = hashlib.sha256(lock)
    for name in sorted(name for name in files if name.startswith("swarm_agent/")):
        if not name.startswith(f"{_MANUAL}/"):
            digest.update(name.encode() + b"\0" + hashlib.sha256(files[name]).digest())
    return digest.hexdigest()[:8]


def build_wheel(checkout: Path, directory: Path) -> None:
    """Write the wheel into ``directory``. Equal sources give equal bytes."""
    project = tomllib.loads((checkout / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    stem = f"swarm_agent-{project['version']}"
    info = f"{stem}.dist-info"
    files = read_sources(checkout) | read_manual(checkout)
    if (checkout / "LICENSE").is_file():
        files[f"{info}/licenses/LICENSE"] = (checkout / "LICENSE").read_bytes()
    files[f"{info}/METADATA"] = _join_lines(
        "Metadata-Version: 2.1",
        f"Name: {project['name']}",
        f"Version: {project['version']}",
        f"Requires-Python: {project['requires-python']}",
        *(f"Requires-Dist: {requirement}" for requirement in project["dependencies"]),
    )
    files[f"{info}/WHEEL"] = _join_lines(
        "Wheel-Version: 1.0", "Generator: swarm.cluster", "Root-Is-Purelib: true", "Tag: py3-none-any"
    )
    files[f"{info}/entry_points.txt"] = _join_lines(
        "[console_scripts]", *(f"{name} = {target}" for name, target in sorted(project["scripts"].items()))
    )
    files[f"{info}/RECORD"] = _join_lines(
        *(f"{name},sha256={_hash(data)},{len(data)}" for name, data in files.items()), f"{info}/RECORD,,"
    )
    with zipfile.ZipFile(directory / f"{stem}-py3-none-any.whl", "w") as wheel:
        for name, data in files.items():
            entry = zipfile.ZipInfo(name)  # has a fixed timestamp
            entry.external_attr = 0o100644 << 16
            wheel.writestr(entry, data, zipfile.ZIP_DEFLATED)


def _join_lines(*lines: str) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode()


def _hash(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
