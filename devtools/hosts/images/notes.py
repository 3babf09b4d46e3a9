"""The images that ``examples/notes`` uses, from Debian's programs and conda-forge's Python.

Their pip installs from a local folder.
"""

from __future__ import annotations

import shutil
import sys
from dataclasses import replace
from pathlib import Path

from devtools.hosts.hosts import ROOT
from devtools.hosts.images import Image, postgres, projects
from devtools.hosts.images.recipes import POSTGRES, Recipe, add_debian, build_images
from devtools.hosts.packages import unpack_portable_python
from devtools.hosts.shell import run

_DEBIAN = "postgresql-15 postgresql-client-15 libpq5 libxml2 libicu72 tzdata"
_PYTHON = "3.15"
_LIBRARIES = "libdl.so.2 libgcc_s.so.1 libm.so.6 libpthread.so.0 librt.so.1 libutil.so.1 libz.so.1"
# Tests load and push the image many times, so it leaves out symbols and what only compilers need.
_INSTALL_PIP_AND_SHRINK = """
chroot . /usr/local/bin/python3 -m ensurepip --default-pip
cd usr/local
rm -r include share lib/*.a lib/python3.*/config-* lib/python3.*/ensurepip lib/python3.*/idlelib
strip bin/python3 lib/python3.*/lib-dynload/*.so
"""
_PIP_CONF = "[install]\nno-index = true\nfind-links = /wheels\n"
# Like the official one, it runs any other command instead of the server.
_ENTRYPOINT = f"""#!/bin/sh -e
case ${{1:-postgres}} in postgres | -*) ;; *) exec "$@" ;; esac
{postgres.START}"""
_POSTGRES = projects.RECIPES["images.test/postgres"]
_RECIPES = {
    "postgres:15": replace(
        _POSTGRES,
        # Backups recognize the server by the official image's command.
        config={**_POSTGRES.config, "Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["postgres"]},
        programs=(*_POSTGRES.programs, f"{POSTGRES}/bin/pg_basebackup", "/usr/bin/tar"),
        files={"/usr/local/bin/docker-entrypoint.sh": _ENTRYPOINT},
    ),
    f"python:{_PYTHON}-slim": Recipe(
        {"Cmd": ["python3"]},
        tuple(f"/lib/x86_64-linux-gnu/{name}" for name in _LIBRARIES.split()),
        data=("/usr/local", "/wheels"),
        files={"/etc/pip.conf": _PIP_CONF},
    ),
}


def _unpack(root: Path) -> None:
    add_debian(_DEBIAN, root)
    shutil.rmtree(root / "usr/local")
    unpack_portable_python(root / "usr/local")
    run(["env", f"--chdir={root}", "sh", "-ec", _INSTALL_PIP_AND_SHRINK], timeout=300)
    download = [sys.executable, "-m", "pip", "download", "--only-binary=:all:", f"--python-version={_PYTHON}"]
    run([*download, f"--dest={root}/wheels", f"-r{ROOT}/examples/notes/app/requirements.txt"], timeout=300)


def build() -> list[Image]:
    return build_images(Path(__file__), _RECIPES, _unpack)


if __name__ == "__main__":
    build()
