"""Debian packages that tests use unpacked, because installing them would change this machine.

Run this module to download them all, or those that its arguments name.
"""

import sys
from functools import partial

import pytest

from devtools.hosts.images.tutorial import TRAEFIK
from devtools.hosts.packages import CACHE, build_once, unpack_conda, unpack_debian
from devtools.hosts.prepare import prepare
from devtools.hosts.releases import fetch_compose
from devtools.hosts.shell import run

PACKAGES = {
    "prometheus": "prometheus",
    "pebble": "pebble",
    "knot": "knot libknot13 libdnssec9 libzscanner4 liblmdb0 liburcu8 libxdp1 libbpf1 libelf1 libcap-ng0",
    "resolvers": "musl-dev golang-1.19-go golang-1.19-src",
    "haproxy": "haproxy liblua5.3-0 libopentracing-c-wrapper0 libopentracing1",
    "haproxy-3.0": "haproxy liblua5.4-0 libopentracing-c-wrapper0t64 libopentracing1 libjemalloc2 libc6 "
    "libssl3t64 libcrypt1 libpcre2-8-0 libstdc++6 libgcc-s1 libzstd1 zlib1g",
    "nginx": "nginx",
    "python-servers": "python3-gunicorn python3-uvicorn python3-h11 python3-click python3-asgiref "
    "python3-pkg-resources",
    "htpasswd": "apache2-utils libapr1 libaprutil1",
    "websockets": "python3-websockets",
    "wrk": "wrk libluajit-5.1-2",
    "iperf3": "iperf3 libiperf0 libsctp1",
    "ufw": "ufw",
    "selinux": "selinux-policy-default secilc policycoreutils checkpolicy selinux-utils sepol-utils "
    "libsepol2 libselinux1 libpcre2-8-0 libc6",
    "old-skopeo": "skopeo",
    "firewalld": "firewalld python3-firewall python3-nftables python3-cap-ng python3-dbus python3-gi "
    "gir1.2-glib-2.0 libgirepository-1.0-1 libglib2.0-0 libffi8 "
    "dbus-daemon libdbus-1-3 libapparmor1 libexpat1 libcap-ng0",
}
SUITES = {
    "old-skopeo": "bullseye",  # its 1.2 is older than Ubuntu 22.04's 1.4
    "haproxy-3.0": "trixie",
    "selinux": "trixie",  # the first with a module for the engine
}


def require(name):
    """Return the root of the unpacked files, or skip the test."""
    root = CACHE / "programs" / name
    if not root.exists():
        pytest.skip(f"needs {name}: run python -m tests.cluster.programs")
    return root


def build_command(name, path):
    """Return the command that runs an unpacked program with its libraries."""
    root = require(name)
    libraries = ":".join(map(str, root.glob("usr/lib/*-linux-gnu")))
    return ["env", f"LD_LIBRARY_PATH={libraries}", f"{root}/{path}"]


def _unpack(name, root):
    unpack_debian(SUITES.get(name, "bookworm"), PACKAGES[name].split(), root)
    if (root / "lib").exists():  # on the host, /lib is a link to usr/lib
        run(["cp", "-a", f"{root}/lib/.", f"{root}/usr/lib"])


def download_traefik():
    """Return the path of the program."""
    return build_once("programs/traefik", partial(unpack_conda, *TRAEFIK)) / "bin/traefik"


def download(*names):
    for name in names or PACKAGES:
        build_once(f"programs/{name}", partial(_unpack, name))


if __name__ == "__main__":
    prepare()
    download(*sys.argv[1:])
    if not sys.argv[1:]:
        fetch_compose()
