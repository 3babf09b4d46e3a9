"""``FakeFiles``: a host's place for secrets and configs, without a host. Passes the contract tests of the real one."""

from __future__ import annotations

import hashlib

from swarm_agent.core.agent.tasks.tmpfs_files import File, FilesError
from swarm_agent.core.objects.volumes import EMPTY_DIGEST


class FakeFiles:
    """``held`` is what lies there, by task and name. ``full``: nothing more can be written."""

    def __init__(self) -> None:
        self.held: dict[str, dict[str, File]] = {}
        self.full = False
        self.writable = {}
        self.folders = {}  # what a test has written, by the path of a volume
        self.seeded = {}
        self.read_rows = lambda _name: ()  # what sim_volumes has written, by the name of a volume

    def reboot(self) -> None:
        """What is in memory is gone."""
        self.held.clear()

    async def write(self, task_id: str, files: tuple[File, ...]) -> tuple[str, ...]:
        if self.full:
            raise FilesError("cannot write secrets and configs: planted")
        self.held[task_id] = {file.name: file for file in files}
        return tuple(f"/fake/{task_id}/{file.name}" for file in files)

    async def digest(self, path, limit=0) -> str:
        inside = sorted(
            (str(one), repr(data)) for one, data in self.folders.items() if one.is_relative_to(path)
        )
        inside += [(path.name, repr(row)) for one in (path, path.parent) for row in self.read_rows(one.name)]
        if self.seeded.get(path):
            return ""
        return hashlib.sha256(repr(inside).encode()).hexdigest()[:24] if inside else EMPTY_DIGEST

    async def is_folder(self, path) -> bool:
        return True

    async def make_writable(self, folder, owner) -> None:
        self.writable[folder] = owner

    async def read_owner(self, folder) -> None:
        return None

    async def move_folder(self, source, target) -> bool:
        if source in self.folders and target not in self.folders:
            self.folders[target] = self.folders.pop(source)
        return source not in self.folders

    async def is_moved(self, folder) -> bool:
        return False

    async def exchange_folders(self, one, other) -> None:
        taken = {to: self.folders.pop(at) for at, to in ((one, other), (other, one)) if at in self.folders}
        self.folders.update(taken)

    async def undo_exchange(self, one) -> None:
        pass

    async def seed(self, folder, seed) -> None:
        if seed.entries:
            self.seeded[folder] = seed.entries

    async def preview_seed(self, folder, target):
        return {}

    async def ensure_file(self, folder) -> None:
        self.seeded.setdefault(folder, ())

    async def wipe(self, task_id: str) -> None:
        self.held.pop(task_id, None)

    async def tasks(self) -> list[str]:
        return sorted(self.held)
