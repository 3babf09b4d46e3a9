"""A verification loads the dumps of real servers, and fails where a restore would."""

import contextlib
import os
import shutil

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount
from swarm_agent.data.backups.methods.recipes import RECIPES
from swarm_agent.data.backups.node.dumps.loader import DumpLoader
from tests.cluster import database_programs
from tests.lib.former_dumps import dump_as_user
from tests.unit.data.backups.node import test_database_recipes
from tests.unit.data.backups.node.test_database_recipes import SEARCH, call, find_port, serving

pytestmark = [pytest.mark.part("backup-methods"), pytest.mark.host]

node = test_database_recipes.node


def declare(node, command, variables, image):
    node.declare_task(command, variables, image | {"TMPDIR": str(node.root)})
    mounts = (Mount(type="volume", source="db", target=str(node.data)),)
    layout = tuple(f"{name}={value}" for name, value in variables.items() if name == "PGDATA")
    writer = ContainerSpec(args=tuple(command), env=layout, dir=str(node.data), mounts=mounts)
    node.step = replace(node.step, writer=writer)


def load(node, *options, **fields):
    """Return the state and the detail. ``options``: more arguments of the service."""
    writer = replace(node.step.writer, args=(*node.step.writer.args, *options))
    result = node.run("verify", operation="verify", loads=True, writer=writer, **fields).load
    assert not list((node.folder / "_load").iterdir())
    return result.state, result.detail


def change_load(monkeypatch, recipe, *replacements):
    script = RECIPES[recipe].load
    for old, new in replacements:
        assert old in script
        script = script.replace(old, new)
    monkeypatch.setitem(RECIPES, recipe, RECIPES[recipe]._replace(load=script))


def test_postgresql_is_queried_without_acting_on_production(node, monkeypatch):
    image, data, port = database_programs.require("postgresql"), node.data / "pg", find_port()
    if programs := os.environ.get("SWARM_TEST_POSTGRES"):  # the bin directory of another release
        image["PATH"] = f"{programs}:{image['PATH']}"
    image["TZ"] = "UTC0"
    command = ["postgres", "-h", "", "-c", f"port={port}", "-c", "unix_socket_directories=/tmp"]
    declare(node, command, {"PGDATA": str(data), "POSTGRES_USER": "app"}, image)
    env = image | {"PGDATA": str(data), "PGUSER": "app", "PGPORT": port}

    def query(sql, database="postgres", check=True):
        return call(env, "psql", "-Atc", sql, database, check=check)

    call(env, "initdb", "--no-sync", "-U", "app", "--auth=trust")
    with serving(node, env, command, lambda: query("select 1", check=False)):
        query('create database "the shop"')
        query("create table orders as select generate_series(1, 100)", "the shop")
        node.back_up()
        archive = ("-c", "archive_mode=on", "-c", f"archive_command=touch {node.root}/archived")
        assert load(node, *archive, "-c", "shared_buffers=1TB") == ("loaded", "read 100 rows in 1 table")
        assert not (node.root / "archived").exists()
        assert query("select count(*) from pg_roles where rolname like 'swarm%'") == "0"

    state, detail = load(node, "-c", "shared_preload_libraries=absent")
    assert (state, '"absent"' in detail) == ("failed", True)
    mounted = ("-c", "config_file=/config/pg.conf")
    assert load(node, *mounted, absent_paths=("/config",)) == ("loaded", "read 100 rows in 1 table")
    state, detail = load(node, *mounted, "-c", "shared_preload_libraries=absent", absent_paths=("/config",))
    assert (state, "lacks the value of config_file" in detail) == ("skipped", True)
    assert load(node, "-c", "config_file=/etc/postgresql/made-by-the-entrypoint.conf")[0] == "skipped"

    # Like PostgreSQL 13 and 14, end the archive within a block. BusyBox rejects that without the padding.
    (node.root / "bin/tar").symlink_to(shutil.which("busybox") or pytest.skip("needs busybox"))
    declare(node, command, {"PGDATA": str(data)}, image | {"PATH": f"{node.root}/bin:{image['PATH']}"})

    async def download(self, snapshot, dump, original=DumpLoader._download_dump):
        await original(self, snapshot, dump)
        if not (size := os.fstat(dump).st_size) % 512:
            os.ftruncate(dump, size - 4096 + len(os.pread(dump, 4096, size - 4096).rstrip(b"\0")) + 1024)

    monkeypatch.setattr(DumpLoader, "_download_dump", download)
    assert load(node)[0] == "loaded"
    change_load(monkeypatch, "postgresql", ("{ cat; pad 512; } | tar", "tar"))
    state, detail = load(node)
    assert (state, "short read" in detail) == ("failed", True)


