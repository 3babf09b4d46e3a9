"""The packages that "Deploy from Git" installs on a manager. Run this module to download them."""

import hashlib
import tarfile
import tomllib
from pathlib import Path

from devtools.hosts import image
from devtools.hosts.packages import build_once, download_debian, list_sources
from tests.install.downloads import download
from tests.lib.distribution import ROOT


def fetch() -> Path:
    """Return a directory with the Debian packages and the wheels that the usual host lacks."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    wheels = project["project"]["dependencies"] + project["build-system"]["requires"]
    wheels += project["project"]["optional-dependencies"]["controller"]
    host = image.tarball(image.USUAL)

    def build(directory: Path) -> None:
        with tarfile.open(host) as tar:
            status = tar.extractfile("var/lib/dpkg/status").read().decode()
        download_debian(list_sources("bookworm"), ["git", "python3-venv"], directory, status=status)
        download(directory, "--python-version=3.11", *wheels)

    digest = hashlib.sha256(" ".join(wheels).encode()).hexdigest()[:8]
    return build_once(f"hosts/pull-{host.stem}-{digest}", build)


if __name__ == "__main__":
    fetch()
