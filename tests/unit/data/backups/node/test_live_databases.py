"""How a node finds the database among a volume's tasks, and where a restore may put it."""

import asyncio
import contextlib
from pathlib import PurePosixPath
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.methods.probes import parse_report
from swarm_agent.data.backups.node.live import databases, open_files
from swarm_agent.data.node.engine_volumes import MountingContainer
from swarm_agent.data.node.processes import VolumeError


def find(
    root,
    commands,
    target="/var/lib/mysql",
    database="",
    reports=None,
    others=(),
    exclude=(),
    **mount,
):
    mount = {"Type": "volume", "Name": "db", "Destination": target, "RW": True} | mount
    responses = {"/images/i/json": {"Config": {}}}
    for name, command in commands.items():
        container = {
            "Image": "i",
            "Config": {"Cmd": command.split()},
            "HostConfig": {},
            "Mounts": [mount, *others],
        }
        responses[f"/containers/{name}/json"] = container
    users = [MountingContainer(name, name, is_task=True, running=True, writable=True) for name in commands]
    storage = SimpleNamespace(
        get=AsyncMock(),
        volumes=SimpleNamespace(list_users=AsyncMock(return_value=users)),
        engine=SimpleNamespace(call=AsyncMock(side_effect=lambda _, path: responses[path])),
    )
    step = VolumeStep(id="1", action="backup", volume="db", container=next(iter(commands)))
    policy = BackupPolicy(repository="", secret="", consistency="auto", database=database, exclude=exclude)
    probe = AsyncMock(side_effect=lambda _, name, *__: parse_report((reports or {}).get(name, "")))
    with patch.object(databases, "run_probe", probe):
        return asyncio.run(databases.find_database(step, policy, storage, root))


@pytest.mark.parametrize("label", ["", "mariadb"])
def test_server_is_preferred_to_another_writer(tmp_path, label):
    (tmp_path / "ibdata1").touch()
    assert find(tmp_path, {"sidecar": "sleep 9", "server": "mariadbd"}, database=label).container == "server"


def test_files_reveal_the_directory_of_a_labelled_server(tmp_path):
    (tmp_path / "a/data").mkdir(parents=True)
    (tmp_path / "a/data/ibdata1").touch()
    found = find(tmp_path, {"server": "run.sh"}, "/srv", "mariadb")
    assert (str(found.place), found.variables["RECIPE_DIRECTORY"]) == ("a/data", "/srv/a/data")


def test_database_in_a_host_path_is_found(tmp_path):
    (tmp_path / "db").mkdir()
    (tmp_path / "db/ibdata1").touch()
    found = find(tmp_path, {"server": "mariadbd"}, Type="bind", Name=None, Source=str(tmp_path / "db"))
    assert str(found.place) == "db"


def test_server_without_data_is_not_dumped(tmp_path):
    with pytest.raises(VolumeError, match="/var/lib/mysql has no ibdata1"):
        find(tmp_path, {"server": "mariadbd"})


@pytest.mark.parametrize("place", ["link", "..", "/", "missing"])
def test_dump_is_loaded_only_into_a_directory_of_the_volume(tmp_path, place):
    (tmp_path / "link").symlink_to(tmp_path)
    with pytest.raises(VolumeError, match="is missing, or is a symbolic link"):
        databases.open_place(tmp_path, PurePosixPath(place))


def test_restore_is_refused_if_the_server_would_start_empty():
    mounts = (Mount(type="volume", source="db", target="/srv"),)
    writer = ContainerSpec(args=("mysqld", "--datadir=/srv/new"), mounts=mounts)
    step = VolumeStep(id="1", action="fetch", volume="db", writer=writer)
    databases.check_place(step, {}, PurePosixPath("new"), {})
    with pytest.raises(VolumeError, match="in 'old' of the volume, but the service now expects it in 'new'"):
        databases.check_place(step, {}, PurePosixPath("old"), {})


def test_reported_directory_overrides_the_guess_until_the_settings_change(tmp_path):
    (tmp_path / "old").mkdir()
    (tmp_path / "old/ibdata1").touch()
    found = find(tmp_path, {"server": "mysqld"}, "/var/lib", reports={"server": "directory=/var/lib/old"})
    assert (str(found.place), found.variables["RECIPE_DIRECTORY"]) == ("old", "/var/lib/old")

    def restore(*arguments):
        mounts = (Mount(type="volume", source="db", target="/var/lib"),)
        writer = ContainerSpec(args=("mysqld", *arguments), mounts=mounts)
        step = VolumeStep(id="1", action="fetch", volume="db", writer=writer)
        databases.check_place(step, {}, found.place, found.build_tags())

    restore()
    with pytest.raises(VolumeError, match="now expects it in 'new'"):
        restore("--datadir=/var/lib/new")


def test_server_that_ignores_its_volume_fails_the_backup(tmp_path):
    with pytest.raises(VolumeError, match="Redis keeps its data in /tmp, outside every named volume"):
        find(tmp_path, {"server": "redis-server"}, "/data", reports={"server": "directory=/tmp"})


