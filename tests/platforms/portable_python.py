"""The development packages on the portable Python. Running this module downloads what the part needs."""

import hashlib
import platform
import shutil
import sys
from pathlib import Path

from devtools.hosts.image import Kind
from devtools.hosts.prepare import prepare
from devtools.hosts.shell import run

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "collections"))

from ansible_collections.swarm.cluster.plugins.module_utils import _platforms, _python  # noqa: E402
from ansible_collections.swarm.cluster.plugins.plugin_utils import _portable_python  # noqa: E402

DIRECTORY = ROOT / ".cache/portable-python"
REQUIREMENTS = ROOT / "requirements-dev.lock"


def build_environment():
    """Return the interpreter of a virtual environment on a Python that is installed as on a host."""
    digest = hashlib.sha256(_portable_python.LOCK.read_bytes() + REQUIREMENTS.read_bytes()).hexdigest()
    python, complete = DIRECTORY / "venv/bin/python", DIRECTORY / digest
    if not complete.exists():
        shutil.rmtree(DIRECTORY, ignore_errors=True)
        archive = _portable_python.gather_python(platform.machine(), _portable_python.LOCK, DIRECTORY, None)
        base = _python.install_portable(archive, DIRECTORY / "python", _platforms.detect().ca_bundle)
        run([str(base), "-m", "venv", "--without-pip", str(DIRECTORY / "venv")])
        install = ["install", "--no-compile", "--require-hashes", f"--requirement={REQUIREMENTS}"]
        run([sys.executable, "-m", "pip", f"--python={python}", *install], timeout=900)
        complete.touch()
    return python


if __name__ == "__main__":
    prepare([Kind.parse("ubuntu22")])
    build_environment()
