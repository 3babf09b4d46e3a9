"""The names, images and mounts of a story's services."""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.objects import kept_volumes
from tests.lib.data_judge.stories import MOUNTS, PATH, DataStory
from tests.lib.deployments.swarm import PREFIX, Json
from tests.lib.fake_engine import Program

DATABASE = f"{PREFIX}db"
DUPLICATE = "other_db"  # a second service with the same image and mount
DIRECTORY = "/srv/db"
NAME = rf"(?:{PREFIX}[\w-]+|/srv/\w+)"  # a pattern for the names of data
_TARGETS = {"postgres": "/var/lib/postgresql/data", "redis": "/data", "": "/var/lib/store"}
_VERSIONS = {"postgres": 17, "redis": 8}
_STOP_S = 2.0  # gives a successor the time to become a second server


def is_path(name: str) -> bool:
    return name.startswith("/")


class Layout(NamedTuple):
    story: DataStory

    def name_data(self, mount: str) -> str:
        """Return the name by which messages refer to a mount's data."""
        source, storage = MOUNTS[mount][1], self.story.storage
        if mount != "data" or storage == "named":
            return source if source == PATH else PREFIX + source
        if storage == "directory":
            return DIRECTORY
        return kept_volumes.build_name(DATABASE, _TARGETS[self.story.server], is_global=True) + "_1"

    def name_target(self, name: str) -> str:
        is_database = name == self.name_data("data")
        return _TARGETS[self.story.server] if is_database else f"/mnt/{name.rpartition('/')[2]}"

    def list_mounts(self, names: list[str]) -> list[Json]:
        """Return the mounts that the user declares for this data, in Docker's format."""
        mounts = []
        for name in names:
            storage = self.story.storage if name == self.name_data("data") else "named"
            source = {} if storage == "anonymous" else {"Source": name}
            if storage not in ("image", "undeclared"):
                kind = "bind" if is_path(name) else "volume"
                mounts.append({"Type": kind, **source, "Target": self.name_target(name)})
        return mounts

    def name_image(self, service: str, release: int) -> str:
        if service == DATABASE and (server := self.story.server):
            return f"{server}:{_VERSIONS[server]}.{release}"
        return f"{service.removeprefix(PREFIX)}-image:{release}"

    def build_program(self, service: str) -> Program:
        """The servers' images are like the official ones: only PostgreSQL's declares its data directory."""
        server = self.story.server
        if service != DATABASE or not (server or self.story.storage == "image"):
            return Program()
        config: Json = {"Entrypoint": ["docker-entrypoint.sh"], "Cmd": [server or "store"]}
        if server == "redis":
            return Program(stop_s=_STOP_S, config=config | {"Cmd": ["redis-server"], "WorkingDir": "/data"})
        return Program(stop_s=_STOP_S, config=config | {"Volumes": {_TARGETS[server]: {}}})
