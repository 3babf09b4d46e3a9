"""Each recipe dumps its real server under writes, and a new server starts on the restored volume."""

import asyncio
import contextlib
import re
import socket
import subprocess
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.specs import ContainerSpec
from swarm_agent.data.backups.methods.recipes import RECIPES
from swarm_agent.data.backups.node.backup_files import BackupReader
from swarm_agent.data.backups.node.dumps import loader
from swarm_agent.data.backups.repository.restic import ResticRepository
from swarm_agent.data.node.processes import VolumeError
from tests.cluster import database_programs
from tests.cluster.network.lab import until
from tests.lib import local_backups
from tests.lib.former_dumps import dump_as_user
from tests.lib.live_backups import AS_USER, USER, LiveNode, repeating

pytestmark = [pytest.mark.part("backup-methods"), pytest.mark.host]

PASSWORD = "it's a \\ $ecret"
QUOTED = "'it''s a \\\\ $ecret'"


@pytest.fixture
def node(tmp_path_factory, monkeypatch):
    node = LiveNode(tmp_path_factory.mktemp("db"), monkeypatch)  # the paths of sockets must be short
    (node.root / "password").write_text(f"{PASSWORD}\n")
    (node.data / "rows").unlink()
    return node


def call(env, *argv, check=True):
    done = subprocess.run([*AS_USER, *argv], env=env, capture_output=True, text=True, check=False, cwd="/")
    assert not (check and done.returncode), done.stdout + done.stderr
    return done.stdout.strip()


@contextlib.contextmanager
def serving(node, env, argv, is_ready):
    log = node.root / "server.log"
    with (
        log.open("w") as output,
        subprocess.Popen([*AS_USER, *argv], env=env, cwd=node.data, stdout=output, stderr=output) as server,
    ):
        try:
            until(lambda: server.poll() is not None or is_ready(), "the server", 120)
            assert server.poll() is None, log.read_text()
            yield
        finally:
            server.terminate()


def find_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return str(listener.getsockname()[1])


def check_failure(node, text):
    before = node.list_ids()
    with pytest.raises(VolumeError, match=text) as failure:
        node.back_up()
    assert "$ecret" not in str(failure.value)
    assert node.list_ids() == before


def test_postgresql_18_with_a_role_and_password_in_files(node):
    image, data, port = database_programs.require("postgresql"), node.data / "18/docker", find_port()
    (node.root / "role").write_text("app\n")
    files = {"POSTGRES_USER_FILE": f"{node.root}/role", "POSTGRES_PASSWORD_FILE": f"{node.root}/password"}
    command = ["postgres", "-h", "", "-c", f"port={port}", "-c", "unix_socket_directories=/tmp"]
    node.declare_task(command, {"PGDATA": str(data), "PGHOST": str(node.root), **files}, image)
    env = image | {"PGDATA": str(data), "PGUSER": "app", "PGPASSWORD": PASSWORD, "PGPORT": port}
    env |= {"TZ": "UTC0"}

    def query(sql, check=True):
        return call(env, "psql", "-Atc", sql, "postgres", check=check)

    call(env, "initdb", "--no-sync", "-U", "app", "--auth=scram-sha-256", f"--pwfile={node.root}/password")
    (node.data / "server.key").write_text("beside the database")
    with serving(node, env, command, lambda: query("select 1", check=False)):
        query("create table orders as select 1 n from generate_series(1, 100)")
        # Each checkpoint recycles the log that the backup needs.
        with repeating(
            lambda: query("insert into orders values (0); select pg_switch_wal(); checkpoint"), 0.2
        ):
            node.back_up()
        until(lambda: query("select count(*) from pg_replication_slots") == "0", "the slot's end", 30)
        call(env, "mkdir", node.root / "space")
        query(f"create tablespace other location '{node.root}/space'")
        check_failure(node, f"a part of the database is in {node.root}/space, outside this volume")
    node.policy = replace(node.policy, consistency="dump", command=("a",), restore_command=("false",))
    node.restore()
    assert (node.data / "server.key").read_text() == "beside the database"
    with serving(node, env, command, lambda: query("select 1", check=False)):
        assert query("select sum(n) from orders") == "100"


