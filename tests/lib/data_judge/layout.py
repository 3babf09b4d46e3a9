"""The names, images and mounts of a story's services."""

from __future__ import annotations

import itertools

from tests.lib.data_judge.database import DATABASE, declare_first, is_path
from tests.lib.data_judge.stories import MOUNTS, PATH, DataStory
from tests.lib.deployments.swarm import PREFIX, Json
from tests.lib.fake_engine import Program

DUPLICATE = "other_db"  # a second service with the same image and mount
SINGLE = "other_mail"  # a single replica of an unrecognized program on shared storage
NAME = rf"(?:{PREFIX}[\w-]+|/srv/\w+)"  # a pattern for the names of data
RELEASES = range(9)


def is_database(service: str) -> bool:
    return service.startswith(DATABASE) or service == DUPLICATE


class Layout:
    def __init__(self, story: DataStory) -> None:
        self.story = story
        self.database = declare_first(story)  # as the user's files have it now
        flags = (False, True)
        variants = [
            self.database._replace(version=version, is_private=is_private, is_crashing=is_crashing)
            for version, is_private, is_crashing in itertools.product((0, 1), flags, flags)
        ]
        self.directories = {one.name_image(n): one.image.directory for one in variants for n in RELEASES}
        self.registry = {one.name_image(n): one.build_program(n) for one in variants for n in RELEASES}
        others = {self.name_service(mount) for mount in MOUNTS} - {DATABASE}
        self.registry |= {self.name_image(one, n): Program() for one in sorted(others) for n in RELEASES}

    def name_service(self, mount: str) -> str:
        service = PREFIX + MOUNTS[mount][0]
        return self.database.service if is_database(service) else service

    def name_data(self, mount: str) -> str:
        """Return the name by which messages refer to a mount's data."""
        if mount == "data":
            return self.database.name
        return PATH if mount == "path" else PREFIX + MOUNTS[mount][1]

    def list_mounts(self, names: list[str]) -> list[Json]:
        """Return the mounts that the user declares for this data, in Docker's format."""
        mounts = []
        for name in names:
            kind, target = "bind" if is_path(name) else "volume", f"/var/cache/{name.rpartition('/')[2]}"
            other = {"Type": kind, "Source": name, "Target": target}  # no folder's name declares a cache
            mounts += self.database.list_mounts() if name == self.database.name else [other]
        return mounts

    def name_image(self, service: str, release: int) -> str:
        if is_database(service):
            return self.database.name_image(release)
        return f"{service.removeprefix(PREFIX)}-image:{release}"
