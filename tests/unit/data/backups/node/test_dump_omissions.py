"""What the manual lists as omitted by a dump is missing after a restore of the real server."""

import pytest

from tests.cluster import database_programs
from tests.unit.data.backups.node.test_database_recipes import call, find_port, node, serving  # noqa: F401

# ruff: noqa: F811

pytestmark = [pytest.mark.part("backup-methods"), pytest.mark.host]


def compare(node, env, command, query, setup, questions):
    """Return the responses before the backup and after the restore. The first question always has one."""
    responses = []
    for is_restored in (False, True):
        with serving(node, env, command, lambda: query(questions[0], check=False)):
            for statement in () if is_restored else setup:
                query(statement)
            responses.append([query(one) for one in questions[1:]])
            if not is_restored:
                node.back_up()
        if not is_restored:
            node.restore()
    return responses


def test_postgresql_omits_unlogged_rows_slots_and_statistics(node):
    image, data = database_programs.require("postgresql"), node.data / "db"
    command = ["postgres", "-h", "", "-k", str(node.root)]
    node.declare_task(command, {"PGDATA": str(data)}, image)
    env = image | {"PGDATA": str(data), "PGUSER": "postgres", "PGHOST": str(node.root), "TZ": "UTC0"}
    call(env, "initdb", "--no-sync", "-U", "postgres")
    setup = (
        "create table kept as select 1; create unlogged table lost as select 1",
        "select pg_create_physical_replication_slot('replica'); analyze",
    )
    tables = ("kept", "lost", "pg_replication_slots", "pg_stat_user_tables where analyze_count > 0")
    questions = ["select 1", *(f"select count(*) from {one}" for one in tables)]

    def query(sql, check=True):
        return call(env, "psql", "-Atc", sql, check=check)

    assert compare(node, env, command, query, setup, questions) == [list("1112"), list("1000")]


_COUNTS = {
    "mysql": (
        "SET GLOBAL log_output = 'TABLE', general_log = 1; CREATE VIEW sys.own AS SELECT 1",
        [
            "mysql.general_log",
            "information_schema.views WHERE table_name = 'own'",
        ],
    ),
    "mariadb": (
        "CREATE TABLE shop.past (n INT) WITH SYSTEM VERSIONING SELECT 1 n; DELETE FROM shop.past",
        ["shop.past FOR SYSTEM_TIME ALL"],
    ),
}


@pytest.mark.parametrize(
    ("product", "root"), [("mysql", "known"), ("mariadb", "known"), ("mariadb", "random")]
)
def test_mysql_and_mariadb_omit_what_the_manual_lists(node, product, root):
    image = database_programs.require(product)
    command = [f"{product}d", "--no-defaults", f"--datadir={node.data}", f"--socket={node.root}/socket"]
    command += ["--skip-networking", "--performance-schema=OFF", f"--pid-file={node.root}/pid"]
    variables = {"MYSQL_RANDOM_ROOT_PASSWORD": "1", "MYSQL_USER": "app", "MYSQL_PASSWORD": "a"}
    if product == "mysql":
        call(image, *command[:3], "--initialize-insecure")
        command += ["--mysqlx=OFF"]
    else:
        more = ("--auth-root-authentication-method=normal", "--skip-test-db", "--force")
        call(image, "mariadb-install-db", *command[1:3], *more)
    node.declare_task(command, variables if root == "random" else {}, image)
    own_setup, own_tables = _COUNTS[product]
    setup = (
        "CREATE DATABASE shop; CREATE USER app@'%' IDENTIFIED BY 'a'; GRANT ALL ON shop.* TO app@'%'",
        "CREATE TABLE shop.kept (n INT); INSERT shop.kept VALUES (1)",
        "CREATE TABLE shop.lost (n INT) ENGINE MEMORY; INSERT shop.lost VALUES (1)",
        own_setup,
    )
    tables = ("shop.kept", "shop.lost", *own_tables)
    questions = ["SELECT 1", *(f"SELECT COUNT(*) > 0 FROM {one}" for one in tables)]

    def query(sql, check=True):
        client = (product, "--no-defaults", f"--socket={node.root}/socket", "-BNe", sql)
        is_locked = root == "random" and any(node.root.glob("former-*"))  # after the restore
        return call(image, *client, *(("-uapp", "-pa") if is_locked else ("-uroot",)), check=check)

    before, after = compare(node, image, command, query, setup, questions)
    has_history = (product, root) == ("mariadb", "known")
    assert (before, after) == (["1"] * len(tables), ["1", "0", *[str(int(has_history))] * len(own_tables)])


def test_redis_omits_scripts_users_and_settings(node):
    image, port = database_programs.require("redis"), find_port()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--repl-diskless-sync-delay", "0"]
    node.declare_task(command, {}, image)
    script = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"  # the SHA-1 of its text
    setup = ("set,kept,1", "script,load,return 1", "acl,setuser,app", "config,set,timeout,9")
    questions = ["ping", "get,kept", f"script,exists,{script}", "acl,users", "config,get,timeout"]

    def query(words, check=True):
        response = call(image, "redis-cli", "-p", port, *words.split(","), check=check)
        return "" if response.startswith("LOADING") else " ".join(response.split())

    before, after = compare(node, image, command, query, setup, questions)
    assert (before, after) == (["1", "1", "app default", "timeout 9"], ["1", "0", "default", "timeout 0"])