SCHEMA = f"""
CREATE DATABASE shop; CREATE USER app@'%' IDENTIFIED BY {QUOTED}; GRANT ALL ON shop.* TO app@'%';
CREATE TABLE shop.Accounts (id INT PRIMARY KEY, balance INT, note BLOB, name TEXT CHARSET utf8mb4);
INSERT INTO shop.accounts VALUES (1, 0, 0x00ff5c27, 0xf09f9880), (2, 0, NULL, NULL);
CREATE TABLE shop.totals (total INT); INSERT INTO shop.totals VALUES (0);
CREATE VIEW shop.difference AS SELECT SUM(balance) - (SELECT total FROM shop.totals) AS n FROM shop.accounts;
ALTER USER root@localhost IDENTIFIED BY {QUOTED};
"""
TRANSFER = "BEGIN; UPDATE accounts SET balance = balance + 1; UPDATE totals SET total = total + 2; COMMIT"


@pytest.mark.parametrize("root", ["known", "random"])
@pytest.mark.parametrize("product", ["mariadb", "mysql"])
def test_mariadb_and_mysql_return_with_their_accounts(node, monkeypatch, product, root):
    image, prefix = database_programs.require(product), product.upper()
    settings = [f"--datadir={node.data}", "--lower-case-table-names=1"]
    command = [f"{product}d", "--no-defaults", *settings, f"--socket={node.root}/socket", "--skip-networking"]
    command += ["--performance-schema=OFF", "--loose-mysqlx=OFF", f"--pid-file={node.root}/pid"]
    variables = {f"{prefix}_ROOT_PASSWORD_FILE": f"{node.root}/password"}
    if root == "random":
        dump_as_user(monkeypatch, product)
        variables = {"MYSQL_RANDOM_ROOT_PASSWORD": "1", "MYSQL_USER": "app", f"{prefix}_PASSWORD": PASSWORD}
    node.declare_task(command, variables, image)

    def query(sql, user="app", password=PASSWORD, check=True):
        login = (f"--socket={node.root}/socket", f"--user={user}", *["shop"] * (user == "app"))
        return call(
            image | {"MYSQL_PWD": password}, product, "--no-defaults", "-BNe", sql, *login, check=check
        )

    if product == "mysql":
        call(image, "mysqld", "--no-defaults", *settings, "--initialize-insecure")
    else:
        more = ("--auth-root-authentication-method=normal", "--skip-test-db", "--force")
        call(image, "mariadb-install-db", "--no-defaults", *settings, *more)
    with serving(node, image, command, lambda: query("SELECT 1", "root", "", check=False)):
        query(SCHEMA, "root", "")
        query("CREATE PROCEDURE answer() SELECT 42")
        if product == "mariadb":
            query("CREATE USER healthcheck@localhost IDENTIFIED BY 'a\"b'", "root")
            (node.data / ".my-healthcheck.cnf").write_text('[mariadb-client]\npassword=a"b\n')
        own = [node.data / "notes.txt", node.data / "shop/export.csv"]
        own += [node.data / "old exports/2024.tsv"] * (root == "known")  # the former dump refuses it
        for path in own:
            path.parent.mkdir(exist_ok=True)
            path.write_text(path.name)
        with repeating(lambda: query(TRANSFER)):
            node.back_up()
        copied = node.restic("ls", "latest", text=True).splitlines()[1:]
        assert not [name for name in copied if re.search(r"\.(ibd|frm|0\d{5})$|/ib|#|aria_", name)], copied
        if root == "known":
            (node.root / "password").write_text("wrong $ecret")
            check_failure(node, "Access denied")
    node.restore()
    assert {path.stat().st_uid for path in node.data.rglob("ib*")} == {USER}
    assert [path.read_text() for path in own] == [path.name for path in own]
    with serving(node, image, command, lambda: query("SELECT 1", check=False)):
        assert query("SELECT n FROM difference; CALL answer()").split() == ["0", "42"]
        assert query("SELECT HEX(note), HEX(name), balance > 0 FROM ACCOUNTS WHERE id = 1").split() == [
            "00FF5C27",
            "F09F9880",
            "1",
        ]
        assert not query("SELECT 1", "root", "", check=False)
        assert bool(query("SELECT 1", "root", check=False)) == (root == "known")
        if product == "mariadb":
            assert query("SELECT 1", "healthcheck", 'a"b') == "1"
            assert (node.data / ".my-healthcheck.cnf").exists()
            (node.root / "password").write_text(PASSWORD)
            node.back_up()  # with the files that the restore has left
    if product == "mariadb":
        node.restore()
        with serving(node, image, command, lambda: query("SELECT 1", check=False)):
            assert query("SELECT n FROM difference") == "0"


