"""Which containers count as other writers, and where Compose projects are found, on a real file system."""

import asyncio
import os
import threading
from types import SimpleNamespace

import pytest

from swarm_agent.core.objects.data_surveys import DataQuery, WritableMount
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ContainerSpec, Mount, TaskTemplate
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.data.node.foreign_data import host_files
from swarm_agent.data.node.foreign_data.checker import DataChecker
from swarm_agent.data.node.foreign_data.host_files import LocalFolders, search_projects
from swarm_agent.data.node.foreign_data.postgres_servers import find_data_directory
from tests.lib.fake_engine import open_containers
from tests.lib.fake_files import FakeFiles


class ListingEngine:
    def __init__(self, containers, volumes=()):
        self.responses = {"/containers/json": containers, "/volumes": {"Volumes": volumes}}

    async def call(self, method, path, **_):
        if isinstance(self.responses[path], Exception):
            raise self.responses[path]
        return self.responses[path]


def open_checker(engine, folders):
    return DataChecker(open_containers(engine), folders, FakeFiles())


def container(source, project="shop", service="db", image="postgres:15", folder="/none", **more):
    labels = {"project": project, "service": service, "project.working_dir": folder} if project else {}
    mount = {"Source" if source.startswith("/") else "Name": source, "RW": more.pop("RW", True)}
    labels = {f"com.docker.compose.{name}": value for name, value in labels.items()}
    listed = {"Id": "1", "Names": ["/old"], "State": "running", "Image": image, "Labels": labels}
    return listed | {"Mounts": [mount], **more}