@pytest.mark.parametrize(
    ("change", "expected"),
    [("rm postgresql.conf", "loaded"), ("""echo "include '/run/made.conf'" >>postgresql.conf""", "skipped")],
)
def test_postgresql_with_settings_outside_the_volume_does_not_fail(node, change, expected):
    image, data, port = database_programs.require("postgresql"), node.data / "pg", find_port()
    image["TZ"] = "UTC0"
    command = ["postgres", "-h", "", "-c", f"port={port}", "-c", "unix_socket_directories=/tmp"]
    declare(node, command, {"PGDATA": str(data)}, image)
    env = image | {"PGDATA": str(data), "PGUSER": "postgres", "PGPORT": port}
    call(env, "initdb", "--no-sync", "-U", "postgres", "--auth=trust")
    with serving(node, env, command, lambda: call(env, "psql", "-Atc", "select 1", check=False)):
        call(env, "sh", "-c", f'cd "$PGDATA" && {change}')
        node.back_up()
    assert load(node)[0] == expected


@contextlib.contextmanager
def serving_search(node, product, variables):
    image, socket_path = database_programs.require(product), f"--socket={node.root}/socket"
    image["TMPDIR"] = str(node.root)  # a server that starts deletes the temporary tables of all others there
    settings = ["--no-defaults", f"--datadir={node.data}", "--innodb-ft-min-token-size=2"]
    settings += ["--loose-restrict-fk-on-non-standard-key=OFF"]
    command = [f"{product}d", *settings, socket_path, "--skip-networking", "--performance-schema=OFF"]
    command += ["--loose-mysqlx=OFF", f"--pid-file={node.root}/pid"]
    command += ["--innodb-ft-server-stopword-table=shop/words"]
    if product == "mysql":
        call(image, "mysqld", *settings, "--initialize-insecure")
    else:
        more = ("--auth-root-authentication-method=normal", "--skip-test-db", "--force")
        call(image, "mariadb-install-db", *settings, *more)
    declare(node, command, variables, image)

    def query(sql, check=True):
        return call(image, product, "--no-defaults", socket_path, "--user=root", "-BNe", sql, check=check)

    with serving(node, image, command, lambda: query("SELECT 1", check=False)):
        query(SEARCH)
        yield


def test_mysql_fails_if_the_load_ignores_the_options(node, monkeypatch):
    with serving_search(node, "mysql", {"MYSQL_ALLOW_EMPTY_PASSWORD": "1"}):
        node.back_up()
    assert load(node) == ("loaded", "read 2 rows in 3 tables")
    change_load(monkeypatch, "mysql", ("for option in $options;", "for option in;"))
    state, detail = load(node)
    assert (state, "lacks a word of 2 letters" in detail) == ("failed", True)
    change_load(monkeypatch, "mysql", (" --loose-restrict-fk-on-non-standard-key=OFF", ""))
    state, detail = load(node)
    assert (state, "ERROR 6125" in detail) == ("failed", True)


@pytest.mark.parametrize("root", ["known", "random"])
def test_mariadb_is_queried(node, monkeypatch, root):
    random = {"MYSQL_RANDOM_ROOT_PASSWORD": "1", "MYSQL_USER": "app", "MYSQL_PASSWORD": "a"}
    if root == "random":
        dump_as_user(monkeypatch, "mariadb")
    with serving_search(node, "mariadb", random if root == "random" else {}):
        node.back_up()
    assert load(node, "--ssl-cert", "/run/secrets/cert") == ("loaded", "read 2 rows in 3 tables")
    if root == "known":
        assert load(node, "--max-statement-time=0.000001", "--skip-grant-tables")[0] == "loaded"
    if root == "random":  # the settings are only in a configuration file, and so in the dump
        node.step = replace(node.step, writer=replace(node.step.writer, args=node.step.writer.args[:3]))
        assert load(node)[0] == "loaded"
        change_load(monkeypatch, "mariadb-user", ("for option in $options;", "for option in;"))
        assert "lacks a word of 2 letters" in load(node)[1]


@pytest.mark.parametrize("product", ["redis", "valkey"])
def test_redis_and_valkey_are_queried(node, monkeypatch, product):
    image, port = database_programs.require(product), find_port()
    command = [f"{product}-server", "--bind", "127.0.0.1", "--port", port, "--requirepass", "hunter2"]
    command += ["--appendonly", "yes", "--repl-diskless-sync-delay", "0"]
    declare(node, command, {}, image)

    def query(*words):
        return call(image | {"REDISCLI_AUTH": "hunter2"}, f"{product}-cli", "-p", port, *words, check=False)

    with serving(node, image, command, lambda: query("ping") == "PONG"):
        query("mset", "a", "1", "b", "2")
        node.back_up()
    assert (
        load(node, "--maxmemory", "$LIMIT") == load(node, "--appendonly", "no") == ("loaded", "read 2 keys")
    )
    assert load(node, "--include", "/conf/more.conf", absent_paths=("/conf",))[0] == "skipped"
    change_load(monkeypatch, product, ('cp -p "./$file" .copy', 'head -c 90 "./$file" >.copy'))
    assert load(node, "--appendonly", "no")[0] == "failed"