@pytest.mark.parametrize(
    ("product", "script"),
    [
        ("redis", 'exec redis-server --port $PORT --appendonly yes --requirepass "$(cat ROOT/password)"'),
        ("redis", "exec redis-server ROOT/_data/redis.conf"),
        ("valkey", 'exec valkey-server --port $PORT --appendonly yes --requirepass "${SECRET:-x}"'),
    ],
    ids=["secret", "configuration", "variable"],
)
def test_redis_and_valkey_load_the_dump_with_and_without_a_log(node, product, script):
    image, port = database_programs.require(product), find_port()
    password = 'a "plain" $ecret' if ".conf" in script else PASSWORD
    quoted = password.replace('"', r"\"").replace("p", r"\x70")
    (node.data / "redis.conf").write_text(f'port {port}\nrequirepass "{quoted}"\ndbfilename data.bin\n')
    script = script.replace("ROOT", str(node.root)) + " --bind 127.0.0.1 --repl-diskless-sync-delay 0"
    command, variables = ["sh", "-c", script], {"PORT": port, "SECRET": password}
    node.declare_task(command, variables, image)

    def query(*words, check=True):
        return call(image | {"REDISCLI_AUTH": password}, f"{product}-cli", "-p", port, *words, check=check)

    with serving(node, image | variables, command, lambda: query("ping", check=False) == "PONG"):
        query("save")
        query("set", "order", "paid")
        with repeating(lambda: query("incr", "visits")):
            node.back_up()
        assert not (node.data / ".swarm-agent-dump").exists()
        query("config", "set", "requirepass", "another")
        check_failure(node, "cannot log in")
    node.restore()
    for start in range(2):  # the second start reads what the first one has written
        with serving(node, image | variables, command, lambda: query("ping", check=False) == "PONG"):
            assert query("get", "order") == "paid"
            assert query("incr", "starts") == str(start + 1)


@pytest.mark.parametrize("has_config_command", [True, False])
def test_redis_is_restored_where_its_configuration_file_expects_it(node, has_config_command):
    image, port, folder = database_programs.require("redis"), find_port(), node.data / "db"
    call(image, "mkdir", folder)
    lines = [f"port {port}", "bind 127.0.0.1", f"dir {folder}", "dbfilename data.bin", 'save ""']
    lines += ["repl-diskless-sync-delay 0", *['rename-command CONFIG ""'] * (not has_config_command)]
    (node.data / "redis.conf").write_text("\n".join(lines))
    (node.data / "site.manifest").write_text("another task's file")
    command = ["redis-server", str(node.data / "redis.conf")]
    node.declare_task(command, {}, image)

    def query(*words):
        return call(image, "redis-cli", "-p", port, *words, check=False)

    with serving(node, image, command, lambda: query("ping") == "PONG"):
        query("set", "order", "paid")
        node.back_up()
    node.restore()
    repository = ResticRepository(node.policy.repository, "db", local_backups.PASSWORD, {}, node.folder)
    tags = asyncio.run(repository.find_snapshot("latest")).tags
    assert 0 < int(tags["dump-size"]) < int(tags["size"])
    assert node.list_files() == ["db/appendonly.aof", "db/data.bin", "redis.conf", "site.manifest"]
    with serving(node, image, command, lambda: query("ping") == "PONG"):
        assert query("get", "order") == "paid"


def test_dump_is_verified_and_listed_and_its_directory_cannot_be_excluded(node):
    image, port, folder = database_programs.require("redis"), find_port(), node.data / "store/db"
    call(image, "mkdir", "-p", folder)
    (node.data / "notes").write_text("beside the database")
    command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", str(folder)]
    command += ["--repl-diskless-sync-delay", "0"]
    node.declare_task(command, {}, image)

    def query(*words):
        return call(image, "redis-cli", "-p", port, *words, check=False)

    async def read_files():
        repository = ResticRepository(node.policy.repository, "db", local_backups.PASSWORD, {}, node.folder)
        reader = BackupReader(repository, await repository.find_snapshot("latest"))
        entries = [entry async for entry in reader.list_entries(b"") if entry.type == "file"]
        return {one.path: b"".join([piece async for piece in reader.read_file(one)]) for one in entries}

    with serving(node, image, command, lambda: query("ping") == "PONG"):
        query("set", "order", "paid")
        stored = node.back_up()
        node.policy = replace(node.policy, exclude=("/store",))
        check_failure(node, "lists the data directory '/store/db'")
    assert node.run("verify").backups[0].id == stored
    files = asyncio.run(read_files())
    assert (list(files), files[b"_data/notes"]) == ([b"_data/notes", b"dump"], b"beside the database")
    node.restore()
    with serving(node, image, command, lambda: query("ping") == "PONG"):
        assert query("get", "order") == "paid"


