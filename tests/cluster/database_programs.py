"""The servers that have backup recipes, unpacked. Run this module to download them.

MariaDB is Debian's. The lock file pins the others, and their libraries, from conda-forge.
"""

import hashlib
import tempfile
from pathlib import Path

import pytest

from devtools.hosts import packages
from devtools.hosts.shell import run

LOCK = Path(__file__).with_suffix(".lock")
DEBIAN = (
    "mariadb-server mariadb-server-core mariadb-client mariadb-client-core mariadb-backup libmariadb3 "
    "libaio1 liburing2 libnuma1 libpmem1 libndctl6 libdaxctl1 libkmod2 libwrap0"
)
NAME = f"programs/databases-{hashlib.sha256(LOCK.read_bytes() + DEBIAN.encode()).hexdigest()[:12]}"


def require(product):
    """Return the variables with which a product's programs run, or skip the test."""
    root = packages.CACHE / NAME
    if not root.exists():
        pytest.skip("needs database servers: run python -m tests.cluster.database_programs")
    if product == "mariadb":
        usr = root / "debian/usr"
        return {
            "PATH": f"{usr}/bin:{usr}/sbin:/usr/bin:/bin",
            "LD_LIBRARY_PATH": f"{usr}/lib/x86_64-linux-gnu",
        }
    return {"PATH": f"{root}/conda/bin:/usr/bin:/bin"}


def _unpack(root):
    for line in LOCK.read_text().splitlines():
        digest, name = line.split()
        packages.unpack_conda(name, digest, root / "conda")
    with tempfile.TemporaryDirectory() as scratch:
        packages.download_debian(packages.list_sources("bookworm"), DEBIAN.split(), Path(scratch))
        for package in Path(scratch).iterdir():
            run(["dpkg-deb", "--extract", str(package), str(root / "debian")])
    # This script looks for the other programs in /usr.
    script = root / "debian/usr/bin/mariadb-install-db"
    script.rename(f"{script}.real")
    script.write_text('#!/bin/sh\nexec "$0.real" "$@" --basedir="${0%/bin/*}"\n')
    script.chmod(0o755)


if __name__ == "__main__":
    packages.build_once(NAME, _unpack)
