"""The two static programs of the sample images: ``server.c`` and busybox.

A machine with a compiler and a static busybox, as the tests need them, makes them itself.
Any other gets them from a Debian container.
"""

from __future__ import annotations

import hashlib
import platform
import shutil
import struct
from pathlib import Path

from devtools.hosts import apt_sources, engine
from devtools.hosts.images import debian
from devtools.hosts.packages import build_once
from devtools.hosts.shell import Failure, run

_SOURCE = Path(__file__).with_name("server.c")
_COMPILE = "gcc -O2 -static -s -pthread -Wall -Wextra -Wl,--build-id=none -o server server.c"
_IN_CONTAINER = f"""apt-get update --error-on=any
apt-get install --yes --no-install-recommends -oDpkg::Options::=--force-unsafe-io gcc libc6-dev busybox-static
cp /bin/busybox .
{_COMPILE}"""
_ARCHITECTURES = {62: "amd64", 183: "arm64"}  # by ELF's machine number
_INTERPRETER = 3  # the type of the program header that names a dynamic linker


def read_architecture(program: bytes) -> str:
    """Return Docker's name for the architecture of an ELF program."""
    (machine,) = struct.unpack_from("<H", program, 18)
    if machine not in _ARCHITECTURES:
        raise Failure("the sample images exist only for x86_64 and arm64")
    return _ARCHITECTURES[machine]


def is_static(program: bytes) -> bool:
    if not program.startswith(b"\x7fELF\x02"):
        return False
    offset, size, count = struct.unpack_from("<Q14xHH", program, 32)
    types = [struct.unpack_from("<I", program, offset + number * size)[0] for number in range(count)]
    return _INTERPRETER not in types


def find_busybox() -> Path | None:
    """Return this machine's busybox if it is static, and gcc can link statically too."""
    busybox = shutil.which("busybox")
    if not busybox or not shutil.which("gcc") or not is_static(Path(busybox).read_bytes()):
        return None
    has_libc = run(["gcc", "-print-file-name=libc.a"]).stdout.startswith("/")
    return Path(busybox) if has_libc else None


def build_in_container(machine: engine.Engine, directory: Path) -> None:
    proxies = [f"--env={name}" for name in apt_sources.PROXY_VARIABLES]
    options = ["--pull=never", "--network=host", "--workdir=/srv", "--env=DEBIAN_FRONTEND=noninteractive"]
    container = machine.docker(
        "create", *options, *proxies, debian.ensure(machine), "sh", "-ec", _IN_CONTAINER
    )
    try:
        machine.docker("cp", str(_SOURCE), f"{container}:/srv")
        machine.docker("start", "--attach", container, timeout=1800)
        machine.docker("cp", f"{container}:/srv/.", str(directory))
    finally:
        machine.docker("rm", "--force", container)


def _fill(directory: Path) -> None:
    if busybox := find_busybox():
        shutil.copy(busybox, directory / "busybox")
        shutil.copy(_SOURCE, directory)
        run(["env", f"--chdir={directory}", *_COMPILE.split()])
    else:
        with engine.borrow() as machine:
            build_in_container(machine, directory)


def build() -> Path:
    """Return a cached directory with ``server`` and ``busybox``."""
    definition = hashlib.sha256(_SOURCE.read_bytes() + _IN_CONTAINER.encode()).hexdigest()[:16]
    return build_once(f"images/programs-{platform.machine()}-{definition}", _fill)
