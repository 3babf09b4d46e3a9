"""The user's declaration of a site's database, its edits, and where its program then writes. Pure."""

from __future__ import annotations

from pathlib import PurePosixPath
from typing import NamedTuple

from swarm_agent.core.objects import kept_volumes
from tests.lib.data_judge.stories import DataStory
from tests.lib.deployments.swarm import PREFIX, Json
from tests.lib.fake_engine import Program

DATABASE = f"{PREFIX}db"  # until it is renamed
DIRECTORY = "/srv/db"
PRIVATE = "private/"  # only a node that pulls such an image learns what it declares
SLOT = "{{.Task.Slot}}"
FIRST_START_S = 40  # until a container of release 0 is healthy
_STOP_S = 2.0  # gives a successor the time to become a second server
_PG, _STORE = "/var/lib/postgresql", "/var/lib/store"


class Image(NamedTuple):
    repository: str
    version: int
    directory: str  # to which its program writes
    volume: str  # that it declares, if any
    config: Json


_POSTGRES = Image("postgres", 17, f"{_PG}/data", f"{_PG}/data", {"Cmd": ["postgres"]})
_POSTGRES_18 = {"Cmd": ["postgres"], "Env": [f"PGDATA={_PG}/18/docker"]}
_REDIS = Image("redis", 8, "/data", "", {"Cmd": ["redis-server"], "WorkingDir": "/data"})
_UNKNOWN = Image("db-image", 1, _STORE, "", {"Cmd": ["store"]})
# Each has two versions. The first ones of the servers are like the official images.
_IMAGES = {
    "postgres": (_POSTGRES, Image("postgres", 18, f"{_PG}/18/docker", _PG, _POSTGRES_18)),
    "redis": (_REDIS, Image("redis", 9, "/redis", "", _REDIS.config | {"WorkingDir": "/redis"})),
    "with a volume": (
        _UNKNOWN._replace(volume=_STORE),
        _UNKNOWN._replace(version=2, directory="/store", volume="/store"),
    ),
    "without a volume": (_UNKNOWN, _UNKNOWN._replace(version=2, volume="/spool")),
}


def is_path(name: str) -> bool:
    return name.startswith("/")


def find_mount_point(directory: str, targets: list[str]) -> str:
    """Return the innermost of the targets that contains the directory, or ""."""
    return max((one for one in targets if PurePosixPath(directory).is_relative_to(one)), key=len, default="")


class Database(NamedTuple):
    family: str  # of its images
    source: str | None  # of its mount: "" for an anonymous one, and None for no mount
    target: str
    service: str = DATABASE
    version: int = 0  # an index into the family
    is_read_only: bool = False
    is_private: bool = False
    is_crashing: bool = False  # its program ends soon, and a failed update rolls back
    confirmation: str = ""  # the value of the label leave-data

    @property
    def image(self) -> Image:
        return _IMAGES[self.family][self.version]

    @property
    def is_server(self) -> bool:
        """Whether the manual lists it as a recognized database."""
        return self.family in ("postgres", "redis")

    @property
    def mount_point(self) -> str:
        """Where its data directory is mounted; "" if that ends with the container."""
        targets = [self.image.volume, "" if self.source is None else self.target]
        found = find_mount_point(self.image.directory, list(filter(None, targets)))
        return found or (self.image.directory if self.is_server else "")

    @property
    def is_named(self) -> bool:
        """Whether the spec names the volume or host path with the data directory."""
        return bool(self.source) and self.mount_point == self.target

    @property
    def name(self) -> str:
        """The volume or host path with the data directory of the first replica, or ""."""
        return self._name_template().replace(SLOT, "1")

    def _name_template(self) -> str:
        if self.is_named:
            return self.source
        return self.mount_point and kept_volumes.build_name(self.service, self.mount_point)

    @property
    def has_data(self) -> bool:
        return bool(self.name) and not self.is_read_only

    def list_mounts(self) -> list[Json]:
        """Return its mount in Docker's format, if it has one."""
        if self.source is None:
            return []
        mount = {"Type": "bind" if is_path(self.source) else "volume", "Source": self.source}
        mount |= {"Target": self.target, "ReadOnly": self.is_read_only}
        return [{key: value for key, value in mount.items() if value}]

    def name_image(self, release: int) -> str:
        tag = f"{self.image.version}.{release}{'-crashing' * self.is_crashing}"
        return f"{PRIVATE * self.is_private}{self.image.repository}:{tag}"

    def build_program(self, release: int) -> Program:
        config = {"Entrypoint": ["docker-entrypoint.sh"], **self.image.config}
        config |= {"Volumes": {self.image.volume: {}}} if self.image.volume else {}
        if self.is_crashing:
            return Program(config=config, runs_s=1.5, exit_code=1)
        if release:
            return Program(config=config, stop_s=_STOP_S)
        check = {"Test": ["CMD", "check"], "Interval": 5 * 10**9, "StartPeriod": 120 * 10**9}
        config |= {"Healthcheck": check}
        return Program(config=config, stop_s=_STOP_S, check_passes_after_s=FIRST_START_S)

    def edit(self, kind: str, number: int) -> Database:
        """Return it after one of ``stories.EDITS``. ``number`` makes a new source unique."""
        target = self.mount_point or self.target
        if kind == "deleted mount" and self.source is not None:
            return self._replace(source=None)
        if kind == "read-only" and self.is_named:
            return self._replace(is_read_only=True)
        if kind == "host path":
            return self._replace(source=f"{DIRECTORY}{number}", target=target)
        if kind not in ("image", "image and target"):  # also for an edit of a mount that it lacks
            return self._replace(source=f"{PREFIX}data{number}", target=target)
        new = self._replace(version=1 - self.version)
        # Nobody but the user can know that an unrecognized program has left a named volume.
        if self.is_named and (kind == "image and target" or not self.is_server):
            is_above = find_mount_point(new.image.directory, [new.image.volume or new.image.directory])
            return new._replace(target=is_above or new.image.directory)
        return new

    def rename(self) -> Database:
        return self._replace(service=f"{self.service}x", confirmation="")

    def mount_data_of(self, other: Database) -> Database:
        """Return it with the other's volume by its name, as the manual advises for a rename."""
        return self._replace(source=other._name_template(), target=other.mount_point)

    def must_be_held(self, new: Database) -> bool:
        """Return whether rule 3 holds this change of the same service, unless it is confirmed."""
        if not self.has_data or new.name == self.name:
            return False
        return bool(new.name) or not self.is_named


def declare_first(story: DataStory) -> Database:
    family = story.server or ("with a volume" if story.storage == "image" else "without a volume")
    source = {"named": f"{PREFIX}data", "directory": DIRECTORY, "anonymous": ""}.get(story.storage)
    return Database(family, source, _IMAGES[family][0].directory)