SEARCH = """
CREATE DATABASE shop; USE shop;
CREATE TABLE words (value VARCHAR(30)) CHARSET latin1; INSERT INTO words VALUES ('small');
CREATE TABLE product (id INT, version INT, name TEXT, PRIMARY KEY (id, version), FULLTEXT (name))
    CHARSET latin1;
CREATE TABLE review (product INT, FOREIGN KEY (product) REFERENCES product (id));
INSERT INTO product VALUES (1, 1, 'small tv with stand');
CREATE USER app@'%' IDENTIFIED BY 'a'; GRANT ALL ON shop.* TO app@'%';
"""


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize("product", ["mariadb", "mysql"])
def test_server_with_options_finds_the_same_rows_after_a_restore(node, monkeypatch, product, is_recorded):
    image, socket_path = database_programs.require(product), f"--socket={node.root}/socket"
    options = ["--innodb-ft-min-token-size=2", "--innodb_data_file_path=ibdata1:16M;ibdata2:16M:autoextend"]
    options += ["--loose-restrict-fk-on-non-standard-key=OFF", "--innodb-strict-mode=OFF"]
    settings = ["--no-defaults", f"--datadir={node.data}", *options]
    command = [f"{product}d", *settings, socket_path, "--skip-networking", "--performance-schema=OFF"]
    command += ["--loose-mysqlx=OFF", f"--pid-file={node.root}/pid"]
    command += ["--innodb-ft-server-stopword-table=shop/words"]
    if product == "mysql":
        variables = {"MYSQL_ALLOW_EMPTY_PASSWORD": "1"}
        call(image, "mysqld", *settings, "--initialize-insecure")
    else:
        dump_as_user(monkeypatch, product)
        command += ["--version=10.11.1-MariaDB-0+deb12u1 from Debian"]
        variables = {"MYSQL_RANDOM_ROOT_PASSWORD": "1", "MYSQL_USER": "app", "MYSQL_PASSWORD": "a"}
        more = ("--auth-root-authentication-method=normal", "--skip-test-db", "--force")
        call(image, "mariadb-install-db", *settings, *more)
    node.declare_task(command, variables | {"MYSQL_HOME": str(node.root)}, image)
    if not is_recorded:  # the first line of a dump of 0.9.0
        name = "mysql" if product == "mysql" else "mariadb-user"
        dump = RECIPES[name].dump.replace("printf '#%s", "printf -- '--%.0s")
        assert dump != RECIPES[name].dump
        monkeypatch.setitem(RECIPES, name, RECIPES[name]._replace(dump=dump))
        # One option is only in the running task's configuration.
        (node.root / "my.cnf").write_text("[mysqld]\ninnodb_ft_min_token_size = 2\n")
        writer = ContainerSpec(args=tuple(word for word in command[1:] if word != options[0]))
        node.step = replace(node.step, writer=writer, container="task")
        monkeypatch.setattr(loader, "place_database", AsyncMock())  # it concerns only PostgreSQL

    def query(sql, *login, check=True):
        login = login or ("--user=app", "--password=a")
        return call(image, product, "--no-defaults", socket_path, *login, "-BNe", sql, check=check)

    def search():
        sql = "SELECT COUNT(*) FROM shop.product WHERE MATCH (name) AGAINST ('{}' IN BOOLEAN MODE)"
        return [query(sql.format(word)) for word in ("tv", "with", "small")]

    wide = ", ".join(f"c{number} CHAR(200)" for number in range(50))
    with serving(node, image, command, lambda: query("SELECT 1", "--user=root", check=False)):
        query(f"{SEARCH} CREATE TABLE wide ({wide}) CHARSET latin1", "--user=root")
        assert search() == ["1", "1", "0"]
        node.back_up()
    node.restore()
    with serving(node, image, command, lambda: query("SELECT 1", check=False)):
        assert search() == ["1", "1", "0"]
