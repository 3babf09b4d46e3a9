"""Restored PostgreSQL data reaches the directory that its service reads, or the restore is refused."""

import asyncio
import os
import stat

import pytest
from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount, VolumeOptions
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.node.postgres.placement import place_database
from swarm_agent.data.node.processes import VolumeError

HOME = "/var/lib/postgresql"
DATA = f"{HOME}/data"
NESTED = (f"PGDATA={DATA}/pgdata",)
# From the Dockerfiles of the official images.
START = {"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["postgres"]}
IMAGES = {
    "17": {**START, "Env": ["PG_MAJOR=17", f"PGDATA={DATA}"], "Volumes": {DATA: {}}},
    "18": {**START, "Env": ["PG_MAJOR=18", f"PGDATA={HOME}/18/docker"], "Volumes": {HOME: {}}},
    "other": {"Cmd": ["start"], "Env": None, "Volumes": None},
}


def mount(target, source="db", subpath=None):
    return Mount(type="volume", source=source, target=target, volume_options=VolumeOptions(subpath=subpath))


def write_database(folder, version="17"):
    for name in ("PG_VERSION", "base/1/PG_VERSION", "global/pg_control"):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f"{version}\n")


class Node:
    """An engine with the images and one volume."""

    def __init__(self, root):
        self.staged, self.live = root / "staged", root / "live"
        self.staged.mkdir()

    async def call(self, method, path):
        kind, name = path.split("/")[1:3]
        volume = {"Name": name, "Driver": "local", "Mountpoint": str(self.live)}
        return volume if kind == "volumes" else {"Config": IMAGES[name]}

    async def ensure(self, image, logins, refresh):
        if image not in IMAGES:
            raise EngineError(404, "no such image")
        return image

    def place(self, image="17", volume="db", is_dump=True, **spec):
        """Return the staged data directories."""
        writer = replace(ContainerSpec(mounts=(mount(DATA),)), **spec)
        step = VolumeStep(id="1", action="fetch", volume=volume, backup_of="db", image=image, writer=writer)
        asyncio.run(place_database(step, self.staged, self, self, is_dump=is_dump))
        return sorted(str(p.parent.parent.relative_to(self.staged)) for p in self.staged.rglob("pg_control"))


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


@pytest.mark.parametrize(("is_dump", "source"), [(True, "."), (False, "."), (False, "pgdata/old")])
@pytest.mark.parametrize(
    ("service", "expected"),
    [
        ({}, "."),
        ({"env": NESTED}, "pgdata"),
        ({"env": (f"PGDATA={DATA}//x/../base/",), "mounts": (mount(f"{DATA}/"),)}, "base"),
        ({"image": "18", "mounts": (mount(HOME),)}, "18/docker"),
        ({"image": "18", "env": (f"PGDATA={DATA}",)}, "."),
        ({"env": NESTED, "mounts": (mount(DATA, subpath="a/b"),)}, "a/b/pgdata"),
        ({"args": ("-c", f"data_directory={DATA}/main")}, "main"),
        ({"args": ("postgres", "-D", f"{DATA}/main")}, "main"),
        ({"args": ("postgres", "-D", "/etc/postgresql")}, "."),
    ],
)
def test_database_reaches_its_directory(node, service, expected, source, is_dump):
    write_database(node.staged / source, service.get("image", "17"))
    (node.staged / source).chmod(0o1777 if is_dump else 0o700)
    assert node.place(is_dump=is_dump, **service) == [expected]
    directory = node.staged / expected
    assert (directory / "base/1/PG_VERSION").exists()
    assert stat.S_IMODE(directory.stat().st_mode) == 0o700
    assert all(p.stat().st_mode & stat.S_IXOTH for p in directory.parents if p.is_relative_to(node.staged))


@pytest.mark.parametrize("is_dump", [True, False])
@pytest.mark.parametrize(
    ("databases", "service", "error"),
    [
        (["."], {"image": "18", "mounts": (mount(HOME),)}, "from PostgreSQL 17, but .* has 18"),
        (["."], {"image": "18"}, "18/docker is not in volume db"),
        (["."], {"mounts": (mount(HOME),)}, "data is not in volume db"),
        (["."], {"env": (f"PGDATA={DATA}/../outside",)}, "outside is not in volume db"),
        (["."], {"mounts": (mount(DATA, subpath="a"), mount("/b", subpath="b"))}, "lacks the subpath b"),
        (["a", "b"], {}, r"several .* \(a, b\)"),
        (["base/old"], {}, "base is in the way"),
        ([], {}, "no PostgreSQL data directory"),
    ],
)
def test_unusable_data_is_rejected(node, databases, service, error, is_dump):
    write_database(node.live)
    for path in databases:
        write_database(node.staged / path)
    with pytest.raises(VolumeError, match=error):
        node.place(is_dump=is_dump, **service)


def test_dump_whose_log_would_be_hidden_is_rejected(node):
    write_database(node.staged)
    with pytest.raises(VolumeError, match="write-ahead log"):
        node.place(mounts=(mount(DATA), mount(f"{DATA}/pg_wal", "wal")))


@pytest.mark.parametrize(
    "service",
    [
        {"command": ("patroni",)},
        {"args": ("sh", "make-backups.sh"), "mounts": (mount("/backups"),)},
        {"mounts": (mount("/backups"), mount(DATA, "another"))},
        {"image": "other"},
        {"image": "lost"},
        {"volume": "trial"},
    ],
)
def test_files_stay_unless_the_server_is_known_to_look_elsewhere(node, service):
    write_database(node.staged / "own")
    assert node.place(is_dump=False, **service) == ["own"]


def test_dump_of_another_program_is_accepted_despite_a_shared_variable(node):
    (node.staged / "dump.rdb").touch()
    assert node.place("other", env=NESTED, mounts=(mount("/data"),)) == []


def test_present_database_shows_the_directory_of_an_unknown_image(node):
    write_database(node.staged)
    write_database(node.live / "data")
    assert node.place("other") == ["data"]


@pytest.mark.parametrize(("version", "expected"), [("18", "18/docker"), ("17", ".")])
def test_trial_is_never_rejected(node, version, expected):
    write_database(node.staged, version)
    assert node.place("18", "trial", mounts=(mount(HOME),)) == [expected]


def test_link_in_the_data_is_not_followed(node):
    write_database(node.staged / "old")
    node.live.mkdir()
    (node.staged / "pgdata").symlink_to(node.live)
    assert node.place(env=NESTED, is_dump=False) == ["old"]
    with pytest.raises(VolumeError, match="pgdata is in the way"):
        node.place(env=NESTED)
    assert not any(node.live.iterdir())


@pytest.mark.skipif(os.geteuid() != 0, reason="not applicable: changing owners needs root")
def test_moved_database_belongs_to_the_numeric_user(node):
    write_database(node.staged)
    node.place(env=NESTED, user="1000:50")
    assert {(path.stat().st_uid, path.stat().st_gid) for path in node.staged.rglob("*")} == {(1000, 50)}
