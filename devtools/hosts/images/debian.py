"""The Debian image on which hosts are built.

1. ``SWARM_DEMO_BASE_IMAGE`` names the image for Debian 12.
2. A machine with apt and Debian's keys builds it from Debian's packages, and so contacts no registry.
   This needs no root: apt only downloads and verifies the packages, and a container installs them.
3. Any other machine uses the official image.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
from pathlib import Path

from devtools.hosts import packages
from devtools.hosts.apt_sources import DEBIAN_KEYRING
from devtools.hosts.engine import Engine
from devtools.hosts.shell import run, say

VARIABLE = "SWARM_DEMO_BASE_IMAGE"
REPOSITORY = "localhost/swarm-demo-base"
OFFICIAL = {"bookworm": "docker.io/library/debian:12", "trixie": "docker.io/library/debian:13"}
_REQUIRED = ("?essential", "?priority(required)", "apt", "mawk")
# In the unpacked files, dpkg can run. It then installs the same packages properly.
_DOCKERFILE = """FROM scratch
ADD root.tar /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
RUN set -eu; export DEBIAN_FRONTEND=noninteractive; \\
    ln -s mawk /usr/bin/awk; \\
    dpkg --force-unsafe-io --force-depends --install /debs/base-passwd_* /debs/base-files_*; \\
    rm /usr/bin/awk /debs/base-passwd_* /debs/base-files_*; \\
    dpkg --force-unsafe-io --force-depends --install /debs/mawk_*; \\
    dpkg --force-unsafe-io --force-depends --unpack /debs/*; \\
    dpkg --force-unsafe-io --force-confold --configure --pending; \\
    rm -r /debs
"""
_FILES = {
    "var/lib/dpkg/status": "",
    # As in the official image, installing a package starts no service.
    "usr/sbin/policy-rc.d": "#!/bin/sh\nexit 101\n",
    "etc/dpkg/dpkg.cfg.d/small": "".join(
        f"path-exclude=/usr/share/{name}/*\n" for name in ("doc", "locale", "man/*")
    ),
}


def can_bootstrap() -> bool:
    return bool(shutil.which("apt-get") and shutil.which("dpkg-deb")) and DEBIAN_KEYRING.exists()


def choose_name(suite: str = "bookworm") -> str:
    if suite == "bookworm" and os.environ.get(VARIABLE):
        return os.environ[VARIABLE]
    if not can_bootstrap():
        return OFFICIAL[suite]
    definition = hashlib.sha256(repr([_REQUIRED, _DOCKERFILE, _FILES]).encode()).hexdigest()[:16]
    return f"{REPOSITORY}:{suite}-{definition}"


def ensure(engine: Engine, suite: str = "bookworm") -> str:
    """Return the image's name, once this engine has it."""
    name = choose_name(suite)
    if engine.has_image(name):
        return name
    if not name.startswith(f"{REPOSITORY}:"):
        say(f"pulling {name}")
        engine.docker("pull", name, timeout=1200)
        return name
    say(f"building a base image from the packages of Debian {suite}")
    with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryDirectory() as context:
        root = Path(scratch, "root")
        _unpack(suite, engine.read_architecture(), root)
        run(["tar", "--create", "--owner=0", "--group=0", f"--file={context}/root.tar", "-C", str(root), "."])
        Path(context, "Dockerfile").write_text(_DOCKERFILE)
        engine.build(Path(context), name)
    return name


def _unpack(suite: str, architecture: str, root: Path) -> None:
    for name in ("bin", "sbin", "lib", *["lib64"] * (architecture == "amd64")):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")
    sources = packages.list_sources(suite)
    names = [*_REQUIRED, *["usr-is-merged"] * (suite == "bookworm")]
    if any("https://" in line for line in sources):
        names.append("ca-certificates")
        if (own := Path("/usr/local/share/ca-certificates")).is_dir():
            shutil.copytree(own, root / own.relative_to("/"))
    packages.download_debian(sources, names, root / "debs", architecture, status="")
    run(["chmod", "-R", "a+rX", str(root)])  # whatever the umask is
    unpack = 'for deb in debs/*; do dpkg-deb --fsys-tarfile "$deb" | tar -xp --keep-directory-symlink; done'
    run(["env", f"--chdir={root}", "bash", "-eo", "pipefail", "-c", unpack], timeout=600)
    # A mirror of a snapshot needs these.
    dates = run(["apt-config", "dump", "Acquire::Check-Valid-Until", "Acquire::Check-Date"]).stdout
    settings = {"etc/apt/sources.list": "\n".join([*sources, ""]), "etc/apt/apt.conf.d/dates": dates}
    for name, text in (_FILES | settings).items():
        (root / name).write_text(text)
        (root / name).chmod(0o755 if text.startswith("#!") else 0o644)
