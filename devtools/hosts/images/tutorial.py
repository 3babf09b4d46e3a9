"""The images of ``examples/tutorial``, built from Debian's and conda-forge's programs.

Each has the name, default user and stop signal of the official image, and only the files its programs need.
"""

from __future__ import annotations

from pathlib import Path

from devtools.hosts import packages
from devtools.hosts.images import Image, postgres
from devtools.hosts.images.recipes import POSTGRES, Recipe, add_debian, build_images
from devtools.hosts.shell import run

TRAEFIK = ("traefik-3.7.1-h1266ff2_0", "3b807f754028a8c3df7e3f3abc88c441b33dc6d85601ec14faaca91b106a448a")
# The host image has curl and the other libraries.
_DEBIAN = "nginx prometheus postgresql-15 postgresql-client-15 libpq5 libxml2 libicu72 tzdata"
_NGINX_CONF = """\
pid /tmp/nginx.pid;
events {}
http {
    access_log off;
    server { listen 80; return 200 "nginx on $hostname"; }
}
"""
_RECIPES = {
    "traefik:v3": Recipe({"Entrypoint": ["traefik"]}, ("/usr/local/bin/traefik",)),
    "nginx:1": Recipe(
        {"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT"},
        ("/usr/sbin/nginx", "/usr/bin/curl"),
        files={"/etc/nginx/nginx.conf": _NGINX_CONF},
        writable=("/var/lib/nginx",),
    ),
    "postgres:15": Recipe(
        postgres.CONFIG,
        (
            "/usr/bin/setpriv",
            "/usr/bin/tar",
            *(
                f"{POSTGRES}/bin/{name}"
                for name in ("postgres", "initdb", "pg_isready", "psql", "pg_basebackup")
            ),
        ),
        data=(
            f"{POSTGRES}/lib/plpgsql.so",
            f"{POSTGRES}/lib/libpqwalreceiver.so",
            f"{POSTGRES}/lib/dict_snowball.so",
            "/usr/share/postgresql/15",
            "/usr/share/zoneinfo/UTC",
        ),
    ),
    "prom/prometheus:v2.53.0": Recipe(
        {"Entrypoint": ["prometheus"], "User": "nobody"}, ("/usr/bin/prometheus",), writable=("/prometheus",)
    ),
}


def _unpack(root: Path) -> None:
    add_debian(_DEBIAN, root)
    packages.unpack_conda(*TRAEFIK, root / "usr/local")
    run(["strip", f"{root}/usr/local/bin/traefik"])


def build() -> list[Image]:
    return build_images(Path(__file__), _RECIPES, _unpack)
