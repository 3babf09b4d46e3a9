"""Real servers whose arguments mislead, or that cannot be dumped, are backed up under writes and restored."""

import contextlib
import os
import subprocess
import uuid
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount
from swarm_agent.data.node.engine_volumes import MountingContainer
from tests.cluster import database_programs
from tests.cluster.network.lab import until
from tests.lib.live_backups import AS_USER, USER, LiveNode, repeating
from tests.unit.data.backups.node.test_database_recipes import call, find_port

pytestmark = [pytest.mark.part("backup-methods"), pytest.mark.host]

REPLICATION = "local all all trust\nlocal replication all trust\n"


class ServerNode(LiveNode):
    """Each of its tasks is a server in a cgroup, which a backup can freeze."""

    def __init__(self, root, monkeypatch):
        super().__init__(root, monkeypatch)
        self.tasks, self._call = {}, self.engine.call
        self.engine.call = self._inspect

    @contextlib.contextmanager
    def serve(self, command, env, image, is_ready):
        name = uuid.uuid4().hex
        group = Path("/sys/fs/cgroup", "freezer" * Path("/sys/fs/cgroup/freezer").exists(), name)
        group.mkdir()
        self.declare_task(command, env, image)
        argv = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', group / "cgroup.procs", *AS_USER, *command]
        with subprocess.Popen(argv, env=image | env, cwd=self.data) as server:
            state = {"Id": name, "Name": name, "State": {"Paused": False, "Pid": server.pid}}
            self.tasks[name] = self.engine.container | state
            try:
                until(lambda: server.poll() is not None or is_ready(), "the server", 120)
                assert server.poll() is None
                yield
            finally:
                del self.tasks[name]
                server.terminate()
                server.wait()
                until(lambda: not (group / "cgroup.procs").read_text(), "the end of its processes", 30)
                group.rmdir()

    def restore_for(self, command, env):
        mounts = (Mount(type="volume", source="db", target=str(self.data)),)
        variables = tuple(map("=".join, env.items()))
        self.step = replace(
            self.step, writer=ContainerSpec(args=tuple(command), env=variables, mounts=mounts)
        )
        self.restore()

    async def _inspect(self, method, path, **options):
        return self.tasks.get(path.removeprefix("/containers/").removesuffix("/json")) or await self._call(
            method, path, **options
        )

    async def list_users(self, volume):
        return [MountingContainer(id_, id_, is_task=True, running=True, writable=True) for id_ in self.tasks]


@pytest.fixture
def node(tmp_path_factory, monkeypatch):
    return ServerNode(tmp_path_factory.mktemp("db"), monkeypatch)  # the paths of sockets must be short


class Postgres:
    """As in Supabase's image, its settings are outside the volume, and name the data directory."""

    def __init__(self, node, rules, option="-D"):
        self.node, self.image, self.written = node, database_programs.require("postgresql"), []
        settings, data = node.root / "settings", node.data / "db"
        self.client = self.image | {"PGHOST": str(node.root), "PGUSER": "admin", "TZ": "UTC0"}
        call(self.client, "initdb", "--no-sync", "-U", "admin", data)
        settings.mkdir()
        (settings / "pg_hba.conf").write_text(rules)
        values = {
            "data_directory": data,
            "hba_file": settings / "pg_hba.conf",
            "listen_addresses": "",
            "unix_socket_directories": node.root,
        }
        (settings / "postgresql.conf").write_text("".join(f"{k} = '{v}'\n" for k, v in values.items()))
        given = str(settings) if option == "-D" else f"config_file={settings}/postgresql.conf"
        self.command = ["postgres", option, given]
        self.env = {"PGDATA": str(data), "POSTGRES_USER": "admin", "PGHOST": str(node.root), "TZ": "UTC0"}

    def query(self, sql, check=True):
        return call(self.client, "psql", "-Atc", sql, "postgres", check=check)

    def serve(self):
        return self.node.serve(self.command, self.env, self.image, lambda: self.query("select 1", False))

    def write(self):
        self.query(f"insert into orders values ({len(self.written)}); checkpoint")
        self.written.append(1)

    def back_up(self):
        """Return the backup, and the number of rows that were acknowledged before it."""
        self.query("create table orders (n int primary key)")
        with repeating(self.write):
            until(lambda: len(self.written) > 3, "some rows", 60)
            count = len(self.written)
            return self.node.run("backup").backups[0], count

    def check_rows(self, count):
        with self.serve():
            assert self.query(f"select count(*) from orders where n < {count}") == str(count)


@pytest.mark.parametrize("option", ["-D", "-c"])
def test_postgresql_without_replication_is_copied_from_one_instant(node, option):
    server = Postgres(node, "local all all trust\n", option)
    with server.serve():
        backup, count = server.back_up()
    assert backup.instant.reason.startswith("PostgreSQL cannot be dumped: it refuses replication")
    node.restore_for(server.command, server.env)
    server.check_rows(count)


def test_postgresql_that_refuses_the_login_is_copied_from_one_instant(node):
    server = Postgres(node, "local all admin trust\nlocal all all peer\n")
    server.env["POSTGRES_USER"] = "other"
    with server.serve():
        backup, count = server.back_up()
    assert "it refuses the login" in backup.instant.reason
    node.restore_for(server.command, server.env)
    server.check_rows(count)


def test_stopped_postgresql_returns_although_its_option_names_the_settings(node):
    server = Postgres(node, REPLICATION)
    with server.serve():
        server.query("create table orders as select 0 n")
    node.policy = replace(node.policy, consistency="stop")
    node.back_up()
    node.restore_for(server.command, server.env)
    server.check_rows(1)


def test_postgresql_is_dumped_from_the_directory_that_it_reports(node):
    server = Postgres(node, REPLICATION)
    with server.serve():
        backup, count = server.back_up()
    assert backup.instant is None
    node.restore_for(server.command, server.env)
    assert (node.data / "db/backup_label").exists()
    server.check_rows(count)


@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_postgresql_and_redis_in_one_volume_are_both_restored(node, appendonly):
    server, port = Postgres(node, REPLICATION, "-c"), find_port()
    (node.data / "queue").mkdir()
    os.chown(node.data / "queue", USER, USER)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", str(node.data / "queue")]
    command += ["--appendonly", appendonly, "--appendfsync", "always"]

    def query(*words):
        return call(server.image, "redis-cli", "-p", port, *words, check=False)

    def serve_redis():
        return node.serve(command, {}, server.image, lambda: query("ping") == "PONG")

    with server.serve(), serve_redis():
        query("set", "order", "paid")
        query("save")
        node.declare_task(server.command, server.env, server.image)  # whose container runs the dump
        with repeating(lambda: query("incr", "visits")):
            backup, count = server.back_up()
    if appendonly == "yes":
        assert backup.instant.reason == "it has the data of several database servers"
    else:
        assert backup.instant is None
    node.restore_for(server.command, server.env)
    server.check_rows(count)
    with serve_redis():
        assert query("get", "order") == "paid"
