"""A stand-in for the official RabbitMQ image, with Debian's server. Run this module to download it.

Like that image, it has ``VOLUME /var/lib/rabbitmq``, and names its node and its database after the host name.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

from devtools.hosts import packages
from devtools.hosts.images import Image
from devtools.hosts.images.recipes import Recipe, build_images
from devtools.hosts.shell import run

NAME = "rabbitmq:latest"
_DATA = "/var/lib/rabbitmq"
_APPLETS = "/opt/applets"
_ENTRYPOINT = """\
#!/bin/bash
set -e
if [[ $1 == rabbitmq* && $UID == 0 ]]; then
    find /var/lib/rabbitmq ! -user rabbitmq -exec chown rabbitmq {} +
    set -- setpriv --reuid=rabbitmq --regid=rabbitmq --clear-groups "$@"
fi
exec "$@"
"""
_RECIPE = Recipe(
    {
        "Entrypoint": ["docker-entrypoint.sh"],
        "Cmd": ["rabbitmq-server"],
        "Env": [
            f"PATH=/opt/rabbitmq/sbin:/usr/lib/erlang/bin:/usr/local/bin:/usr/bin:/bin:{_APPLETS}",
            f"HOME={_DATA}",
            f"RABBITMQ_DATA_DIR={_DATA}",
            "RABBITMQ_VERSION=3.10",
            "RABBITMQ_LOGS=-",
            "LANG=C.UTF-8",
        ],
        "Volumes": {_DATA: {}},
    },
    (
        "/bin/bash",
        "/usr/bin/env",
        "/usr/bin/setpriv",
        "/opt/erlang/beam.smp",  # these three only bring their libraries
        "/opt/erlang/epmd",
        "/opt/erlang/crypto.so",
        "/usr/bin/amqp-declare-queue",
        "/usr/bin/amqp-publish",
        "/usr/bin/amqp-get",
    ),
    data=(_APPLETS, "/usr/lib/erlang", "/opt/rabbitmq"),
    files={
        "/usr/local/bin/docker-entrypoint.sh": _ENTRYPOINT,
        "/etc/passwd": f"root:x:0:0::/root:/bin/sh\nrabbitmq:x:999:999::{_DATA}:/bin/sh\n",
        "/etc/group": "root:x:0:\nrabbitmq:x:999:\n",
    },
    writable=(_DATA, "/var/log/rabbitmq", "/etc/rabbitmq"),
)


def _unpack(root: Path) -> None:
    sources, status = packages.list_sources("bookworm"), (root / "var/lib/dpkg/status").read_text()
    with tempfile.TemporaryDirectory() as scratch:
        names = ["busybox", "rabbitmq-server", "amqp-tools"]
        packages.download_debian(sources, names, Path(scratch), status=status)
        for package in Path(scratch).iterdir():
            unpack = 'dpkg-deb --fsys-tarfile "$1" | tar -x --keep-directory-symlink -C "$2"'
            run(["bash", "-o", "pipefail", "-c", unpack, "-", str(package), str(root)])
    arrange = f"""
        mkdir {_APPLETS}; for name in $(busybox --list); do ln -s /bin/busybox {_APPLETS}/$name; done
        cp -rL /usr/lib/rabbitmq/lib/rabbitmq_server-* /opt/rabbitmq
        cd /usr/lib/erlang; mkdir /opt/erlang
        cp -L erts-*/bin/beam.smp erts-*/bin/epmd lib/crypto-*/priv/lib/crypto.so /opt/erlang
    """
    run(["chroot", str(root), "sh", "-ec", arrange])


def build() -> Image:
    return build_images(Path(__file__), {NAME: _RECIPE}, _unpack)[0]


if __name__ == "__main__":
    build()
