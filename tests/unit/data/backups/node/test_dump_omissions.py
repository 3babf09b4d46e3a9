"""A backup of a real server restores what a dump would change or omit, or it fails with the cause."""

import pytest
from msgspec.structs import replace

from swarm_agent.data.node.processes import VolumeError
from tests.cluster import database_programs
from tests.lib.live_backups import repeating
from tests.unit.data.backups.node.test_database_recipes import call, find_port, serving
from tests.unit.data.backups.node.test_server_layouts import REPLICATION, Postgres, node  # noqa: F401

# ruff: noqa: F811

pytestmark = [pytest.mark.part("backup-methods"), pytest.mark.host]

RANDOM_ROOT = {"MYSQL_RANDOM_ROOT_PASSWORD": "1", "MYSQL_USER": "app", "MYSQL_PASSWORD": "a"}


class SqlServer:
    """MySQL or MariaDB, with the database ``shop`` and the account ``app``."""

    def __init__(self, node, product, env=None, options=()):
        self.node, self.product, self.env = node, product, env or {}
        self.image = database_programs.require(product) | {"TMPDIR": str(node.root)}
        settings = ["--no-defaults", f"--datadir={node.data}"]
        self.command = [f"{product}d", *settings, f"--socket={node.root}/socket", "--skip-networking"]
        self.command += ["--performance-schema=OFF", "--loose-mysqlx=OFF", f"--pid-file={node.root}/pid"]
        self.command += options
        (node.data / "rows").unlink()
        if product == "mysql":
            call(self.image, "mysqld", *settings, "--initialize-insecure")
        else:
            more = ("--auth-root-authentication-method=normal", "--skip-test-db", "--force")
            call(self.image, "mariadb-install-db", *settings, *more)

    def query(self, sql, check=True):
        login = ("--no-defaults", f"--socket={self.node.root}/socket", "-uroot")
        return call(self.image, self.product, *login, "-BNe", sql, check=check)

    def serve(self):
        return self.node.serve(self.command, self.env, self.image, lambda: self.query("SELECT 1", False))

    def find_reason(self):
        """Make a backup, and return why it is no dump; "" if it is one."""
        (backup,) = self.node.run("backup").backups
        return backup.instant.reason if backup.fallback else ""


def test_unlogged_rows_of_postgresql_fail_the_backup_unless_they_may_be_lost(node):
    server = Postgres(node, REPLICATION)
    with server.serve():
        server.query("create table orders as select 0 n; create unlogged table cache (n serial primary key)")
        node.back_up()
        server.query("insert into cache default values")
        with pytest.raises(VolumeError, match="has rows in unlogged tables"):
            node.back_up()
        assert len(node.list_ids()) == 1
        node.policy = replace(node.policy, database="postgresql")
        node.back_up()
    node.restore_for(server.command, server.env)
    with server.serve():
        assert server.query("select count(*), (select count(*) from cache) from orders") == "1|0"


def test_mysql_is_copied_if_its_dump_would_not_be_exact(node):
    server, read = SqlServer(node, "mysql"), "SELECT ROUND(longitude, 5) FROM shop.places"
    cases = {
        "sys.own": ("CREATE VIEW sys.own AS SELECT 1", "DROP VIEW sys.own"),
        "tablespace fast": ("CREATE TABLESPACE fast ADD DATAFILE 'fast.ibd'", "DROP TABLESPACE fast"),
    }
    with server.serve():
        server.query("CREATE DATABASE shop; CREATE TABLE shop.places (price FLOAT(9, 2), weight DOUBLE)")
        assert server.find_reason() == ""
        for cause, (create, drop) in cases.items():
            server.query(create)
            assert server.find_reason().endswith(cause)
            server.query(drop)
        server.query("ALTER TABLE shop.places ADD longitude FLOAT")
        server.query("INSERT shop.places (longitude) VALUES (-122.41942)")
        with repeating(lambda: server.query("UPDATE shop.places SET weight = RAND()")):
            reason = server.find_reason()
        assert (
            reason == "MySQL cannot be dumped: mysqldump would round the FLOAT column shop.places.longitude"
        )
        server.query("CREATE TABLE shop.old (n INT) ENGINE MyISAM")
        with pytest.raises(VolumeError, match=r"table 'shop\.old', whose engine is not crash-safe"):
            node.back_up()
    node.restore()
    with server.serve():
        assert server.query(read) == "-122.41942"