def put(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


@pytest.mark.parametrize(
    ("ours", "theirs", "more", "relation"),
    [
        ("~/files", "~/files", {}, "project"),
        ("~/files/", "~/files/a", {}, "project"),
        ("~/files/a", "~/files", {}, "project"),
        ("~/link", "~/files", {}, "project"),
        ("~/files", "~/link/a", {}, "project"),
        ("bound", "~/files", {}, "project"),
        ("~/files", "~/files", {"State": "paused"}, "project"),
        ("of-a-plugin", "of-a-plugin", {}, "project"),
        ("~/files", "~/files2", {}, None),
        ("~/files", "~/files", {"RW": False}, None),
        ("~/files", "~/files", {"State": "created"}, None),
        ("~/files", "~/files", {"Labels": {"com.docker.swarm.task.id": "1"}}, None),
        ("~/files", "/", {}, None),
        ("~/pipe", "~/pipe", {}, None),
        ("/etc/localtime", "/etc/localtime", {}, None),
        ("/var/run/docker.sock", "/var/run/docker.sock", {}, None),
        ("~/files", "~/files", {"project": ""}, "unrelated"),
        ("~/files", "~/files", {"project": "old"}, "project"),
        ("~/files", "~/files", {"project": "old", "image": "other"}, "unrelated"),
        ("~/files", "~/files", {"project": "old", "service": "other"}, "unrelated"),
        ("old_files", "old_files", {"project": "old", "service": "other"}, "project"),
        ("~/pg", "~/pg", {}, "database"),
        ("named", "~/pg/18/docker", {"project": "old"}, "database"),
        ("~/pg", "~/pg", {"project": "old", "image": "other"}, "project"),
        ("~/pg", "~/pg", {"service": "backup"}, "project"),
        ("~/pg", "~/pg", {"project": ""}, "project"),
        ("~/pg", "~/pg", {"project": "", "image": "backup"}, "unrelated"),
    ],
)
def test_relation_of_a_container(tmp_path, ours, theirs, more, relation):
    put(tmp_path / "files/a/upload")
    put(tmp_path / "pg/18/docker/PG_VERSION")
    (tmp_path / "link").symlink_to("files")
    os.mkfifo(tmp_path / "pipe")
    volumes = [
        {"Name": "named", "Mountpoint": f"{tmp_path}/pg"},
        {"Name": "bound", "Mountpoint": "/none", "Options": {"o": "bind", "device": f"{tmp_path}/files"}},
    ]
    ours, theirs = (one.replace("~", str(tmp_path)) for one in (ours, theirs))
    mount = WritableMount(service="shop_db", stack="shop", image="docker.io/library/postgres:16", source=ours)
    checker = open_checker(ListingEngine([container(theirs, **more)], volumes), LocalFolders(tmp_path))
    report = asyncio.run(checker.check(DataQuery(mounts=(mount,))))
    assert (report.error, [one.relation for one in report.writers]) == ("", [relation] if relation else [])


def test_search_finds_projects_by_folder_and_by_stated_name(tmp_path):
    put(tmp_path / "srv/Shop/docker-compose.yml")
    put(tmp_path / "home/me/apps/shop-app/compose.yaml", 'services: {}\nname: "shop"\n')
    put(tmp_path / "opt/a/compose.prod.yaml")
    put(tmp_path / "opt/a/.env", "COMPOSE_PROJECT_NAME=shop\n")
    put(tmp_path / "opt/b/compose.yaml", "volumes:\n  a:\n    name: shop\n")
    os.mkfifo(tmp_path / "opt/b/.env")
    put(tmp_path / "opt/shop/README")
    put(tmp_path / "mnt/nas/shop/compose.yaml")
    put(tmp_path / "proc/mounts", "nas:/ /mnt/nas nfs4 rw 0 0\n")
    (tmp_path / "srv/loop").symlink_to(tmp_path)
    expected = [("shop", f"{tmp_path}/{one}") for one in ("home/me/apps/shop-app", "opt/a", "srv/Shop")]
    assert sorted(search_projects(tmp_path, ["shop"])) == expected


def test_folder_of_a_removed_container_is_remembered(tmp_path):
    put(tmp_path / ".hidden/data/upload")
    put(tmp_path / ".hidden/empty/.gitkeep")
    containers = [container(f"{tmp_path}/.hidden/data", folder=f"{tmp_path}/.hidden")]
    checker = open_checker(ListingEngine(containers), LocalFolders(tmp_path))
    for user in ("old", ""):
        (found,) = asyncio.run(checker.check(DataQuery(projects=("shop",), paths=("data", "empty")))).folders
        assert (found.path, found.container) == (f"{tmp_path}/.hidden/data", user)
        containers.clear()


def test_hung_path_is_read_only_once(monkeypatch):
    entered, released = threading.Event(), threading.Event()
    monkeypatch.setattr(host_files, "read_facts", lambda _: (entered.set(), released.wait()))
    monkeypatch.setattr(host_files, "HUNG_S", 0)

    async def story():
        folders = LocalFolders()
        first = asyncio.create_task(folders.inspect(["/nas"]))
        await asyncio.to_thread(entered.wait)
        assert (await folders.inspect(["/nas"]))["/nas"].real == "/nas"
        released.set()
        await first

    asyncio.run(story())


SERVER = "docker-entrypoint.sh postgres"


def may_start(checker, folder):
    task = Task(
        id="t", service_id="s", revision_id="r", service_name="new_db", service_labels={STACK_LABEL: "new"}
    )
    spec = ContainerSpec(image="postgres:15", mounts=(Mount(type="bind", source=str(folder), target="/d"),))
    try:
        asyncio.run(
            checker.check_start(task, SimpleNamespace(template=TaskTemplate(container_spec=spec), data=()))
        )
    except Unavailable:
        return False
    return True


@pytest.mark.parametrize(
    "more",
    [{"image": "shop-db"}, {"image": f"sha256:{'1' * 64}"}, {"service": "pg"}, {"project": ""}],
    ids=["built image", "moved tag", "renamed service", "plain container"],
)
@pytest.mark.parametrize(
    ("ours", "theirs", "databases", "starts"),
    [
        (SERVER, SERVER, ["."], False),
        ("docker-entrypoint.sh -c fsync=on", "/usr/bin/postgres -D /d", ["18/docker"], False),
        (SERVER, "docker-entrypoint.sh pg_receivewal -U postgres", ["."], True),
        ("restic backup /d/postgres", SERVER, ["."], True),
        (SERVER, SERVER, ["first", "second"], True),
    ],
)
def test_only_a_second_server_waits_under_other_names(tmp_path, more, ours, theirs, databases, starts):
    for folder in databases:
        put(tmp_path / folder / "PG_VERSION")
        put(tmp_path / folder / "base/1/PG_VERSION")
    own = container(str(tmp_path), Command=ours, State="created", Labels={"com.docker.swarm.task.id": "t"})
    engine = ListingEngine([own, container(str(tmp_path), Command=theirs, **more)])
    engine.responses["/containers/old/json"] = {"Config": {"Cmd": theirs.split()}}  # without PGDATA
    assert may_start(open_checker(engine, LocalFolders(tmp_path)), tmp_path) == starts


@pytest.mark.parametrize(
    ("state", "folder", "starts"), [("running", "a", False), ("running", "b", True), ("exited", "a", True)]
)
def test_server_waits_for_another_task_on_its_files(tmp_path, state, folder, starts):
    def inspect(name, directory):
        config = {"Cmd": ["postgres"], "Env": [f"PGDATA=/d/{directory}"]}
        mounts = [{"Source": str(tmp_path), "Destination": "/d", "RW": True}]
        return {
            "Name": name,
            "Config": config,
            "HostConfig": {},
            "Mounts": mounts,
            "State": {"Status": state},
        }

    tasks = [
        container(str(tmp_path), Command=SERVER, State=status, Labels={"com.docker.swarm.task.id": id_})
        for id_, status in (("t", "created"), ("other", state))
    ]
    engine = ListingEngine(tasks)
    engine.responses["/containers/old/json"] = inspect("/old", folder)
    engine.responses["/containers/new_db..t/json"] = inspect("/new", "a")
    assert may_start(open_checker(engine, LocalFolders(tmp_path)), tmp_path) == starts


@pytest.mark.parametrize("error", [TimeoutError(), Unavailable("broken")])
@pytest.mark.parametrize(("file", "starts"), [("upload", True), ("PG_VERSION", False)])
def test_failed_listing_delays_only_databases(tmp_path, error, file, starts):
    put(tmp_path / file)
    assert may_start(open_checker(ListingEngine(error), LocalFolders(tmp_path)), tmp_path) == starts


def test_hung_folder_does_not_count_as_empty(tmp_path, monkeypatch):
    entered, released = threading.Event(), threading.Event()
    monkeypatch.setattr(host_files, "read_facts", lambda _: (entered.set(), released.wait()))
    monkeypatch.setattr(host_files, "HUNG_S", 0)
    folders = LocalFolders(tmp_path)
    checker = open_checker(ListingEngine([container("/nas/data", folder="/nas")]), folders)
    threading.Thread(target=lambda: asyncio.run(folders.inspect(["/nas/data"]))).start()
    entered.wait()
    try:
        report = asyncio.run(checker.check(DataQuery(projects=("shop",), paths=("data",))))
        assert (may_start(checker, "/nas/data"), "does not respond" in report.error) == (False, True)
    finally:
        released.set()


def inspect_postgres(*command):
    return {
        "Config": {"Entrypoint": ["docker-entrypoint.sh"], "Cmd": command, "Env": ["PGDATA=/pg/data/"]},
        "HostConfig": {},
        "Mounts": [{"Name": "db", "Destination": "/pg", "RW": True}],
    }


@pytest.mark.parametrize(
    ("command", "relative"),
    [
        ("postgres", "data"),
        ("-c max_connections=5", "data"),
        ("postgres -D /pg/other", "other"),
        ("postgres -D /etc/pg -c data_directory=/pg", "."),
        ('bash -ec chown postgres /key && exec gosu postgres postgres -D "$PGDATA"', "data"),
        ("sh -c echo\nexec docker-entrypoint.sh postgres", "data"),
        ("sh -c export PGDATA=/pg/other; postgres", None),
        ("sh -c exec gosu postgres psql -U postgres -l", None),
        ("sh -c pg_dump -U \\\n postgres -Fc", None),
        ("postgres -D /elsewhere", None),
        ("postgres --version", None),
        ("postgres -C port", None),
        ("pg_basebackup -U postgres -D /pg/data", None),
        ("psql postgres", None),
        ("bash", None),
    ],
)
def test_only_a_postgres_server_has_a_data_directory(command, relative):
    assert find_data_directory(inspect_postgres(*command.split(" "))) == (relative and ("db", relative))


def test_data_directory_is_in_the_innermost_mount_and_its_subpath():
    found = inspect_postgres("postgres")
    found["Mounts"].append({"Name": "inner", "Destination": "/pg/data", "RW": True})
    found["HostConfig"]["Mounts"] = [{"Target": "/pg/data", "VolumeOptions": {"Subpath": "one"}}]
    assert find_data_directory(found) == ("inner", "one")
