"""The images of ``tests/cluster/projects``. Run this module to download all that those tests need.

They follow the official images in what projects rely on: paths, variables, users and ``VOLUME``.
"""

from __future__ import annotations

from pathlib import Path

from devtools.hosts import releases
from devtools.hosts.images import Image, postgres
from devtools.hosts.images.recipes import POSTGRES, Recipe, add_debian, build_images
from devtools.hosts.shell import run

_DEBIAN = (
    "nginx postgresql-15 postgresql-client-15 libpq5 libxml2 libicu72 tzdata "
    "redis-server redis-tools libatomic1 libjemalloc2 liblzf1 php8.2-fpm libsodium23 libargon2-1 "
    "python3-django python3-asgiref python3-sqlparse python3-tz python3-psycopg2"
)
_NGINX_CONF = """\
pid /tmp/nginx.pid;
events {}
http { access_log off; include /etc/nginx/conf.d/*.conf; }
"""
_PHP_CONF = """\
[global]
error_log = /proc/self/fd/2
[www]
user = nobody
listen = 0.0.0.0:9000
pm = static
pm.max_children = 2
clear_env = no
"""
_POSTGRES_PROGRAMS = ("postgres", "initdb", "pg_isready", "psql")
_PYTHON_PACKAGES = ("django", "asgiref", "sqlparse", "pytz", "psycopg2")
_PYTHON_LIBRARIES = ("libpq.so.5", "libsqlite3.so.0", "libbz2.so.1.0", "liblzma.so.5")
RECIPES = {
    "images.test/busybox": Recipe({"Cmd": ["sh"]}, ()),
    "images.test/nginx": Recipe(
        {"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT"},
        ("/usr/sbin/nginx",),
        writable=("/var/lib/nginx",),
        files={
            "/etc/nginx/nginx.conf": _NGINX_CONF,
            "/etc/nginx/conf.d/default.conf": "server { listen 80; root /usr/share/nginx/html; }\n",
        },
    ),
    "images.test/php": Recipe(
        {"Cmd": ["php-fpm8.2", "-F", "-y", "/etc/php-fpm.conf"], "StopSignal": "SIGQUIT"},
        ("/usr/sbin/php-fpm8.2",),
        data=("/usr/share/zoneinfo/UTC",),
        files={"/etc/php-fpm.conf": _PHP_CONF},
        writable=("/var/www/uploads",),
    ),
    "images.test/postgres": Recipe(
        {**postgres.CONFIG, "Volumes": {"/var/lib/postgresql/data": {}}},
        ("/usr/bin/setpriv", *(f"{POSTGRES}/bin/{name}" for name in _POSTGRES_PROGRAMS)),
        data=(
            f"{POSTGRES}/lib/plpgsql.so",
            f"{POSTGRES}/lib/dict_snowball.so",
            "/usr/share/postgresql/15",
            "/usr/share/zoneinfo/UTC",
        ),
    ),
    "images.test/redis": Recipe(
        {"Cmd": ["redis-server"], "WorkingDir": "/data", "Volumes": {"/data": {}}},
        ("/usr/bin/redis-server", "/usr/bin/redis-cli"),
    ),
    "images.test/python": Recipe(
        {"Cmd": ["python3"], "StopSignal": "SIGINT"},
        ("/usr/bin/python3", *(f"/lib/x86_64-linux-gnu/{name}" for name in _PYTHON_LIBRARIES)),
        data=(
            "/usr/lib/python3.11",
            "/usr/share/zoneinfo",
            *(f"/usr/lib/python3/dist-packages/{name}" for name in _PYTHON_PACKAGES),
        ),
    ),
}


def _unpack(root: Path) -> None:
    add_debian(_DEBIAN, root)
    django = "/usr/lib/python3/dist-packages/django"
    run(["rm", "-r", f"{root}{django}/contrib"])  # thousands of translations
    run(["chroot", str(root), "python3", "-m", "compileall", "-q", django])


def build() -> list[Image]:
    return build_images(Path(__file__), RECIPES, _unpack)


if __name__ == "__main__":
    build()
    releases.fetch_compose()
    releases.fetch_buildx()
    for release in set(releases.ENGINES) - {releases.SYSTEM_ENGINE}:
        releases.fetch_engine(release)
