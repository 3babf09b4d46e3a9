"""Gives new hosts the unpacked and compiled program, for tests whose subject is not its installation.

The real module installs it once for each host image, without activating it. ``site.yml`` then finds that
version, and does everything else as usual. A part asks for this with ``SWARM_TEST_PREINSTALLED=1``.
"""

from __future__ import annotations

import functools
import hashlib
import json
import os
import shlex
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from devtools.hosts.packages import hold_lock
from devtools.hosts.shell import run
from devtools.source_files import list_files

if TYPE_CHECKING:
    from devtools.hosts.hosts import HostSet

ROOT = Path(__file__).resolve().parents[2]
ARCHIVES = ROOT / ".cache" / "preinstalled"
DIRECTORY = "/opt/swarm-agent"
_INPUTS = ("swarm_agent", "pyproject.toml", "requirements.lock", "collections/*/plugins/*")
_COPY = "/var/tmp/preinstalled.tar"


def is_wanted() -> bool:
    return os.environ.get("SWARM_TEST_PREINSTALLED") == "1"


@functools.cache
def digest_inputs() -> str:
    digest = hashlib.sha256()
    for name in sorted(list_files(ROOT, *_INPUTS)):
        if not (ROOT / name).is_dir():  # the link to the manual is no part of a version
            digest.update(name.encode() + b"\0" + (ROOT / name).read_bytes())
    return digest.hexdigest()[:16]


def add_program(hosts: HostSet, number: int) -> None:
    """Give a running host the program, unless it has any version."""
    docker, name = hosts.engine.docker, hosts.name(number)
    if docker("exec", name, "ls", "-A", DIRECTORY, check=False):
        return
    image = docker("inspect", "--format={{.Image}}", name).rpartition(":")[2][:16]
    archive = ARCHIVES / digest_inputs() / f"{image}.tar"
    with hold_lock("preinstalled"):
        if archive.exists():
            docker("cp", str(archive), f"{name}:{_COPY}")
            docker("exec", name, "tar", "-xf", _COPY, "-C", "/")
        else:
            if not archive.parent.exists():
                shutil.rmtree(ARCHIVES, ignore_errors=True)  # those of earlier sources
                archive.parent.mkdir(parents=True)
            _install(hosts, number)
            docker("exec", name, "tar", "-cf", _COPY, "-C", "/", DIRECTORY.lstrip("/"))
            docker("cp", f"{name}:{_COPY}", f"{archive}.new")
            Path(f"{archive}.new").rename(archive)
    docker("exec", name, "rm", _COPY)


def _install(hosts: HostSet, number: int) -> None:
    environment = {key: value for key, value in os.environ.items() if not key.startswith("ANSIBLE_")}
    command = [
        *(sys.executable, "-m", "ansible", "adhoc", "all", f"--inventory={hosts.address(number)},"),
        f"--ssh-common-args=-F {shlex.quote(str(hosts.directory / 'ssh' / 'config'))}",
        "--extra-vars=ansible_python_interpreter=/usr/bin/python3",
        "--module-name=swarm.cluster.swarm_program",
        f"--args={json.dumps({'source': str(ROOT), 'activate': False})}",
    ]
    run(command, env=environment | {"ANSIBLE_CONFIG": str(ROOT / "ansible.cfg")}, timeout=900)
