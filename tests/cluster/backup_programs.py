"""restic releases, and servers for REST and sftp, unpacked. Run this module to download them."""

import base64
import contextlib
import hashlib
import re
import subprocess
from functools import partial

import pytest

from devtools.hosts.packages import CACHE, build_once, unpack_debian
from devtools.hosts.prepare import prepare

PACKAGES = (
    ("bookworm", "restic"),
    ("bookworm", "openssh-sftp-server"),
    ("trixie", "restic"),
    ("trixie", "restic-rest-server"),
)
USER, PASSWORD = "swarm", "rest/p@ss:word"


def require(suite, package):
    """Return the directory with a package's programs, or skip the test."""
    root = CACHE / f"programs/{package}-{suite}"
    if not root.exists():
        pytest.skip(f"needs {package}: run python -m tests.cluster.backup_programs")
    return root / "usr/bin"


@contextlib.contextmanager
def serve_repositories(directory, address, *options, port=0):
    """Serve a directory to USER, and yield its location for restic."""
    program = require("trixie", "restic-rest-server") / "restic-rest-server"
    directory.mkdir(exist_ok=True)
    digest = base64.b64encode(hashlib.sha1(PASSWORD.encode()).digest()).decode()
    (directory / ".htpasswd").write_text(f"{USER}:{{SHA}}{digest}\n")
    argv = [program, "--path", directory, "--listen", f"{address}:{port}", *options]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as server:
        try:
            bound = next(filter(None, (re.search(r"start server on (\S+)", line) for line in server.stdout)))
            yield f"rest:http://{bound[1]}"
        finally:
            server.kill()


if __name__ == "__main__":
    prepare()
    for suite, package in PACKAGES:
        build_once(f"programs/{package}-{suite}", partial(unpack_debian, suite, [package]))
