"""A stand-in for the official image ``debian:12``, with this machine's apt sources."""

from __future__ import annotations

import hashlib
from pathlib import Path

from devtools.hosts import packages
from devtools.hosts.engine import Engine
from devtools.hosts.shell import run

# As in the official image, installing a package starts no service.
_POLICY = r'printf "#!/bin/sh\nexit 101\n" >"$1"/usr/sbin/policy-rc.d; chmod 755 "$1"/usr/sbin/policy-rc.d'


def build() -> Path:
    """Return the image's file tree as a tarball."""
    sources = packages.list_sources("bookworm")
    # A mirror of a snapshot needs these.
    dates = run(["apt-config", "dump", "Acquire::Check-Valid-Until", "Acquire::Check-Date"]).stdout
    options = ["--variant=minbase", "--mode=root", f"--customize-hook={_POLICY}"]
    options += [f"--aptopt={line}" for line in dates.splitlines()]
    definition = hashlib.sha256("\n".join(options + sources).encode()).hexdigest()[:16]
    directory = packages.build_once(
        f"images/debian-{definition}",
        lambda path: run(["mmdebstrap", *options, "bookworm", f"{path}/root.tar", *sources], timeout=1200),
    )
    return directory / "root.tar"


def ensure(engine: Engine) -> str:
    """Return the image's name in this engine."""
    tarball = build()
    name = f"localhost/swarm-test-base:{tarball.parent.name}"
    if not engine.docker("images", "--quiet", name):
        engine.docker("import", str(tarball), name, timeout=600)
    return name


if __name__ == "__main__":
    build()
