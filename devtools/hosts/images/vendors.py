"""Stand-ins for vendors' images, with the real programs. Run this module to download what their tests need.

They follow the official images in what projects rely on: paths, variables, entrypoints, users and ``VOLUME``.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

from devtools.hosts import packages, releases
from devtools.hosts.images import Image, projects
from devtools.hosts.images.recipes import Recipe, build_images
from devtools.hosts.shell import run

_WITH_DEPENDENCIES = (
    "busybox nginx apache2-bin libapache2-mod-php8.2 php8.2-mysql mariadb-server-core mariadb-client-core "
    "mariadb-backup redis-tools python3-pymysql libjs-underscore libjs-cropper php-getid3"
)
_ALONE = (
    "wordpress wordpress-theme-twentytwentyone mariadb-server mariadb-client redis-server redis-sentinel "
    "etcd-server etcd-client"
)
_APPLETS = "/opt/applets"
_PATH = f"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:{_APPLETS}"
_SHELL = ("/bin/bash", "/usr/bin/env", "/usr/bin/setpriv")
_ENTRYPOINT = "/usr/local/bin/docker-entrypoint.sh"
_APACHE_MODULES = [
    f"/usr/lib/apache2/modules/{name}.so"
    for name in ("mod_mpm_prefork", "mod_authz_core", "mod_dir", "mod_mime", "libphp8.2")
]
_PHP_MODULES = [f"/usr/lib/php/20220829/{name}.so" for name in ("opcache", "mysqlnd", "mysqli", "ctype")]

_SCRIPTS = {
    "mariadb": """\
#!/bin/bash
set -e
[[ $1 == -* ]] && set -- mariadbd "$@"
[[ $1 == mariadbd ]] || exec "$@"
for name in ROOT_PASSWORD DATABASE USER PASSWORD; do
    for variable in MYSQL_$name MARIADB_$name; do
        file=${variable}_FILE
        [[ -z ${!file} ]] || declare "$variable=$(<"${!file}")"
        [[ -z ${!variable} ]] || declare "DB_$name=${!variable}"
    done
done
find /var/lib/mysql ! -user mysql -exec chown mysql:mysql {} +
if [[ ! -d /var/lib/mysql/mysql ]]; then
    : "${DB_ROOT_PASSWORD:?the database is new, and has no root password}"
    mariadb-install-db --user=mysql --auth-root-authentication-method=normal --skip-test-db --force
    mariadbd --user=mysql --bootstrap <<END
FLUSH PRIVILEGES;
ALTER USER root@localhost IDENTIFIED BY '$DB_ROOT_PASSWORD';
CREATE USER root@'%' IDENTIFIED BY '$DB_ROOT_PASSWORD';
GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;
${DB_DATABASE:+CREATE DATABASE $DB_DATABASE;}
${DB_USER:+GRANT ALL ON $DB_DATABASE.* TO $DB_USER@'%' IDENTIFIED BY '$DB_PASSWORD';}
END
fi
exec setpriv --reuid=mysql --regid=mysql --clear-groups "$@"
""",
    "redis": """\
#!/bin/bash
set -e
[[ $1 == -* || $1 == *.conf ]] && set -- redis-server "$@"
if [[ $1 == redis-server && $UID == 0 ]]; then
    find . ! -user redis -exec chown redis {} +
    set -- setpriv --reuid=redis --regid=redis --clear-groups "$@" --protected-mode no
fi
exec "$@"
""",
    "wordpress": """\
#!/bin/bash
set -e
if [[ ! -e index.php && ! -e wp-includes/version.php ]]; then
    cp -a /usr/src/wordpress/. .
