"""The Docker releases under test. All of them run on Debian 12; each is downloaded once."""

from __future__ import annotations

import functools
import hashlib
import os
import re
import shutil
import tempfile
from pathlib import Path

from devtools.hosts.packages import build_once, unpack_conda, unpack_debian
from devtools.hosts.shell import Failure, run

SYSTEM_ENGINE = "20.10"  # Debian 12's docker.io
_SUITES = {"26": "trixie", "28": "forky"}
ENGINES = (SYSTEM_ENGINE, *_SUITES)
NEWEST_ENGINE = ENGINES[-1]
# Debian 12's, before the fix of CVE-2024-29018: its resolver also serves a container without a gateway.
UNPATCHED_ENGINE = "20.10-unpatched"
_PROGRAMS = (
    "usr/sbin/dockerd",
    "usr/sbin/docker-proxy",
    "usr/bin/docker",
    "usr/bin/containerd",
    "usr/bin/containerd-shim-runc-v2",
)
OWN_ENGINE_REPLACES = "28"
# Docker's static release has these; `docker`, `ctr` and `docker-init` are used too if they are there.
_OWN_PROGRAMS = ("dockerd", "docker-proxy", "containerd", "containerd-shim-runc-v2", "runc")
_OWN_OPTIONAL = ("docker", "ctr", "docker-init")
_IN_SBIN = ("dockerd", "docker-proxy", "runc")
_CLI = "docker-cli-29.5.2-h280c20c_0"
_CLI_SHA256 = "6b952a650bc9e75b03146765cad68dae96c2adc05b29485ce677bdf430826c86"
_RCLONE = "rclone-1.73.3-h519d9b9_0"
_RCLONE_SHA256 = "62d4238a154f04d6c925a80912dc4c7622e7366c8395f6ed819466c99c778dd1"
_COMPOSE = "docker-compose-5.5.1-hfc2019e_0"
_COMPOSE_SHA256 = "3e0d851dd1a79de75ae7b07d4821179dac2724d870a76b207a6832670bec1bc0"


def find_own_engine() -> Path | None:
    """Return the directory of engine programs that ``SWARM_TEST_ENGINE`` names, if it names no release."""
    wanted = os.environ.get("SWARM_TEST_ENGINE") or SYSTEM_ENGINE
    if wanted in ENGINES:
        return None
    directory = Path(wanted)
    if not directory.is_absolute() or not directory.is_dir():
        raise Failure(
            f"SWARM_TEST_ENGINE={wanted} is neither one of {', '.join(ENGINES)} "
            "nor the absolute path of a directory with an engine's programs"
        )
    if missing := [name for name in _OWN_PROGRAMS if not os.access(directory / name, os.X_OK)]:
        raise Failure(f"SWARM_TEST_ENGINE={wanted} lacks the programs {', '.join(missing)}")
    return directory


def get_default_engine() -> str:
    """Return the release for hosts whose test names none."""
    return OWN_ENGINE_REPLACES if find_own_engine() else os.environ.get("SWARM_TEST_ENGINE") or SYSTEM_ENGINE


def copy_own_engine(directory: Path) -> Path:
    """Return a file tree with the directory's programs where Debian has them."""
    programs = [directory / name for name in (*_OWN_PROGRAMS, *_OWN_OPTIONAL) if (directory / name).exists()]
    identity = [(str(path), path.stat().st_size, path.stat().st_mtime_ns) for path in programs]

    def build(root: Path) -> None:
        for program in programs:
            target = root / ("usr/sbin" if program.name in _IN_SBIN else "usr/bin")
            target.mkdir(parents=True, exist_ok=True)
            shutil.copy(program, target)
        if not (directory / "docker").exists():
            shutil.copy(fetch_cli(), root / "usr/bin")

    return build_once(f"releases/own-{hashlib.sha256(repr(identity).encode()).hexdigest()[:16]}", build)