def test_dump_of_mysql_has_the_tables_of_other_engines_from_one_instant(node):
    """The tables are dumped in the order of their names, so the filler separates the other two."""
    server = SqlServer(node, "mysql", options=["--gtid-mode=OFF", "--enforce-gtid-consistency=OFF"])
    with server.serve():
        server.query(
            "CREATE DATABASE shop; USE shop; CREATE TABLE a SELECT 0 n;"
            "CREATE TABLE z ENGINE MyISAM SELECT 0 n;"
            "CREATE TABLE filler SELECT REPEAT('x', 9000000) n"
        )
        with repeating(
            lambda: server.query("UPDATE shop.a, shop.z SET a.n = a.n + 1, z.n = z.n + 1;" * 20), 0
        ):
            assert server.find_reason() == ""
    node.restore()
    with server.serve():
        assert server.query("SELECT a.n > 0, a.n - z.n FROM shop.a, shop.z").split() == ["1", "0"]


@pytest.mark.parametrize("product", ["mariadb", "mysql"])
def test_server_with_a_random_root_password_returns_with_all_accounts(node, product):
    server = SqlServer(node, product, RANDOM_ROOT)
    versioned, past = ("WITH SYSTEM VERSIONING", "FOR SYSTEM_TIME ALL") if product == "mariadb" else ("", "")
    with server.serve():
        server.query(
            "CREATE DATABASE shop; CREATE USER app@'%' IDENTIFIED BY 'a', reports@'%' IDENTIFIED BY 'b';"
            f"GRANT ALL ON shop.* TO app@'%'; CREATE TABLE shop.prices (n INT) {versioned} SELECT 1 n"
        )
        with repeating(lambda: server.query("UPDATE shop.prices SET n = n + 1")):
            server.query("UPDATE shop.prices SET n = n + 1")
            assert "no password that can read all" in server.find_reason()
    node.restore()
    with server.serve():
        assert server.query("SELECT COUNT(*) FROM mysql.user WHERE user IN ('app', 'reports')") == "2"
        assert server.query(f"SELECT MIN(n) = 1 FROM shop.prices {past}") == str(int(bool(past)))


def test_encrypted_mariadb_is_copied(node):
    (node.root / "keys").write_text(f"1;{'a' * 64}\n")
    plugins = database_programs.require("mariadb")["LD_LIBRARY_PATH"].replace(
        "x86_64-linux-gnu", "mysql/plugin"
    )
    options = [f"--plugin-dir={plugins}", "--plugin-load-add=file_key_management"]
    server = SqlServer(
        node, "mariadb", options=[*options, f"--file-key-management-filename={node.root}/keys"]
    )
    with server.serve():
        server.query("CREATE DATABASE shop; CREATE TABLE shop.cards ENCRYPTED=YES SELECT 7 n")
        assert "it uses encryption" in server.find_reason()
    node.restore()
    with server.serve():
        assert server.query("SELECT n FROM shop.cards") == "7"


def test_redis_omits_only_what_a_restart_loses(node):
    image, port = database_programs.require("redis"), find_port()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--repl-diskless-sync-delay", "0"]
    node.declare_task(command, {}, image)
    script = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"  # the SHA-1 of its text
    setup = ("set,kept,1", "script,load,return 1", "acl,setuser,app", "config,set,timeout,9")
    questions = ["get,kept", f"script,exists,{script}", "acl,users", "config,get,timeout"]

    def query(words, check=True):
        response = call(image, "redis-cli", "-p", port, *words.split(","), check=check)
        return "" if response.startswith("LOADING") else " ".join(response.split())

    node.tasks["task"] = node.engine.container
    with serving(node, image, command, lambda: query("ping", check=False)):
        for statement in setup:
            query(statement)
        before = list(map(query, questions))
        node.back_up()
    node.restore()
    with serving(node, image, command, lambda: query("ping", check=False)):
        after = list(map(query, questions))
    assert (before, after) == (["1", "1", "app default", "timeout 9"], ["1", "0", "default", "timeout 0"])