fi
exec "$@"
""",
}
_WP_CONFIG = """\
<?php
foreach (['HOST', 'NAME', 'USER', 'PASSWORD'] as $name) define("DB_$name", getenv("WORDPRESS_DB_$name"));
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') $_SERVER['HTTPS'] = 'on';
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
define('WP_DEFAULT_THEME', 'twentytwentyone');
$table_prefix = 'wp_';
eval(getenv('WORDPRESS_CONFIG_EXTRA') ?: '');
defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
"""
_APACHE_CONF = """\
LoadModule mpm_prefork_module /usr/lib/apache2/modules/mod_mpm_prefork.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule dir_module /usr/lib/apache2/modules/mod_dir.so
LoadModule mime_module /usr/lib/apache2/modules/mod_mime.so
LoadModule php_module /usr/lib/apache2/modules/libphp8.2.so
ServerName localhost
Listen 80
User www-data
Group www-data
StartServers 2
PidFile /tmp/apache2.pid
DefaultRuntimeDir /tmp
ErrorLog /proc/self/fd/2
TypesConfig /dev/null
DocumentRoot /var/www/html
DirectoryIndex index.php
AddHandler application/x-httpd-php .php
"""
_PHP_INI = "zend_extension=opcache\nextension=mysqlnd\nextension=mysqli\nextension=ctype\n"
_MARIADB_CONF = """\
[client-server]
socket = /run/mysqld/mysqld.sock
[mariadbd]
datadir = /var/lib/mysql
skip-name-resolve
innodb_log_file_size = 8M
innodb_buffer_pool_size = 32M
"""
_MARIADB_PROGRAMS = "mariadb mariadb-admin mariadb-backup mariadb-dump mbstream my_print_defaults"


def _list_accounts(name: str, number: int) -> dict[str, str]:
    return {
        "/etc/passwd": f"root:x:0:0::/root:/bin/sh\n{name}:x:{number}:{number}::/:/bin/sh\n",
        "/etc/group": f"root:x:0:\n{name}:x:{number}:\n",
    }


def _configure(command: list[str], volume: str, *variables: str, **more: object) -> dict[str, object]:
    config = {"Entrypoint": ["docker-entrypoint.sh"], "Cmd": command, "Env": [_PATH, *variables]}
    return {**config, "Volumes": {volume: {}}, **more}


RECIPES = {
    "wordpress": Recipe(
        _configure(
            ["apache2", "-DFOREGROUND"], "/var/www/html", WorkingDir="/var/www/html", StopSignal="SIGWINCH"
        ),
        (
            "/usr/sbin/apache2",
            *_SHELL,
            *_APACHE_MODULES,
            *_PHP_MODULES,
        ),
        data=(_APPLETS, "/usr/src/wordpress", "/usr/share/zoneinfo/UTC"),
        files={
            "/etc/apache2/apache2.conf": _APACHE_CONF,
            "/etc/php/8.2/apache2/php.ini": _PHP_INI,
            _ENTRYPOINT: _SCRIPTS["wordpress"],
            **_list_accounts("www-data", 33),
        },
        writable=("/var/www/html",),
    ),
    "mariadb": Recipe(
        _configure(["mariadbd"], "/var/lib/mysql", "MARIADB_VERSION=1:10.11"),
        ("/usr/sbin/mariadbd", *_SHELL, *(f"/usr/bin/{name}" for name in _MARIADB_PROGRAMS.split())),
        data=(_APPLETS, "/usr/bin/mariadb-install-db", "/usr/share/mysql"),
        files={
            "/etc/mysql/my.cnf": _MARIADB_CONF,
            _ENTRYPOINT: _SCRIPTS["mariadb"],
            **_list_accounts("mysql", 999),
        },
        writable=("/run/mysqld",),
    ),
    "redis": Recipe(
        _configure(["redis-server"], "/data", "REDIS_VERSION=7.0", WorkingDir="/data"),
        ("/usr/bin/redis-server", "/usr/bin/redis-sentinel", "/usr/bin/redis-cli", *_SHELL),
        data=(_APPLETS,),
        files={_ENTRYPOINT: _SCRIPTS["redis"], **_list_accounts("redis", 999)},
    ),
    "etcd": Recipe({"Cmd": ["etcd"]}, ("/usr/bin/etcd", "/usr/bin/etcdctl")),
    "nginx": projects.RECIPES["images.test/nginx"],
    "python": Recipe(
        {"Cmd": ["python3"], "Env": [_PATH], "StopSignal": "SIGINT"},
        ("/usr/bin/python3", "/lib/x86_64-linux-gnu/libsqlite3.so.0", "/lib/x86_64-linux-gnu/libssl.so.3"),
        data=(_APPLETS, "/usr/lib/python3.11", "/usr/lib/python3/dist-packages/pymysql"),
    ),
}


def _unpack(root: Path) -> None:
    sources, status = packages.list_sources("bookworm"), (root / "var/lib/dpkg/status").read_text()
    with tempfile.TemporaryDirectory() as scratch:
        packages.download_debian(sources, _WITH_DEPENDENCIES.split(), Path(scratch), status=status)
        packages.download_debian(sources, _ALONE.split(), Path(scratch))
        for package in Path(scratch).iterdir():
            unpack = 'dpkg-deb --fsys-tarfile "$1" | tar -x --keep-directory-symlink -C "$2"'
            run(["bash", "-o", "pipefail", "-c", unpack, "-", str(package), str(root)])
    # Debian's WordPress links to other packages and has its own configuration.
    arrange = f"""
        mkdir {_APPLETS}; for name in $(busybox --list); do ln -s /bin/busybox {_APPLETS}/$name; done
        cd /usr/share/wordpress; rm wp-config.php; find . -xtype l -delete; cp -rL . /usr/src/wordpress
        printf %s "$1" >/usr/src/wordpress/wp-config.php; chown -R 33:33 /usr/src/wordpress
    """
    run(["chroot", str(root), "sh", "-ec", arrange, "-", _WP_CONFIG])


def build() -> list[Image]:
    """Return the images, each with the tag ``latest``."""
    return build_images(Path(__file__), {f"{name}:latest": one for name, one in RECIPES.items()}, _unpack)


if __name__ == "__main__":
    build()
    releases.fetch_compose()