def fetch_engine(release: str) -> Path:
    """Return a file tree with the engine, containerd and CLI of a release other than the system's."""
    if release not in _SUITES:
        raise Failure(f"unknown engine release {release!r}: choose one of {', '.join(ENGINES)}")
    suite = _SUITES[release]

    def build(root: Path) -> None:
        with tempfile.TemporaryDirectory(dir=root.parent) as scratch:
            unpack_debian(suite, ["docker.io", "docker-cli", "containerd"], Path(scratch))
            for program in _PROGRAMS:
                (root / program).parent.mkdir(parents=True, exist_ok=True)
                shutil.move(Path(scratch) / program, root / program)
        version = run([str(root / "usr/sbin/dockerd"), "--version"]).stdout.strip()
        if not version.startswith(f"Docker version {release}."):
            raise Failure(f"Debian {suite} has {version}, expected {release}: update {__file__}")

    return build_once(f"releases/engine-{release}", build)


def fetch_unpatched_daemon() -> Path:
    """Return the ``dockerd`` of ``UNPATCHED_ENGINE``. Debian 12's main archive lacks that security update."""

    def build(root: Path) -> None:
        with tempfile.TemporaryDirectory(dir=root.parent) as scratch:
            unpack_debian("bookworm", ["docker.io"], Path(scratch))
            shutil.move(Path(scratch) / "usr/sbin/dockerd", root / "dockerd")

    return build_once(f"releases/engine-{UNPATCHED_ENGINE}", build) / "dockerd"


def build_search_path(release: str) -> str:
    """Return a PATH on which ``dockerd`` and the programs it starts are those of this release."""
    if release == SYSTEM_ENGINE:
        return os.environ["PATH"]
    if release == UNPATCHED_ENGINE:
        return f"{fetch_unpatched_daemon().parent}:{os.environ['PATH']}"
    own = find_own_engine() if release == OWN_ENGINE_REPLACES else None
    root = copy_own_engine(own) if own else fetch_engine(release)
    return f"{root}/usr/sbin:{root}/usr/bin:{os.environ['PATH']}"


@functools.cache
def read_version(search_path: str) -> str:
    """Return the version of the ``dockerd`` on a PATH."""
    version = run([shutil.which("dockerd", path=search_path) or "dockerd", "--version"]).stdout
    found = re.match(r"Docker version v?(\d+(\.\d+)+)", version)
    if found is None:
        raise Failure(f"dockerd --version printed no release: {version.strip()}")
    return found[1]


def read_major_version(search_path: str) -> int:
    return int(read_version(search_path).partition(".")[0])


def fetch_cli() -> Path:
    """Return the ``docker`` program of release 29."""
    return build_once(f"releases/{_CLI}", lambda root: unpack_conda(_CLI, _CLI_SHA256, root)) / "bin/docker"


def fetch_compose() -> Path:
    """Return the ``docker-compose`` program, which also runs without ``docker``."""
    root = build_once(f"releases/{_COMPOSE}", lambda root: unpack_conda(_COMPOSE, _COMPOSE_SHA256, root))
    return next(root.rglob("docker-compose"))


def fetch_rclone() -> Path:
    """Return an ``rclone`` that can serve S3, which Debian's cannot."""
    root = build_once(f"releases/{_RCLONE}", lambda root: unpack_conda(_RCLONE, _RCLONE_SHA256, root))
    return root / "bin/rclone"


def fetch_buildx(suite: str = "trixie") -> Path:
    """Return the CLI plugin, without which ``docker`` 23 and later have only the legacy builder."""
    root = build_once(f"releases/buildx-{suite}", lambda root: unpack_debian(suite, ["docker-buildx"], root))
    return root / "usr/libexec/docker/cli-plugins/docker-buildx"


if __name__ == "__main__":
    fetch_cli()
    fetch_compose()
    fetch_engine("28")
    fetch_unpatched_daemon()
