"""The version of this build: the release number and a digest of the package's files."""

from __future__ import annotations

import functools
import hashlib
from pathlib import Path

from swarm_agent import __version__


@functools.cache
def compute_version() -> str:
    """Equal sources give equal versions, however they were installed.

    The collection's ``_wheel.digest_sources`` computes the same digest on the controller.
    """
    package = Path(__file__).parent
    paths = {
        *package.rglob("[!.]*.py"),
        *(package / "shared").rglob("[!.]*.py"),  # in a checkout, a link
        *package.rglob("[!.]*.lua"),
        *package.rglob("dashboard/assets/[!.]*"),
    }
    digest = hashlib.sha256()
    for name in sorted(path.relative_to(package).as_posix() for path in paths):
        digest.update(name.encode() + b"\0" + hashlib.sha256((package / name).read_bytes()).digest())
    return f"{__version__}+{digest.hexdigest()[:12]}"
