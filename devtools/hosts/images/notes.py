"""The images that ``examples/notes`` uses, from Debian's programs. Their pip installs from a local folder."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path

from devtools.hosts.hosts import ROOT
from devtools.hosts.images import Image, postgres, projects
from devtools.hosts.images.recipes import POSTGRES, Recipe, add_debian, build_images
from devtools.hosts.shell import run

_DEBIAN = "postgresql-15 postgresql-client-15 libpq5 libxml2 libicu72 tzdata python3-pip"
_LIBRARIES = ("libssl.so.3", "libffi.so.8", "libpthread.so.0", "libdl.so.2")
_PIP_CONF = "[install]\nno-index = true\nfind-links = /wheels\nbreak-system-packages = true\n"
_POSTGRES = projects.RECIPES["images.test/postgres"]
_RECIPES = {
    "postgres:15": replace(
        _POSTGRES,
        # Backups recognize the server by the official image's command.
        config={**_POSTGRES.config, "Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["postgres"]},
        programs=(*_POSTGRES.programs, f"{POSTGRES}/bin/pg_basebackup", "/usr/bin/tar"),
        files={"/usr/local/bin/docker-entrypoint.sh": f"#!/bin/sh -e\n{postgres.START}"},
    ),
    "python:3.11-slim": Recipe(
        {"Cmd": ["python3"]},
        ("/usr/bin/python3", *(f"/lib/x86_64-linux-gnu/{name}" for name in _LIBRARIES)),
        data=("/usr/lib/python3.11", "/usr/bin/pip", "/usr/lib/python3/dist-packages/pip", "/wheels"),
        files={"/etc/pip.conf": _PIP_CONF},
    ),
}


def _unpack(root: Path) -> None:
    add_debian(_DEBIAN, root)
    download = [sys.executable, "-m", "pip", "download", "--only-binary=:all:", "--python-version=3.11"]
    run([*download, f"--dest={root}/wheels", f"-r{ROOT}/examples/notes/app/requirements.txt"], timeout=300)


def build() -> list[Image]:
    return build_images(Path(__file__), _RECIPES, _unpack)


if __name__ == "__main__":
    build()