def test_refused_dump_is_replaced_only_by_a_copy_of_the_whole_database(tmp_path):
    def find_with(part):
        reports = {"server": f"refusal=it has tablespaces\npart={part}"}
        return find(tmp_path, {"server": "postgres"}, "/var/lib/postgresql", reports=reports)

    assert find_with("/var/lib/postgresql/fast").reason == "PostgreSQL cannot be dumped: it has tablespaces"
    with pytest.raises(VolumeError, match="a part of the database is in /fast, outside this volume"):
        find_with("/fast")


@pytest.mark.parametrize("other", ["redis-server --dir /srv/b --appendonly yes", "postgres -D /srv/b"])
def test_two_servers_in_one_volume_are_not_dumped(tmp_path, other):
    found = find(tmp_path, {"first": "postgres -D /srv/a", "second": other}, "/srv")
    assert found.reason == "it has the data of several database servers"


@pytest.mark.parametrize("place", ["b", "a/b", "."])
def test_redis_without_a_log_leaves_the_other_server_its_dump(tmp_path, place):
    for name in ("a/PG_VERSION", f"{place}/dump.rdb"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    commands = {"first": "postgres -D /srv/a", "second": f"redis-server --dir /srv/{place}"}
    assert find(tmp_path, commands, "/srv").recipe == "postgresql"
    (tmp_path / place / "log").mkdir()
    (tmp_path / place / "log/own.1.incr.aof").touch()  # as a configuration file can ask for
    assert find(tmp_path, commands, "/srv").reason == "it has the data of several database servers"


@pytest.mark.parametrize("first", ["redis-server --dir /srv/a", "mysqld --datadir /srv/a"])
def test_dump_does_not_leave_out_a_redis_in_its_directory(tmp_path, first):
    found = find(tmp_path, {"first": first, "second": "redis-server --dir /srv/a/b"}, "/srv")
    assert found.reason == "it has the data of several database servers"


@pytest.mark.parametrize("other", ["postgres -D /srv/b/data", "mongod", "elasticsearch"])
def test_excluded_server_leaves_the_other_one_its_dump(tmp_path, monkeypatch, other):
    (tmp_path / "a").mkdir()
    (tmp_path / "a/PG_VERSION").touch()
    written = {path: open_files.WrittenFile(path, 1, False, False) for path in ("/srv/b/data/1", "/log")}
    monkeypatch.setattr(open_files, "read_written", lambda _: written)
    commands = {"first": "postgres -D /srv/a", "second": other}
    assert find(tmp_path, commands, "/srv", exclude=("/b",)).recipe == "postgresql"
    with contextlib.suppress(VolumeError):  # Elasticsearch needs a stop
        assert isinstance(find(tmp_path, commands, "/srv", exclude=("/c",)), databases.UndumpedDatabase)


@pytest.mark.parametrize(("fork", "rows", "is_refused"), [(0, 0, False), (1, 1, False), (0, 1, True)])
def test_only_an_unlogged_table_with_rows_is_refused(tmp_path, fork, rows, is_refused):
    (tmp_path / "base/5").mkdir(parents=True)
    for name, pages in {"../../PG_VERSION": 1, "PG_VERSION": 1, "16390_init": fork, "16390": rows}.items():
        (tmp_path / "base/5" / name).write_bytes(bytes(8192 * pages))
    with pytest.raises(VolumeError, match="unlogged") if is_refused else contextlib.nullcontext():
        find(tmp_path, {"server": "postgres -D /srv"}, "/srv")
    assert find(tmp_path, {"server": "postgres -D /srv"}, "/srv", "postgresql").recipe == "postgresql"


def test_myisam_table_is_dumped_but_not_copied(tmp_path):
    def add(name):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()

    refused = {"server": "refusal=it has a FLOAT"}
    add("ibdata1")
    add("mysql/general_log.CSV")
    assert find(tmp_path, {"server": "mysqld"}, reports=refused).tags["fallback"] == "instant"
    add("shop/orders.MYD")
    assert find(tmp_path, {"server": "mysqld"}).recipe == "mysql"
    with pytest.raises(VolumeError, match=r"'shop\.orders'"):
        find(tmp_path, {"server": "mysqld"}, reports=refused)


def test_server_without_a_recipe_is_not_dumped(tmp_path):
    assert "no built-in backup method for MongoDB" in find(tmp_path, {"server": "mongod"}, "/data/db").reason


def test_server_that_writes_to_two_volumes_is_refused(tmp_path, monkeypatch):
    def read_written(_):
        return {path: open_files.WrittenFile(path, 1, False, False) for path in paths}

    paths = ["/data/db/rows", "/var/log/db/log", "/opt/pid"]
    others = [
        {"Type": "volume", "Name": at, "Destination": at, "RW": True} for at in ("/journal", "/var/log/db")
    ]
    monkeypatch.setattr(open_files, "read_written", read_written)
    assert find(tmp_path, {"server": "mongod"}, "/data/db", others=others)
    paths.append("/journal/1")
    with pytest.raises(VolumeError, match="also writes to /journal, which"):
        find(tmp_path, {"server": "mongod"}, "/data/db", others=others)
